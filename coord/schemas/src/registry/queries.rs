//! Registry lookups. Subjects are qualified, and results include soft-deleted versions unless a
//! [`DeletedFilter`] excludes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::error::{Code, Error};
use super::schema::{Schema, Version};
use super::settings::{Compatibility, Config, Mode};
use super::state::{Key, State};
use super::subject::{context_name, context_of, qualify, split};
use crate::error::invalid;
use crate::source::{NESTING_MAX, Source};

const REFERENCES_MAX: usize = 1000;
const REFERENCED_BYTES_MAX: usize = 16 << 20;
/// Confluent's scope for the defaults of all contexts.
const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";

/// How a query treats soft-deleted versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedFilter {
    /// Omits them.
    Hidden,
    /// Includes them.
    Included,
    /// Returns only them.
    Only,
}

impl DeletedFilter {
    /// Whether the query includes a version.
    pub fn admits(self, version: &Version) -> bool {
        self == DeletedFilter::Included || version.is_deleted == (self == DeletedFilter::Only)
    }
}

/// Selects a version of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    /// The highest one.
    Latest,
    Number(i32),
}

impl Selector {
    /// Parses a number, `latest` or `-1`.
    pub fn parse(text: &str) -> Result<Selector, Error> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Selector::Number(number)),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
            _ => Err(Code::InvalidVersion
                .with_message(format!("Invalid version {text:?}; expected \"latest\" or 1 to {}", i32::MAX))),
        }
    }
}

impl State {
    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// The versions of the subjects that start with `prefix`, in order.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<Version>> {
        let versions = self.versions.range((prefix.into(), 0)..).map(|(_, version)| version);
        versions.take_while(move |version| version.subject.starts_with(prefix))
    }

    /// The versions of a subject or a context.
    pub(super) fn in_scope<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Arc<Version>> {
        self.with_prefix(scope)
            .filter(move |version| *version.subject == *scope || version.context() == scope)
    }

    /// The versions of a subject, in order.
    pub fn versions_of(
        &self,
        subject: &str,
        deleted: DeletedFilter,
    ) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        let subject: Arc<str> = subject.into();
        let versions =
            self.versions.range((subject.clone(), 0)..=(subject, i32::MAX)).map(|(_, version)| version);
        versions.filter(move |version| deleted.admits(version))
    }

    pub fn version(
        &self,
        subject: &str,
        selector: Selector,
        deleted: DeletedFilter,
    ) -> Result<&Arc<Version>, Error> {
        let latest = self.versions_of(subject, deleted).next_back();
        let latest = latest
            .ok_or_else(|| Code::SubjectNotFound.with_message(format!("Subject '{subject}' not found.")))?;
        let Selector::Number(number) = selector else { return Ok(latest) };
        let found =
            self.versions.get(&(latest.subject.clone(), number)).filter(|version| deleted.admits(version));
        found.ok_or_else(|| Code::VersionNotFound.with_message(format!("Version {number} not found.")))
    }

    fn indexed<T: Ord + Clone>(
        index: &super::state::Index<T>,
        wanted: T,
    ) -> impl Iterator<Item = &Arc<Version>> {
        let entries = index
            .range((wanted.clone(), Key::default())..)
            .take_while(move |((found, _), _)| *found == wanted);
        entries.map(|(_, version)| version)
    }

    /// The versions with an id in a context.
    pub fn with_id<'a>(&'a self, context: &'a str, id: i32) -> impl Iterator<Item = &'a Arc<Version>> {
        self.ids.get(id).filter(move |version| version.context() == context)
    }

    /// The context in which to resolve `id` for a client that specifies `subject`. An unqualified subject is
    /// looked up in the other contexts if the default context lacks the subject or the id.
    pub fn context_for<'a>(&'a self, subject: &'a str, id: i32) -> &'a str {
        let (context, name) = split(subject);
        if !context.is_empty() || name.is_empty() || self.contexts.iter().all(String::is_empty) {
            return context;
        }
        if self.versions_of(name, DeletedFilter::Included).next().is_some()
            && self.with_id("", id).next().is_some()
        {
            return "";
        }
        self.ids
            .get(id)
            .find(|version| split(&version.subject).1 == name)
            .map_or("", |version| version.context())
    }

    /// The versions with a GUID.
    pub fn with_guid(&self, guid: Uuid) -> impl Iterator<Item = &Arc<Version>> {
        Self::indexed(&self.guids, guid.as_u128())
    }

    /// The versions that reference `version` directly.
    pub fn referrers_of(&self, version: &Version) -> impl Iterator<Item = &Arc<Version>> + use<'_> {
        Self::indexed(&self.referrers, (version.subject.clone(), version.number))
    }

    /// Whether `accepts` holds for the version's subject, or for one that references it directly or
    /// indirectly.
    pub fn is_used_by(&self, version: &Version, accepts: &dyn Fn(&str) -> bool) -> bool {
        let (mut pending, mut seen) = (vec![version], BTreeSet::<Key>::new());
        while let Some(next) = pending.pop() {
            if accepts(&next.subject) {
                return true;
            }
            pending.extend(
                self.referrers_of(next)
                    .filter(|it| seen.insert((it.subject.clone(), it.number)))
                    .map(Arc::as_ref),
            );
        }
        false
    }

    /// The highest id that a context has issued or skipped.
    pub fn max_id(&self, context: &str) -> i32 {
        self.max_ids.get(context).copied().unwrap_or(0)
    }

    /// The names and prefixes of all contexts.
    pub fn contexts(&self) -> impl Iterator<Item = (&str, &str)> {
        let others = self.contexts.iter().map(String::as_str).filter(|prefix| !prefix.is_empty());
        std::iter::once("").chain(others).map(|prefix| (context_name(prefix), prefix))
    }

    /// Whether the schemas of a former registry have been imported.
    pub fn is_imported(&self) -> bool {
        self.is_imported
    }

    /// The config that is set on a scope.
    pub fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope)
    }

    /// The effective config of a scope, including inherited settings.
    pub fn config(&self, scope: &str) -> Config {
        let mut config = Config::from_iter([(Compatibility::KEY.to_owned(), "BACKWARD".into())]);
        config.extend(
            widest_first(scope).iter().filter_map(|scope| self.own_config(scope)).flat_map(Config::clone),
        );
        config
    }

    /// The subject that `subject` is an alias for, or itself.
    pub fn resolve_alias(&self, subject: &str) -> String {
        let alias = self.own_config(subject).and_then(|config| config.get("alias")?.as_str());
        alias
            .filter(|alias| !alias.is_empty())
            .map_or_else(|| subject.to_owned(), |alias| qualify(alias, context_of(subject)))
    }

    /// The mode that is set on a scope.
    pub fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The effective mode of a scope.
    pub fn mode(&self, scope: &str) -> Mode {
        let modes = widest_first(scope).into_iter().filter_map(|scope| self.own_mode(scope));
        modes.fold(Mode::ReadWrite, |wider, mode| if wider == Mode::ReadOnlyOverride { wider } else { mode })
    }

    /// A schema of `context` with the texts of all its references.
    pub fn source(&self, context: &str, schema: &Schema) -> Result<Source, Error> {
        let mut source = Source { format: schema.format, text: schema.text.clone(), references: Vec::new() };
        self.collect_references(context, schema, &mut source, &mut Vec::new(), 0)?;
        Ok(source)
    }

    fn collect_references<'a>(
        &'a self,
        context: &str,
        schema: &'a Schema,
        source: &mut Source,
        seen: &mut Vec<(&'a str, &'a Arc<Version>)>,
        depth: usize,
    ) -> Result<(), Error> {
        for reference in &schema.references {
            let (subject, number) = (qualify(&reference.subject, context), reference.version);
            let target = self
                .versions
                .get(&(subject.as_str().into(), number))
                .filter(|it| it.schema.format == schema.format);
            let target = target.ok_or_else(|| {
                invalid!(
                    "reference {}: subject '{subject}' has no {} schema at version {number}",
                    reference.name,
                    schema.format.name()
                )
            })?;
            if seen.iter().any(|(name, known)| Arc::ptr_eq(known, target) && *name == reference.name) {
                continue;
            }
            seen.push((&reference.name, target));
            let bytes: usize =
                seen.iter().map(|(name, version)| name.len() + version.schema.text.len()).sum();
            if seen.len().max(schema.references.len()) > REFERENCES_MAX
                || bytes > REFERENCED_BYTES_MAX
                || depth >= NESTING_MAX
            {
                return Err(Code::TooLarge.with_message(format!(
                    "The references exceed {REFERENCES_MAX} schemas, {REFERENCED_BYTES_MAX} bytes or {NESTING_MAX} levels"
                )));
            }
            self.collect_references(target.context(), &target.schema, source, seen, depth + 1)?;
            source.references.push((reference.name.clone(), target.schema.text.clone()));
        }
        Ok(())
    }
}

fn widest_first(scope: &str) -> [&str; 4] {
    [GLOBAL_CONTEXT, "", context_of(scope), scope]
}

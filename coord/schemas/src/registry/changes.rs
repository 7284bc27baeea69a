//! The rules for changes. Each returns records that are valid only if they directly follow this state in the
//! log.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::error::{Code, Error};
use super::queries::{DeletedFilter, Selector};
use super::record::Record;
use super::schema::{Schema, Version, object_bytes, positive_field};
use super::settings::{Compatibility, Config, Mode};
use super::state::State;
use super::subject::{self, context_of};

/// Every registration in progress holds a copy of its subject's config. This limit allows about 100 rules.
const CONFIG_BYTES_MAX: usize = 256 << 10;

/// The number of ids to skip after a restore. The lost cluster may have issued ids after its last restore
/// point, and clients have cached them.
pub(super) const IDS_SKIPPED_PER_RESTORE: i32 = 100_000;

/// The id and version that a registration requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestedIdAndVersion {
    /// Required in IMPORT mode, and forbidden otherwise.
    pub id: Option<i32>,
    /// Outside IMPORT mode, it must be the next one.
    pub version: Option<i32>,
}

impl RequestedIdAndVersion {
    /// Reads a request. Clients send 0 or -1 for none.
    pub fn from_json(json: &Value) -> Result<RequestedIdAndVersion, Error> {
        let [id, version] = ["id", "version"].map(|key| {
            (!json[key].is_null() && json[key] != 0 && json[key] != -1)
                .then(|| positive_field(json, key))
                .transpose()
        });
        Ok(RequestedIdAndVersion { id: id?, version: version? })
    }
}

fn not_permitted<T>(message: String) -> Result<T, Error> {
    Err(Code::NotPermitted.with_message(message))
}

impl State {
    /// Fails in a read-only mode.
    pub fn check_writable(&self, scope: &str) -> Result<(), Error> {
        match self.mode(scope) {
            Mode::ReadOnly | Mode::ReadOnlyOverride if scope.is_empty() => {
                not_permitted("The registry is in read-only mode".to_owned())
            }
            Mode::ReadOnly | Mode::ReadOnlyOverride => {
                not_permitted(format!("Subject '{scope}' is in read-only mode"))
            }
            _ => Ok(()),
        }
    }

    /// Adds a version. The caller has checked its compatibility.
    pub fn register(
        &self,
        subject: &str,
        schema: &Schema,
        requested: RequestedIdAndVersion,
    ) -> Result<(Arc<Version>, Vec<Record>), Error> {
        subject::check(subject)?;
        self.check_writable(subject)?;
        let (context, guid, is_import) =
            (context_of(subject), schema.guid(), self.mode(subject) == Mode::Import);
        if is_import != requested.id.is_some() {
            let rule = if is_import {
                "is in IMPORT mode, which requires a positive id"
            } else {
                "accepts an id only in IMPORT mode"
            };
            return not_permitted(format!("Subject '{subject}' {rule}"));
        }
        let shared =
            self.with_guid(guid).find(|existing| existing.context() == context && existing.schema == *schema);
        let id =
            requested.id.or(shared.map(|existing| existing.id)).or(self.last_used_id(context).checked_add(1));
        let next = self.last_version_number(subject).checked_add(1);
        let Some((id, number)) = id.zip(requested.version.or(next)) else {
            return not_permitted(format!(
                "The ids or versions of subject '{subject}' have reached {}",
                i32::MAX
            ));
        };
        if !is_import && Some(number) != next {
            return Err(Code::InvalidSchema
                .with_message(format!("Version {number} is not the next version of subject '{subject}'")));
        }
        let guid = self.with_id(context, id).next().map_or(guid, |existing| existing.guid);
        let (subject, schema) = (subject.into(), schema.clone());
        let version = Arc::new(Version {
            subject,
            number,
            id,
            guid,
            schema,
            is_deleted: false,
            fingerprint: OnceLock::new(),
        });
        if let Some(conflict) = self.conflict(&version) {
            return not_permitted(format!("Cannot overwrite a schema: {conflict}"));
        }
        let is_deleted = |(target, number): &(String, i32)| {
            self.version(target, Selector::Number(*number), DeletedFilter::Hidden).is_err()
        };
        if let Some((target, number)) = version.referenced_versions().find(is_deleted).filter(|_| !is_import)
        {
            return Err(Code::InvalidSchema
                .with_message(format!("Invalid reference: subject '{target}' version {number} is deleted")));
        }
        let context_record = (!context.is_empty() && !self.contexts.contains(context))
            .then(|| Record::Context(context.to_owned(), true));
        let mut records = Vec::from_iter(context_record);
        if self.restores > self.restores_with_skipped_ids {
            records.extend(
                self.max_ids.keys().map(|context| Record::MaxId(context.clone(), self.last_used_id(context))),
            );
            records.push(Record::IdsSkipped(self.restores));
        }
        records.push(Record::Schema(version.clone()));
        Ok((version, records))
    }

    /// The highest version number of a subject, soft-deleted versions included; 0 if it has none.
    pub fn last_version_number(&self, subject: &str) -> i32 {
        self.versions_of(subject, DeletedFilter::Included).next_back().map_or(0, |last| last.number)
    }

    /// The highest id that this cluster, or one that it was restored from, may have issued.
    pub fn last_used_id(&self, context: &str) -> i32 {
        let skipped = if self.max_ids.contains_key(context) { self.restores_with_skipped_ids } else { 0 };
        self.max_id(context)
            .saturating_add((self.restores - skipped).max(0).saturating_mul(IDS_SKIPPED_PER_RESTORE))
    }

    /// Describes the conflict if `version` would redefine an existing id or version number.
    pub fn conflict(&self, version: &Version) -> Option<String> {
        let Version { subject, number, id, .. } = version;
        if let Some(other) =
            self.with_id(version.context(), *id).next().filter(|other| other.schema != version.schema)
        {
            let Version { subject: other, number: other_number, .. } = &**other;
            return Some(format!(
                "id {id} stands for different schemas in '{subject}' version {number} and '{other}' version {other_number}"
            ));
        }
        let other = self.versions.get(&(subject.clone(), *number)).filter(|other| other.id != *id)?;
        Some(format!("'{subject}' version {number} has id {}, not {id}", other.id))
    }

    /// Deletes one version, and returns its number.
    pub fn delete_version(
        &self,
        subject: &str,
        selector: Selector,
        is_permanent: bool,
    ) -> Result<(i32, Vec<Record>), Error> {
        let deleted = if selector == Selector::Latest && !is_permanent {
            DeletedFilter::Hidden
        } else {
            DeletedFilter::Included
        };
        let version = self.version(subject, selector, deleted)?;
        let name = format!("Subject '{subject}' version {}", version.number);
        check_delete_order(
            &name,
            version.is_deleted,
            is_permanent,
            [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted],
        )?;
        self.check_deletable(subject, &[version], is_permanent)?;
        let soft = || vec![Record::Schema(version.soft_deleted())];
        Ok((version.number, if is_permanent { self.removal_records(subject, &[version]) } else { soft() }))
    }

    /// Deletes all versions, and returns their numbers.
    pub fn delete_subject(
        &self,
        subject: &str,
        is_permanent: bool,
    ) -> Result<(Vec<i32>, Vec<Record>), Error> {
        let last = self.version(subject, Selector::Latest, DeletedFilter::Included)?.number;
        let is_deleted = self.versions_of(subject, DeletedFilter::Hidden).next().is_none();
        check_delete_order(
            &format!("Subject '{subject}'"),
            is_deleted,
            is_permanent,
            [Code::SubjectSoftDeleted, Code::SubjectNotSoftDeleted],
        )?;
        let versions: Vec<_> = self
            .versions_of(subject, if is_permanent { DeletedFilter::Only } else { DeletedFilter::Hidden })
            .collect();
        self.check_deletable(subject, &versions, is_permanent)?;
        // A soft delete's record covers every version, so that it can replace an earlier one in compaction.
        let records = if is_permanent {
            self.removal_records(subject, &versions)
        } else {
            vec![Record::DeleteSubject(subject.to_owned(), last)]
        };
        Ok((versions.iter().map(|version| version.number).collect(), records))
    }

    fn check_deletable(
        &self,
        subject: &str,
        versions: &[&Arc<Version>],
        is_permanent: bool,
    ) -> Result<(), Error> {
        self.check_writable(subject)?;
        for version in versions {
            let is_retained =
                |referrer: &&Arc<Version>| !versions.iter().any(|deleted| Arc::ptr_eq(deleted, referrer));
            if let Some(referrer) = self
                .referrers_of(version)
                .filter(is_retained)
                .find(|referrer| is_permanent || !referrer.is_deleted)
            {
                let (number, id) = (version.number, referrer.id);
                return Err(Code::Referenced.with_message(format!(
                    "Subject '{subject}' version {number} is referenced by schema {id}"
                )));
            }
        }
        Ok(())
    }

    fn removal_records(&self, subject: &str, versions: &[&Arc<Version>]) -> Vec<Record> {
        let context = context_of(subject);
        let mut records = vec![Record::MaxId(context.to_owned(), self.max_id(context))];
        records.extend(versions.iter().map(|version| Record::Remove(subject.to_owned(), version.number)));
        if self.versions_of(subject, DeletedFilter::Included).count() == versions.len() {
            records.extend(self.settings_tombstones(subject));
        }
        records
    }

    fn settings_tombstones(&self, scope: &str) -> impl Iterator<Item = Record> {
        let config = self.own_config(scope).map(|_| Record::Config(scope.to_owned(), None));
        config.into_iter().chain(self.own_mode(scope).map(|_| Record::Mode(scope.to_owned(), None)))
    }

    /// Deletes an empty context.
    pub fn delete_context(&self, prefix: &str) -> Result<Vec<Record>, Error> {
        self.check_writable(prefix)?;
        if prefix.is_empty() {
            return not_permitted("The default context cannot be deleted".to_owned());
        }
        if self.in_scope(prefix).next().is_some() {
            return Err(Code::ContextNotEmpty
                .with_message(format!("Context '{}' has subjects", subject::context_name(prefix))));
        }
        let context_record = self.contexts.get(prefix).map(|prefix| Record::Context(prefix.clone(), false));
        Ok(self.settings_tombstones(prefix).chain(context_record).collect())
    }

    /// Sets the fields of a `PUT /config` request, and keeps the others.
    pub fn update_config(&self, scope: &str, changes: &Config) -> Result<Record, Error> {
        subject::check_scope(scope)?;
        self.check_writable(scope)?;
        let mut config = self.own_config(scope).cloned().unwrap_or_default();
        for (key, value) in changes {
            match (key.as_str(), value) {
                (_, Value::Null) => continue,
                ("compatibility" | Compatibility::KEY, _) => {
                    let level = value.as_str().unwrap_or_default().to_uppercase();
                    Compatibility::parse(&level)?;
                    config.insert(Compatibility::KEY.to_owned(), level.into());
                    continue;
                }
                ("alias", Value::String(alias)) => subject::check_scope(alias)?,
                ("normalize" | "validateFields" | "validateNewSchemas" | "validateRules", Value::Bool(_))
                | ("compatibilityGroup", Value::String(_))
                | (
                    "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet",
                    Value::Object(_),
                ) => {}
                _ => {
                    return Err(Code::InvalidConfig
                        .with_message(format!("Config {key:.100} is not supported, or has the wrong type")));
                }
            }
            config.insert(key.clone(), value.clone());
        }
        // Earlier releases had no limit, so a config that exceeds it may still shrink.
        let bytes = object_bytes(&config);
        if bytes > self.own_config(scope).map_or(0, object_bytes).max(CONFIG_BYTES_MAX) {
            return Err(Code::TooLarge.with_message(format!(
                "The config needs {bytes} bytes of memory, but the limit is {CONFIG_BYTES_MAX}"
            )));
        }
        Ok(Record::Config(scope.to_owned(), Some(config).filter(|config| !config.is_empty())))
    }

    pub fn set_mode(&self, scope: &str, mode: Mode, force: bool) -> Result<Record, Error> {
        subject::check_scope(scope)?;
        if mode == Mode::Import
            && self.mode(scope) != mode
            && !force
            && self.in_scope(scope).any(|version| !version.is_deleted)
        {
            return not_permitted("IMPORT mode needs a scope without schemas, or force=true".to_owned());
        }
        Ok(Record::Mode(scope.to_owned(), Some(mode)))
    }
}

/// Checks that a hard delete follows a soft delete, and that a soft delete is not repeated.
fn check_delete_order(
    name: &str,
    is_deleted: bool,
    is_permanent: bool,
    [already_soft_deleted, not_soft_deleted]: [Code; 2],
) -> Result<(), Error> {
    match (is_deleted, is_permanent) {
        (true, false) => Err(already_soft_deleted.with_message(format!(
            "{name} is already soft-deleted. Set permanent=true to delete it permanently."
        ))),
        (false, true) => Err(not_soft_deleted
            .with_message(format!("{name} must be soft-deleted before it is deleted permanently."))),
        _ => Ok(()),
    }
}

//! Handlers that take a schema: lookup, compatibility check and registration.

use std::sync::Arc;

use coord::names::FOREIGN_SCHEMAS_TOPIC;
use coord::security::Operation;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use schemas::registry::{
    Code, Compatibility, Config, Deleted, Error, Fingerprint, Mode, Placement, Schema, Selector, State,
    Version, object_bytes, subject,
};
use schemas::{Format, Invalid, SCHEMA_BYTES_MAX, Source};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::call::{Call, Outcome};
use crate::http::Response;
use crate::limits::account;
use crate::schema_store::Inspection;

/// The maximum number of attempts to register while the subject changes concurrently.
const ATTEMPTS: usize = 100;

/// A snapshot of all the state that the checks of a registration depend on.
struct Basis {
    live: Vec<Arc<Version>>,
    /// The highest version number, which may be soft-deleted; 0 if there is none.
    last_number: i32,
    config: Config,
    mode: Mode,
    source: Source,
    /// The result of parsing `source`, once it is needed.
    inspection: OnceCell<Inspection>,
}

impl Basis {
    fn of(state: &State, subject: &str, schema: &Schema) -> Result<Basis, Error> {
        Ok(Basis {
            live: state.versions_of(subject, Deleted::Hidden).cloned().collect(),
            last_number: state.last_number(subject),
            config: state.config(subject),
            mode: state.mode(subject),
            source: state.source(subject::context_of(subject), schema)?,
            inspection: OnceCell::new(),
        })
    }

    fn is_same(&self, other: &Basis) -> bool {
        self.live.iter().map(Arc::as_ptr).eq(other.live.iter().map(Arc::as_ptr))
            && (self.last_number, &self.config, self.mode) == (other.last_number, &other.config, other.mode)
            && self.source.references == other.source.references
    }

    /// A schema with the metadata and rules that it would be stored with.
    fn complete(&self, schema: &Schema) -> Schema {
        let mut completed = schema.inheriting(self.live.last().map(|latest| &latest.schema), &self.config);
        if schema.metadata.is_null()
            && let Some(number) = completed.metadata.pointer_mut("/properties/confluent:version")
        {
            *number = (i64::from(self.last_number) + 1).to_string().into();
        }
        completed
    }
}

fn check_size(schema: &Schema) -> Result<(), Error> {
    let bytes = schema.text.len().max(schema.metadata.to_string().len() + schema.rule_set.to_string().len());
    if bytes > SCHEMA_BYTES_MAX {
        return Err(Code::TooLarge
            .because(format!("The schema has {bytes} bytes, but the limit is {SCHEMA_BYTES_MAX}")));
    }
    Ok(())
}

impl Call<'_> {
    fn read_schema(&self, subject: &str, body: &Value) -> Result<(Schema, Basis), Response> {
        let only_annotates = body["schema"].as_str().is_none_or(str::is_empty)
            && (body["metadata"].is_object() || body["ruleSet"].is_object());
        let mut schema = match self.versions(subject, Deleted::Hidden).last().filter(|_| only_annotates) {
            None => Schema::from_json(body)?,
            Some(latest) => {
                let mut json = latest.schema.to_json();
                (json["metadata"], json["ruleSet"]) = (body["metadata"].clone(), body["ruleSet"].clone());
                Schema::from_json(&json)?
            }
        };
        check_size(&schema)?;
        for reference in &mut schema.references {
            let target = subject::qualify(&reference.subject, subject::context_of(subject));
            // A reference makes its target readable, so the caller must be able to read it already.
            let found = match reference.version {
                -1 => self.version(&target, Selector::Latest, Deleted::Hidden),
                number => self.version(&target, Selector::Number(number), Deleted::Included),
            };
            match found {
                Ok(version) => reference.version = version.number,
                Err(denial) if denial.status == 403 => return Err(denial),
                Err(_) => {}
            }
        }
        let basis = self.admin.schemas.read(|state| Basis::of(state, subject, &schema))?;
        // The config's metadata and rules are copied once more, into the schema.
        account::charge(2 * object_bytes(&basis.config))?;
        Ok((schema, basis))
    }

    async fn inspect<'b>(&self, basis: &'b Basis) -> Result<&'b Inspection, Error> {
        let normalize =
            self.query.flag("normalize") || basis.config.get("normalize") == Some(&Value::Bool(true));
        basis.inspection.get_or_try_init(|| self.admin.schemas.inspect(&basis.source, normalize)).await
    }

    /// The text to store. A subject that was imported with a defect may keep it.
    async fn valid_text(&self, basis: &Basis) -> Result<String, Error> {
        let (Inspection { text, defect, .. }, store) = (self.inspect(basis).await?, &self.admin.schemas);
        let Some(defect) =
            defect.as_ref().filter(|_| basis.config.get("validateNewSchemas") != Some(&Value::Bool(false)))
        else {
            return Ok(text.clone());
        };
        match basis.live.last() {
            Some(latest)
                if store.inspect(&store.source(latest)?, false).await?.defect.as_ref() == Some(defect) =>
            {
                Ok(text.clone())
            }
            _ => Err(Invalid::new(format!(
                "{defect}. To accept it, set \"validateNewSchemas\": false with PUT /config or PUT /config/SUBJECT"
            ))
            .into()),
        }
    }

    /// The latest of `versions` with the same text, or else with an equivalent one.
    async fn equivalent(
        &self,
        versions: &[Arc<Version>],
        schema: &Schema,
        basis: &Basis,
        is_lookup: bool,
    ) -> Result<Option<Arc<Version>>, Error> {
        let completed = basis.complete(schema);
        let is_candidate =
            |version: &&Arc<Version>| version.schema.matches_apart_from_text(schema, &completed);
        let candidates: Vec<_> = versions.iter().rev().filter(is_candidate).collect();
        let with_text = |text: &str| {
            let same = candidates
                .iter()
                .find(|it| it.schema.text == text && it.schema.references == schema.references);
            same.copied().cloned()
        };
        if candidates.is_empty() || with_text(&schema.text).is_some() {
            return Ok(with_text(&schema.text));
        }
        let inspection = self.inspect(basis).await?;
        if let Some(version) = with_text(&inspection.text) {
            return Ok(Some(version));
        }
        // Java's serializers move maps before nested messages, which changes their positions only as protoc
        // counts them.
        let parts_min = if is_lookup { 1 } else { 2 + usize::from(basis.source.is_descriptor()) };
        self.closest(&candidates, basis, parts_min).await
    }

    /// The first of the versions that share the most parts of their [identity](schemas::Parsed::identity)
    /// with the request, and at least `parts_min`.
    async fn closest(
        &self,
        versions: &[&Arc<Version>],
        basis: &Basis,
        mut parts_min: usize,
    ) -> Result<Option<Arc<Version>>, Error> {
        let (wanted, mut closest) = (self.inspect(basis).await?.fingerprint, None);
        for version in versions {
            let Some(known) = self.fingerprint(version).await? else { continue };
            let parts = known.iter().zip(&wanted).take_while(|(known, wanted)| known == wanted).count();
            if parts >= parts_min {
                (closest, parts_min) = (Some(Arc::clone(version)), parts + 1);
            }
            if parts == wanted.len() {
                break;
            }
        }
        Ok(closest)
    }

    /// An equivalent form of a checked schema that already has an id in the subject's context, or else the
    /// schema itself.
    async fn known_spelling(&self, subject: &str, schema: &Schema, basis: &Basis) -> Result<Schema, Error> {
        let store = &self.admin.schemas;
        let known = store.read(|state| state.possible_spellings(subject::context_of(subject), schema));
        // An imported text may contain comments that the caller did not submit and must not see.
        let may_see = |version: &&Arc<Version>| {
            let Schema { format, text, .. } = &version.schema;
            *format == Format::Json
                || !text.contains("//") && !text.contains("/*")
                || store.is_readable(self.caller, version)
        };
        let candidates: Vec<_> = known.iter().filter(may_see).collect();
        // The clients of another subject may count positions in either way.
        let closest = self.closest(&candidates, basis, Fingerprint::default().len()).await?;
        Ok(closest.map_or_else(|| schema.clone(), |version| version.schema.clone()))
    }

    async fn fingerprint(&self, version: &Version) -> Result<Option<Fingerprint>, Error> {
        if let Some(known) = version.fingerprint.get() {
            return Ok(*known);
        }
        // During an import, a reference may still be missing.
        let Ok(source) = self.admin.schemas.source(version) else { return Ok(None) };
        match self.admin.schemas.inspect(&source, false).await {
            Err(error) if error.code.is_transient() => Err(error),
            inspected => Ok(*version.fingerprint.get_or_init(|| Some(inspected.ok()?.fingerprint))),
        }
    }

    /// The compatibility problems with the newest incompatible version. `only` overrides the versions that
    /// the level selects.
    async fn problems(
        &self,
        basis: &Basis,
        schema: &Schema,
        only: Option<&Arc<Version>>,
    ) -> Result<Vec<String>, Error> {
        let (store, name) =
            (&self.admin.schemas, basis.config[Compatibility::KEY].as_str().unwrap_or_default());
        let (level, group) =
            (Compatibility::parse(name)?, basis.config.get("compatibilityGroup").and_then(Value::as_str));
        let is_in_group = |old: &&Arc<Version>| {
            group.is_none_or(|key| {
                old.schema.metadata["properties"][key] == schema.metadata["properties"][key]
            })
        };
        let versions = only.map_or(&basis.live[..], std::slice::from_ref).iter().rev().filter(is_in_group);
        for old in versions.take(if level.is_transitive {
            usize::MAX
        } else {
            usize::from(level.is_backward || level.is_forward)
        }) {
            let (source, number, mut problems) = (store.source(old)?, old.number, Vec::new());
            let directions = [
                (
                    level.is_backward,
                    &basis.source,
                    &source,
                    format!("the new schema cannot read data of version {number}"),
                ),
                (
                    level.is_forward,
                    &source,
                    &basis.source,
                    format!("version {number} cannot read data of the new schema"),
                ),
            ];
            for (_, reader, writer, text) in directions.into_iter().filter(|(applies, ..)| *applies) {
                let found = store.problems(reader, writer).await;
                let found = found.map_err(|error| {
                    error.code.because(format!("Cannot compare with version {number}. {error}"))
                })?;
                problems.extend(found.iter().map(|problem| format!("{name}: {text}: {problem}")));
            }
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    pub(super) async fn look_up(&self, subject: &str, body: &Value) -> Result<Arc<Version>, Response> {
        let mut versions = self.versions(subject, self.deleted());
        versions.retain(|version| self.admin.schemas.is_readable(self.caller, version));
        if versions.is_empty() || body["schema"].as_str().is_none_or(str::is_empty) {
            self.version(subject, Selector::Latest, self.deleted())?;
        }
        let (schema, basis) = self.read_schema(subject, body)?;
        Ok(self
            .equivalent(&versions, &schema, &basis, true)
            .await?
            .ok_or_else(|| Code::SchemaNotFound.because("Schema not found"))?)
    }

    pub(super) async fn check(&self, subject: &str, selector: Option<Selector>, body: &Value) -> Outcome {
        self.require(Operation::Describe, subject)?;
        let (schema, basis) = self.read_schema(subject, body)?;
        let only =
            match selector {
                Some(Selector::Number(number)) => {
                    let found = basis.live.iter().find(|version| version.number == number);
                    Some(found.ok_or_else(|| {
                        Code::VersionNotFound.because(format!("Version {number} not found."))
                    })?)
                }
                latest => latest.and(basis.live.last()),
            };
        self.valid_text(&basis).await?;
        let problems = self.problems(&basis, &basis.complete(&schema), only).await?;
        let mut json = json!({ "is_compatible": problems.is_empty() });
        if self.query.flag("verbose") {
            json["messages"] = problems.into();
        }
        Ok(json)
    }

    /// Registers the schema of a request body, unless the subject has it. The store must be current.
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        body: &'a Value,
    ) -> LocalBoxFuture<'a, Result<Arc<Version>, Response>> {
        async move {
            subject::check(subject)?;
            let wanted = Placement::from_json(body)?;
            // Protobuf serializers register every import, including shared ones that their user may only
            // read.
            if !self.caller.may(
                Operation::Write,
                coord::security::ResourceType::Topic,
                subject::topic_of(subject),
            ) && subject.ends_with(".proto")
                && wanted.id.is_none()
                && let Ok(version) = Box::pin(self.look_up(subject, body)).await
            {
                return Ok(version);
            }
            self.require(Operation::Write, subject)?;
            for _ in 0..ATTEMPTS {
                if let Some(version) = self.try_register(subject, body, wanted).await? {
                    return Ok(version);
                }
            }
            Err(Code::Overloaded.because(format!("Subject '{subject}' keeps changing; retry later")).into())
        }
        .boxed_local()
    }

    /// `None` if the subject has changed during the checks.
    async fn try_register(
        &self,
        subject: &str,
        body: &Value,
        wanted: Placement,
    ) -> Result<Option<Arc<Version>>, Response> {
        let (schema, basis) = self.read_schema(subject, body)?;
        let fits = |it: &&Arc<Version>| {
            wanted.id.is_none_or(|id| id == it.id) && wanted.version.is_none_or(|number| number == it.number)
        };
        if let Some(version) = self
            .equivalent(&basis.live.iter().filter(fits).cloned().collect::<Vec<_>>(), &schema, &basis, false)
            .await?
        {
            return Ok(Some(version));
        }
        self.admin.schemas.read(|state| state.check_writable(subject))?;
        let stored = if basis.mode == Mode::Import {
            self.imported(schema.clone(), &basis).await?
        } else {
            self.known_spelling(subject, &self.checked(subject, &schema, &basis).await?, &basis).await?
        };
        self.caller.log_registration(subject);
        let mut registered = None;
        let mut decide = |state: &State| {
            registered = None;
            if !Basis::of(state, subject, &schema)?.is_same(&basis) {
                return Ok(Vec::new());
            }
            let (version, records) = state.register(subject, &stored, wanted)?;
            registered = Some(version);
            Ok(records)
        };
        self.admin.schemas.write(&mut decide).await?;
        Ok(registered)
    }

    /// Keeps the text, unless it is a descriptor.
    async fn imported(&self, schema: Schema, basis: &Basis) -> Result<Schema, Response> {
        self.caller.require_on_cluster(Operation::AlterConfigs)?;
        let text = self.inspect(basis).await?.text.clone();
        Ok(if basis.source.is_descriptor() { Schema { text, ..schema } } else { schema })
    }

    async fn checked(&self, subject: &str, schema: &Schema, basis: &Basis) -> Result<Schema, Error> {
        if !self.admin.schemas.read(State::is_imported)
            && self.admin.topic(FOREIGN_SCHEMAS_TOPIC).await.is_some()
        {
            return Err(Code::NotPermitted.because(format!(
                "New ids could collide with those in the topic {FOREIGN_SCHEMAS_TOPIC}. Stop the other registry, then run \
                 'brokerctl schema import --topic {FOREIGN_SCHEMAS_TOPIC}' or 'brokerctl migrate finish'."
            )));
        }
        let schema = Schema { text: self.valid_text(basis).await?, ..basis.complete(schema) };
        check_size(&schema)?;
        // A descriptor can express schemas that have no valid text form, so parse the generated text too.
        if schema.format == Format::Protobuf {
            self.admin
                .schemas
                .inspect(&Source { text: schema.text.clone(), ..basis.source.clone() }, false)
                .await?;
        }
        match self.problems(basis, &schema, None).await?.join("; ") {
            none if none.is_empty() => Ok(schema),
            problems => Err(Code::Incompatible.because(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: {problems}"
            ))),
        }
    }
}

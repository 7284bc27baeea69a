//! Handlers that take a schema: lookup, compatibility check and registration.

use std::sync::Arc;

use coord::names::FOREIGN_SCHEMAS_TOPIC;
use coord::security::Operation;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use schemas::registry::{
    Code, Compatibility, Config, DeletedFilter, Error, Fingerprint, Mode, RequestedIdAndVersion, Schema,
    Selector, State, Version, object_bytes, subject,
};
use schemas::{Format, SCHEMA_BYTES_MAX, SchemaError, Source};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::call::{Call, HandlerResult};
use crate::http::Response;
use crate::limits::account;
use crate::schema_store::Inspection;

/// The maximum number of attempts to register while the subject changes concurrently.
const ATTEMPTS_MAX: usize = 100;

/// A snapshot of all the state that the checks of a registration depend on.
struct SubjectSnapshot {
    live: Vec<Arc<Version>>,
    /// The highest version number, which may be soft-deleted; 0 if there is none.
    last_version_number: i32,
    config: Config,
    mode: Mode,
    source: Source,
    /// The result of parsing `source`, once it is needed.
    inspection: OnceCell<Inspection>,
}

impl SubjectSnapshot {
    fn new(state: &State, subject: &str, schema: &Schema) -> Result<SubjectSnapshot, Error> {
        Ok(SubjectSnapshot {
            live: state.versions_of(subject, DeletedFilter::Hidden).cloned().collect(),
            last_version_number: state.last_version_number(subject),
            config: state.config(subject),
            mode: state.mode(subject),
            source: state.source(subject::context_of(subject), schema)?,
            inspection: OnceCell::new(),
        })
    }

    fn is_same(&self, other: &SubjectSnapshot) -> bool {
        self.live.iter().map(Arc::as_ptr).eq(other.live.iter().map(Arc::as_ptr))
            && (self.last_version_number, &self.config, self.mode)
                == (other.last_version_number, &other.config, other.mode)
            && self.source.references == other.source.references
    }

    /// A schema with the metadata and rules that it would be stored with.
    fn complete(&self, schema: &Schema) -> Schema {
        let mut completed = schema.inheriting(self.live.last().map(|latest| &latest.schema), &self.config);
        if schema.metadata.is_null()
            && let Some(number) = completed.metadata.pointer_mut("/properties/confluent:version")
        {
            *number = (i64::from(self.last_version_number) + 1).to_string().into();
        }
        completed
    }
}

fn check_size(schema: &Schema) -> Result<(), Error> {
    let bytes = schema.text.len().max(schema.metadata.to_string().len() + schema.rule_set.to_string().len());
    if bytes > SCHEMA_BYTES_MAX {
        return Err(Code::TooLarge
            .with_message(format!("The schema has {bytes} bytes, but the limit is {SCHEMA_BYTES_MAX}")));
    }
    Ok(())
}

impl Call<'_> {
    fn read_schema(&self, subject: &str, body: &Value) -> Result<(Schema, SubjectSnapshot), Response> {
        let only_annotates = body["schema"].as_str().is_none_or(str::is_empty)
            && (body["metadata"].is_object() || body["ruleSet"].is_object());
        let mut schema = match self.versions(subject, DeletedFilter::Hidden).last().filter(|_| only_annotates)
        {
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
                -1 => self.version(&target, Selector::Latest, DeletedFilter::Hidden),
                number => self.version(&target, Selector::Number(number), DeletedFilter::Included),
            };
            match found {
                Ok(version) => reference.version = version.number,
                Err(denial) if denial.status == 403 => return Err(denial),
                Err(_) => {}
            }
        }
        let snapshot = self.admin.schemas.read(|state| SubjectSnapshot::new(state, subject, &schema))?;
        // The config's metadata and rules are copied once more, into the schema.
        account::charge(2 * object_bytes(&snapshot.config))?;
        Ok((schema, snapshot))
    }

    async fn inspect<'b>(&self, snapshot: &'b SubjectSnapshot) -> Result<&'b Inspection, Error> {
        let normalize =
            self.query.flag("normalize") || snapshot.config.get("normalize") == Some(&Value::Bool(true));
        snapshot.inspection.get_or_try_init(|| self.admin.schemas.inspect(&snapshot.source, normalize)).await
    }

    /// The text to store. A subject that was imported with a strict validation error may keep it.
    async fn valid_text(&self, snapshot: &SubjectSnapshot) -> Result<String, Error> {
        let (Inspection { text, strict_validation_error, .. }, store) =
            (self.inspect(snapshot).await?, &self.admin.schemas);
        let Some(strict_validation_error) = strict_validation_error
            .as_ref()
            .filter(|_| snapshot.config.get("validateNewSchemas") != Some(&Value::Bool(false)))
        else {
            return Ok(text.clone());
        };
        match snapshot.live.last() {
            Some(latest)
                if store.inspect(&store.source(latest)?, false).await?.strict_validation_error.as_ref() == Some(strict_validation_error) =>
            {
                Ok(text.clone())
            }
            _ => Err(SchemaError::new(format!(
                "{strict_validation_error}. To accept it, set \"validateNewSchemas\": false with PUT /config or PUT /config/SUBJECT"
            ))
            .into()),
        }
    }

    /// The latest of `versions` with the same text, or else with an equivalent one.
    async fn find_equivalent(
        &self,
        versions: &[Arc<Version>],
        schema: &Schema,
        snapshot: &SubjectSnapshot,
        is_lookup: bool,
    ) -> Result<Option<Arc<Version>>, Error> {
        let completed = snapshot.complete(schema);
        let is_candidate =
            |version: &&Arc<Version>| version.schema.matches_apart_from_text(schema, &completed);
        let candidates: Vec<_> = versions.iter().rev().filter(is_candidate).collect();
        let with_text = |text: &str| {
            let same = candidates.iter().find(|candidate| {
                candidate.schema.text == text && candidate.schema.references == schema.references
            });
            same.copied().cloned()
        };
        if candidates.is_empty() || with_text(&schema.text).is_some() {
            return Ok(with_text(&schema.text));
        }
        let inspection = self.inspect(snapshot).await?;
        if let Some(version) = with_text(&inspection.text) {
            return Ok(Some(version));
        }
        // Java's serializers move maps before nested messages, which changes their positions only as protoc
        // counts them.
        let parts_min = if is_lookup { 1 } else { 2 + usize::from(snapshot.source.is_descriptor()) };
        self.closest(&candidates, snapshot, parts_min).await
    }

    /// The first of the versions that share the most parts of their
    /// [identity](schemas::ParsedSchema::identity) with the request, and at least `parts_min`.
    async fn closest(
        &self,
        versions: &[&Arc<Version>],
        snapshot: &SubjectSnapshot,
        mut parts_min: usize,
    ) -> Result<Option<Arc<Version>>, Error> {
        let (target, mut closest) = (self.inspect(snapshot).await?.fingerprint, None);
        for version in versions {
            let Some(stored) = self.fingerprint(version).await? else { continue };
            let parts = stored.iter().zip(&target).take_while(|(stored, target)| stored == target).count();
            if parts >= parts_min {
                (closest, parts_min) = (Some(Arc::clone(version)), parts + 1);
            }
            if parts == target.len() {
                break;
            }
        }
        Ok(closest)
    }

    /// An equivalent form of a checked schema that already has an id in the subject's context, or else the
    /// schema itself.
    async fn known_spelling(
        &self,
        subject: &str,
        schema: &Schema,
        snapshot: &SubjectSnapshot,
    ) -> Result<Schema, Error> {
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
        let closest = self.closest(&candidates, snapshot, Fingerprint::default().len()).await?;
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
        snapshot: &SubjectSnapshot,
        schema: &Schema,
        only: Option<&Arc<Version>>,
    ) -> Result<Vec<String>, Error> {
        let (store, name) =
            (&self.admin.schemas, snapshot.config[Compatibility::KEY].as_str().unwrap_or_default());
        let (level, group) =
            (Compatibility::parse(name)?, snapshot.config.get("compatibilityGroup").and_then(Value::as_str));
        let is_in_group = |old: &&Arc<Version>| {
            group.is_none_or(|key| {
                old.schema.metadata["properties"][key] == schema.metadata["properties"][key]
            })
        };
        let versions = only.map_or(&snapshot.live[..], std::slice::from_ref).iter().rev().filter(is_in_group);
        for old in versions.take(if level.is_transitive {
            usize::MAX
        } else {
            usize::from(level.is_backward || level.is_forward)
        }) {
            let (source, number, mut problems) = (store.source(old)?, old.number, Vec::new());
            let directions = [
                (
                    level.is_backward,
                    &snapshot.source,
                    &source,
                    format!("the new schema cannot read data of version {number}"),
                ),
                (
                    level.is_forward,
                    &source,
                    &snapshot.source,
                    format!("version {number} cannot read data of the new schema"),
                ),
            ];
            for (_, reader, writer, text) in directions.into_iter().filter(|(applies, ..)| *applies) {
                let found = store.problems(reader, writer).await;
                let found = found.map_err(|error| {
                    error.code.with_message(format!("Cannot compare with version {number}. {error}"))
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
        let (schema, snapshot) = self.read_schema(subject, body)?;
        Ok(self
            .find_equivalent(&versions, &schema, &snapshot, true)
            .await?
            .ok_or_else(|| Code::SchemaNotFound.with_message("Schema not found"))?)
    }

    pub(super) async fn check(
        &self,
        subject: &str,
        selector: Option<Selector>,
        body: &Value,
    ) -> HandlerResult {
        self.require(Operation::Describe, subject)?;
        let (schema, snapshot) = self.read_schema(subject, body)?;
        let only = match selector {
            Some(Selector::Number(number)) => {
                let found = snapshot.live.iter().find(|version| version.number == number);
                Some(found.ok_or_else(|| {
                    Code::VersionNotFound.with_message(format!("Version {number} not found."))
                })?)
            }
            latest => latest.and(snapshot.live.last()),
        };
        self.valid_text(&snapshot).await?;
        let problems = self.problems(&snapshot, &snapshot.complete(&schema), only).await?;
        let mut json = json!({ "is_compatible": problems.is_empty() });
        if self.query.flag("verbose") {
            json["messages"] = problems.into();
        }
        Ok(json)
    }

    /// Registers the schema of a request body, unless the subject has it. The store must be current.
    pub(crate) fn register<'a>(
        &'a self,
        subject: &'a str,
        body: &'a Value,
    ) -> LocalBoxFuture<'a, Result<Arc<Version>, Response>> {
        async move {
            subject::check(subject)?;
            let id_and_version = RequestedIdAndVersion::from_json(body)?;
            // Protobuf serializers register every import, including shared ones that their user may only
            // read.
            if !self.caller.may(
                Operation::Write,
                coord::security::ResourceType::Topic,
                subject::topic_of(subject),
            ) && subject.ends_with(".proto")
                && id_and_version.id.is_none()
                && let Ok(version) = Box::pin(self.look_up(subject, body)).await
            {
                return Ok(version);
            }
            self.require(Operation::Write, subject)?;
            for _ in 0..ATTEMPTS_MAX {
                if let Some(version) = self.try_register(subject, body, id_and_version).await? {
                    return Ok(version);
                }
            }
            Err(Code::Overloaded
                .with_message(format!("Subject '{subject}' keeps changing; retry later"))
                .into())
        }
        .boxed_local()
    }

    /// `None` if the subject has changed during the checks.
    async fn try_register(
        &self,
        subject: &str,
        body: &Value,
        id_and_version: RequestedIdAndVersion,
    ) -> Result<Option<Arc<Version>>, Response> {
        let (schema, snapshot) = self.read_schema(subject, body)?;
        let matches_placement = |candidate: &&Arc<Version>| {
            id_and_version.id.is_none_or(|id| id == candidate.id)
                && id_and_version.version.is_none_or(|number| number == candidate.number)
        };
        if let Some(version) = self
            .find_equivalent(
                &snapshot.live.iter().filter(matches_placement).cloned().collect::<Vec<_>>(),
                &schema,
                &snapshot,
                false,
            )
            .await?
        {
            return Ok(Some(version));
        }
        self.admin.schemas.read(|state| state.check_writable(subject))?;
        let stored = if snapshot.mode == Mode::Import {
            self.prepare_import(schema.clone(), &snapshot).await?
        } else {
            self.known_spelling(subject, &self.validate(subject, &schema, &snapshot).await?, &snapshot)
                .await?
        };
        self.caller.log_registration(subject);
        let mut registered = None;
        let mut decide = |state: &State| {
            registered = None;
            if !SubjectSnapshot::new(state, subject, &schema)?.is_same(&snapshot) {
                return Ok(Vec::new());
            }
            let (version, records) = state.register(subject, &stored, id_and_version)?;
            registered = Some(version);
            Ok(records)
        };
        self.write_audited("RegisterSchema", subject, &mut decide).await?;
        Ok(registered)
    }

    /// Keeps the text, unless it is a descriptor.
    async fn prepare_import(&self, schema: Schema, snapshot: &SubjectSnapshot) -> Result<Schema, Response> {
        self.caller.require_on_cluster(Operation::AlterConfigs)?;
        let text = self.inspect(snapshot).await?.text.clone();
        Ok(if snapshot.source.is_descriptor() { Schema { text, ..schema } } else { schema })
    }

    async fn validate(
        &self,
        subject: &str,
        schema: &Schema,
        snapshot: &SubjectSnapshot,
    ) -> Result<Schema, Error> {
        if !self.admin.schemas.read(State::is_imported)
            && self.admin.topic(FOREIGN_SCHEMAS_TOPIC).await.is_some()
        {
            return Err(Code::NotPermitted.with_message(format!(
                "New ids could collide with those in the topic {FOREIGN_SCHEMAS_TOPIC}. Stop the other registry, then run \
                 'brokerctl schema import --topic {FOREIGN_SCHEMAS_TOPIC}' or 'brokerctl migrate finish'."
            )));
        }
        let schema = Schema { text: self.valid_text(snapshot).await?, ..snapshot.complete(schema) };
        check_size(&schema)?;
        // A descriptor can express schemas that have no valid text form, so parse the generated text too.
        if schema.format == Format::Protobuf {
            self.admin
                .schemas
                .inspect(&Source { text: schema.text.clone(), ..snapshot.source.clone() }, false)
                .await?;
        }
        match self.problems(snapshot, &schema, None).await?.join("; ") {
            joined if joined.is_empty() => Ok(schema),
            problems => Err(Code::Incompatible.with_message(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: {problems}"
            ))),
        }
    }
}

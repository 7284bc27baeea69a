//! Handlers that change the registry without parsing a schema.

use broker_server::audit::{self, Change, Outcome};
use coord::metadata::mirror::{CopiedEntry, Mirrors, Phase};
use coord::security::Operation;
use schemas::registry::{Code, DeletedFilter, Error, Mode, Record, Selector, State, subject};
use serde_json::{Value, json};

use super::call::{Call, HandlerResult};
use crate::http::Response;

const DELETE_SCHEMA: &str = "DeleteSchema";

/// The response and the records of a change.
type ChangeResult = Result<(Value, Vec<Record>), Error>;

fn setting_not_found(scope: &str) -> Error {
    Code::SubjectNotFound.with_message(format!("Subject '{scope}' has no such setting"))
}

/// A subject's or a context's state in the audit log. It omits the schemas, which may be large, and rules and
/// metadata, which may have secret parameters.
fn summary(state: &State, scope: &str) -> Value {
    let versions = |filter| -> Value {
        state.versions_of(scope, filter).map(|version| (version.number.to_string(), version.id)).collect()
    };
    let config = state.own_config(scope).map(|config| -> Value {
        let shown =
            |value: &Value| if value.is_object() { protocol::redact::HIDDEN.into() } else { value.clone() };
        config.iter().map(|(name, value)| (name.clone(), shown(value))).collect()
    });
    json!({
        "ids_by_version": versions(DeletedFilter::Hidden),
        "soft_deleted": versions(DeletedFilter::Only),
        "config": config,
        "mode": state.own_mode(scope).map(Mode::name),
    })
}

/// Rejects a change of a context that a mirror owns. While the mirror is paused, versions that conflict with its
/// source can be deleted.
fn check_not_mirrored(
    mirrors: &Mirrors,
    scope: &str,
    records: &[Record],
    is_deletion: bool,
) -> Result<(), Error> {
    for mirror in mirrors.iter().filter(|mirror| mirror.status.definition.copies_schemas) {
        let is_owned = |record: &Record| {
            let context = match record {
                Record::Schema(version) => version.context(),
                _ => subject::context_of(scope),
            };
            mirror.copied.contains(&CopiedEntry::SchemaContext(context.to_owned()))
        };
        if mirror.status.phase == Phase::Fenced && !records.is_empty() {
            return Err(Code::NotPermitted.with_message(format!(
                "The schemas are read-only, because mirror {} has switched to another cluster. Change them there.",
                mirror.name
            )));
        }
        if records.iter().any(is_owned) && !(is_deletion && mirror.status.phase == Phase::Paused) {
            return Err(Code::NotPermitted.with_message(format!(
                "The schemas are read-only while mirror {} copies them. Change them in its source.",
                mirror.name
            )));
        }
    }
    Ok(())
}

impl Call<'_> {
    /// Commits a decision about `scope`, and audits it unless it has no records.
    pub(super) async fn write_audited(
        &self,
        operation: &'static str,
        scope: &str,
        decide: &mut dyn FnMut(&State) -> Result<Vec<Record>, Error>,
    ) -> Result<(), Error> {
        let store = &self.admin.schemas;
        let mirrors = store.mirrors().await;
        let old = store.read(|state| summary(state, scope));
        let mut pending =
            self.caller.begin_change(operation, Change::new("subject", scope, &old, &Value::Null));
        let mut has_records = false;
        let mut decide = |state: &State| {
            let records = decide(state)?;
            check_not_mirrored(&mirrors, scope, &records, operation == DELETE_SCHEMA)?;
            has_records |= !records.is_empty();
            Ok(records)
        };
        let result = store.write(self.caller, &mut decide).await;
        match &result {
            Ok(()) if !has_records => pending.changes.clear(),
            Ok(()) => {
                pending.changes[0].set_new(&store.read(|state| summary(state, scope)));
                pending.finish(&Outcome::Success);
                audit::wait_until_committed().await;
            }
            Err(error) if has_records && error.code.status() >= 500 => {
                pending.finish(&Outcome::Unknown(Some((error.code as u32).to_string())));
            }
            Err(error) => pending.finish(&Outcome::Failed((error.code as u32).to_string())),
        }
        result
    }

    async fn write(
        &self,
        operation: &'static str,
        scope: &str,
        decide: &dyn Fn(&State) -> ChangeResult,
    ) -> HandlerResult {
        let mut response = Value::Null;
        let mut decide = |state: &State| {
            let records;
            (response, records) = decide(state)?;
            Ok(records)
        };
        self.write_audited(operation, scope, &mut decide).await?;
        Ok(response)
    }

    /// A deletion never follows an alias: the user who set the alias would choose what the caller deletes.
    pub(super) async fn delete(&self, subject: &str, version: Option<Selector>) -> HandlerResult {
        self.require(Operation::Delete, subject)?;
        if self.admin.schemas.read(|state| state.resolve_alias(subject)) != subject {
            return Err(Code::NotPermitted
                .with_message(format!(
                    "Subject '{subject}' is an alias. Delete its config to remove the alias, or delete the target by its own name."
                ))
                .into());
        }
        let is_permanent = self.query.flag("permanent");
        // A retry must not delete the version before the latest too.
        let version = version.map(|selector| {
            self.admin.schemas.read(|state| state.delete_version(subject, selector, is_permanent))
        });
        let number = version.transpose()?.map(|(number, _)| number);
        self.write(DELETE_SCHEMA, subject, &|state| match number {
            Some(number) => {
                Ok((number.into(), state.delete_version(subject, Selector::Number(number), is_permanent)?.1))
            }
            None => state
                .delete_subject(subject, is_permanent)
                .map(|(numbers, records)| (numbers.into(), records)),
        })
        .await
    }

    pub(super) async fn delete_context(&self, prefix: &str) -> HandlerResult {
        self.caller.require_on_cluster(Operation::AlterConfigs)?;
        self.write("DeleteSchemaContext", prefix, &|state| Ok((Value::Null, state.delete_context(prefix)?)))
            .await
    }

    pub(super) fn require_settings(&self, scope: &str) -> Result<(), Response> {
        match subject::context_of(scope) == scope {
            true => self.caller.require_on_cluster(Operation::AlterConfigs),
            false => self.require(Operation::AlterConfigs, scope),
        }
    }

    /// An alias redirects the validation and the registrations of other clients, so it needs the permissions
    /// to read and write its target.
    fn require_alias(&self, scope: &str, alias: &str) -> Result<(), Response> {
        let target = subject::qualify(alias, subject::context_of(scope));
        self.require(Operation::Describe, &target)?;
        self.require(Operation::Write, &target)
    }

    /// Updates the config. Without a body, deletes it and returns the previous one.
    pub(super) async fn set_config(&self, scope: &str, body: Option<&Value>) -> HandlerResult {
        self.require_settings(scope)?;
        if let Some(alias) = body.and_then(|body| body["alias"].as_str()).filter(|alias| !alias.is_empty()) {
            self.require_alias(scope, alias)?;
        }
        self.write("AlterSchemaConfig", scope, &|state| match (body, state.own_config(scope)) {
            (Some(Value::Object(changes)), _) => {
                Ok((changes.clone().into(), vec![state.update_config(scope, changes)?]))
            }
            (Some(_), _) => Err(Code::InvalidConfig.with_message("The config must be an object")),
            (None, None) if !scope.is_empty() => Err(setting_not_found(scope)),
            (None, _) => state
                .check_writable(scope)
                .map(|()| (state.config(scope).into(), vec![Record::Config(scope.to_owned(), None)])),
        })
        .await
    }

    /// Sets the mode. Without a body, deletes it and returns the previous one.
    pub(super) async fn set_mode(&self, scope: &str, body: Option<&Value>) -> HandlerResult {
        self.require_settings(scope)?;
        let mode = body.map(|body| Mode::parse(body["mode"].as_str().unwrap_or_default())).transpose()?;
        if mode == Some(Mode::Import) {
            self.caller.require_on_cluster(Operation::AlterConfigs)?;
        }
        self.write("AlterSchemaMode", scope, &|state| {
            let (reported, record) = match (mode, state.own_mode(scope)) {
                (Some(mode), _) => (mode, state.set_mode(scope, mode, self.query.flag("force"))?),
                (None, None) if !scope.is_empty() => return Err(setting_not_found(scope)),
                (None, previous) => {
                    (previous.unwrap_or(Mode::ReadWrite), Record::Mode(scope.to_owned(), None))
                }
            };
            Ok((json!({ "mode": reported.name() }), vec![record]))
        })
        .await
    }

    /// The body is an array of exported records. They may concern any subject, so this needs the permission
    /// that could grant access to all.
    pub(super) async fn import(&self, body: &Value) -> HandlerResult {
        self.caller.require_on_cluster(Operation::Alter)?;
        let invalid = || Code::InvalidSchema.with_message("Expected an array of exported records");
        let lines = body.as_array().ok_or_else(invalid)?.iter();
        let records: Vec<Record> = lines
            .map(|line| Record::from_json(&line["key"], &line["value"])?.ok_or_else(invalid))
            .collect::<Result<_, _>>()?;
        self.write("ImportSchemas", "", &|state| Ok((json!({}), state.import(&records)?))).await
    }
}

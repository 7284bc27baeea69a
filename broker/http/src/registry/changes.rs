//! Handlers that change the registry without parsing a schema.

use coord::security::Operation;
use schemas::registry::{Code, Error, Mode, Record, Selector, State, subject};
use serde_json::{Value, json};

use super::call::{Call, HandlerResult};
use crate::http::Response;

/// The response and the records of a change.
type ChangeResult = Result<(Value, Vec<Record>), Error>;

fn setting_not_found(scope: &str) -> Error {
    Code::SubjectNotFound.with_message(format!("Subject '{scope}' has no such setting"))
}

impl Call<'_> {
    async fn write(&self, decide: &dyn Fn(&State) -> ChangeResult) -> HandlerResult {
        let mut response = Value::Null;
        let mut decide = |state: &State| {
            let records;
            (response, records) = decide(state)?;
            Ok(records)
        };
        self.admin.schemas.write(self.caller, &mut decide).await?;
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
        self.write(&|state| match number {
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
        self.write(&|state| Ok((Value::Null, state.delete_context(prefix)?))).await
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
        self.write(&|state| match (body, state.own_config(scope)) {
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
        self.write(&|state| {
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
        self.write(&|state| Ok((json!({}), state.import(&records)?))).await
    }
}

//! The records of the registry's log: Confluent's JSON format, plus this broker's key types MAX_ID, IMPORTED,
//! RESTORED and SKIPPED.
//!
//! | keytype | other fields of the key | value |
//! |---|---|---|
//! | SCHEMA | `subject`, `version` | see [`Version::to_json`]; null after a hard delete |
//! | CONFIG, MODE | `subject`, null if global | the config; `mode`; null after a delete |
//! | DELETE_SUBJECT | `subject` | `version`: those up to it are soft-deleted |
//! | CLEAR_SUBJECT | `subject` | removes soft-deleted versions; only read in imports |
//! | CONTEXT | `tenant`, `context` | the same; null after a delete |
//! | MAX_ID | `subject`: a context's prefix | `id`: the highest one ever issued or skipped |
//! | IMPORTED | | `{}`: the schemas of the former registry have been imported |
//! | RESTORED | | `restores`: how often the cluster was restored |
//! | SKIPPED | | `restores`: the number of restores for which ids have been skipped |
//! | NOOP | | null |

use std::sync::Arc;

use serde_json::{Value, json};

use super::error::{Code, Error};
use super::schema::{Version, positive_field};
use super::settings::{Compatibility, Config, Mode};
use super::subject::{context_name, context_prefix, qualify};

/// A change of the state. A string field is the scope: a subject, a context's prefix, or empty for the
/// default.
#[derive(Debug, Clone)]
pub enum Record {
    /// Adds or replaces a version.
    Schema(Arc<Version>),
    /// Removes a version.
    Remove(String, i32),
    /// Soft-deletes the versions up to this one.
    DeleteSubject(String, i32),
    /// Removes soft-deleted versions.
    ClearSubject(String),
    /// Sets or removes a config.
    Config(String, Option<Config>),
    /// Sets or removes a mode.
    Mode(String, Option<Mode>),
    /// Whether a context is listed.
    Context(String, bool),
    /// Keeps ids up to this one from being issued.
    MaxId(String, i32),
    /// The schemas of the former registry have been imported, which unblocks registrations.
    Imported,
    /// The cluster has been restored this many times. The restore itself writes it.
    Restored(i32),
    /// Ids have been skipped for this many restores.
    IdsSkipped(i32),
    /// Changes nothing.
    Noop,
}

impl Record {
    /// Reads a key and its value; `None` for an unknown key type.
    pub fn from_json(key: &Value, value: &Value) -> Result<Option<Record>, Error> {
        let scope = || qualify(key["subject"].as_str().unwrap_or_default(), "");
        let kind = key["keytype"]
            .as_str()
            .ok_or_else(|| Code::InvalidSchema.with_message("a key lacks \"keytype\""))?;
        Ok(Some(match (kind, value.as_object()) {
            ("SCHEMA", None) => Record::Remove(scope(), positive_field(key, "version")?),
            ("SCHEMA", _) => Record::Schema(Version::from_json(value)?.into()),
            ("DELETE_SUBJECT" | "CLEAR_SUBJECT", None) | ("NOOP", _) => Record::Noop,
            // Redpanda writes no version, or 0, for all versions.
            ("DELETE_SUBJECT", _) => {
                Record::DeleteSubject(scope(), positive_field(value, "version").unwrap_or(i32::MAX))
            }
            ("CLEAR_SUBJECT", _) => Record::ClearSubject(scope()),
            ("CONFIG", config) => Record::Config(scope(), config.map(stored_config).transpose()?),
            ("MODE", _) => Record::Mode(scope(), value["mode"].as_str().map(Mode::parse).transpose()?),
            ("CONTEXT", value) => {
                Record::Context(context_prefix(key["context"].as_str().unwrap_or_default()), value.is_some())
            }
            ("MAX_ID", _) => Record::MaxId(scope(), positive_field(value, "id")?),
            ("IMPORTED", _) => Record::Imported,
            ("RESTORED", _) => Record::Restored(positive_field(value, "restores")?),
            ("SKIPPED", _) => Record::IdsSkipped(positive_field(value, "restores")?),
            _ => return Ok(None),
        }))
    }

    /// Like [`Record::from_json`], for the bytes of a record.
    pub fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Option<Record>, Error> {
        if key.is_some_and(|key| key.starts_with(br#"{"keytype":"SCHEMA","#))
            && let Some(version) = value.and_then(Version::from_plain)
        {
            return Ok(Some(Record::Schema(version.into())));
        }
        let [key, value] = [key, value].map(|json| {
            let parsed = serde_json::from_slice(json.filter(|json| !json.is_empty()).unwrap_or(b"null"));
            parsed.map_err(|error| Code::InvalidSchema.with_message(format!("invalid JSON: {error}")))
        });
        Record::from_json(&key?, &value?)
    }

    /// The key and the value. Compaction compares keys as bytes, so each key has exactly one encoding.
    pub fn encode(&self) -> (String, Option<String>) {
        let key = |kind: &str, scope: &str| {
            format!(
                r#"{{"keytype":"{kind}","subject":{},"magic":0}}"#,
                json!(Some(scope).filter(|scope| !scope.is_empty()))
            )
        };
        let schema_key = |subject: &str, number| {
            format!(r#"{{"keytype":"SCHEMA","subject":{},"version":{number},"magic":1}}"#, json!(subject))
        };
        let (key, value) = match self {
            Record::Schema(version) => {
                return (schema_key(&version.subject, version.number), Some(version.to_text()));
            }
            Record::Remove(subject, number) => (schema_key(subject, *number), Value::Null),
            Record::DeleteSubject(subject, number) => {
                (key("DELETE_SUBJECT", subject), json!({ "subject": subject, "version": number }))
            }
            Record::ClearSubject(scope) => (key("CLEAR_SUBJECT", scope), json!({ "subject": scope })),
            Record::Config(scope, config) => (key("CONFIG", scope), config.clone().into()),
            Record::Mode(scope, mode) => {
                (key("MODE", scope), mode.map(|mode| json!({ "mode": mode.name() })).into())
            }
            Record::Context(prefix, exists) => {
                let name = json!(context_name(prefix));
                let key = format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{name},"magic":0}}"#);
                (key, exists.then(|| json!({ "tenant": "default", "context": name })).into())
            }
            Record::MaxId(prefix, id) => (key("MAX_ID", prefix), json!({ "id": id })),
            Record::Imported => (key("IMPORTED", ""), json!({})),
            Record::Restored(count) => (key("RESTORED", ""), json!({ "restores": count })),
            Record::IdsSkipped(count) => (key("SKIPPED", ""), json!({ "restores": count })),
            Record::Noop => (key("NOOP", ""), Value::Null),
        };
        (key, (!value.is_null()).then(|| value.to_string()))
    }

    /// `{"key":…,"value":…}`, as in an export.
    pub fn to_line(&self) -> String {
        let (key, value) = self.encode();
        format!(r#"{{"key":{key},"value":{}}}"#, value.as_deref().unwrap_or("null"))
    }
}

fn stored_config(value: &Config) -> Result<Config, Error> {
    let mut config = value.clone();
    config.retain(|key, value| {
        !value.is_null() && !["subject", "offset", "ts", "createTs"].contains(&key.as_str())
    });
    if let Some(level) = config.get(Compatibility::KEY) {
        Compatibility::parse(level.as_str().unwrap_or_default())?;
    }
    Ok(config)
}

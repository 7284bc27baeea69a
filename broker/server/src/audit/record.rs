//! The content of an audit record. Its size is bounded, whatever the client has sent.

use std::net::IpAddr;

use broker_engine::mirror::sync::SyncChange;
use coord::security::Principal;
use protocol::ErrorCode;
use serde_json::{Value, json};

use super::limits::Limit;
use super::sink;
use crate::security::Session;

/// The listener name of changes that arrive on the ZooKeeper port.
pub(crate) const ZOOKEEPER_LISTENER: &str = "ZOOKEEPER";
/// The size at which a name, or a single config value, is truncated.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// The size at which the JSON of an old or a new value is truncated.
const VALUE_BYTES_MAX: usize = 32 << 10;
/// The same for a rejected change, so that one record cannot exhaust a budget.
const REJECTED_VALUE_BYTES_MAX: usize = 2 << 10;
/// Further rejections of one request are only counted, for the same reason.
const REJECTIONS_PER_REQUEST_MAX: usize = 16;

/// Truncates text that a client has chosen.
pub(crate) fn clip(text: &str) -> String {
    match text.len() > TEXT_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
        false => text.to_owned(),
    }
}

/// The author of a change.
#[derive(Debug, Clone)]
pub struct Actor {
    pub(super) principal: String,
    pub(super) client_address: IpAddr,
    pub(super) listener: String,
    pub(super) client_id: String,
}

impl Actor {
    /// The client of `session`. A console operator has no principal, and is named `operator`.
    pub fn new(session: &Session, client_id: &str) -> Actor {
        let is_operator = session.is_privileged && *session.listener != *ZOOKEEPER_LISTENER;
        Actor {
            principal: clip(if is_operator { "operator" } else { session.principal.as_str() }),
            client_address: session.client_address.to_canonical(),
            listener: session.listener.to_string(),
            client_id: clip(client_id),
        }
    }

    /// The principal, or the address of a client whose name is not verified.
    pub(super) fn budget_owner(&self) -> String {
        match self.listener == ZOOKEEPER_LISTENER || self.principal == Principal::anonymous().as_str() {
            true => self.client_address.to_string(),
            false => self.principal.clone(),
        }
    }
}

/// A change of one resource. Its values must contain no secrets.
#[derive(Debug, Clone)]
pub struct Change {
    pub(crate) resource_type: &'static str,
    pub(crate) resource: String,
    /// As JSON text, which is much smaller than a [`Value`].
    pub(super) old: Box<str>,
    pub(super) new: Box<str>,
}

impl Change {
    /// A null value means that the resource does not exist, or that the value is not known.
    pub fn new(resource_type: &'static str, resource: &str, old: &Value, new: &Value) -> Change {
        Change { resource_type, resource: clip(resource), old: encode(old), new: encode(new) }
    }

    /// The bytes of the name and both values.
    pub(crate) fn size(&self) -> usize {
        self.resource.len() + self.old.len() + self.new.len()
    }

    /// Replaces the old value.
    pub fn set_old(&mut self, old: &Value) {
        self.old = encode(old);
    }

    /// Replaces the new value.
    pub fn set_new(&mut self, new: &Value) {
        self.new = encode(new);
    }
}

fn encode(value: &Value) -> Box<str> {
    truncate(value.to_string().into(), VALUE_BYTES_MAX)
}

fn truncate(json: Box<str>, bytes_max: usize) -> Box<str> {
    match json.len() > bytes_max {
        true => json!({ "truncated": json[..json.floor_char_boundary(bytes_max)] }).to_string().into(),
        false => json,
    }
}

/// The result of a change, with the name of its error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The change took effect.
    Success,
    /// It took effect for some partitions or members.
    Partial(String),
    /// It continues in the background.
    Running,
    /// It may have taken effect.
    Unknown(Option<String>),
    /// The client lacks a permission.
    Denied(String),
    /// It was rejected for another reason.
    Failed(String),
    /// The record is a summary of those that exceeded a rate limit.
    Suppressed,
}

impl Outcome {
    /// Combines the Kafka error codes of a resource's parts.
    pub(crate) fn from_codes(codes: &[i16]) -> Outcome {
        let mut errors = codes.iter().map(|code| ErrorCode(*code)).filter(|code| *code != ErrorCode::NONE);
        let Some(first) = errors.clone().next() else {
            return if codes.is_empty() { Outcome::Unknown(None) } else { Outcome::Success };
        };
        // A controller or a coordinator that loses its role may have written the change before.
        let in_doubt = [
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::NOT_CONTROLLER,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::UNKNOWN_SERVER_ERROR,
        ];
        let name = first.name().to_owned();
        if codes.contains(&0) {
            Outcome::Partial(name)
        } else if let Some(error) = errors.find(|error| in_doubt.contains(error)) {
            Outcome::Unknown(Some(error.name().to_owned()))
        } else if name.ends_with("AUTHORIZATION_FAILED") {
            Outcome::Denied(name)
        } else {
            Outcome::Failed(name)
        }
    }

    /// The fields `outcome` and `error`.
    pub(super) fn fields(&self) -> (&'static str, Option<&str>) {
        match self {
            Outcome::Success => ("success", None),
            Outcome::Partial(error) => ("partial", Some(error)),
            Outcome::Running => ("running", None),
            Outcome::Unknown(error) => ("unknown", error.as_deref()),
            Outcome::Denied(error) => ("denied", Some(error)),
            Outcome::Failed(error) => ("failed", Some(error)),
            Outcome::Suppressed => ("suppressed", None),
        }
    }

    /// Whether nothing has changed.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Outcome::Denied(_) | Outcome::Failed(_))
    }
}

/// The changes of a request in progress. If it is dropped, as when an HTTP client disconnects, they are recorded
/// with an unknown outcome.
pub struct Pending {
    actor: Actor,
    operation: &'static str,
    /// The changes that have not been recorded yet.
    pub changes: Vec<Change>,
    /// The rate limit for changes that are not rejected.
    pub(crate) limit: Option<Limit>,
    rejections: usize,
}

impl Pending {
    /// Begins a request. `operation` is its name in the records.
    pub fn new(actor: Actor, operation: &'static str, changes: Vec<Change>) -> Pending {
        Pending { actor, operation, changes, limit: None, rejections: 0 }
    }

    /// Records a change that has been removed from [`Pending::changes`].
    pub(crate) fn record(&mut self, mut change: Change, outcome: &Outcome) {
        if !outcome.is_rejection() {
            return sink::write(&self.actor, self.operation, &change, outcome, self.limit);
        }
        self.rejections += 1;
        if self.rejections > REJECTIONS_PER_REQUEST_MAX {
            return sink::suppress(&self.actor, self.operation, Limit::Rejection);
        }
        change.old = truncate(change.old, REJECTED_VALUE_BYTES_MAX);
        change.new = truncate(change.new, REJECTED_VALUE_BYTES_MAX);
        sink::write(&self.actor, self.operation, &change, outcome, Some(Limit::Rejection));
    }

    /// Records all changes with the same outcome.
    pub fn finish(&mut self, outcome: &Outcome) {
        for change in std::mem::take(&mut self.changes) {
            self.record(change, outcome);
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.finish(&Outcome::Unknown(None));
    }
}

/// Records a change that a mirror has copied from its source, with the principal `Mirror:NAME`.
pub(crate) fn record_mirror_change(mirror: &str, change: SyncChange) {
    let actor =
        Actor { principal: clip(&format!("Mirror:{mirror}")), ..Actor::new(&Session::for_node(), "") };
    let values =
        change.values.into_iter().map(|(name, value)| (name, Value::from(value.as_deref().map(clip))));
    let record = Change::new(change.resource_type, &change.resource, &Value::Null, &values.collect());
    sink::write(&actor, change.operation, &record, &Outcome::Success, None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_and_values_are_truncated_and_stay_valid_json() {
        let text = "€\"".repeat(100_000);
        let change = Change::new("topic", &text, &Value::Null, &json!(text));
        assert!(change.resource.len() <= TEXT_BYTES_MAX + "…".len());
        assert!(change.new.len() <= 2 * VALUE_BYTES_MAX + 20);
        assert!(serde_json::from_str::<Value>(&change.new).unwrap()["truncated"].is_string());
    }

    #[test]
    fn only_a_change_that_certainly_had_no_effect_is_a_rejection() {
        let (denied, timed_out) = (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, ErrorCode::REQUEST_TIMED_OUT.0);
        let outcome = |codes: &[i16]| Outcome::from_codes(codes).fields().0;
        assert_eq!(outcome(&[denied]), "denied");
        assert_eq!(outcome(&[ErrorCode::INVALID_CONFIG.0]), "failed");
        assert_eq!(outcome(&[denied, 0]), "partial");
        assert_eq!(outcome(&[denied, timed_out]), "unknown");
        assert_eq!(outcome(&[]), "unknown");
    }
}

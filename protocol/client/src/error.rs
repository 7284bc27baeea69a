//! Client errors and their messages.

use std::io;

use protocol::error::ErrorCode;

use crate::TopicPartition;

/// The error of a client operation.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The bootstrap list is empty.
    #[error("no bootstrap broker configured")]
    NoBootstrap,
    /// A connection could not be established.
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    /// A connection was lost or a request timed out. The broker may have executed the request.
    #[error("connection to {address} failed: {source}")]
    Connection { address: String, source: io::Error },
    /// TLS failed in a way that a retry will not fix.
    #[error("TLS connection to {address} failed: {reason}")]
    Tls { address: String, reason: String },
    /// A request has a string or list that is too long, or a field that the negotiated version cannot carry.
    #[error("cannot encode {api}: {reason}")]
    Unencodable {
        /// The request's name.
        api: &'static str,
        reason: String,
    },
    /// A response is malformed or unexpected, or has an invalid SCRAM server signature.
    #[error("Kafka protocol error with {address}: {reason}")]
    Protocol { address: String, reason: String },
    /// The client and the broker have no version of a request in common.
    #[error("{address} does not support a compatible version of {api}{}", controller_hint(*.is_controller_only))]
    Unsupported {
        address: String,
        /// Kafka's name for the API.
        api: &'static str,
        /// Whether the node offers no version of Metadata, which every broker serves.
        is_controller_only: bool,
    },
    /// The cluster metadata does not list this broker.
    #[error("broker {id} is not in the cluster metadata (it may be down)")]
    UnknownBroker { id: i32 },
    /// The partition is offline.
    #[error("partition {} of '{}' has no leader: {reason}", .partition.partition, .partition.topic)]
    NoLeader {
        partition: TopicPartition,
        /// Where its replicas are, and which of those brokers are down.
        reason: String,
    },
    /// The topic does not exist.
    #[error("topic '{name}' does not exist{}", did_you_mean(.nearest.as_deref()))]
    NoSuchTopic {
        name: String,
        /// A topic with a similar name.
        nearest: Option<String>,
    },
    /// The partition does not exist.
    #[error("topic '{topic}' has no partition {partition} (partition count: {count})")]
    NoSuchPartition {
        topic: String,
        /// The requested partition.
        partition: i32,
        /// The topic's partition count.
        count: usize,
    },
    /// The group does not exist.
    #[error("group '{name}' does not exist{}", did_you_mean(.nearest.as_deref()))]
    NoSuchGroup {
        /// The group id.
        name: String,
        /// A group with a similar id.
        nearest: Option<String>,
    },
    /// The transactional id is empty, so it cannot exist.
    #[error("the transactional id is empty")]
    EmptyTransactionalId,
    /// The offsets of a group with members cannot be reset.
    #[error(
        "group '{name}' has {members} active member{} ({}) that would overwrite the new offsets",
        if *.members == 1 { "" } else { "s" },
        .clients.join(", ")
    )]
    GroupActive {
        /// The group id.
        name: String,
        /// The number of members.
        members: usize,
        /// Their distinct client ids and hosts.
        clients: Vec<String>,
    },
    /// The broker responded with an error code. The client also uses this for some errors that it detects
    /// itself, such as a missing result.
    #[error(
        "{action}: {}{}",
        code_text(*.code, .message.as_deref()),
        controller_hint(*.code == ErrorCode::MISMATCHED_ENDPOINT_TYPE)
    )]
    Rejected {
        /// A description of the operation, such as "listing ACLs".
        action: String,
        /// Kafka's error code.
        code: ErrorCode,
        /// The error message. One from a broker is unchanged.
        message: Option<String>,
    },
}

impl ClientError {
    /// The Kafka error code of a `Rejected` error.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether a retry may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Connect { .. }
            | ClientError::Connection { .. }
            | ClientError::UnknownBroker { .. }
            | ClientError::NoLeader { .. } => true,
            ClientError::Rejected { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// Whether a partition has no leader, or its presumed leader is unknown or does not lead it. These errors
    /// are normal just after a topic was created.
    pub fn is_leaderless(&self) -> bool {
        matches!(self, ClientError::NoLeader { .. } | ClientError::UnknownBroker { .. })
            || matches!(
                self.code(),
                Some(ErrorCode::LEADER_NOT_AVAILABLE | ErrorCode::NOT_LEADER_OR_FOLLOWER)
            )
    }

    /// Whether a coordinator is loading, has moved or is unavailable.
    pub fn is_coordinator_error(&self) -> bool {
        self.code().is_some_and(is_coordinator_code)
    }
}

pub(crate) fn is_coordinator_code(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
    )
}

fn controller_hint(is_controller_only: bool) -> &'static str {
    if is_controller_only { "; this is a controller-only node, connect to a broker instead" } else { "" }
}

fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map(|nearest| format!("; did you mean '{nearest}'?")).unwrap_or_default()
}

/// The entry of `known` that is most similar to `name`, if it could be a misspelling.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let distance = |known: &'a str| (strsim::damerau_levenshtein(name, known), known);
    let (distance, best) = known.into_iter().map(distance).min()?;
    (distance <= 1 + name.len() / 4).then(|| best.to_owned())
}

/// Formats an error code with the broker's message, or with the code's default description.
pub fn code_text(code: ErrorCode, message: Option<&str>) -> String {
    let message = message.filter(|message| !message.is_empty()).unwrap_or(code.message());
    format!("{} ({})", message.trim_end_matches('.'), code.name())
}

/// Turns a nonzero error code into [`ClientError::Rejected`]. `action` describes the operation.
pub fn check(action: impl FnOnce() -> String, code: i16, message: Option<&str>) -> Result<(), ClientError> {
    let code = ErrorCode(code);
    if code.is_none() {
        return Ok(());
    }
    Err(ClientError::Rejected { action: action(), code, message: message.map(str::to_owned) })
}

/// The error for a response that omits the requested item.
pub(crate) fn missing_result(action: String) -> ClientError {
    let message = Some("The response contains no result.".to_owned());
    ClientError::Rejected { action, code: ErrorCode::UNKNOWN_SERVER_ERROR, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let known = ["orders", "payments", "orders-eu"];
        assert_eq!(nearest("ordres", known).as_deref(), Some("orders"));
        assert_eq!(nearest("order", known).as_deref(), Some("orders"));
        assert_eq!(nearest("greetings", known), None);
        assert_eq!(nearest("x", []), None);
    }
}

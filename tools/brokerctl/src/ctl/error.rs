//! Command errors, with their exit codes and hints.

use std::io;

use client_security::SettingsError;
use protocol::error::ErrorCode;

use crate::client::{AbortError, ClientError, ConsumeError};
use crate::log_dump::LogDumpError;

const STDOUT: &str = "standard output";

#[derive(Debug, thiserror::Error)]
pub enum CtlError {
    /// A request to a broker failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// `log dump` could not read a file, or found damage.
    #[error(transparent)]
    LogDump(#[from] LogDumpError),
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// The input or the stored data is invalid.
    #[error("{0}")]
    Data(String),
    /// The operation is unsafe, or impossible in the current state.
    #[error("{0}")]
    Rejected(String),
    /// The requested resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A non-Kafka server is unreachable.
    #[error("{0}")]
    Unreachable(String),
    /// Producing failed before the end of the input.
    #[error("{cause}; {}", written_text(*.written))]
    PartiallyProduced {
        cause: Box<CtlError>,
        /// The number of records produced before the failure.
        written: u64,
    },
    /// A command failed, and its user needs to know what it had changed by then.
    #[error("{cause}; {outcome}")]
    WithOutcome {
        /// The failure, which determines the exit code.
        cause: Box<CtlError>,
        /// Describes the state that the command leaves behind.
        outcome: &'static str,
    },
    /// An I/O error on a file or stream.
    #[error("{context}: {source}")]
    Io {
        /// The file, stream or operation that failed.
        context: String,
        source: io::Error,
    },
}

impl From<SettingsError> for CtlError {
    fn from(error: SettingsError) -> CtlError {
        CtlError::Usage(error.to_string())
    }
}

impl From<ConsumeError<CtlError>> for CtlError {
    fn from(error: ConsumeError<CtlError>) -> CtlError {
        match error {
            ConsumeError::Client(error) => error.into(),
            ConsumeError::Handler(error) => error,
            ConsumeError::InvalidBatch { .. } => {
                CtlError::Data(format!("{error}; inspect the broker's files with 'brokerctl log dump'"))
            }
        }
    }
}

impl From<AbortError> for CtlError {
    fn from(error: AbortError) -> CtlError {
        match error {
            AbortError::NotOpen { .. } | AbortError::Ended(_) => CtlError::NotFound(error.to_string()),
            AbortError::Unsafe(..) => CtlError::Rejected(format!(
                "{error}. Aborting a live transaction in one partition lets the other partitions commit; use --force to abort anyway"
            )),
            AbortError::Coordinators(error) | AbortError::Client(error) => CtlError::Client(error),
        }
    }
}

impl CtlError {
    /// Standard output could not be written.
    pub fn stdout(source: io::Error) -> CtlError {
        CtlError::Io { context: STDOUT.to_owned(), source }
    }

    /// Whether the reader of standard output has closed it.
    pub fn is_stdout_closed(&self) -> bool {
        matches!(self, CtlError::Io { context, source } if context == STDOUT && source.kind() == io::ErrorKind::BrokenPipe)
    }

    /// The exit code, as `--help` documents it.
    pub fn exit_code(&self) -> u8 {
        match self {
            CtlError::Data(_) | CtlError::Rejected(_) | CtlError::LogDump(LogDumpError::Damaged(_)) => 1,
            CtlError::PartiallyProduced { cause, .. } | CtlError::WithOutcome { cause, .. } => {
                cause.exit_code()
            }
            CtlError::Usage(_) => 2,
            CtlError::Unreachable(_) => 3,
            CtlError::NotFound(_) => 4,
            CtlError::Io { .. } | CtlError::LogDump(_) => 5,
            CtlError::Client(error) => match error {
                ClientError::Connect { .. }
                | ClientError::Connection { .. }
                | ClientError::Tls { .. }
                | ClientError::NoBootstrap
                | ClientError::NoLeader { .. }
                | ClientError::UnknownBroker { .. } => 3,
                ClientError::NoSuchTopic { .. }
                | ClientError::NoSuchPartition { .. }
                | ClientError::NoSuchGroup { .. }
                | ClientError::EmptyTransactionalId => 4,
                ClientError::Rejected { code, .. } => match *code {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::GROUP_ID_NOT_FOUND
                    | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => 4,
                    _ => 1,
                },
                ClientError::Protocol { .. }
                | ClientError::Unencodable { .. }
                | ClientError::Unsupported { .. }
                | ClientError::GroupActive { .. } => 1,
            },
        }
    }

    /// A suggested remedy, if the message does not already contain one.
    pub fn hint(&self) -> Option<&'static str> {
        let error = match self {
            CtlError::Client(error) => error,
            CtlError::PartiallyProduced { cause, .. } | CtlError::WithOutcome { cause, .. } => {
                return cause.hint();
            }
            _ => return None,
        };
        match error {
            ClientError::NoBootstrap => Some("use --bootstrap HOST:PORT"),
            ClientError::Connect { .. } => {
                Some("check that a broker is listening at this address (--bootstrap, BOOTSTRAP_SERVERS)")
            }
            ClientError::Protocol { .. } => Some(
                "check that this port is a Kafka listener and whether it requires TLS; the broker logs its listeners",
            ),
            ClientError::NoSuchTopic { .. } => Some(
                "list topics with 'brokerctl topic list', or create one with 'brokerctl topic create NAME'",
            ),
            ClientError::NoLeader { .. } => Some(
                "'brokerctl cluster' shows which brokers are down; you can still select other partitions by number",
            ),
            ClientError::NoSuchGroup { .. } => Some("list groups with 'brokerctl group list'"),
            ClientError::GroupActive { .. } => Some(
                "stop the members first; a crashed member is removed after its session timeout. 'brokerctl group describe NAME' lists them",
            ),
            // The broker's message already names the policy.
            ClientError::Rejected { code: ErrorCode::POLICY_VIOLATION, message: Some(message), .. }
                if !message.is_empty() =>
            {
                None
            }
            ClientError::Rejected { code, .. } => hint_for_code(*code),
            _ => None,
        }
    }
}

fn written_text(written: u64) -> String {
    match written {
        0 => "no records were produced".to_owned(),
        1 => "1 record was produced".to_owned(),
        count => format!("{count} records were produced"),
    }
}

fn hint_for_code(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => {
            "choose another name, or change the topic with 'brokerctl topic alter'; 'topic create --if-not-exists' ignores this error"
        }
        ErrorCode::INVALID_REPLICATION_FACTOR => {
            "the replication factor cannot exceed the number of brokers; 'brokerctl cluster' lists them"
        }
        ErrorCode::INVALID_PARTITIONS => {
            "the partition count can only be increased; 'brokerctl topic describe NAME' shows the current count"
        }
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "raise the limit with 'brokerctl config set topic NAME max.message.bytes=…', or use --compression"
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => {
            "'brokerctl topic describe NAME' shows the available offsets; --from earliest starts at the log start offset"
        }
        ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::REBALANCE_IN_PROGRESS => {
            "stop the group's active members first; 'brokerctl group describe NAME' lists them"
        }
        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => {
            "stop the members that subscribe to this topic first; 'brokerctl group describe NAME' lists them"
        }
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
            "the group uses an incompatible protocol, such as Kafka Connect's; use another group, or omit --group"
        }
        ErrorCode::GROUP_MAX_SIZE_REACHED => {
            "the broker setting group.max.size, group.consumer.max.size or group.share.max.size limits the number of members"
        }
        ErrorCode::INVALID_CONFIG => {
            "'brokerctl config get KIND NAME --all --verbose' lists all configs with their types and documentation"
        }
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "the partition has fewer in-sync replicas than min.insync.replicas; see 'brokerctl topic describe NAME'"
        }
        ErrorCode::POLICY_VIOLATION => "a broker policy rejected the request; see the broker log",
        ErrorCode::REQUEST_TIMED_OUT => "the broker may be overloaded; increase --timeout",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_violation_refers_to_the_broker_log_only_if_it_has_no_message() {
        for (message, has_hint) in
            [(Some("the topic is being migrated"), false), (Some(""), true), (None, true)]
        {
            let rejected = ClientError::Rejected {
                action: "producing to t-0".to_owned(),
                code: ErrorCode::POLICY_VIOLATION,
                message: message.map(str::to_owned),
            };
            let error = CtlError::PartiallyProduced { cause: Box::new(rejected.into()), written: 0 };
            assert_eq!(error.hint().is_some(), has_hint, "{message:?}");
        }
    }
}

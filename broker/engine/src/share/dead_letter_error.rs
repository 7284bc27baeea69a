//! The errors of writing dead letters.

use coord::config::group::share::DEAD_LETTERS_ENABLED;
use coord::security::{Operation, Principal};
use coord::share::SHARE_VERSION;
use protocol::ErrorCode;
use protocol::compression::CompressionError;
use protocol::records::BatchError;
use storage::ReadError;

/// Why records were not copied to the dead-letter topic. Every case is retried.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    #[error("dead letters need level 2 of the feature {SHARE_VERSION}")]
    FeatureDisabled,
    #[error("cannot parse the stored principal that set the dead-letter topic")]
    InvalidOwner,
    #[error("{owner}, who set the dead-letter topic, lacks the permission {operation} on topic {topic}")]
    Unauthorized { owner: Principal, operation: Operation, topic: String },
    #[error(
        "the name {topic:.300} does not start with {prefix:?} (errors.deadletterqueue.topic.name.prefix)"
    )]
    MissingPrefix { topic: String, prefix: String },
    #[error(transparent)]
    CreationRequest(Box<dyn std::error::Error>),
    #[error("cannot create topic {topic}: {}", .reason.as_deref().unwrap_or(code.message()))]
    CreationRejected { topic: String, code: ErrorCode, reason: Option<String> },
    #[error("topic {0} does not exist")]
    UnknownTopic(String),
    #[error("topic {0} lacks the config {DEAD_LETTERS_ENABLED}=true")]
    NotEnabled(String),
    #[error("the group consumes its own dead-letter topic {0}")]
    Cycle(String),
    #[error("timed out reading the records from tiered storage")]
    DownloadTimedOut,
    #[error("the records are above this leader's high watermark")]
    AboveHighWatermark,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error("topic {0} rejects the records; if it is compacted, each needs a copied key")]
    InvalidRecords(String),
    #[error("topic {topic}: {}", .code.message())]
    Append { topic: String, code: ErrorCode },
}

impl DeadLetterError {
    /// Checks a dead-letter topic's name against `errors.deadletterqueue.topic.name.prefix`.
    pub fn check_prefix(topic: &str, prefix: Option<&str>) -> Result<(), DeadLetterError> {
        match prefix.filter(|prefix| !topic.starts_with(prefix)) {
            Some(prefix) => Err(Self::MissingPrefix { topic: topic.to_owned(), prefix: prefix.to_owned() }),
            None => Ok(()),
        }
    }
}

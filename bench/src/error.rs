//! Everything that can end a run early; each text says what happened, to what, and where possible what to do.

use std::io;
use std::path::PathBuf;

use kafka_client::ClientError;
use protocol::error::ErrorCode;

/// The name under which requests without a response are counted in reports.
pub const CONNECTION_LOST: &str = "CONNECTION_LOST";

/// Why a run could not be done.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// An option does not fit the others or the machine.
    #[error("{0}")]
    Option(String),
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The topic to consume does not exist.
    #[error("topic '{0}' does not exist; create it first, for example with 'bench produce'")]
    NoSuchTopic(String),
    /// A file that was named cannot be used.
    #[error("cannot read {path}: {reason}")]
    Input {
        /// Which file.
        path: PathBuf,
        reason: String,
    },
    /// A result file could not be written.
    #[error("cannot write {path}: {source}")]
    Output {
        /// Which file.
        path: PathBuf,
        source: io::Error,
    },
    /// A limit could not be measured.
    #[error("cannot measure {what}: {source}")]
    Limit {
        /// Which one.
        what: String,
        source: io::Error,
    },
    /// What was read is not what was written.
    #[error("verification failed: {0}")]
    Verification(String),
    /// The run came to its end, and its figures are not those of the load that was asked for.
    #[error("run failed: {0}")]
    Failed(String),
}

/// The name under which a failed request is counted in reports: that of its error code, if a broker responded.
pub fn counted_name(error: &ClientError) -> &'static str {
    error.code().map_or(CONNECTION_LOST, ErrorCode::name)
}

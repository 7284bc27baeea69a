//! The errors of `bench`. Each message names the cause and, where possible, the remedy.

use std::io;
use std::path::PathBuf;

use kafka_client::ClientError;
use protocol::error::ErrorCode;

/// The name under which requests without a response are counted in reports.
pub(crate) const CONNECTION_LOST: &str = "CONNECTION_LOST";

/// An error that ends the program.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    /// An invalid option or combination of options, or a local failure such as starting an executor.
    #[error("{0}")]
    Option(String),
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The topic to consume does not exist.
    #[error("topic '{0}' does not exist; create it first, for example with 'bench produce'")]
    NoSuchTopic(String),
    /// An input file is unreadable or invalid.
    #[error("cannot read {path}: {reason}")]
    Input { path: PathBuf, reason: String },
    /// A result file could not be written.
    #[error("cannot write {path}: {source}")]
    Output { path: PathBuf, source: io::Error },
    /// A hardware limit could not be measured.
    #[error("cannot measure {name}: {source}")]
    Limit { name: String, source: io::Error },
    /// The consumed records differ from the produced ones.
    #[error("verification failed: {0}")]
    Verification(String),
    /// The run did not complete the requested workload.
    #[error("run failed: {0}")]
    Failed(String),
}

/// The name under which a failed request is counted in reports: that of its error code, if a broker
/// responded.
pub(crate) fn error_name(error: &ClientError) -> &'static str {
    error.code().map_or(CONNECTION_LOST, ErrorCode::name)
}

//! Why a command was not carried out.

use coord::CoordError;
use coord::quorum::QuorumError;
use protocol::ErrorCode;

/// Why a command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// The command itself is at fault.
    #[error(transparent)]
    Refused(#[from] CoordError),
    /// The metadata log, or a shard's disk, failed: the broker is about to stop.
    #[error("cannot write the metadata log: {0}")]
    Failed(String),
    /// Another node is the active controller, or none: whether the command is carried out is not known.
    #[error("this node is not, or is no longer, the active controller")]
    NotActive,
    /// Too much waits for a majority.
    #[error("the metadata quorum is temporarily not accepting changes")]
    Busy,
    /// The controller has stopped.
    #[error("the controller has stopped")]
    Stopped,
}

impl ControllerError {
    /// The error code that a client gets.
    pub fn code(&self) -> ErrorCode {
        match self {
            ControllerError::Refused(error) => error.code(),
            ControllerError::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            // Retriable: the client looks for the controller anew, or comes again.
            ControllerError::NotActive | ControllerError::Busy | ControllerError::Stopped => {
                ErrorCode::NOT_CONTROLLER
            }
        }
    }
}

impl From<QuorumError> for ControllerError {
    fn from(error: QuorumError) -> Self {
        match error {
            QuorumError::NotLeader { .. } => ControllerError::NotActive,
            QuorumError::Busy | QuorumError::ChangeInProgress | QuorumError::NotCaughtUp(_) => {
                ControllerError::Busy
            }
            QuorumError::InvalidChange(..) => {
                ControllerError::Refused(CoordError::InvalidRequest(error.to_string()))
            }
            QuorumError::Damaged(problem) => ControllerError::Failed(problem),
        }
    }
}

//! The error type of controller commands and metadata changes.

use coord::CoordError;
use coord::quorum::QuorumError;
use protocol::ErrorCode;

/// Why a controller command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// The controller rejected the command.
    #[error(transparent)]
    Rejected(#[from] CoordError),
    /// A fatal error, such as a failure of the metadata log or a shard's disk. The broker is about to stop.
    /// Also returned, without stopping the broker, if a controller request or response cannot be encoded.
    #[error("fatal metadata error: {0}")]
    Failed(String),
    /// This node is not the active controller, or none has responded in time. The command may or may not take
    /// effect.
    #[error("this node is not, or is no longer, the active controller")]
    NotActive,
    /// The quorum has too many uncommitted entries, or cannot change its membership or leader yet. Also
    /// returned for a failed producer id allocation.
    #[error("the metadata quorum is temporarily not accepting changes")]
    Busy,
    /// The controller is not running.
    #[error("the controller has stopped")]
    Stopped,
    /// The active controller rejected a forwarded request without a response.
    #[error("the active controller rejected the request")]
    ForwardRejected,
}

impl ControllerError {
    /// The error code that a client gets.
    pub fn code(&self) -> ErrorCode {
        match self {
            ControllerError::Rejected(error) => error.code(),
            ControllerError::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            // Retriable: the client rediscovers the controller and retries.
            ControllerError::NotActive
            | ControllerError::Busy
            | ControllerError::Stopped
            | ControllerError::ForwardRejected => ErrorCode::NOT_CONTROLLER,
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
                ControllerError::Rejected(CoordError::InvalidRequest(error.to_string()))
            }
            QuorumError::Damaged(problem) => ControllerError::Failed(problem),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_forwarded_request_is_retriable_and_reported_as_rejected() {
        let error = ControllerError::ForwardRejected;
        assert_eq!(error.code(), ErrorCode::NOT_CONTROLLER);
        assert!(error.to_string().contains("rejected"), "{error}");
    }
}

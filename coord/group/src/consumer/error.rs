//! The error type for requests to consumer, share and streams groups.

use protocol::ErrorCode;
use thiserror::Error;

/// The error code and human-readable message of a rejected request.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{code}: {message}")]
pub struct GroupError {
    pub code: ErrorCode,
    pub message: String,
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        GroupError::new(code, code.message())
    }
}

impl GroupError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        GroupError { code, message: message.into() }
    }

    /// The request is inconsistent or lacks a required field.
    pub(crate) fn invalid_request(message: impl Into<String>) -> Self {
        GroupError::new(ErrorCode::INVALID_REQUEST, message)
    }

    pub(crate) fn out_of_memory() -> Self {
        let message = "The group coordinator has reached its memory limit for groups or members.";
        GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message)
    }

    /// The group has no such member.
    pub(crate) fn unknown_member(group_id: &str, member_id: &str) -> Self {
        GroupError::new(
            ErrorCode::UNKNOWN_MEMBER_ID,
            format!("Member {member_id} is not a member of group {group_id}."),
        )
    }

    /// The group has no static member with this instance id.
    pub(crate) fn unknown_instance(instance_id: &str) -> Self {
        GroupError::new(ErrorCode::UNKNOWN_MEMBER_ID, format!("Instance id {instance_id} is unknown."))
    }

    /// Another member now owns the instance id.
    pub(crate) fn fenced_instance(member_id: &str, instance_id: &str, owner_id: &str) -> Self {
        let message = format!(
            "Static member {member_id} with instance id {instance_id} was fenced by member {owner_id}."
        );
        GroupError::new(ErrorCode::FENCED_INSTANCE_ID, message)
    }
}

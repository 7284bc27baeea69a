//! Replacements for error codes that older API versions do not have.

use protocol::ErrorCode;

/// Maps KAFKA_STORAGE_ERROR to NOT_LEADER_OR_FOLLOWER for clients before Produce v4 or Fetch v6. They would
/// treat it as an unknown error and give up, whereas the replacement makes them refresh their metadata and
/// retry.
///
/// Source: `KafkaApis.handleFetchRequest`, the comments of `ProduceRequest.json`.
pub fn storage_error(error: ErrorCode, is_supported: bool) -> ErrorCode {
    match error {
        ErrorCode::KAFKA_STORAGE_ERROR if !is_supported => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    }
}

/// Maps PRODUCER_FENCED (KIP-588) to INVALID_PRODUCER_EPOCH, which older versions use for both fencing and
/// stale batches.
pub fn producer_fenced(error: ErrorCode, is_supported: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !is_supported => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_fenced_becomes_invalid_producer_epoch_for_old_clients() {
        let fenced = ErrorCode::PRODUCER_FENCED;
        assert_eq!(producer_fenced(fenced, false), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(producer_fenced(fenced, true), fenced);
    }

    #[test]
    fn a_storage_error_becomes_not_leader_for_old_clients() {
        let downgrade = |error| storage_error(error, false);
        assert_eq!(downgrade(ErrorCode::KAFKA_STORAGE_ERROR), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(downgrade(ErrorCode::OFFSET_OUT_OF_RANGE), ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(storage_error(ErrorCode::KAFKA_STORAGE_ERROR, true), ErrorCode::KAFKA_STORAGE_ERROR);
    }
}

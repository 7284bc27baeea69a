//! Errors for clients of versions that do not know them.

use protocol::ErrorCode;

/// What a client is told whose disk error it is. KAFKA_STORAGE_ERROR came with version 4 of Produce and version 6 of Fetch; older clients take it for an unknown
/// error and give up. NOT_LEADER_OR_FOLLOWER makes them do what is right for both: look who leads, and try again.
///
/// Source: `KafkaApis.handleFetchRequest`, the comments of `ProduceRequest.json`.
pub fn storage_error(error: ErrorCode, is_known: bool) -> ErrorCode {
    match error {
        ErrorCode::KAFKA_STORAGE_ERROR if !is_known => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    }
}

/// What a client is told whose producer was fenced by its transaction coordinator. Before PRODUCER_FENCED (KIP-588) there was one error for that and for stale
/// batches.
pub fn producer_fenced(error: ErrorCode, is_known: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !is_known => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_producer_hears_of_it_in_every_version() {
        let fenced = ErrorCode::PRODUCER_FENCED;
        assert_eq!(producer_fenced(fenced, false), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(producer_fenced(fenced, true), fenced);
    }

    #[test]
    fn a_disk_error_sends_old_clients_to_look_for_the_leader() {
        let told = |error| storage_error(error, false);
        assert_eq!(told(ErrorCode::KAFKA_STORAGE_ERROR), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(told(ErrorCode::OFFSET_OUT_OF_RANGE), ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(storage_error(ErrorCode::KAFKA_STORAGE_ERROR, true), ErrorCode::KAFKA_STORAGE_ERROR);
    }
}

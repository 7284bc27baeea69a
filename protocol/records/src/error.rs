//! Kafka's error codes.

/// An error code in a response. Any value can be received; [`name`](ErrorCode::name) identifies the known
/// ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorCode(pub i16);

impl ErrorCode {
    pub const fn code(self) -> i16 {
        self.0
    }

    /// Whether this is [`ErrorCode::NONE`].
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }

    pub const fn is_err(self) -> bool {
        self.0 != 0
    }
}

impl From<ErrorCode> for i16 {
    fn from(code: ErrorCode) -> i16 {
        code.0
    }
}

impl From<i16> for ErrorCode {
    fn from(code: i16) -> ErrorCode {
        ErrorCode(code)
    }
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name(), self.0)
    }
}

macro_rules! error_codes {
    ($($name:ident = $code:literal, $retry:ident, $message:literal;)*) => {
        impl ErrorCode {
            $(#[doc = $message] pub const $name: ErrorCode = ErrorCode($code);)*

            /// All known codes, ascending.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$name),*];

            /// Kafka's name of the code; `UNKNOWN` if there is none.
            pub const fn name(self) -> &'static str {
                match self.0 {
                    $($code => stringify!($name),)*
                    _ => "UNKNOWN",
                }
            }

            /// A human-readable description.
            pub const fn message(self) -> &'static str {
                match self.0 {
                    $($code => $message,)*
                    _ => "The error code is unknown to this version.",
                }
            }

            /// Whether a retry of the request may succeed.
            pub const fn is_retriable(self) -> bool {
                match self.0 {
                    $($code => error_codes!(@$retry),)*
                    _ => false,
                }
            }
        }
    };
    (@retriable) => { true };
    (@final) => { false };
}

error_codes! {
    UNKNOWN_SERVER_ERROR = -1, final, "The server encountered an unexpected error.";
    NONE = 0, final, "No error.";
    OFFSET_OUT_OF_RANGE = 1, final, "The requested offset is out of range for the partition.";
    CORRUPT_MESSAGE = 2, retriable, "The record batch has an invalid checksum or size, or is otherwise corrupt.";
    UNKNOWN_TOPIC_OR_PARTITION = 3, retriable, "This broker does not host the topic or partition.";
    INVALID_FETCH_SIZE = 4, final, "The fetch size is invalid.";
    LEADER_NOT_AVAILABLE = 5, retriable, "The partition currently has no leader, for example during a leader election.";
    NOT_LEADER_OR_FOLLOWER = 6, retriable, "This broker is not the leader of the partition or, for a fetch, not a replica.";
    REQUEST_TIMED_OUT = 7, retriable, "The request timed out.";
    BROKER_NOT_AVAILABLE = 8, final, "The broker is not available.";
    REPLICA_NOT_AVAILABLE = 9, retriable, "The replica is not available on this broker.";
    MESSAGE_TOO_LARGE = 10, final, "The record batch exceeds the maximum size the broker accepts.";
    STALE_CONTROLLER_EPOCH = 11, final, "The controller has moved to another broker.";
    OFFSET_METADATA_TOO_LARGE = 12, final, "The offset commit metadata is too large.";
    NETWORK_EXCEPTION = 13, retriable, "The connection was lost before a response was received.";
    COORDINATOR_LOAD_IN_PROGRESS = 14, retriable, "The coordinator is still loading its state.";
    COORDINATOR_NOT_AVAILABLE = 15, retriable, "The coordinator is not available.";
    NOT_COORDINATOR = 16, retriable, "This broker is not the coordinator of the group or transactional id.";
    INVALID_TOPIC_EXCEPTION = 17, final, "The topic name is invalid, or the operation is not allowed on this topic.";
    RECORD_LIST_TOO_LARGE = 18, final, "The record batch is larger than a log segment.";
    NOT_ENOUGH_REPLICAS = 19, retriable, "There are fewer in-sync replicas than required, so the records were rejected.";
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20, retriable, "The records were written, but to fewer in-sync replicas than required.";
    INVALID_REQUIRED_ACKS = 21, final, "The acks value must be 0, 1 or -1.";
    ILLEGAL_GENERATION = 22, final, "The group generation id is not current.";
    INCONSISTENT_GROUP_PROTOCOL = 23, final, "The member's protocol type or protocols are incompatible with the group.";
    INVALID_GROUP_ID = 24, final, "The group id is invalid.";
    UNKNOWN_MEMBER_ID = 25, final, "The member id is unknown to the coordinator.";
    INVALID_SESSION_TIMEOUT = 26, final, "The session timeout is outside the range allowed by the broker.";
    REBALANCE_IN_PROGRESS = 27, final, "The group is rebalancing; the member must rejoin.";
    INVALID_COMMIT_OFFSET_SIZE = 28, final, "The offset commit is too large to store.";
    TOPIC_AUTHORIZATION_FAILED = 29, final, "Topic authorization failed.";
    GROUP_AUTHORIZATION_FAILED = 30, final, "Group authorization failed.";
    CLUSTER_AUTHORIZATION_FAILED = 31, final, "Cluster authorization failed.";
    INVALID_TIMESTAMP = 32, final, "The record timestamp is outside the range allowed for the topic.";
    UNSUPPORTED_SASL_MECHANISM = 33, final, "The broker does not support the requested SASL mechanism.";
    ILLEGAL_SASL_STATE = 34, final, "The request is not valid in the current SASL state.";
    UNSUPPORTED_VERSION = 35, final, "The broker does not support this version of the API.";
    TOPIC_ALREADY_EXISTS = 36, final, "A topic with this name already exists.";
    INVALID_PARTITIONS = 37, final, "The number of partitions is invalid.";
    INVALID_REPLICATION_FACTOR = 38, final, "The replication factor is less than 1 or greater than the number of available brokers.";
    INVALID_REPLICA_ASSIGNMENT = 39, final, "The replica assignment is invalid.";
    INVALID_CONFIG = 40, final, "The configuration is invalid.";
    NOT_CONTROLLER = 41, retriable, "This is not the active controller.";
    INVALID_REQUEST = 42, final, "The request is malformed or violates the protocol.";
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43, final, "The record format does not support the request.";
    POLICY_VIOLATION = 44, final, "The request violates a broker policy.";
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45, final, "The producer's sequence number is out of order.";
    DUPLICATE_SEQUENCE_NUMBER = 46, final, "The producer's sequence number is a duplicate.";
    INVALID_PRODUCER_EPOCH = 47, final, "The producer's epoch is older than the current one.";
    INVALID_TXN_STATE = 48, final, "The operation is not valid in the current transaction state.";
    INVALID_PRODUCER_ID_MAPPING = 49, final, "The producer id is not assigned to the transactional id.";
    INVALID_TRANSACTION_TIMEOUT = 50, final, "The transaction timeout exceeds the maximum allowed by the broker.";
    CONCURRENT_TRANSACTIONS = 51, retriable, "Another operation on the same transaction is in progress.";
    TRANSACTION_COORDINATOR_FENCED = 52, final, "The transaction coordinator has been fenced by a newer one.";
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53, final, "Transactional id authorization failed.";
    SECURITY_DISABLED = 54, final, "Security features are disabled.";
    OPERATION_NOT_ATTEMPTED = 55, final, "The operation was not attempted because another operation in the batch failed.";
    KAFKA_STORAGE_ERROR = 56, retriable, "A disk error occurred while accessing the partition.";
    LOG_DIR_NOT_FOUND = 57, final, "The log directory was not found on the broker.";
    SASL_AUTHENTICATION_FAILED = 58, final, "Authentication failed.";
    UNKNOWN_PRODUCER_ID = 59, final, "The broker has no state for this producer id.";
    REASSIGNMENT_IN_PROGRESS = 60, final, "A partition reassignment is in progress.";
    DELEGATION_TOKEN_AUTH_DISABLED = 61, final, "Delegation tokens are disabled.";
    DELEGATION_TOKEN_NOT_FOUND = 62, final, "The delegation token was not found.";
    DELEGATION_TOKEN_OWNER_MISMATCH = 63, final, "The principal is not the owner or a renewer of the token.";
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64, final, "Delegation tokens cannot be requested over this connection.";
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65, final, "Delegation token authorization failed.";
    DELEGATION_TOKEN_EXPIRED = 66, final, "The delegation token has expired.";
    INVALID_PRINCIPAL_TYPE = 67, final, "The principal type is not supported.";
    NON_EMPTY_GROUP = 68, final, "The group is not empty.";
    GROUP_ID_NOT_FOUND = 69, final, "The group does not exist.";
    FETCH_SESSION_ID_NOT_FOUND = 70, retriable, "The fetch session was not found.";
    INVALID_FETCH_SESSION_EPOCH = 71, retriable, "The fetch session epoch is invalid.";
    LISTENER_NOT_FOUND = 72, retriable, "The leader has no listener that matches the one used for the request.";
    TOPIC_DELETION_DISABLED = 73, final, "Topic deletion is disabled.";
    FENCED_LEADER_EPOCH = 74, retriable, "The leader epoch in the request is older than the broker's.";
    UNKNOWN_LEADER_EPOCH = 75, retriable, "The leader epoch in the request is newer than the broker's.";
    UNSUPPORTED_COMPRESSION_TYPE = 76, final, "The client does not support the compression type of the records.";
    STALE_BROKER_EPOCH = 77, final, "The broker epoch is stale.";
    OFFSET_NOT_AVAILABLE = 78, retriable, "The high watermark is not yet available after a leader election.";
    MEMBER_ID_REQUIRED = 79, final, "The member must rejoin with its assigned member id.";
    PREFERRED_LEADER_NOT_AVAILABLE = 80, retriable, "The preferred leader is not available.";
    GROUP_MAX_SIZE_REACHED = 81, final, "The group has reached its maximum size.";
    FENCED_INSTANCE_ID = 82, final, "The static member was fenced by another member with the same group.instance.id.";
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83, retriable, "No eligible leader is available for the partition.";
    ELECTION_NOT_NEEDED = 84, retriable, "No leader election is needed for the partition.";
    NO_REASSIGNMENT_IN_PROGRESS = 85, final, "No partition reassignment is in progress.";
    GROUP_SUBSCRIBED_TO_TOPIC = 86, final, "The group is subscribed to the topic.";
    INVALID_RECORD = 87, final, "The record failed validation on the broker.";
    UNSTABLE_OFFSET_COMMIT = 88, retriable, "There are pending transactional offset commits.";
    THROTTLING_QUOTA_EXCEEDED = 89, retriable, "The quota has been exceeded.";
    PRODUCER_FENCED = 90, final, "The producer was fenced by a newer producer with the same transactional id.";
    RESOURCE_NOT_FOUND = 91, final, "The resource does not exist.";
    DUPLICATE_RESOURCE = 92, final, "The request contains a duplicate resource.";
    UNACCEPTABLE_CREDENTIAL = 93, final, "The credential does not meet the requirements.";
    INCONSISTENT_VOTER_SET = 94, final, "Either the sender or the receiver is not a voter of the quorum.";
    INVALID_UPDATE_VERSION = 95, final, "The update version is stale.";
    FEATURE_UPDATE_FAILED = 96, final, "The features could not be updated.";
    PRINCIPAL_DESERIALIZATION_FAILURE = 97, final, "The forwarded principal could not be deserialized.";
    SNAPSHOT_NOT_FOUND = 98, final, "The snapshot was not found.";
    POSITION_OUT_OF_RANGE = 99, final, "The position is outside the snapshot.";
    UNKNOWN_TOPIC_ID = 100, retriable, "The topic id is unknown to this broker.";
    DUPLICATE_BROKER_REGISTRATION = 101, final, "Another broker with this id is registered.";
    BROKER_ID_NOT_REGISTERED = 102, final, "No broker with this id is registered.";
    INCONSISTENT_TOPIC_ID = 103, retriable, "The topic id does not match the topic name.";
    INCONSISTENT_CLUSTER_ID = 104, final, "The cluster id does not match.";
    TRANSACTIONAL_ID_NOT_FOUND = 105, final, "The transactional id was not found.";
    FETCH_SESSION_TOPIC_ID_ERROR = 106, retriable, "The fetch session mixes topic ids and topic names.";
    INELIGIBLE_REPLICA = 107, final, "The replica is not eligible to join the ISR.";
    NEW_LEADER_ELECTED = 108, final, "The ISR change caused a new leader to be elected.";
    OFFSET_MOVED_TO_TIERED_STORAGE = 109, final, "The offset is in remote storage only.";
    FENCED_MEMBER_EPOCH = 110, final, "The coordinator fenced the member's epoch; the member must rejoin.";
    UNRELEASED_INSTANCE_ID = 111, final, "The group.instance.id is still in use by another member.";
    UNSUPPORTED_ASSIGNOR = 112, final, "The group does not support the assignor.";
    STALE_MEMBER_EPOCH = 113, final, "The member epoch is stale.";
    MISMATCHED_ENDPOINT_TYPE = 114, final, "The request was sent to the wrong type of endpoint.";
    UNSUPPORTED_ENDPOINT_TYPE = 115, final, "The endpoint type is not supported.";
    UNKNOWN_CONTROLLER_ID = 116, final, "The controller id is unknown.";
    UNKNOWN_SUBSCRIPTION_ID = 117, final, "The telemetry subscription is outdated.";
    TELEMETRY_TOO_LARGE = 118, final, "The pushed metrics are too large.";
    INVALID_REGISTRATION = 119, final, "The registration is invalid.";
    TRANSACTION_ABORTABLE = 120, final, "The transaction failed and must be aborted.";
    INVALID_RECORD_STATE = 121, final, "The acknowledgement is not valid in the record's current state.";
    SHARE_SESSION_NOT_FOUND = 122, retriable, "The share session was not found.";
    INVALID_SHARE_SESSION_EPOCH = 123, retriable, "The share session epoch is invalid.";
    FENCED_STATE_EPOCH = 124, final, "The share group state epoch is stale.";
    INVALID_VOTER_KEY = 125, final, "The voter's id and directory id do not match.";
    DUPLICATE_VOTER = 126, final, "The voter is already in the quorum.";
    VOTER_NOT_FOUND = 127, final, "The voter is not in the quorum.";
    INVALID_REGULAR_EXPRESSION = 128, final, "The regular expression is invalid.";
    REBOOTSTRAP_REQUIRED = 129, final, "The client must reconnect to its bootstrap servers.";
    STREAMS_INVALID_TOPOLOGY = 130, final, "The streams topology is invalid.";
    STREAMS_INVALID_TOPOLOGY_EPOCH = 131, final, "The streams topology epoch is invalid.";
    STREAMS_TOPOLOGY_FENCED = 132, final, "The streams topology is outdated.";
    SHARE_SESSION_LIMIT_REACHED = 133, retriable, "The limit on share sessions has been reached.";
    GROUP_DELETION_FAILED = 134, final, "The group could not be deleted.";
    STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED = 135, final, "The topology description could not be stored.";
    CONTROLLER_ID_NOT_REGISTERED = 136, final, "No controller with this id is registered.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_run_from_minus_one_to_136_without_a_gap() {
        let codes: Vec<i16> = ErrorCode::ALL.iter().map(|code| code.code()).collect();
        assert_eq!(codes, (-1..=136).collect::<Vec<_>>());
    }

    #[test]
    fn a_code_has_the_name_and_retriability_that_kafka_gives_it() {
        assert_eq!(ErrorCode(6).name(), "NOT_LEADER_OR_FOLLOWER");
        assert!(ErrorCode::NOT_LEADER_OR_FOLLOWER.is_retriable());
        assert!(!ErrorCode::OFFSET_OUT_OF_RANGE.is_retriable());
        assert_eq!(ErrorCode::REBOOTSTRAP_REQUIRED.code(), 129);
        assert_eq!(ErrorCode(999).name(), "UNKNOWN");
        assert_eq!(ErrorCode(3).to_string(), "UNKNOWN_TOPIC_OR_PARTITION (3)");
    }
}

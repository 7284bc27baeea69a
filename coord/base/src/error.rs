//! The errors of rejected commands.

use protocol::ErrorCode;
use thiserror::Error;

/// An error that is returned to a client. [`CoordError::code`] maps each variant to a Kafka error code.
/// Messages that users know from Kafka keep its wording.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CoordError {
    /// The topic name is invalid or collides with another (INVALID_TOPIC_EXCEPTION).
    #[error("{0}")]
    InvalidTopic(String),
    /// A topic of this name exists (TOPIC_ALREADY_EXISTS).
    #[error("Topic '{0}' already exists.")]
    TopicAlreadyExists(String),
    /// Unknown topic name or partition (UNKNOWN_TOPIC_OR_PARTITION).
    #[error("This server does not host this topic-partition.")]
    UnknownTopicOrPartition,
    /// Unknown topic or partition, with a message that names it (UNKNOWN_TOPIC_OR_PARTITION).
    #[error("{0}")]
    NoSuchTopicOrPartition(String),
    /// Unknown topic id (UNKNOWN_TOPIC_ID).
    #[error("This server does not host this topic ID.")]
    UnknownTopicId,
    /// The partition count is invalid (INVALID_PARTITIONS).
    #[error("{0}")]
    InvalidPartitions(String),
    /// The replication factor is invalid or cannot be satisfied (INVALID_REPLICATION_FACTOR).
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// A manual assignment is inconsistent (INVALID_REPLICA_ASSIGNMENT).
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    /// A config has an unknown name, or an invalid or unsupported value (INVALID_CONFIG).
    #[error("{0}")]
    InvalidConfig(String),
    /// The request is invalid or inconsistent (INVALID_REQUEST).
    #[error("{0}")]
    InvalidRequest(String),
    /// The request exceeds a limit of the cluster (POLICY_VIOLATION).
    #[error("{0}")]
    PolicyViolation(String),
    /// `delete.topic.enable` is off (TOPIC_DELETION_DISABLED).
    #[error("Topic deletion is disabled.")]
    TopicDeletionDisabled,
    /// Another live process has registered this node id (DUPLICATE_BROKER_REGISTRATION).
    #[error("Another broker is registered with broker id {0}.")]
    DuplicateBrokerRegistration(i32),
    /// No broker of this id is registered (BROKER_ID_NOT_REGISTERED).
    #[error("Broker ID {0} is not currently registered")]
    BrokerIdNotRegistered(i32),
    /// No such controller is known (CONTROLLER_ID_NOT_REGISTERED).
    #[error("Controller ID {0} is not currently registered")]
    ControllerIdNotRegistered(i32),
    /// The broker epoch does not match the current registration (STALE_BROKER_EPOCH).
    #[error("Expected broker epoch {expected}, but got broker epoch {got}.")]
    StaleBrokerEpoch {
        /// The epoch of the current registration.
        expected: i64,
        /// The epoch in the command.
        got: i64,
    },
    /// The partition already has the desired leader (ELECTION_NOT_NEEDED).
    #[error("Leader election not needed for topic partition.")]
    ElectionNotNeeded,
    /// The preferred leader cannot lead (PREFERRED_LEADER_NOT_AVAILABLE).
    #[error("The preferred leader was not available.")]
    PreferredLeaderNotAvailable,
    /// No replica can lead (ELIGIBLE_LEADERS_NOT_AVAILABLE).
    #[error("Eligible topic partition leaders are not available.")]
    EligibleLeadersNotAvailable,
    /// There is no reassignment that could be cancelled (NO_REASSIGNMENT_IN_PROGRESS).
    #[error("No partition reassignment is in progress.")]
    NoReassignmentInProgress,
    /// The sender has a stale leader epoch or is not the leader (FENCED_LEADER_EPOCH).
    #[error("The leader epoch in the request is older than the epoch on the broker.")]
    FencedLeaderEpoch,
    /// The change is based on a stale partition epoch (INVALID_UPDATE_VERSION).
    #[error("The given update version was invalid.")]
    InvalidPartitionEpoch,
    /// A replica of the proposed ISR is unavailable (fenced or shutting down, for example), is damaged, or
    /// has a stale broker epoch (INELIGIBLE_REPLICA).
    #[error("The new ISR contains at least one ineligible replica.")]
    IneligibleReplica,
    /// The request has a newer leader epoch or partition epoch than this controller knows (NOT_CONTROLLER).
    #[error("This is not the correct controller for this cluster.")]
    NotController,
    /// A feature cannot be set to the requested level (INVALID_UPDATE_VERSION).
    #[error("{0}")]
    InvalidUpdateVersion(String),
    /// Some nodes of the cluster could not read the resulting records (UNSUPPORTED_VERSION).
    #[error("{0}")]
    UnsupportedVersion(String),
    /// The user name or the iteration count is invalid (UNACCEPTABLE_CREDENTIAL).
    #[error("{0}")]
    UnacceptableCredential(String),
    /// No such mechanism (UNSUPPORTED_SASL_MECHANISM).
    #[error("Unknown SCRAM mechanism")]
    UnsupportedSaslMechanism,
    /// The request names a resource more than once (DUPLICATE_RESOURCE).
    #[error("{0}")]
    DuplicateResource(String),
    /// The resource to alter does not exist (RESOURCE_NOT_FOUND).
    #[error("{0}")]
    ResourceNotFound(String),
    /// No such delegation token (DELEGATION_TOKEN_NOT_FOUND).
    #[error("Delegation token is not found on server.")]
    TokenNotFound,
    /// The token has expired (DELEGATION_TOKEN_EXPIRED).
    #[error("Delegation token is expired.")]
    TokenExpired,
    /// The principal is not the token's owner, requester or renewer (DELEGATION_TOKEN_OWNER_MISMATCH).
    #[error("Specified principal is not valid owner/renewer.")]
    TokenOwnerMismatch,
    /// All producer ids have been allocated (UNKNOWN_SERVER_ERROR).
    #[error("Exhausted all producerIds as the next block's end producerId has exceeded the int64 type limit")]
    ProducerIdsExhausted,
    /// Topics cannot change during a restore (LEADER_NOT_AVAILABLE).
    #[error("The cluster is being restored from its bucket.")]
    Restoring,
    /// A node's directory id differs from the registered one, or the node to add as a voter is not an
    /// observer (INVALID_VOTER_KEY).
    #[error("{0}")]
    InvalidVoterKey(String),
    /// The voter is in the quorum already (DUPLICATE_VOTER).
    #[error("{0}")]
    DuplicateVoter(String),
    /// The voter is not in the quorum (VOTER_NOT_FOUND).
    #[error("{0}")]
    VoterNotFound(String),
}

impl CoordError {
    /// The error code for the response.
    pub fn code(&self) -> ErrorCode {
        match self {
            CoordError::InvalidVoterKey(_) => ErrorCode::INVALID_VOTER_KEY,
            CoordError::DuplicateVoter(_) => ErrorCode::DUPLICATE_VOTER,
            CoordError::VoterNotFound(_) => ErrorCode::VOTER_NOT_FOUND,
            CoordError::InvalidTopic(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            CoordError::TopicAlreadyExists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
            CoordError::UnknownTopicOrPartition | CoordError::NoSuchTopicOrPartition(_) => {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            }
            CoordError::UnknownTopicId => ErrorCode::UNKNOWN_TOPIC_ID,
            CoordError::InvalidPartitions(_) => ErrorCode::INVALID_PARTITIONS,
            CoordError::InvalidReplicationFactor(_) => ErrorCode::INVALID_REPLICATION_FACTOR,
            CoordError::InvalidReplicaAssignment(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            CoordError::InvalidConfig(_) => ErrorCode::INVALID_CONFIG,
            CoordError::InvalidRequest(_) => ErrorCode::INVALID_REQUEST,
            CoordError::PolicyViolation(_) => ErrorCode::POLICY_VIOLATION,
            CoordError::TopicDeletionDisabled => ErrorCode::TOPIC_DELETION_DISABLED,
            CoordError::DuplicateBrokerRegistration(_) => ErrorCode::DUPLICATE_BROKER_REGISTRATION,
            CoordError::BrokerIdNotRegistered(_) => ErrorCode::BROKER_ID_NOT_REGISTERED,
            CoordError::ControllerIdNotRegistered(_) => ErrorCode::CONTROLLER_ID_NOT_REGISTERED,
            CoordError::StaleBrokerEpoch { .. } => ErrorCode::STALE_BROKER_EPOCH,
            CoordError::ElectionNotNeeded => ErrorCode::ELECTION_NOT_NEEDED,
            CoordError::PreferredLeaderNotAvailable => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            CoordError::EligibleLeadersNotAvailable => ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            CoordError::NoReassignmentInProgress => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
            CoordError::FencedLeaderEpoch => ErrorCode::FENCED_LEADER_EPOCH,
            CoordError::InvalidPartitionEpoch => ErrorCode::INVALID_UPDATE_VERSION,
            CoordError::IneligibleReplica => ErrorCode::INELIGIBLE_REPLICA,
            CoordError::NotController => ErrorCode::NOT_CONTROLLER,
            CoordError::InvalidUpdateVersion(_) => ErrorCode::INVALID_UPDATE_VERSION,
            CoordError::UnsupportedVersion(_) => ErrorCode::UNSUPPORTED_VERSION,
            CoordError::UnacceptableCredential(_) => ErrorCode::UNACCEPTABLE_CREDENTIAL,
            CoordError::UnsupportedSaslMechanism => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
            CoordError::DuplicateResource(_) => ErrorCode::DUPLICATE_RESOURCE,
            CoordError::ResourceNotFound(_) => ErrorCode::RESOURCE_NOT_FOUND,
            CoordError::TokenNotFound => ErrorCode::DELEGATION_TOKEN_NOT_FOUND,
            CoordError::TokenExpired => ErrorCode::DELEGATION_TOKEN_EXPIRED,
            CoordError::TokenOwnerMismatch => ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH,
            CoordError::Restoring => ErrorCode::LEADER_NOT_AVAILABLE,
            CoordError::ProducerIdsExhausted => ErrorCode::UNKNOWN_SERVER_ERROR,
        }
    }
}

//! The ways in which a record can contradict the image that it is replayed into.

use std::sync::Arc;

use coord_base::security::AclBinding;
use coord_base::types::BrokerId;
use protocol::sasl::scram::Mechanism;
use uuid::Uuid;

/// The cause of a [`ReplayError`](crate::ReplayError).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("the cluster already has id {0}")]
    ClusterIdExists(Uuid),
    #[error("the cluster id is nil")]
    NilClusterId,
    #[error("node {0} is not known")]
    UnknownNode(BrokerId),
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    #[error("broker {id} already has epoch {current}")]
    StaleRegistration { id: BrokerId, current: i64 },
    #[error("broker {id} has epoch {current}, but the record has epoch {epoch}")]
    BrokerEpochMismatch { id: BrokerId, current: i64, epoch: i64 },
    #[error("topic id {0} does not exist")]
    UnknownTopicId(Uuid),
    #[error("topic id {0} already exists")]
    TopicIdExists(Uuid),
    #[error("topic {0} already exists")]
    TopicExists(Arc<str>),
    #[error("configs of topic {0} must be set by topic id, not by name")]
    TopicConfigByName(String),
    #[error("topic {0} has no partitions")]
    NoPartitions(Arc<str>),
    #[error("topic {topic} has {count} partitions, but the new partitions start at {first}")]
    PartitionGap { topic: Arc<str>, count: usize, first: i32 },
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition { topic: Arc<str>, partition: i32 },
    #[error("epochs of partition {topic}-{partition} do not increase")]
    StalePartitionEpochs { topic: Arc<str>, partition: i32 },
    #[error("next producer id {next} is below {current}")]
    StaleProducerId { next: i64, current: i64 },
    #[error("cannot remove {0:?}: it does not exist")]
    UnknownAcl(Box<AclBinding>),
    #[error("user {user} has no {} credential", .mechanism.name())]
    UnknownCredential { user: String, mechanism: Mechanism },
    #[error("cannot remove token {0}: it does not exist")]
    UnknownToken(String),
    #[error("mirror {0} does not exist")]
    UnknownMirror(String),
    #[error("a snapshot of {records} records ends before offset {next_offset}")]
    SnapshotTooLong { records: i64, next_offset: i64 },
}

//! Where something is coordinated: a partition of the coordinators' topic, and the shard that has its log.

use broker_runtime::placement::ShardId;
use coord::coordinator::Coordinator;
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::host::CoordinatorHost;

/// Where one group, say, is coordinated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Home {
    /// The partition of the coordinators' topic.
    pub partition: i32,
    /// The shard that has it.
    pub owner: ShardId,
}

/// The coordinators' topic as this process has found it. The number of partitions counts as it was then, as in Kafka: nobody must change
/// its coordinator while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HomeTopic {
    /// Its id.
    pub id: Uuid,
    /// Its partitions.
    pub partitions: i32,
}

/// Where `key` is coordinated (the id of a group, say); `NOT_COORDINATOR` if the topic does not exist, which FindCoordinator creates.
pub fn home_of<H: CoordinatorHost<C>, C: Coordinator>(host: &H, key: &str) -> Result<Home, ErrorCode> {
    let topic = host.coordinators().topic().ok_or(ErrorCode::NOT_COORDINATOR)?;
    let partition = partition_of_group(key, topic.partitions);
    Ok(Home { partition, owner: host.owner_of(&TopicIdPartition::new(topic.id, PartitionId(partition))) })
}

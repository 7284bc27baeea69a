//! Maps a coordinator key to a partition of the coordinators' topic, and to the shard that owns its log.

use broker_runtime::placement::ShardId;
use coord::coordinator::Coordinator;
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::host::CoordinatorHost;

/// The location of the coordinator for one key, such as a group id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoordinatorLocation {
    /// The partition of the coordinators' topic.
    pub partition: i32,
    /// The shard that owns the partition.
    pub owner: ShardId,
}

/// The coordinators' topic as this process first saw it. As in Kafka, the partition count is then fixed, so
/// that no key changes its coordinator while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoordinatorTopic {
    pub id: Uuid,
    pub partition_count: i32,
}

/// Locates the coordinator for `key`. Fails with `NOT_COORDINATOR` until FindCoordinator has created the
/// topic.
pub fn locate_coordinator<H: CoordinatorHost<C>, C: Coordinator>(
    host: &H,
    key: &str,
) -> Result<CoordinatorLocation, ErrorCode> {
    let topic = host.coordinators().topic().ok_or(ErrorCode::NOT_COORDINATOR)?;
    let partition = partition_of_group(key, topic.partition_count);
    Ok(CoordinatorLocation {
        partition,
        owner: host.owner_of(&TopicIdPartition::new(topic.id, PartitionId(partition))),
    })
}

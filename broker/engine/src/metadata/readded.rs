//! Compacted logs of replicas that may have been removed and added again without this broker seeing the removal.
//!
//! Tombstones are retained only for a partition's current replicas. A log from before the removal can therefore hold keys whose
//! tombstones no other replica has any more, and catching up would never delete them. Metadata does not tell such a log from the
//! partial copy of a new replica, so both are copied again. Neither can be elected, so no committed record depends on them.

use std::rc::Rc;

use coord::metadata::{MetadataImage, PartitionImage};
use coord::types::BrokerId;
use storage::{Offset, StorageError, TopicIdPartition};

use super::host::MetadataHost;
use super::table;
use crate::coordinators::kinds::Change;

const LOGGER: &str = "broker::data::logs::table";

/// At startup: after this process has registered and a change of the shard count is complete, and before replication starts.
pub async fn reset_at_start<H: MetadataHost>(host: &Rc<H>) -> Result<(), StorageError> {
    reset(host, &host.image(), |_, _| true).await
}

/// Before the shard replaces its image with `snapshot`.
pub async fn reset_for_snapshot<H: MetadataHost>(
    host: &Rc<H>,
    snapshot: &MetadataImage,
) -> Result<(), StorageError> {
    // A removal raises the leader epoch. And a replica cannot have joined the ISR since, in an epoch that it does not know.
    let has_missed_epoch = |id: &TopicIdPartition, state: &PartitionImage| {
        let image = host.image();
        let known = image.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition));
        known.is_some_and(|known| known.leader_epoch < state.leader_epoch)
    };
    reset(host, snapshot, has_missed_epoch).await
}

async fn reset<H: MetadataHost>(
    host: &Rc<H>,
    image: &MetadataImage,
    may_have_missed_removal: impl Fn(&TopicIdPartition, &PartitionImage) -> bool,
) -> Result<(), StorageError> {
    for topic in image.topics() {
        for (partition, state) in topic.indexed_partitions() {
            let id = TopicIdPartition::new(topic.id, partition);
            if !is_joining(state, host.broker_id())
                || !has_compacted_records(host, &id)
                || !may_have_missed_removal(&id, state)
            {
                continue;
            }
            broker_log::info!(
                topic = &*topic.name,
                partition = partition.0,
                "copying a compacted partition again for its reassignment"
            );
            host.tell_coordinators(Change::ReplicaGone(topic, partition));
            host.replicas().remove(&id);
            table::recreate(host, topic, partition).await?;
        }
    }
    Ok(())
}

/// Whether a reassignment is adding `broker`, and no election would consider it yet.
fn is_joining(state: &PartitionImage, broker: BrokerId) -> bool {
    let electable = [
        &state.in_sync_replicas,
        &state.eligible_leader_replicas,
        &state.last_known_eligible_leader_replicas,
    ];
    state.adding_replicas.contains(&broker) && !electable.iter().any(|replicas| replicas.contains(&broker))
}

fn has_compacted_records<H: MetadataHost>(host: &Rc<H>, id: &TopicIdPartition) -> bool {
    host.store().partition(id).is_some_and(|log| {
        log.config().cleanup_compact
            && log.offline_reason().is_none()
            && log.offsets().log_end_offset > Offset::ZERO
    })
}

//! Compacted logs of replicas that may have been removed and added again without this broker seeing the removal.
//!
//! Tombstones are retained only for a partition's current replicas. A log from before the removal can therefore hold keys whose
//! tombstones no other replica has any more, and catching up would never delete them. A removal raises the leader epoch, so a log with a
//! batch of the current epoch is newer than any removal. Other logs cannot be told from a new replica's copy, and both are copied
//! again. While the partition has no leader, the log is kept: it may be the last copy, which an unclean election can still use.
//!
//! A log is deleted only before the replica acknowledges anything in the current broker epoch or leader epoch. Otherwise the leader
//! might be adding it to the ISR.

use std::rc::Rc;

use coord::metadata::{MetadataImage, MetadataRecord, PartitionImage, TopicImage};
use storage::{Offset, PartitionId, StorageError, TopicIdPartition};

use super::host::MetadataHost;
use super::table;
use crate::coordinators::kinds::Change;

const LOGGER: &str = "broker::data::logs::table";

/// At startup: after this process has registered and a change of the shard count is complete, and before replication starts.
pub async fn reset_at_start<H: MetadataHost>(host: &Rc<H>) -> Result<(), StorageError> {
    let image = host.image();
    let mut has_deleted = false;
    for topic in image.topics() {
        for (partition, state) in topic.indexed_partitions() {
            has_deleted |= delete_if_suspect(host, topic, partition, state).await?;
        }
    }
    if has_deleted {
        table::create_missing(host, &image).await?;
    }
    Ok(())
}

/// Before the shard applies `record`: deletes a log that was kept for lack of a leader. [`table::before`] creates the new one.
pub(super) async fn delete_before_record<H: MetadataHost>(
    host: &Rc<H>,
    record: &MetadataRecord,
) -> Result<(), StorageError> {
    let MetadataRecord::PartitionChange { topic_id, partition, state } = record else { return Ok(()) };
    let image = host.image();
    if let Some(topic) = image.topic_by_id(*topic_id)
        && topic.partition(*partition).is_some_and(|known| !known.leader.is_some())
    {
        delete_if_suspect(host, topic, *partition, state).await?;
    }
    Ok(())
}

/// Before the shard replaces its image with `snapshot`. Returns whether logs were deleted. The caller creates the new ones only after
/// the replacement: under the old image, consumers could read an empty log as if it were in sync.
pub(super) async fn delete_before_snapshot<H: MetadataHost>(
    host: &Rc<H>,
    snapshot: &MetadataImage,
) -> Result<bool, StorageError> {
    let mut has_deleted = false;
    for topic in snapshot.topics() {
        for (partition, state) in topic.indexed_partitions() {
            let known_epoch = host
                .image()
                .topic_by_id(topic.id)
                .and_then(|topic| Some(topic.partition(partition)?.leader_epoch));
            // A removal raises the leader epoch.
            if known_epoch.is_some_and(|epoch| epoch < state.leader_epoch) {
                has_deleted |= delete_if_suspect(host, topic, partition, state).await?;
            }
        }
    }
    Ok(has_deleted)
}

async fn delete_if_suspect<H: MetadataHost>(
    host: &Rc<H>,
    topic: &TopicImage,
    partition: PartitionId,
    state: &PartitionImage,
) -> Result<bool, StorageError> {
    let (id, me) = (TopicIdPartition::new(topic.id, partition), host.broker_id());
    let is_complete = state.in_sync_replicas.contains(&me) || state.eligible_leader_replicas.contains(&me);
    if !state.adding_replicas.contains(&me) || is_complete || !state.leader.is_some() {
        return Ok(false);
    }
    let is_suspect = host.store().partition(&id).is_some_and(|log| {
        let is_compacted = log.config().cleanup_compact || host.log_config(&topic.configs).cleanup_compact;
        let has_current_epoch =
            log.leader_epochs().last().is_some_and(|last| last.epoch >= state.leader_epoch);
        is_compacted
            && !has_current_epoch
            && log.offline_reason().is_none()
            && log.offsets().log_end_offset > Offset::ZERO
    });
    if is_suspect {
        broker_log::info!(
            topic = &*topic.name,
            partition = partition.0,
            "copying a compacted partition again for its reassignment"
        );
        host.tell_coordinators(Change::ReplicaGone(topic, partition));
        host.replicas().remove(&id);
        table::delete(host, &id).await?;
    }
    Ok(is_suspect)
}

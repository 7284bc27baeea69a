//! Starts and stops coordinators as this broker gains and loses partition leadership. The metadata drives
//! that for unreplicated partitions, and replication for the others.

use std::rc::Rc;

use coord::coordinator::Coordinator;
use coord::metadata::{PartitionImage, TopicImage};
use coord::types::LeaderEpoch;
use futures::FutureExt;
use storage::{PartitionId, PartitionLog, TopicIdPartition};
use uuid::Uuid;

use super::home::HomeTopic;
use super::host::CoordinatorHost;
use super::hosted::Partition;
use super::{load, timers};
use crate::data::led_log::LedLog;

/// Registers this shard's partitions, which stay in the loading state until [`serve`] has loaded them. Call
/// it after the logs are open and before clients are accepted.
pub fn open<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>) {
    if let Some(topic) = host.image().topic(C::TOPIC) {
        adopt(host, topic);
    }
}

/// Loads the partitions that [`open`] has registered, and starts the timer task. The store must accept
/// appends.
pub fn serve<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>) {
    load::begin(host, host.coordinators().partitions());
    host.spawn(timers::run(Rc::clone(host)).boxed_local());
}

/// Registers the coordinators' topic and this shard's unreplicated partitions of it. Returns those that need
/// loading.
fn adopt<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    topic: &TopicImage,
) -> Vec<Rc<Partition<H, C>>> {
    note_topic(host.as_ref(), topic);
    let is_mine =
        |index: &PartitionId| host.owner_of(&TopicIdPartition::new(topic.id, *index)) == host.shard_id();
    let partitions = topic.indexed_partitions().filter(|(index, _)| is_mine(index));
    partitions.filter_map(|(index, image)| begin_alone(host, topic.id, index, image)).collect()
}

/// Records the topic when this process first sees it, which fixes its partition count: see
/// [`CoordinatorTopic`].
fn note_topic<H: CoordinatorHost<C>, C: Coordinator>(host: &H, topic: &TopicImage) {
    if host.coordinators().topic().is_none_or(|known| known.id != topic.id) {
        let partitions = i32::try_from(topic.partitions.len()).expect("partitions are numbered by int32");
        host.coordinators().set_topic(Some(HomeTopic { id: topic.id, partitions }));
    }
}

/// Adds or removes the coordinator of an unreplicated partition according to the metadata, because no replica
/// reports its role changes.
fn begin_alone<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    topic_id: Uuid,
    index: PartitionId,
    image: &PartitionImage,
) -> Option<Rc<Partition<H, C>>> {
    let log = host.store().partition(&TopicIdPartition::new(topic_id, index))?;
    if log.is_replicated() {
        return None;
    }
    if image.leader != host.broker_id() {
        host.coordinators().remove(index.0);
        return None;
    }
    begin(host, index, log, image.leader_epoch)
}

/// Adds a coordinator and returns it for loading. Returns `None` if one exists for the same leader epoch and
/// replica.
fn begin<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    index: PartitionId,
    log: PartitionLog<H::Disk>,
    leader_epoch: LeaderEpoch,
) -> Option<Rc<Partition<H, C>>> {
    let log = LedLog::of(&**host, log).ok()?;
    let is_current =
        |known: Rc<Partition<H, C>>| known.leader_epoch == leader_epoch && known.log.is_held_as(&log);
    if host.coordinators().partition(index.0).is_ok_and(is_current) {
        return None;
    }
    // A coordinator of an earlier epoch is stale, because another broker may have led in between.
    host.coordinators().remove(index.0);
    Some(host.coordinators().add(index.0, log, leader_epoch))
}

/// Handles a metadata change of an unreplicated partition whose log is on this shard.
pub fn sole_replica_changed<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    topic: &TopicImage,
    index: PartitionId,
    image: &PartitionImage,
) {
    note_topic(host.as_ref(), topic);
    if let Some(partition) = begin_alone(host, topic.id, index, image) {
        load::begin(host, vec![partition]);
    }
}

/// Handles the gain or loss of leadership of a replicated partition.
pub fn role_changed<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>, id: TopicIdPartition, leads: bool) {
    if !leads {
        return host.coordinators().remove(id.partition.0);
    }
    let (Some(log), Some(replica)) = (host.store().partition(&id), host.replicas().get(&id)) else { return };
    if let Some(topic) = host.image().topic_by_id(id.topic_id) {
        note_topic(host.as_ref(), topic);
    }
    if let Some(partition) = begin(host, id.partition, log, replica.leader_epoch()) {
        load::begin(host, vec![partition]);
    }
}

/// Handles the creation of the coordinators' topic.
pub fn topic_created<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>, topic: &TopicImage) {
    let adopted = adopt(host, topic);
    load::begin(host, adopted);
}

/// Counts this shard's partitions that this broker leads according to the metadata, but that have no
/// coordinator.
pub fn missing<H: CoordinatorHost<C>, C: Coordinator>(host: &H) -> usize {
    let image = host.image();
    let Some(topic) = image.topic(C::TOPIC) else { return 0 };
    let is_missing = |(index, state): &(PartitionId, &PartitionImage)| {
        state.leader == host.broker_id()
            && host.owner_of(&TopicIdPartition::new(topic.id, *index)) == host.shard_id()
            && host.coordinators().partition(index.0).is_err()
    };
    topic.indexed_partitions().filter(is_missing).count()
}

//! Coordinators begin and end with this broker's leadership. What it leads alone, the metadata says; where others have replicas, too, replication does.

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

/// Takes the partitions that this shard has; their coordinators are loading until [`serve`] has loaded them. To be called when the logs are open,
/// before clients are let in.
pub fn open<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>) {
    if let Some(topic) = host.image().topic(C::TOPIC) {
        adopt(host, topic);
    }
}

/// Loads what [`open`] has taken, and looks after what is due. Appends must be possible.
pub fn serve<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>) {
    load::begin(host, host.coordinators().partitions());
    host.spawn(timers::run(Rc::clone(host)).boxed_local());
}

/// Takes what the metadata says of the coordinators' topic; the partitions whose coordinators have to be loaded.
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

/// The number of partitions counts as it was when this process first saw the topic: see [`HomeTopic`].
fn note_topic<H: CoordinatorHost<C>, C: Coordinator>(host: &H, topic: &TopicImage) {
    if host.coordinators().topic().is_none_or(|known| known.id != topic.id) {
        let partitions = i32::try_from(topic.partitions.len()).expect("partitions are numbered by int32");
        host.coordinators().set_topic(Some(HomeTopic { id: topic.id, partitions }));
    }
}

/// The metadata's word about a partition that nobody else holds: no replication says when this broker begins to lead it, or ceases to.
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

/// The partition's coordinator, which has to be loaded; none if there is one already of this epoch, which appends by the same way.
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
    // Of an earlier epoch: others may have led in between.
    host.coordinators().remove(index.0);
    Some(host.coordinators().add(index.0, log, leader_epoch))
}

/// The shard's image says something about a partition that this broker alone holds; its log is here.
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

/// This broker has begun, or ceased, to lead a partition that others hold, too.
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

/// The shard's image has the coordinators' topic, which is new.
pub fn topic_created<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>, topic: &TopicImage) {
    let adopted = adopt(host, topic);
    load::begin(host, adopted);
}

/// Partitions whose coordinator should be on this shard and is not: the metadata says that this broker leads them.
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

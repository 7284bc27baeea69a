//! Applies metadata changes to a shard's replicas.

use std::rc::Rc;

use coord::health::{MIN_ISR_MISMATCH_ADVICE, ReplicaCounts};
use coord::metadata::mirror::MirrorChange;
use coord::metadata::{MetadataImage, MetadataRecord, PartitionImage, TopicImage};
use coord::replica::PartitionState;
use futures::FutureExt;
use storage::store::HighWatermarkMode;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use crate::coordinators::changes::ShardChange;
use crate::metadata::{MetadataHost, mirrored};
use crate::replication::host::LinkedHost;
use crate::replication::{links, replicas};

const LOGGER: &str = "broker::shard::replication";

/// The origin of a partition state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// A single record, or a refresh from the current image, so the shard has seen all earlier states.
    Record,
    /// Like `Record`, for a record that changes the partition itself.
    PartitionChange,
    /// A whole image, at startup or from a snapshot.
    Image,
}

/// Starts replication on a shard whose logs are open. Returns false, without starting it, if the image lacks
/// this broker's registration.
pub fn open<H: MetadataHost + LinkedHost>(host: &Rc<H>) -> bool {
    let weak_host = Rc::downgrade(host);
    host.store().observe_commits(move |event| {
        if let Some(host) = weak_host.upgrade() {
            host.record_commit(event);
            replicas::on_commit(&host, event);
        }
    });
    let image = host.image();
    let Some(registration) = image.broker(host.broker_id()) else { return false };
    host.replicas().on_registered(host.replica_config(registration.broker_epoch));
    for topic in image.topics() {
        update_topic(host, &image, topic, Source::Image);
    }
    host.spawn(links::run_ticker(Rc::clone(host)).boxed_local());
    true
}

/// Updates the replicas after the image has replayed `record`. Logs that it adds already exist, and logs that
/// it removes still exist.
pub fn on_record_replayed<H: MetadataHost>(host: &Rc<H>, record: &MetadataRecord) {
    let image = host.image();
    match record {
        MetadataRecord::Topic { topic_id, .. }
        | MetadataRecord::Partitions { topic_id, .. }
        | MetadataRecord::TopicConfig { topic_id, .. } => {
            if let Some(topic) = image.topic_by_id(*topic_id) {
                update_topic(host, &image, topic, Source::Record);
            }
        }
        MetadataRecord::PartitionChange { topic_id, partition, .. } => {
            if let Some(topic) = image.topic_by_id(*topic_id) {
                update_partition(host, &image, topic, *partition, Source::PartitionChange);
            }
        }
        MetadataRecord::RemoveTopic { topic_id } => remove_topic(host, *topic_id),
        // Only records without a lease epoch can start or end a restore.
        MetadataRecord::Backup(backup) if backup.lease_epoch == 0 => {
            image.topics().for_each(|topic| update_topic(host, &image, topic, Source::Record))
        }
        MetadataRecord::RegisterBroker(_)
        | MetadataRecord::UnregisterBroker { .. }
        | MetadataRecord::BrokerFencing { .. } => on_brokers_changed(host, &image, Source::Record),
        MetadataRecord::Mirror(record) => on_mirror_changed(host, &image, &record.change),
        _ => {}
    }
}

fn on_mirror_changed<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage, change: &MirrorChange) {
    let ids = match change {
        MirrorChange::Partition(id, _) => vec![*id],
        MirrorChange::Topic(topic_id, _) => {
            let partitions =
                image.topic_by_id(*topic_id).into_iter().flat_map(|topic| topic.indexed_partitions());
            partitions.map(|(partition, _)| TopicIdPartition::new(*topic_id, partition)).collect()
        }
        MirrorChange::Status(_)
        | MirrorChange::Remove
        | MirrorChange::Cut(_)
        | MirrorChange::CompactableEnds(_) => host.store().partitions(),
        MirrorChange::Copied(..) | MirrorChange::Problems(_) => return,
    };
    for log in ids.iter().filter_map(|id| host.store().partition(id)) {
        log.set_rollback_offset(mirrored::rollback_offset(image, log.id()));
        if log.is_unverified() || mirrored::is_truncating(image, log.id()) {
            refresh_partition(host, log.id());
        }
    }
}

/// Updates all replicas after the image was replaced. The new image must have all topics of the previous one.
pub fn on_image_replaced<H: MetadataHost>(host: &Rc<H>) {
    let image = host.image();
    on_brokers_changed(host, &image, Source::Image);
    for topic in image.topics() {
        update_topic(host, &image, topic, Source::Image);
    }
}

fn on_brokers_changed<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage, source: Source) {
    let replicas = host.replicas();
    let registered_epoch = image.broker(host.broker_id()).map(|broker| broker.broker_epoch);
    if let (Some(current_epoch), Some(registered_epoch)) = (replicas.broker_epoch(), registered_epoch)
        && current_epoch != registered_epoch
    {
        if !replicas.partitions().is_empty() {
            // Everything that the replicas have reported under the old broker epoch is void, and they are not
            // notified of that.
            return host.fail(
                "this broker's registration was replaced, by another process with the same id or by a new registration of this one; the broker must restart"
                    .to_owned(),
            );
        }
        // Replicas that start later need the new broker epoch, or they could never become leaders.
        replicas.on_registered(host.replica_config(registered_epoch));
    }
    for id in replicas.partitions() {
        if let Some(topic) = image.topic_by_id(id.topic_id) {
            update_partition(host, image, topic, id.partition, source);
        }
    }
}

/// Starts the replica of a log that had to be compared with tiered storage first.
pub(crate) fn refresh_partition<H: MetadataHost>(host: &Rc<H>, id: TopicIdPartition) {
    let image = host.image();
    if let Some(topic) = image.topic_by_id(id.topic_id) {
        update_partition(host, &image, topic, id.partition, Source::Record);
    }
}

fn update_topic<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage, topic: &TopicImage, source: Source) {
    for (partition, _) in topic.indexed_partitions() {
        update_partition(host, image, topic, partition, source);
    }
}

fn update_partition<H: MetadataHost>(
    host: &Rc<H>,
    image: &MetadataImage,
    topic: &TopicImage,
    partition: PartitionId,
    source: Source,
) {
    let (id, replicas) = (TopicIdPartition::new(topic.id, partition), host.replicas());
    let Some(partition_image) = topic.partition(partition) else { return };
    let (me, log) = (host.broker_id(), host.store().partition(&id));
    let is_owner = host.owner(&id, partition_image) == host.shard_id();
    let is_running =
        is_owner && host.directory_of(partition_image).is_some() && !partition_image.is_suspended(me);
    if let Some(log) = &log {
        log.set_sealed(!is_running);
        log.set_rollback_offset(mirrored::rollback_offset(image, id));
        let is_restoring = image.restoring().is_some() && *topic.name != *coord::names::REMOTE_LOGS_TOPIC
            || partition_image.leader == me && mirrored::is_truncating(image, id);
        log.set_leadership(
            (is_running && !is_restoring && partition_image.leader == me)
                .then_some(partition_image.leader_epoch),
            partition_image.last_unclean_epoch,
        );
        log.set_restoring(is_restoring);
    }
    if !is_running && (is_owner || log.is_some()) {
        host.notify_coordinators(ShardChange::ReplicaStopped(topic, partition));
        replicas.remove(&id);
    }
    // A leader's first request for the partition reached this shard, which owned the replica before its
    // directory changed. The leader sends that request only once per link, so close the link to make it
    // resend.
    if let Some(early_request) = (!is_owner).then(|| replicas.take_early_contact(&id)).flatten()
        && host.log_dirs().count() > 1
        && partition_image.partition_epoch > 0
        && host.directory_of(partition_image).is_some()
    {
        host.close_link(early_request.route);
    }
    let Some(log) = log.filter(|_| is_running) else { return };
    if log.is_unverified() {
        // Tiered storage or a mirror must first load or reset the log. Until then, the replica stays stopped.
        host.notify_coordinators(ShardChange::ReplicaStopped(topic, partition));
        log.set_high_watermark_mode(HighWatermarkMode::Replicated);
        return replicas.remove(&id);
    }
    // The replica restores or deletes the stashed copy of its former log before it leads, so even an
    // unreplicated partition runs a replica while it has such a copy.
    if !is_replicated(partition_image) && log.stash().is_none() {
        replicas.remove(&id);
        log.set_high_watermark_mode(HighWatermarkMode::FollowsDurableEnd);
        return host.notify_coordinators(ShardChange::UnreplicatedPartitionChanged(
            topic,
            partition,
            partition_image,
        ));
    }
    if !log.is_replicated() {
        // The coordinator's appends must be replicated from now on. A new coordinator starts when the replica
        // becomes the leader.
        host.notify_coordinators(ShardChange::ReplicaStopped(topic, partition));
        log.set_high_watermark_mode(HighWatermarkMode::Replicated);
    }
    let configured = host.replication_config(&topic.configs).min_insync_replicas;
    let counts = ReplicaCounts::from_partition(partition_image, configured, image.format_version());
    // Do not warn for `Source::Record`: after a record lowers `min.insync.replicas`, there is a transient
    // mismatch until the following partition change clears the eligible leader replicas.
    if source != Source::Record && partition_image.leader == me && counts.problems().min_isr_mismatch > 0 {
        broker_log::warn!(
            topic = %topic.name,
            partition = partition.0,
            in_sync = counts.in_sync,
            min_insync_replicas = configured,
            "rejecting writes with acks=all, because {MIN_ISR_MISMATCH_ADVICE}"
        );
    }
    let state = PartitionState::new(partition_image, configured, image.format_version(), |id| {
        image.broker(id).map(|broker| (broker.broker_epoch, image.is_replica_available(partition_image, id)))
    });
    let is_adding_compacted_replica = partition_image.adding_replicas.contains(&me)
        && !state.is_in_isr_or_elr(me)
        && host.log_config(&topic.configs).cleanup_compact;
    let is_tiered_leader_leaving =
        topic.is_tiered() && partition_image.removing_replicas.contains(&partition_image.leader);
    let replacement_replicas =
        if is_tiered_leader_leaving { partition_image.adding_replicas.to_vec() } else { Vec::new() };
    let state = PartitionState {
        is_adding_compacted_replica,
        replacement_replicas,
        may_have_missed_states: source == Source::Image,
        ..state
    };
    replicas::on_state_changed(host, &id, state);
}

fn is_replicated(partition: &PartitionImage) -> bool {
    partition.replicas.len() > 1
}

/// Stops the replicas of a topic that has left the image.
pub(super) fn remove_topic<H: MetadataHost>(host: &Rc<H>, topic_id: Uuid) {
    for id in host.replicas().partitions() {
        if id.topic_id == topic_id {
            host.replicas().remove_permanently(&id);
        }
    }
}

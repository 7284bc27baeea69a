//! Applies metadata changes to a shard's replicas.

use std::rc::Rc;

use coord::health::Replication;
use coord::metadata::{MetadataImage, MetadataRecord, PartitionImage, TopicImage};
use coord::replica::PartitionState;
use futures::FutureExt;
use storage::store::HighWatermarkMode;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use crate::coordinators::kinds::Change;
use crate::metadata::MetadataHost;
use crate::replication::host::LinkedHost;
use crate::replication::{links, replicas};

/// The origin of a partition state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// A single record, so the shard has seen all earlier states.
    Record,
    /// A whole image, at startup or from a snapshot.
    Image,
}

/// Starts replication on a shard whose logs are open. Returns false, without starting it, if the image lacks
/// this broker's registration.
pub fn open<H: MetadataHost + LinkedHost>(host: &Rc<H>) -> bool {
    let host_of_commits = Rc::downgrade(host);
    host.store().observe_commits(move |event| {
        if let Some(host) = host_of_commits.upgrade() {
            host.note_commit(event);
            replicas::on_commit(&host, event);
        }
    });
    let image = host.image();
    let Some(registration) = image.broker(host.broker_id()) else { return false };
    host.replicas().begin(host.replica_config(registration.broker_epoch));
    for topic in image.topics() {
        tell_topic(host, &image, topic, Source::Image);
    }
    host.spawn(links::keep_time(Rc::clone(host)).boxed_local());
    true
}

/// Updates the replicas after the image has replayed `record`. Logs that it adds already exist, and logs that
/// it removes still exist.
pub fn record_replayed<H: MetadataHost>(host: &Rc<H>, record: &MetadataRecord) {
    let image = host.image();
    match record {
        MetadataRecord::Topic { topic_id, .. }
        | MetadataRecord::Partitions { topic_id, .. }
        | MetadataRecord::TopicConfig { topic_id, .. } => {
            if let Some(topic) = image.topic_by_id(*topic_id) {
                tell_topic(host, &image, topic, Source::Record);
            }
        }
        MetadataRecord::PartitionChange { topic_id, partition, .. } => {
            if let Some(topic) = image.topic_by_id(*topic_id) {
                tell_partition(host, &image, topic, *partition, Source::Record);
            }
        }
        MetadataRecord::RemoveTopic { topic_id } => forget_topic(host, *topic_id),
        // A restore begins or ends before the first lease.
        MetadataRecord::Backup(backup) if backup.lease_epoch == 0 => {
            image.topics().for_each(|topic| tell_topic(host, &image, topic, Source::Record))
        }
        MetadataRecord::RegisterBroker(_)
        | MetadataRecord::UnregisterBroker { .. }
        | MetadataRecord::BrokerFencing { .. } => brokers_changed(host, &image, Source::Record),
        _ => {}
    }
}

/// Updates all replicas after the image was replaced. The new image must have all topics of the previous one.
pub fn image_replaced<H: MetadataHost>(host: &Rc<H>) {
    let image = host.image();
    brokers_changed(host, &image, Source::Image);
    for topic in image.topics() {
        tell_topic(host, &image, topic, Source::Image);
    }
}

fn brokers_changed<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage, source: Source) {
    let replicas = host.replicas();
    let registered = image.broker(host.broker_id()).map(|broker| broker.broker_epoch);
    if let (Some(mine), Some(registered)) = (replicas.broker_epoch(), registered)
        && mine != registered
    {
        if !replicas.partitions().is_empty() {
            // Everything that the replicas have reported under the old broker epoch is void, and they are not
            // notified of that.
            return host.fail(
                "this broker's registration was replaced, by another process with the same id or by a new registration of this one; the broker must restart"
                    .to_owned(),
            );
        }
        // Future replicas need the new broker epoch, or they could never become leaders.
        replicas.begin(host.replica_config(registered));
    }
    for id in replicas.partitions() {
        if let Some(topic) = image.topic_by_id(id.topic_id) {
            tell_partition(host, image, topic, id.partition, source);
        }
    }
}

/// Starts the replica of a log that had to be compared with tiered storage first.
pub(crate) fn tell_again<H: MetadataHost>(host: &Rc<H>, id: TopicIdPartition) {
    let image = host.image();
    if let Some(topic) = image.topic_by_id(id.topic_id) {
        tell_partition(host, &image, topic, id.partition, Source::Record);
    }
}

fn tell_topic<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage, topic: &TopicImage, source: Source) {
    for (partition, _) in topic.indexed_partitions() {
        tell_partition(host, image, topic, partition, source);
    }
}

fn tell_partition<H: MetadataHost>(
    host: &Rc<H>,
    image: &MetadataImage,
    topic: &TopicImage,
    partition: PartitionId,
    source: Source,
) {
    let (id, replicas) = (TopicIdPartition::new(topic.id, partition), host.replicas());
    let Some(found) = topic.partition(partition) else { return };
    let (me, log) = (host.broker_id(), host.store().partition(&id));
    let is_owner = host.owner(&id, found) == host.shard_id();
    let is_running = is_owner && host.directory_of(found).is_some() && !found.is_suspended(me);
    if let Some(log) = &log {
        log.set_sealed(!is_running);
        let is_restoring = image.restoring().is_some() && *topic.name != *coord::names::REMOTE_LOGS_TOPIC;
        log.set_leadership(
            (is_running && !is_restoring && found.leader == me).then_some(found.leader_epoch),
            found.last_unclean_epoch,
        );
        log.set_restoring(is_restoring);
    }
    if !is_running && (is_owner || log.is_some()) {
        host.tell_coordinators(Change::ReplicaGone(topic, partition));
        replicas.remove(&id);
    }
    // A leader sends its request once per link, and it reached this shard, which was the owner before the
    // directory changed. Closing the link makes the leader resend it.
    if let Some(heard) = (!is_owner).then(|| replicas.forget_early(&id)).flatten()
        && host.log_dirs().count() > 1
        && found.partition_epoch > 0
        && host.directory_of(found).is_some()
    {
        host.break_link(heard.route);
    }
    let Some(log) = log.filter(|_| is_running) else { return };
    if log.is_unverified() {
        // Tiered storage fills or restarts the log first. Until then it is a replica that has not started.
        host.tell_coordinators(Change::ReplicaGone(topic, partition));
        log.set_high_watermark_mode(HighWatermarkMode::Replicated);
        return replicas.remove(&id);
    }
    // The replica restores or deletes a quarantined log before it leads, so even an unreplicated partition
    // runs a replica while it has such a log.
    if !is_replicated(found) && log.aside().is_none() {
        replicas.remove(&id);
        log.set_high_watermark_mode(HighWatermarkMode::FollowsDurableEnd);
        return host.tell_coordinators(Change::SoleReplica(topic, partition, found));
    }
    if !log.is_replicated() {
        // The coordinator's appends must be replicated from now on. A new coordinator starts when the replica
        // becomes the leader.
        host.tell_coordinators(Change::ReplicaGone(topic, partition));
        log.set_high_watermark_mode(HighWatermarkMode::Replicated);
    }
    let configured = host.replication_config(&topic.configs).min_insync_replicas;
    let min_insync_replicas =
        Replication::of(found, configured, image.format_version()).effective_min_insync_replicas();
    let state = PartitionState::new(found, min_insync_replicas, |id| {
        image.broker(id).map(|broker| (broker.broker_epoch, image.is_replica_available(found, id)))
    });
    let is_adding_compacted = found.adding_replicas.contains(&me)
        && !state.is_eligible(me)
        && host.log_config(&topic.configs).cleanup_compact;
    let is_tiered_leader_leaving = topic.is_tiered() && found.removing_replicas.contains(&found.leader);
    let successors = if is_tiered_leader_leaving { found.adding_replicas.to_vec() } else { Vec::new() };
    let state =
        PartitionState { is_adding_compacted, successors, follows_gap: source == Source::Image, ..state };
    replicas::state_changed(host, &id, state);
}

fn is_replicated(partition: &PartitionImage) -> bool {
    partition.replicas.len() > 1
}

/// Stops the replicas of a topic that has left the image.
pub(super) fn forget_topic<H: MetadataHost>(host: &Rc<H>, topic_id: Uuid) {
    for id in host.replicas().partitions() {
        if id.topic_id == topic_id {
            host.replicas().forget(&id);
        }
    }
}

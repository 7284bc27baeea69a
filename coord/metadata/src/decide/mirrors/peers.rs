//! The decisions that involve the *peer*: the other cluster's mirror of the same name.
//!
//! Every promotion and failover has a higher generation than the switches that its cluster knows. A cluster
//! remembers the highest generation that it has seen, even that of a canceled promotion, so a delayed fence or
//! unfence has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coord_base::config::{ROLE_COPY, ROLE_FENCED};
use coord_base::error::CoordError;
use storage::{Offset, PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::commands::wrong_phase;
use super::{Edit, invalid};
use crate::TopicImage;
use crate::health::pluralize;
use crate::mirror::{
    CopiedEntry, Definition, Fork, Mirror, MirrorChange, MirrorPartition, MirrorStatus, MirrorTopic,
    PartitionState, Phase, Resync, Switch,
};

/// The other cluster.
#[derive(Debug, Clone)]
pub struct Peer {
    pub cluster_id: String,
    pub producer_id_key: i64,
    /// The generation of its mirror; 0 if it has none.
    pub generation: i64,
}

impl Peer {
    pub(super) fn status(self, definition: Definition, phase: Phase) -> MirrorStatus {
        MirrorStatus {
            definition,
            source_cluster_id: self.cluster_id,
            producer_id_key: self.producer_id_key,
            phase,
            generation: self.generation,
            keeps_source: false,
            reverse: None,
        }
    }
}

/// A topic that the peer has mirrored.
#[derive(Debug, Clone)]
pub struct Link {
    pub topic_id: Uuid,
    pub peer_topic_id: Uuid,
    /// Each partition's [fork offset](MirrorPartition::fork_offset), as far as it is known.
    pub fork_offsets: Vec<Option<Offset>>,
}

/// How far the other cluster's mirror has switched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerSwitch {
    NoMirror,
    /// Some of its topics reject producers.
    NotStopped,
    /// It has failed over, and leaves this cluster writable.
    KeepsSource,
    Stopped,
}

#[derive(Debug, Clone)]
pub struct Failback {
    /// This cluster's generation before it read the peer's state, if it had the mirror.
    pub own_generation: Option<i64>,
    pub definition: Definition,
    pub peer: Peer,
    pub peer_switch: PeerSwitch,
    pub links: Vec<Link>,
    /// The partition counts of the other cluster's topics.
    pub partition_counts: BTreeMap<Uuid, usize>,
    /// The log start offsets of the other cluster's partitions when it took over, or else the current ones.
    pub log_starts: BTreeMap<TopicIdPartition, Offset>,
    /// The ACLs and quotas that the peer has copied from this cluster.
    pub copied: Vec<CopiedEntry>,
}

fn superseded<T>(mirror: &Mirror) -> Result<T, CoordError> {
    Err(CoordError::InvalidUpdateVersion(format!(
        "A later switch of mirror {} has superseded this one.",
        mirror.name
    )))
}

fn other_peer<T>(mirror: &Mirror) -> Result<T, CoordError> {
    invalid(format!(
        "The name {} is taken by a mirror of cluster {}.",
        mirror.name, mirror.status.source_cluster_id
    ))
}

impl<'a> Edit<'a> {
    /// The local topic of a link, unless it was deleted.
    fn linked_topic(&self, topic_id: Uuid) -> Option<&'a TopicImage> {
        self.image.topic_by_id(topic_id).map(Arc::as_ref).filter(|topic| !topic.is_internal())
    }

    /// Links a topic to the peer's. It may take the topic from a stopped mirror.
    fn link(
        &mut self,
        topic: &TopicImage,
        source_topic_id: Uuid,
        role: &str,
        partition: &dyn Fn(usize) -> MirrorPartition,
    ) -> Result<(), CoordError> {
        if let Some(other) = self.image.mirrors().of_topic(topic.id).filter(|other| other.name != self.name) {
            if !matches!(other.status.phase, Phase::Stopped(_)) {
                return invalid(format!(
                    "Topic {} belongs to mirror {} of cluster {}, which is {}.",
                    topic.name,
                    other.name,
                    other.status.source_cluster_id,
                    other.status.phase.name()
                ));
            }
            self.records.push(MirrorChange::Topic(topic.id, None).record(&other.name));
        }
        self.set_role(topic.id, Some(role));
        let earlier = self.mirror().and_then(|mirror| mirror.topics.get(&topic.id));
        let partition = |index| {
            let (mut new, old) = (partition(index), earlier.and_then(|link| link.partitions.get(index)));
            new.may_be_trimmed |= old.is_some_and(|old| old.may_be_trimmed);
            new.lost = old.and_then(|old| old.lost.clone());
            new
        };
        let partitions = (0..topic.partitions.len()).map(partition).collect();
        let link = Arc::new(MirrorTopic { source_topic_id, partitions });
        if self.mirror().and_then(|mirror| mirror.topics.get(&topic.id)) != Some(&link) {
            self.push(MirrorChange::Topic(topic.id, Some(link)));
        }
        Ok(())
    }

    /// Makes the topics reject producers, because the peer takes over.
    pub(super) fn fence(
        &mut self,
        definition: Definition,
        peer: Peer,
        links: &[Link],
    ) -> Result<(), CoordError> {
        let mut status = peer.status(definition, Phase::Fenced);
        if let Some(mirror) = self.mirror() {
            let own = &mirror.status;
            let is_repeated = status.generation == own.generation;
            match own.phase {
                _ if own.source_cluster_id != status.source_cluster_id => return other_peer(mirror),
                _ if status.generation < own.generation => return superseded(mirror),
                // An operator may have corrected the definition since.
                Phase::Fenced if is_repeated => status = own.clone(),
                Phase::Fenced => {}
                Phase::Mirroring | Phase::Paused => return self.stay_copy(mirror, status.generation, links),
                _ if is_repeated => return superseded(mirror),
                Phase::Promoting | Phase::Resuming => {
                    return self.stay_copy(mirror, status.generation, links);
                }
                Phase::Stopping(_) => return wrong_phase(mirror, "fence"),
                Phase::Stopped(_) => {
                    let is_named = |id: &&Uuid| links.iter().any(|link| link.topic_id == **id);
                    for id in mirror.topics.keys().filter(|id| !is_named(id)) {
                        self.push(MirrorChange::Topic(*id, None));
                    }
                }
            }
        }
        self.effect(format!("Cluster {} takes over; producers are rejected.", status.source_cluster_id));
        self.set_status(status);
        self.clear_cut();
        for link in links {
            if let Some(topic) = self.linked_topic(link.topic_id) {
                self.link(topic, link.peer_topic_id, ROLE_FENCED, &|_| {
                    PartitionState::Stopped(Fork::UNKNOWN).into()
                })?;
            }
        }
        Ok(())
    }

    /// Accepts a fence of topics that are already copies. It cancels a promotion.
    fn stay_copy(&mut self, mirror: &Mirror, generation: i64, links: &[Link]) -> Result<(), CoordError> {
        let mut topics = links.iter().filter_map(|link| self.linked_topic(link.topic_id));
        if let Some(topic) = topics.find(|topic| !mirror.topics.contains_key(&topic.id)) {
            return invalid(format!(
                "The name {} is taken by a mirror in the opposite direction, which does not include topic {}.",
                self.name, topic.name
            ));
        }
        let phase = if mirror.status.phase == Phase::Paused { Phase::Paused } else { Phase::Mirroring };
        self.set_status(MirrorStatus { phase, generation, ..mirror.status.clone() });
        Ok(())
    }

    /// Undoes the fence of a canceled promotion, and rejects that fence if it is still on its way.
    pub(super) fn unfence(&mut self, peer: Peer) -> Result<(), CoordError> {
        let phase = Phase::Stopped(Switch::Canceled);
        let Some(mirror) = self.mirror() else {
            self.set_status(peer.status(Definition::selecting_all(), phase));
            return Ok(());
        };
        let own = &mirror.status;
        match own.phase {
            // The peer's fence cannot have been accepted.
            _ if own.source_cluster_id != peer.cluster_id => return Ok(()),
            _ if peer.generation < own.generation => return superseded(mirror),
            Phase::Fenced => mirror.topics.keys().for_each(|id| self.set_role(*id, None)),
            Phase::Stopped(_) if peer.generation > own.generation => {}
            Phase::Stopping(_) => return wrong_phase(mirror, "unfence"),
            _ => return Ok(()),
        }
        self.effect(format!("Cluster {} has canceled its promotion.", peer.cluster_id));
        self.set_status(MirrorStatus { phase, generation: peer.generation, ..own.clone() });
        Ok(())
    }

    /// Turns the topics into copies of the peer's.
    pub(super) fn failback(&mut self, failback: Failback) -> Result<(), CoordError> {
        let (name, own) = (self.name, self.mirror());
        if let Some(mirror) =
            own.filter(|own| own.status.phase == Phase::Mirroring && own.status.generation > 0)
        {
            return self.update(mirror, failback.definition, failback.peer.cluster_id);
        }
        check_direction(own, name, &failback)?;
        let Failback { definition, peer, links, partition_counts, log_starts, copied, .. } = failback;
        let mut by_topic: BTreeMap<Uuid, Link> =
            links.into_iter().map(|link| (link.topic_id, link)).collect();
        // The fork offsets of the latest switch apply.
        let has_switched_last = own
            .is_some_and(|own| own.status.generation > peer.generation && own.status.phase != Phase::Fenced);
        for (id, topic) in own.iter().flat_map(|own| &own.topics) {
            let fork_offsets: Vec<_> = topic.partitions.iter().map(MirrorPartition::fork_offset).collect();
            if !by_topic.contains_key(id) || has_switched_last && fork_offsets.iter().any(Option::is_some) {
                by_topic
                    .insert(*id, Link { topic_id: *id, peer_topic_id: topic.source_topic_id, fork_offsets });
            }
        }
        let mut status = peer.status(definition, Phase::Fenced);
        status.generation = status.generation.max(own.map_or(0, |own| own.status.generation));
        self.set_status(status.clone());
        self.clear_cut();
        let mut count = 0;
        for link in by_topic.values() {
            let Some(topic) = self.linked_topic(link.topic_id) else { continue };
            match partition_counts.get(&link.peer_topic_id) {
                Some(partitions) if *partitions < topic.partitions.len() => {
                    return invalid(format!(
                        "Topic {} has {} partitions here, but {partitions} in the other cluster. Delete it here if its records are not needed, so that it is copied again. Otherwise add the partitions there, which changes the partitions of keys.",
                        topic.name,
                        topic.partitions.len()
                    ));
                }
                Some(_) => {
                    let drilled = own.filter(|_| has_switched_last).and_then(|own| own.topics.get(&topic.id));
                    let partitions = resyncing_partitions(
                        topic,
                        link,
                        drilled.map(Arc::as_ref),
                        &log_starts,
                        status.generation,
                    )?;
                    self.link(topic, link.peer_topic_id, ROLE_COPY, &|index| partitions[index].clone())?;
                    count += 1;
                }
                None => {
                    self.warn(format!("The other cluster no longer has topic {}; it is kept.", topic.name));
                    match topic.mirror_role() {
                        Some(ROLE_FENCED) if own.is_some_and(|own| own.topics.contains_key(&topic.id)) => {
                            self.link(topic, link.peer_topic_id, ROLE_COPY, &|_| {
                                PartitionState::Copying.into()
                            })?
                        }
                        _ => self.push(MirrorChange::Topic(topic.id, None)),
                    }
                }
            }
        }
        self.adopt(copied, &by_topic.keys().copied().collect());
        self.warn_of_taken_names(by_topic.into_keys().collect());
        let (count, source) = (pluralize(count, "topic"), &status.source_cluster_id);
        self.effect(format!("This cluster rejects producers for {count}, and copies from cluster {source}."));
        self.effect("Records that only this cluster has move to TOPIC.diverged.");
        self.set_status(MirrorStatus { phase: Phase::Mirroring, ..status });
        Ok(())
    }

    /// Takes ownership of the entries that the peer has copied from here, so that they follow its changes. An ACL
    /// that also applies to a topic other than the `linked` ones stays this cluster's own.
    fn adopt(&mut self, entries: Vec<CopiedEntry>, linked: &BTreeSet<Uuid>) {
        let (image, security) = (self.image, self.image.security());
        let shared = super::acls_of_other_topics(image, &security.acls, &|topic| linked.contains(&topic.id));
        for entry in entries {
            let exists = match &entry {
                CopiedEntry::Acl(acl) => security.acls.contains(acl) && !shared.contains(acl),
                CopiedEntry::Quota(entity, key) => security.quotas.get(entity, *key).is_some(),
                CopiedEntry::SchemaContext(_) | CopiedEntry::Group(_) => false,
            };
            if exists {
                self.push(MirrorChange::Copied(entry, true));
            }
        }
    }
}

/// The partitions of a topic at the start of a failback. `drilled` is their state in the drill that it ends.
fn resyncing_partitions(
    topic: &TopicImage,
    link: &Link,
    drilled: Option<&MirrorTopic>,
    log_starts: &BTreeMap<TopicIdPartition, Offset>,
    switch_ms: i64,
) -> Result<Vec<MirrorPartition>, CoordError> {
    let partition = |index: usize| {
        let before_drill = drilled.and_then(|topic| topic.partitions.get(index));
        let peer_id = TopicIdPartition::new(link.peer_topic_id, PartitionId(index as i32));
        let kept_below = before_drill.map(|it| it.kept_below).or(log_starts.get(&peer_id).copied());
        let Some(kept_below) = kept_below else {
            return invalid(format!(
                "The other cluster does not report the log start offset of partition {index} of {}, which decides the records that are kept here. Try again when that partition is available.",
                topic.name
            ));
        };
        Ok(MirrorPartition {
            // The log lacks what the source has written since the switch. A drill does not make it more recent.
            caught_up_ms: before_drill.and_then(|partition| partition.caught_up_ms).or(Some(switch_ms)),
            first_copy: before_drill.and_then(|partition| partition.first_copy),
            may_be_trimmed: drilled.is_some(),
            kept_below,
            ..PartitionState::Resyncing(Resync::ToSource(link.fork_offsets.get(index).copied().flatten()))
                .into()
        })
    };
    (0..topic.partitions.len()).map(partition).collect()
}

/// Checks that the other cluster is the one that should accept producers.
fn check_direction(own: Option<&Mirror>, name: &str, failback: &Failback) -> Result<(), CoordError> {
    // The peer's fence may arrive meanwhile, for the very switch that the failback has read.
    let is_fenced_by_peer = own.is_some_and(|own| {
        own.status.phase == Phase::Fenced && own.status.generation == failback.peer.generation
    });
    if own.map(|own| own.status.generation) != failback.own_generation && !is_fenced_by_peer {
        return invalid(format!("Mirror {name} has just been switched. Check its state, and try again."));
    }
    match own.map(|own| (own, &own.status)) {
        None if failback.peer_switch == PeerSwitch::NoMirror => {
            return invalid(format!("The other cluster has no mirror {name} of this cluster."));
        }
        None => {}
        Some((own, status)) => match status.phase {
            _ if status.source_cluster_id != failback.peer.cluster_id => return other_peer(own),
            Phase::Fenced => {}
            Phase::Stopped(_) if failback.peer.generation > status.generation || status.keeps_source => {}
            Phase::Stopped(_) => {
                return invalid(format!(
                    "The other cluster has not taken over from this one. Run 'brokerctl mirror failback {name}' in the former source."
                ));
            }
            _ => return wrong_phase(own, "fail back"),
        },
    }
    let is_unaffected = own.is_none_or(|own| {
        own.status.phase != Phase::Fenced && own.status.generation < failback.peer.generation
    });
    match failback.peer_switch {
        PeerSwitch::KeepsSource if is_unaffected => invalid(format!(
            "The other cluster has failed over without fencing this one, as in a drill. To end the drill, run 'brokerctl mirror failback {name}' there. To let it take over instead, first run 'brokerctl mirror failover {name}' there."
        )),
        PeerSwitch::NotStopped => invalid(format!(
            "The other cluster does not accept producers, because its mirror {name} is not stopped. A failback runs in the former source, after a failover or a promotion is complete."
        )),
        _ => Ok(()),
    }
}

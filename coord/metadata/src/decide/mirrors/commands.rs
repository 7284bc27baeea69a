//! Operators' commands. A forwarded request may be executed twice, so repeating a switch succeeds.

use coord_base::error::CoordError;
use coord_base::names;
use storage::Offset;
use storage::data_dir::FormatVersion;

use super::peers::{Failback, Link, Peer};
use super::{Edit, invalid};
use crate::MetadataImage;
use crate::decide::Decision;
use crate::health::pluralize;
use crate::mirror::{
    Definition, Divergence, Fork, Mirror, MirrorChange, MirrorStatus, PartitionState, Phase, Problem,
    ProblemKind, Resync, SourceLocation, Switch, topics_text,
};

const NAME_BYTES_MAX: usize = 64;

/// An AlterMirror request, with what the controller has learned from the source.
#[derive(Debug, Clone)]
pub enum Command {
    Create(Definition, Peer),
    /// With the source's cluster id, which a restore from a backup changes.
    Update(Definition, String),
    Pause,
    Resume,
    /// `reverse` defines the source's mirror of this cluster.
    Promote {
        reverse: Definition,
        min_generation: i64,
    },
    Failover {
        is_consistent: bool,
        keeps_source: bool,
        min_generation: i64,
    },
    Failback(Failback),
    /// The names of the topics; empty for all.
    Resync(Vec<String>),
    Delete,
    Fence(Definition, Peer, Vec<Link>),
    Unfence(Peer),
}

/// What a command does, and what the operator should know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
}

pub fn alter_mirror(
    image: &MetadataImage,
    name: &str,
    command: Command,
) -> Result<Decision<Outcome>, CoordError> {
    if name.len() > NAME_BYTES_MAX || names::validate(name).is_err() {
        return invalid(format!(
            "A mirror's name consists of 1 to {NAME_BYTES_MAX} ASCII letters, digits, '.', '_' and '-'."
        ));
    }
    if image.restoring().is_some() {
        return Err(CoordError::Restoring);
    }
    if image.format_version() < FormatVersion::V3 {
        return invalid(
            "Mirrors require format.version 3: upgrade all nodes, then run 'brokerctl cluster finalize'.",
        );
    }
    let mut edit = Edit::new(image, name);
    let mirror =
        edit.mirror().ok_or_else(|| CoordError::ResourceNotFound(format!("Mirror {name} does not exist.")));
    match command {
        Command::Create(..) if mirror.is_ok() => {
            Err(CoordError::DuplicateResource(format!("Mirror {name} already exists.")))
        }
        Command::Create(definition, source) => {
            edit.effect(format!("Mirror {name} copies from cluster {}.", source.cluster_id));
            edit.set_status(source.status(definition, Phase::Mirroring));
            Ok(())
        }
        Command::Update(definition, cluster_id) => edit.update(mirror?, definition, cluster_id),
        Command::Pause => edit.pause(mirror?),
        Command::Resume => edit.resume(mirror?),
        Command::Promote { reverse, min_generation } => edit.promote(mirror?, reverse, min_generation),
        Command::Failover { is_consistent, keeps_source, min_generation } => {
            edit.failover(mirror?, is_consistent, keeps_source, min_generation)
        }
        Command::Failback(failback) => edit.failback(failback),
        Command::Resync(topics) => edit.resync(mirror?, &topics),
        Command::Delete => edit.delete(mirror?),
        Command::Fence(definition, peer, links) => edit.fence(definition, peer, &links),
        Command::Unfence(peer) => edit.unfence(peer),
    }?;
    Ok(Decision { records: edit.records, reply: edit.outcome })
}

/// Rejects an `action` that the mirror's phase does not allow.
pub(super) fn wrong_phase<T>(mirror: &Mirror, action: &str) -> Result<T, CoordError> {
    let (name, phase) = (&mirror.name, mirror.status.phase);
    let advice = match phase {
        Phase::Mirroring => "Its topics are read-only copies.",
        Phase::Paused => "Resume it first.",
        Phase::Promoting => "'brokerctl mirror resume' cancels the promotion.",
        Phase::Resuming => "It is unfencing the source after a canceled promotion.",
        Phase::Stopping(_) => "Wait until it has stopped.",
        Phase::Stopped(_) => "Its topics accept producers.",
        Phase::Fenced => {
            "The other cluster has taken over. After its promotion, retry in a few seconds; after a failover, 'brokerctl mirror failback' copies from it."
        }
    };
    invalid(format!("Cannot {action} mirror {name}: it is {}. {advice}", phase.name()))
}

impl Edit<'_> {
    fn set_phase(&mut self, mirror: &Mirror, phase: Phase) {
        self.set_status(MirrorStatus { phase, ..mirror.status.clone() });
    }

    pub(super) fn update(
        &mut self,
        mirror: &Mirror,
        definition: Definition,
        source_cluster_id: String,
    ) -> Result<(), CoordError> {
        let status = &mirror.status;
        if matches!(status.phase, Phase::Promoting | Phase::Resuming)
            && matches!(definition.source, SourceLocation::Bucket(_))
        {
            return wrong_phase(mirror, "use a bucket for");
        }
        let verb = if definition == status.definition { "already has" } else { "uses" };
        self.effect(format!("Mirror {} {verb} these settings.", self.name));
        if source_cluster_id != status.source_cluster_id {
            let old = &status.source_cluster_id;
            self.effect(format!(
                "Its source is now cluster {source_cluster_id}, which was restored from {old}."
            ));
        }
        self.set_status(MirrorStatus { definition, source_cluster_id, ..status.clone() });
        Ok(())
    }

    fn pause(&mut self, mirror: &Mirror) -> Result<(), CoordError> {
        if !matches!(mirror.status.phase, Phase::Mirroring | Phase::Paused) {
            return wrong_phase(mirror, "pause");
        }
        self.effect(format!("Mirror {} is paused. Its topics stay read-only.", self.name));
        self.set_phase(mirror, Phase::Paused);
        Ok(())
    }

    fn resume(&mut self, mirror: &Mirror) -> Result<(), CoordError> {
        match mirror.status.phase {
            Phase::Mirroring | Phase::Paused => {
                // A restore has ended the open transactions with markers that the source lacks.
                if mirror.problems.iter().any(|problem| problem.kind == ProblemKind::Restored) {
                    self.set_states(&|_, _, _| Some(PartitionState::Resyncing(Resync::ToSource(None))));
                    self.effect("Restored records that the source does not confirm move to TOPIC.diverged.");
                }
                self.effect(format!("Mirror {} copies from its source.", self.name));
                self.set_phase(mirror, Phase::Mirroring);
            }
            Phase::Promoting | Phase::Resuming => {
                self.effect("The promotion is canceled, and the source will accept producers again.");
                self.set_phase(mirror, Phase::Resuming);
            }
            _ => return wrong_phase(mirror, "resume"),
        }
        Ok(())
    }

    fn promote(
        &mut self,
        mirror: &Mirror,
        reverse: Definition,
        min_generation: i64,
    ) -> Result<(), CoordError> {
        let status = &mirror.status;
        match status.phase {
            Phase::Mirroring | Phase::Resuming => {}
            Phase::Promoting | Phase::Stopping(Switch::Promote) | Phase::Stopped(Switch::Promote) => {
                self.effect(format!("The promotion of mirror {} has already been requested.", self.name));
                if reverse.source != SourceLocation::Unknown && status.reverse != Some(reverse) {
                    self.warn("The earlier --reverse-from stays. Change it with 'brokerctl mirror update' in the source.");
                }
                return Ok(());
            }
            _ => return wrong_phase(mirror, "promote"),
        }
        if matches!(status.definition.source, SourceLocation::Bucket(_)) {
            return invalid(
                "A mirror of a bucket cannot be promoted, because the bucket lacks the newest records. Update it with the cluster's address first, or use 'brokerctl mirror failover'.",
            );
        }
        let diverged = mirror.topic_names(self.image, &|state| matches!(state, PartitionState::Diverged(_)));
        if !diverged.is_empty() {
            return invalid(format!(
                "The copies of {} have diverged from the source. Run 'brokerctl mirror resync {}' first.",
                topics_text(&diverged),
                self.name
            ));
        }
        // The problem may predate the deletion of the copy.
        let is_gone = |problem: &&Problem| {
            let local = self.image.topic(&problem.topic);
            problem.kind == ProblemKind::SourceTopicGone
                && local.is_some_and(|it| mirror.topics.contains_key(&it.id))
        };
        if let Some(gone) = mirror.problems.iter().find(is_gone) {
            return invalid(format!(
                "The promotion could not confirm that all records are copied. {}",
                gone.message
            ));
        }
        if let Some(trimmed) = mirror.problems.iter().find(|problem| problem.kind == ProblemKind::Trimmed) {
            return invalid(format!(
                "The promotion would lose records of {}: {}.",
                trimmed.topic, trimmed.message
            ));
        }
        let count = pluralize(mirror.topics.len(), "topic");
        self.effect(format!("The rest of {count} is copied, and then this cluster accepts producers."));
        self.set_status(MirrorStatus {
            phase: Phase::Promoting,
            generation: status.next_generation(min_generation),
            keeps_source: false,
            reverse: Some(reverse),
            ..status.clone()
        });
        Ok(())
    }

    fn failover(
        &mut self,
        mirror: &Mirror,
        is_consistent: bool,
        keeps_source: bool,
        min_generation: i64,
    ) -> Result<(), CoordError> {
        let status = &mirror.status;
        let switch = if is_consistent { Switch::ConsistentFailover } else { Switch::Failover };
        let count = pluralize(mirror.topics.len(), "topic");
        let phase = match status.phase {
            Phase::Stopping(current) | Phase::Stopped(current) if current == switch => {
                self.effect(format!("The failover of mirror {} has already been requested.", self.name));
                status.phase
            }
            Phase::Stopping(_) | Phase::Stopped(_) | Phase::Fenced if is_consistent => {
                return wrong_phase(mirror, "return to the cut of");
            }
            Phase::Stopped(Switch::ConsistentFailover) => status.phase,
            Phase::Stopped(_) => return wrong_phase(mirror, "fail over"),
            // The logs are this cluster's own, and its coordinators end their open transactions.
            Phase::Fenced => {
                mirror.topics.keys().for_each(|id| self.set_role(*id, None));
                self.effect(format!("This cluster accepts producers for {count} again."));
                self.warn("It lacks the records that the other cluster has accepted since it took over.");
                Phase::Stopped(switch)
            }
            _ => {
                match is_consistent {
                    true => self.return_to_cut(mirror)?,
                    false => self.stop_at_log_ends(mirror),
                }
                self.effect(format!("This cluster accepts producers for {count}."));
                Phase::Stopping(switch)
            }
        };
        if !keeps_source && matches!(status.definition.source, SourceLocation::Cluster(..)) {
            self.effect("The source is asked to reject producers as soon as it is reachable.");
        } else if matches!(status.phase, Phase::Promoting | Phase::Resuming) {
            self.warn("If the promotion has fenced the source, it stays fenced.");
        } else {
            self.warn("The source is not fenced, so both clusters may accept producers.");
        }
        // Leaders' reports carry the generation, and those of a repeated failover are still valid.
        let is_repeated = phase == status.phase && (keeps_source || !status.keeps_source);
        let generation = if is_repeated { status.generation } else { status.next_generation(min_generation) };
        if phase == status.phase && !is_repeated {
            self.take_over_from_drill();
        }
        self.set_status(MirrorStatus { phase, generation, keeps_source, ..status.clone() });
        Ok(())
    }

    /// Notes that the stopped logs may have lost records in the drill, which the source must keep.
    fn take_over_from_drill(&mut self) {
        self.edit_topics(&mut |_, topic| {
            for partition in &mut topic.partitions {
                if let PartitionState::Stopped(fork @ Fork { log_start: Some(_), .. }) = &mut partition.state
                {
                    (fork.log_start, partition.may_be_trimmed) = (None, true);
                }
            }
        });
    }

    fn stop_at_log_ends(&mut self, mirror: &Mirror) {
        let unconfirmed = PartitionState::Resyncing(Resync::ToSource(None));
        self.set_states(&|_, topic, index| match &topic.partitions[index].state {
            state if *state == unconfirmed => {
                Some(PartitionState::Diverged(Divergence::Records("its resync has not finished".to_owned())))
            }
            PartitionState::Resyncing(_) => Some(PartitionState::Copying),
            _ => None,
        });
        self.effect("Copying stops, and open transactions are aborted.");
        self.warn("Records that have not been copied stay in the source.");
        let is_diverged =
            |state: &PartitionState| matches!(state, PartitionState::Diverged(_)) || *state == unconfirmed;
        let diverged = mirror.topic_names(self.image, &is_diverged);
        if !diverged.is_empty() {
            self.warn(format!(
                "The copies of {} have diverged, and lack all later changes.",
                topics_text(&diverged)
            ));
        }
        if mirror.status.phase == Phase::Stopping(Switch::ConsistentFailover) {
            self.warn("This replaces the consistent failover in progress, so transactions may be torn.");
        }
        self.clear_cut();
    }

    fn return_to_cut(&mut self, mirror: &Mirror) -> Result<(), CoordError> {
        let Some(cut) = mirror.usable_cut().filter(|_| !mirror.is_resyncing()) else {
            return invalid(format!(
                "Mirror {} has no cut to return to. A cut needs this broker or its bucket as the source, and all partitions copied up to it. A failover without --consistent keeps all copied records, but may tear transactions.",
                self.name
            ));
        };
        let is_absent = |source_id| cut.absent_topics.contains(&source_id);
        self.set_states(&|_, topic, index| {
            let end = cut.ends.get(&topic.source_topic_id).and_then(|ends| ends.get(index));
            let resync = Resync::ToCut(end.map_or(Offset::ZERO, |end| end.offset));
            (!is_absent(topic.source_topic_id)).then_some(PartitionState::Resyncing(resync))
        });
        self.warn_of_taken_names(mirror.topics.keys().copied().collect());
        self.effect(
            "Records and group offsets return to the newest cut. Later records move to TOPIC.diverged.",
        );
        let absent = mirror.topics.iter().filter(|(_, topic)| is_absent(topic.source_topic_id));
        let absent: Vec<_> = absent.filter_map(|(id, _)| Some(&*self.image.topic_by_id(*id)?.name)).collect();
        if !absent.is_empty() {
            self.warn(format!(
                "The cut does not cover {}, where all records are kept.",
                topics_text(&absent)
            ));
        }
        Ok(())
    }

    fn resync(&mut self, mirror: &Mirror, topics: &[String]) -> Result<(), CoordError> {
        if !mirror.status.phase.is_copying() {
            return wrong_phase(mirror, "resync");
        }
        let mut ids = Vec::new();
        for name in topics {
            match self.image.topic(name).filter(|topic| mirror.topics.contains_key(&topic.id)) {
                Some(topic) => ids.push(topic.id),
                None => {
                    return Err(CoordError::ResourceNotFound(format!(
                        "Mirror {} has no topic {name}.",
                        self.name
                    )));
                }
            }
        }
        let has_trimmed = mirror.problems.iter().any(|problem| problem.kind == ProblemKind::Trimmed);
        let count = self.set_states(&|id, topic, index| match &topic.partitions[index].state {
            _ if !ids.is_empty() && !ids.contains(&id) => None,
            // Only its leader knows whether it is one of them.
            PartitionState::Copying if has_trimmed && topic.partitions[index].may_lack_records() => {
                Some(PartitionState::Resyncing(Resync::ToSource(None)))
            }
            PartitionState::Diverged(reason) => {
                let limit = matches!(reason, Divergence::MissedTombstones(_)).then_some(Offset::ZERO);
                Some(PartitionState::Resyncing(Resync::ToSource(limit)))
            }
            _ => None,
        });
        if count == 0 {
            self.effect("No partition has diverged.");
            if mirror.partitions().any(|(_, partition)| partition.may_lack_records()) {
                self.warn("A trimmed copy is found some seconds after a failback or repair. If the mirror then reports one, resync again.");
            }
            return Ok(());
        }
        self.warn_of_taken_names(mirror.topics.keys().copied().collect());
        let count = pluralize(count, "partition");
        self.effect(format!("In {count}, records that the source lacks move to TOPIC.diverged."));
        if has_trimmed {
            self.effect("A trimmed partition moves there whole, and is copied again.");
        }
        if mirror.cut.is_some() {
            self.warn("A consistent failover is unavailable until the mirror has caught up again.");
        }
        self.clear_cut();
        Ok(())
    }

    fn delete(&mut self, mirror: &Mirror) -> Result<(), CoordError> {
        let name = self.name;
        match mirror.status.phase {
            _ if mirror.topics.is_empty() => {}
            Phase::Stopped(Switch::Canceled) => {}
            Phase::Stopped(_) => self.warn(
                "This cluster no longer fences or watches the former source, and forgets the fork offsets that a failback of that cluster needs.",
            ),
            Phase::Stopping(_) => return wrong_phase(mirror, "delete"),
            _ => {
                return invalid(format!(
                    "Mirror {name} still has read-only topics. 'brokerctl mirror failover {name} --keep-source' makes them writable without affecting the source."
                ));
            }
        }
        self.effect(format!(
            "Mirror {name} is deleted. Its topics, ACLs and quotas stay, and no later mirror removes them."
        ));
        self.push(MirrorChange::Remove);
        Ok(())
    }
}

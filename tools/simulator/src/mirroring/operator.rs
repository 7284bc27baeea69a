//! The operator, who creates the mirror, switches it at random and follows the advice of its problems; and the
//! fault that makes a source lose its tail.

use std::rc::Rc;
use std::sync::Arc;

use broker_engine::controller::commands::submit;
use broker_engine::mirror::control;
use broker_engine::replication::Host;
use coord::metadata::decide::Decision;
use coord::metadata::mirror::{PartitionState, Phase, ProblemKind, Switch};
use coord::metadata::{MetadataImage, MetadataRecord, PartitionImage};
use coord::types::BrokerId;
use protocol::messages::AlterMirrorRequest;
use protocol::messages::alter_mirror::MirrorSetting;
use storage::{LeaderEpoch, TopicIdPartition};

use super::pair::Pair;
use super::{Call, LONG_RETENTION_MS, MIRROR, SHORT_RETENTION_MS, TOPICS, Target, address};
use crate::message::OFFSETS_TOPIC;
use crate::shard::{Event, Shard};

const RETENTION: &str = "delete.retention.ms";

impl Pair {
    /// Sends the standby's next command, if any. Once the faults have ended, only those that return it to
    /// mirroring.
    pub(super) fn operate(&mut self) {
        let Some(action) = self.next_action() else { return };
        if action == "failback" {
            self.end_drill();
        }
        let is_stopping = matches!(self.worlds[self.standby].oracle.phase(), Some(Phase::Stopping(_)));
        let has_address = match action {
            "create" | "failback" => true,
            "promote" => !self.random.one_in(4),
            _ => false,
        };
        let side = if action == "promote" { self.standby } else { 1 - self.standby };
        let address = MirrorSetting {
            name: "bootstrap.servers".into(),
            value: address(&self.worlds[side].oracle.committed_image).into(),
            ..Default::default()
        };
        let request = AlterMirrorRequest {
            name: MIRROR.into(),
            action: action.into(),
            settings: has_address.then_some(address).into_iter().collect(),
            is_consistent: action == "failover"
                && !is_stopping
                && (self.random.one_in(2) || self.has_committing_cut()),
            keeps_source: action == "failover" && self.random.one_in(3),
            ..Default::default()
        };
        self.on_controller(self.standby, async move |shard| {
            let response = control::alter(&shard, &request).await;
            let text = format!("{action} (consistent: {}) returns {response:?}", request.is_consistent);
            shard.emit(Event::ClusterNote(text));
        });
    }

    /// Lets a cluster that has failed over with `--keep-source` fence the standby, as a failback requires.
    fn end_drill(&mut self) {
        let [own, other] = [self.standby, 1 - self.standby].map(|side| self.worlds[side].oracle.mirror());
        let is_drill = other.is_some_and(|other| {
            matches!(other.status.phase, Phase::Stopped(Switch::Failover | Switch::ConsistentFailover))
                && other.status.keeps_source
                && own.is_none_or(|own| own.status.generation < other.status.generation)
        });
        if is_drill {
            let request =
                AlterMirrorRequest { name: MIRROR.into(), action: "failover".into(), ..Default::default() };
            self.on_controller(1 - self.standby, async move |shard| {
                drop(control::alter(&shard, &request).await)
            });
        }
    }

    /// Whether a consistent failover would have to commit a transaction, which is rare.
    fn has_committing_cut(&self) -> bool {
        let cut = self.worlds[self.standby].oracle.mirror().and_then(|mirror| mirror.usable_cut());
        cut.is_some_and(|cut| !cut.committing.is_empty())
    }

    fn next_action(&mut self) -> Option<&'static str> {
        let (standby, source) = (&self.worlds[self.standby], &self.worlds[1 - self.standby].oracle);
        standby
            .oracle
            .committed_image
            .topic(OFFSETS_TOPIC)
            .and(source.committed_image.topic(OFFSETS_TOPIC))?;
        let has_switched =
            source.phase().and_then(Phase::switch).is_some_and(|switch| switch != Switch::Canceled);
        let Some(mirror) = standby.oracle.mirror() else {
            return Some(if has_switched { "failback" } else { "create" });
        };
        let is_diverged =
            mirror.partitions().any(|(_, partition)| matches!(partition.state, PartitionState::Diverged(_)))
                || mirror.problems.iter().any(|problem| problem.kind == ProblemKind::Trimmed);
        let may_switch =
            self.profile.switches && !standby.faults_ended && mirror.topics.len() == TOPICS.len();
        let choices: &[&'static str] = match mirror.status.phase {
            Phase::Stopping(_)
                if mirror.problems.iter().any(|it| it.message.contains("without --consistent")) =>
            {
                &["failover"]
            }
            Phase::Stopping(_) => &[],
            Phase::Stopped(_) | Phase::Fenced => &["failback"],
            // Long enough for tombstones to expire.
            Phase::Paused if may_switch && self.profile.expires_tombstones() && !self.random.one_in(8) => &[],
            Phase::Paused if may_switch => &["resume", "resume", "resume", "failover"],
            Phase::Paused => &["resume"],
            Phase::Promoting if is_diverged => &["resync", "resume"],
            _ if is_diverged && may_switch => &["resync", "resync", "resync", "failover", "promote"],
            _ if is_diverged => &["resync"],
            Phase::Mirroring if may_switch && self.has_committing_cut() => &["failover"],
            _ if !may_switch || !self.random.one_in(3) => &[],
            Phase::Mirroring if self.profile.expires_tombstones() => {
                &["pause", "pause", "promote", "failover"]
            }
            Phase::Mirroring => &["pause", "promote", "promote", "failover", "failover", "failover"],
            Phase::Promoting | Phase::Resuming => &["resume", "resume", "failover"],
        };
        self.random.pick(choices).copied()
    }

    /// Elects a replica of the source that lacks committed records, as Kafka may after a power failure. It
    /// spares the partitions whose transactions would hang or whose keys would be lost, and those that the bucket would complete.
    pub(super) fn lose_tail(&mut self) {
        let (side, world) = (1 - self.standby, &self.worlds[1 - self.standby]);
        let is_mirrored =
            matches!(self.worlds[self.standby].oracle.phase(), Some(Phase::Mirroring | Phase::Paused));
        if !self.profile.loses_tails || !is_mirrored || world.faults_ended || world.bucket.is_some() {
            return;
        }
        let mut candidates = Vec::new();
        for (id, state) in
            world.partitions().filter(|(_, state)| !state.is_reassigning() && world.is_intact())
        {
            let topics = &TOPICS
                [usize::from(self.profile.has_transactions || self.profile.delete_retention_ms.is_some())..];
            let history = world.oracle.history(id).filter(|_| topics.contains(&world.oracle.topic_name(id)));
            for replica in state.replicas.iter().filter(|replica| world.is_unfenced(replica.0 as usize)) {
                let machine = &world.nodes[replica.0 as usize].machine;
                // A replica that has missed an election may still store an earlier leader's batches.
                let epoch = machine.shard().replicas().get(&id).map(|replica| replica.leader_epoch());
                let log = machine.durable(id).filter(|_| epoch == Some(state.leader_epoch));
                let is_prefix = history.zip(log).is_some_and(|(history, log)| {
                    (history.requested_log_start..history.end()).contains(&log.end())
                        && log.batches_from(log.start()).last().is_some_and(|last| history.contains(last))
                });
                candidates.extend(is_prefix.then_some((id, *replica, state.partition_epoch)));
            }
        }
        let Some((id, leader, epoch)) = self.random.pick(&candidates).copied() else { return };
        self.on_controller(side, async move |shard| {
            let records = move |image: &MetadataImage| elect(image, id, leader, epoch).into_iter().collect();
            drop(submit(&shard, move |image, _| Ok(Decision { records: records(image), reply: () })).await);
        });
    }

    /// Lets a slow mirror copy a compacted log before its tombstones expire.
    pub(super) fn extend_retention(&mut self) {
        let side = 1 - self.standby;
        let topic = self.worlds[side].oracle.committed_image.topic(TOPICS[0]);
        let is_short = |value: &String| *value == SHORT_RETENTION_MS.to_string();
        let Some(topic) = topic.filter(|topic| topic.configs.get(RETENTION).is_some_and(is_short)) else {
            return;
        };
        let (config, value) = (RETENTION.to_owned(), Some(LONG_RETENTION_MS.to_string()));
        let records = vec![MetadataRecord::TopicConfig { topic_id: topic.id, config, value }];
        self.on_controller(side, async move |shard| {
            drop(submit(&shard, move |_, _| Ok(Decision { records, reply: () })).await);
        });
    }

    fn on_controller<F: Future<Output = ()> + 'static>(
        &mut self,
        side: usize,
        task: impl FnOnce(Rc<Shard>) -> F + 'static,
    ) {
        let call = Call(Box::new(|shard| shard.spawn(Box::pin(task(Rc::clone(shard))))));
        self.deliver(side, Target::Controller, call, 0);
    }
}

/// An unclean election of `leader`, unless the partition has changed since `partition_epoch`.
fn elect(
    image: &MetadataImage,
    id: TopicIdPartition,
    leader: BrokerId,
    partition_epoch: i32,
) -> Option<MetadataRecord> {
    let old =
        image.partition(id).filter(|old| old.partition_epoch == partition_epoch && old.leader != leader)?;
    let leader_epoch = LeaderEpoch(old.leader_epoch.0 + 1);
    let state = PartitionImage {
        leader,
        leader_epoch,
        last_unclean_epoch: leader_epoch,
        partition_epoch: partition_epoch + 1,
        in_sync_replicas: [leader].into(),
        eligible_leader_replicas: Box::default(),
        last_known_eligible_leader_replicas: Box::default(),
        ..old.clone()
    };
    let record = MetadataRecord::PartitionChange {
        topic_id: id.topic_id,
        partition: id.partition,
        state: Arc::new(state),
    };
    image.is_replica_available(old, leader).then_some(record)
}

//! The model's nodes and network, and every possible step.

use std::collections::{BTreeMap, BTreeSet};

use coord_base::error::CoordError;
use coord_base::types::{BrokerId, LeaderEpoch};
use storage::MonotonicMs;
use storage::planted::Planted;

use super::super::message::AddressedReply;
use super::super::{
    AlterPartition, AlterPartitionError, Append, AppendOutcome, BatchSpan, Effect, Replica, ReplicaConfig,
    Reply, Role,
};
use super::controller::Controller;
use super::disk::{Batch, Disk};
use super::invariants::{Oracle, Violation};

pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) broker_epoch: i64,
    /// `None` while the process is down.
    pub(super) replica: Option<Replica>,
    pub(super) disk: Disk,
    /// Whether the disk was wiped and the controller does not know yet.
    pub(super) is_wiped: bool,
    /// The index of the next state in the controller's history that the node applies.
    pub(super) metadata_index: usize,
    /// The length of the history that includes the node's registration.
    registration_index: usize,
    /// The followers for which a message is due.
    pub(super) ready: BTreeSet<BrokerId>,
}

#[derive(Debug, Clone)]
pub(super) enum Message {
    Append {
        from: BrokerId,
        to: BrokerId,
        append: Append,
        batches: Vec<Batch>,
    },
    Reply {
        from: BrokerId,
        to: BrokerId,
        reply: Reply,
    },
    Alter {
        from: BrokerId,
        proposal: AlterPartition,
    },
    AlterRejected {
        to: BrokerId,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        error: AlterPartitionError,
    },
}

pub(super) struct World {
    pub(super) nodes: Vec<Node>,
    pub(super) controller: Controller,
    pub(super) network: Vec<Message>,
    pub(super) oracle: Oracle,
    pub(super) now_ms: MonotonicMs,
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) trace: Option<Vec<String>>,
    next_batch: u64,
    planted: Planted,
}

pub(super) type CheckResult = Result<(), Violation>;

impl World {
    pub(super) fn new(nodes: i32, min_insync_replicas: usize, planted: Planted) -> Self {
        let mut world = World {
            nodes: Vec::new(),
            controller: Controller::new(nodes, min_insync_replicas, planted),
            network: Vec::new(),
            oracle: Oracle::default(),
            now_ms: MonotonicMs::default(),
            counts: BTreeMap::new(),
            trace: None,
            next_batch: 0,
            planted,
        };
        for id in (0..nodes).map(BrokerId) {
            let disk = Disk::default();
            let broker_epoch = i64::from(id.0);
            let replica = Replica::new(world.config(id, broker_epoch), disk.memory.positions());
            world.nodes.push(Node {
                id,
                broker_epoch,
                replica: Some(replica),
                disk,
                is_wiped: false,
                metadata_index: 0,
                registration_index: 0,
                ready: BTreeSet::new(),
            });
        }
        world
    }

    fn config(&self, broker_id: BrokerId, broker_epoch: i64) -> ReplicaConfig {
        ReplicaConfig {
            broker_id,
            broker_epoch,
            replica_lag_time_max_ms: 100,
            slow_replica_time_max_ms: 30,
            rejoin_after_ms: 40,
            alter_partition_retry_ms: 20,
            planted: self.planted,
        }
    }

    pub(super) fn add_trace(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(text());
        }
    }

    fn count(&mut self, event: &'static str, amount: u64) {
        *self.counts.entry(event).or_insert(0) += amount;
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].replica.is_some()
    }

    pub(super) fn is_leader(&self, node: usize) -> bool {
        self.nodes[node].replica.as_ref().is_some_and(|replica| matches!(replica.role(), Role::Leader { .. }))
    }

    /// Passes an input to a node's replica and applies the effects.
    fn input(
        &mut self,
        node: usize,
        input: impl FnOnce(&mut Replica, MonotonicMs, &mut Vec<Effect>),
    ) -> CheckResult {
        let mut effects = Vec::new();
        let now_ms = self.now_ms;
        let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
        input(replica, now_ms, &mut effects);
        self.apply_effects(node, effects)
    }

    fn apply_effects(&mut self, node: usize, effects: Vec<Effect>) -> CheckResult {
        let id = self.nodes[node].id;
        for effect in effects {
            self.add_trace(|| format!("      {id}: {effect:?}"));
            match effect {
                Effect::Replicate { to } => {
                    self.nodes[node].ready.insert(to);
                }
                Effect::Reply(AddressedReply { to, reply }) => {
                    self.network.push(Message::Reply { from: id, to, reply });
                }
                Effect::HighWatermark(high_watermark) => {
                    let before = self.oracle.committed_batch_count();
                    self.oracle.record_high_watermark(&self.nodes[node].disk.memory, high_watermark)?;
                    self.count("commits", (self.oracle.committed_batch_count() - before) as u64);
                }
                Effect::AlterPartition(proposal) => self.network.push(Message::Alter { from: id, proposal }),
                Effect::RoleChanged(role) => self.on_role_changed(node, role)?,
                Effect::MetadataBehind(_) => {}
            }
        }
        Ok(())
    }

    fn on_role_changed(&mut self, node: usize, role: Role) -> CheckResult {
        let node = &mut self.nodes[node];
        node.ready.retain(|_| matches!(role, Role::Leader { .. }));
        let replica = node.replica.as_mut().expect("the replica has just produced an effect");
        match role {
            Role::Leader { .. } => {
                self.oracle.record_leader(replica.leader_epoch(), node.id, node.broker_epoch)
            }
            Role::Follower { .. } => {
                if let Some(to) = replica.truncate_to_high_watermark() {
                    node.disk.truncate(to);
                }
                Ok(())
            }
            Role::Leaderless => Ok(()),
        }
    }

    /// Runs a controller action, and traces and counts its changes.
    fn run_controller(&mut self, action: impl FnOnce(&mut Controller)) {
        let before = self.controller.partition.clone();
        action(&mut self.controller);
        let after = self.controller.partition.clone();
        self.add_trace(|| format!("      controller: {after:?}"));
        let elected = after.leader_epoch != before.leader_epoch && after.leader.is_some();
        self.count("elections", u64::from(elected));
        self.count("ISR changes", u64::from(after.in_sync_replicas != before.in_sync_replicas));
    }

    // ---- steps

    pub(super) fn produce(&mut self, node: usize, records: i64) -> CheckResult {
        let number = self.next_batch;
        self.next_batch += 1;
        let Some(replica) = &self.nodes[node].replica else { return Ok(()) };
        if replica.may_append(number.is_multiple_of(2)).is_err() {
            return Ok(());
        }
        let base_offset = replica.log().end();
        let span = BatchSpan {
            leader_epoch: replica.leader_epoch(),
            base_offset,
            end_offset: base_offset + records,
        };
        self.nodes[node].disk.append(Batch { span, number });
        self.input(node, |replica, now_ms, effects| {
            replica.on_leader_append(base_offset, base_offset + records, now_ms, effects);
        })
    }

    /// Sends the next message to one follower, if one is due.
    pub(super) fn send(&mut self, node: usize, to: BrokerId, max_batches: usize) {
        let from = &mut self.nodes[node];
        from.ready.remove(&to);
        let Some(replica) = &mut from.replica else { return };
        let Some(append) = replica.next_append(to) else { return };
        let min_batches = usize::from(append.previous_epoch == LeaderEpoch::UNKNOWN);
        let batches = from.disk.read(append.previous_end, max_batches.max(min_batches));
        let end = batches.last().map_or(append.previous_end, |batch| batch.span.end_offset);
        replica.on_sent(to, end);
        if end < replica.log().end() {
            from.ready.insert(to);
        }
        let from = from.id;
        self.network.push(Message::Append { from, to, append, batches });
    }

    pub(super) fn deliver(&mut self, index: usize, duplicate: bool) -> CheckResult {
        let message = match duplicate {
            true => self.network[index].clone(),
            false => self.network.swap_remove(index),
        };
        self.add_trace(|| format!("   {message:?}"));
        match message {
            Message::Append { from, to, append, batches } => self.on_append(from, to, &append, &batches),
            Message::Reply { from, to, reply } => self.input(to.0 as usize, |replica, now_ms, effects| {
                replica.on_reply(from, &reply, now_ms, effects);
            }),
            Message::Alter { from, proposal } => {
                self.on_alter_partition(from, &proposal);
                Ok(())
            }
            Message::AlterRejected { to, leader_epoch, partition_epoch, error } => {
                self.input(to.0 as usize, |replica, now_ms, effects| {
                    replica.on_alter_partition_rejected(
                        leader_epoch,
                        partition_epoch,
                        error,
                        now_ms,
                        effects,
                    );
                })
            }
        }
    }

    fn on_append(&mut self, from: BrokerId, to: BrokerId, append: &Append, batches: &[Batch]) -> CheckResult {
        let node = to.0 as usize;
        let spans: Vec<BatchSpan> = batches.iter().map(|batch| batch.span).collect();
        let mut effects = Vec::new();
        let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
        let outcome = replica.on_append(from, append, &spans, &mut effects);
        self.add_trace(|| format!("      {to}: {outcome:?}"));
        match outcome {
            AppendOutcome::Rejected => {}
            AppendOutcome::Diverged { common_end } => {
                self.count("truncations", 1);
                self.nodes[node].disk.truncate(common_end);
                self.nodes[node].replica.as_mut().expect("the node is running").on_truncated(common_end);
                return self.on_append(from, to, append, batches);
            }
            AppendOutcome::Corrupt(problem) => return Err(Violation(format!("node {to}: {problem}"))),
            AppendOutcome::Store { restart_at, truncate_to, skip, log_start_offset } => {
                self.count("truncations", u64::from(truncate_to.is_some() || restart_at.is_some()));
                let disk = &mut self.nodes[node].disk;
                restart_at.into_iter().for_each(|at| disk.restart_at(at));
                truncate_to.into_iter().for_each(|to| disk.truncate(to));
                batches[skip..].iter().for_each(|batch| disk.append(*batch));
                log_start_offset.into_iter().for_each(|to| disk.advance_start(to));
                let end = self.nodes[node].replica.as_ref().expect("the node is running").log().end();
                assert_eq!(
                    self.nodes[node].disk.memory.end(),
                    end,
                    "the replica's log end matches the disk's"
                );
            }
        }
        self.apply_effects(node, effects)
    }

    fn on_alter_partition(&mut self, from: BrokerId, proposal: &AlterPartition) {
        let mut outcome = Ok(());
        self.run_controller(|controller| outcome = controller.alter(from, proposal));
        let error = match outcome {
            Ok(()) => return,
            Err(CoordError::IneligibleReplica) => AlterPartitionError::Ineligible,
            Err(_) => AlterPartitionError::Outdated,
        };
        let AlterPartition { leader_epoch, partition_epoch, .. } = *proposal;
        self.network.push(Message::AlterRejected { to: from, leader_epoch, partition_epoch, error });
    }

    pub(super) fn begin_sync(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        if let Some(replica) = &node.replica {
            node.disk.begin_sync(replica.log().generation());
        }
    }

    pub(super) fn end_sync(&mut self, node: usize) -> CheckResult {
        match self.nodes[node].disk.end_sync() {
            Some((generation, end)) => {
                self.input(node, |replica, _, effects| replica.on_synced(generation, end, effects))
            }
            None => Ok(()),
        }
    }

    /// Delivers the next partition state to a node.
    pub(super) fn apply_next_state(&mut self, node: usize) -> CheckResult {
        let index = self.nodes[node].metadata_index;
        let Some(state) = self.controller.history.get(index).cloned() else { return Ok(()) };
        if !self.is_up(node) {
            return Ok(());
        }
        self.add_trace(|| format!("      {node} applies {state:?}"));
        self.nodes[node].metadata_index += 1;
        self.input(node, |replica, now_ms, effects| replica.on_state_changed(&state, now_ms, effects))
    }

    pub(super) fn tick(&mut self, node: usize) -> CheckResult {
        self.input(node, |replica, now_ms, effects| replica.tick(now_ms, effects))
    }

    pub(super) fn open_channel(&mut self, node: usize, peer: BrokerId) -> CheckResult {
        self.input(node, |replica, _, effects| replica.on_channel_opened(peer, effects))
    }

    /// Deletes the leader's oldest batch if it is committed.
    pub(super) fn apply_retention(&mut self, node: usize) -> CheckResult {
        if !self.is_leader(node) {
            return Ok(());
        }
        let node = &mut self.nodes[node];
        let replica = node.replica.as_mut().expect("a leader is up");
        let Some(first) = node.disk.memory.batches.first() else { return Ok(()) };
        if first.span.end_offset <= replica.high_watermark() {
            replica.on_log_start_advanced(first.span.end_offset);
            node.disk.advance_start(first.span.end_offset);
        }
        Ok(())
    }

    pub(super) fn crash(&mut self, node: usize, random: u64) {
        self.count("crashes", 1);
        let node = &mut self.nodes[node];
        node.replica = None;
        node.ready.clear();
        node.disk.crash(random);
    }

    /// Replaces the disk of a stopped node with an empty one, unless no other electable replica has an
    /// intact disk.
    pub(super) fn wipe(&mut self, node: usize) {
        let partition = &self.controller.partition;
        let complete = partition.in_sync_replicas.iter().chain(&partition.eligible_leader_replicas);
        let others =
            complete.filter(|id| **id != self.nodes[node].id && !self.nodes[id.0 as usize].is_wiped).count();
        if self.is_up(node) || others == 0 {
            return;
        }
        self.count("wipes", 1);
        self.nodes[node].disk.wipe();
        self.nodes[node].is_wiped = true;
    }

    /// Starts a new process, which registers and replays the metadata from an earlier state.
    pub(super) fn restart(&mut self, node: usize, metadata_index: usize) {
        if self.is_up(node) {
            return;
        }
        let (id, is_intact) = (self.nodes[node].id, !self.nodes[node].is_wiped);
        let mut broker_epoch = 0;
        self.run_controller(|controller| broker_epoch = controller.register(id, is_intact));
        let config = self.config(id, broker_epoch);
        let registration_index = self.controller.history.len();
        let node = &mut self.nodes[node];
        node.broker_epoch = broker_epoch;
        node.is_wiped = false;
        node.registration_index = registration_index;
        node.metadata_index = metadata_index.min(node.metadata_index);
        node.replica = Some(Replica::new(config, node.disk.memory.positions()));
    }

    /// Unfences the broker once it has replayed its own registration.
    pub(super) fn heartbeat(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let has_caught_up = self.nodes[node].metadata_index >= self.nodes[node].registration_index;
        if self.is_up(node) && has_caught_up && !self.controller.is_active(id) {
            self.run_controller(|controller| controller.unfence(id));
        }
    }

    pub(super) fn fence(&mut self, node: usize) {
        let id = self.nodes[node].id;
        if self.controller.is_active(id) {
            self.run_controller(|controller| controller.fence(id));
        }
    }

    pub(super) fn elect_preferred(&mut self) {
        self.run_controller(Controller::elect_preferred);
    }

    pub(super) fn check(&self) -> CheckResult {
        self.oracle.check_candidates(&self.controller, &self.nodes)
    }

    // ---- recovery

    /// Runs without faults, and checks that all replicas converge.
    pub(super) fn heal(&mut self) -> CheckResult {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        for node in &all {
            self.restart(*node, usize::MAX);
        }
        for round in 0..60 {
            self.now_ms += 10;
            for node in &all {
                while self.nodes[*node].metadata_index < self.controller.history.len() {
                    self.apply_next_state(*node)?;
                }
                self.heartbeat(*node);
                if round == 2 {
                    for peer in &all {
                        self.open_channel(*node, BrokerId(*peer as i32))?;
                    }
                }
                if round == 30
                    && self.is_leader(*node)
                    && self.controller.partition.leader == self.nodes[*node].id
                {
                    self.produce(*node, 1)?;
                }
                self.tick(*node)?;
                for peer in &all {
                    self.send(*node, BrokerId(*peer as i32), 3);
                }
            }
            while !self.network.is_empty() {
                let last = self.network.len() - 1;
                self.deliver(last, false)?;
            }
            for node in &all {
                self.begin_sync(*node);
                self.end_sync(*node)?;
            }
            self.check()?;
        }
        self.oracle.check_settled(&self.controller, &self.nodes)
    }
}

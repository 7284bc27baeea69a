//! Checks that need the state of the nodes. They run after every event, or once the faults have ended.

use broker_engine::controller::{ControllerHost, health};
use broker_engine::replication::Host;
use coord::config::{TopicDefaults, replication_config};
use coord::types::BrokerId;
use storage::{Offset, TopicIdPartition};

use super::world::World;

impl World {
    /// Checks that every electable replica has all committed records on disk. Only changed partitions are
    /// checked.
    pub(super) fn check_electable_replicas(&mut self) {
        if self.oracle.pending_checks.is_empty() || self.awaits_restore() {
            return;
        }
        self.update_exemptions();
        for (id, from) in std::mem::take(&mut self.oracle.pending_checks) {
            if let Some((broker, text)) = self.incomplete_electable_replica(id, from) {
                self.oracle.fail(Some(id), format!("broker {broker} may be elected and lacks {text}"));
            }
        }
    }

    /// Ends a node's exemption from `check_electable_replicas`: for a wiped node once it has registered, and
    /// for a damaged node once it is unfenced.
    fn update_exemptions(&mut self) {
        for node in 0..self.nodes.len() {
            self.nodes[node].is_wiped &= !self.is_registered(node);
            self.nodes[node].has_unreported_damage &= !self.is_unfenced(node);
        }
    }

    fn is_registered(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        let registered = self.oracle.committed_image.broker(node.id).map(|broker| broker.incarnation_id);
        node.process.is_some()
            && registered == Some(node.machine.shard().metadata().membership.incarnation_id())
    }

    /// Whether the node's current process is unfenced.
    pub(super) fn is_unfenced(&self, node: usize) -> bool {
        self.is_registered(node) && self.oracle.committed_image.is_active(self.nodes[node].id)
    }

    /// Returns the first problem that the active controller's health check reports.
    pub(super) fn health_problem(&self) -> Option<(Option<TopicIdPartition>, String)> {
        let problems =
            self.active_controller().and_then(|node| health::problems(&**self.nodes[node].machine.shard()));
        let Some(problems) = problems else {
            return Some((None, "there is no active controller".to_owned()));
        };
        let text = problems.into_iter().next()?.text;
        let lagging =
            self.partitions().find(|(_, state)| state.in_sync_replicas.len() < state.replicas.len());
        let Some((id, state)) = lagging else { return Some((None, text)) };
        let logs = state.replicas.iter().map(|broker| self.nodes[broker.0 as usize].machine.log(id));
        let logs: Vec<_> = logs.map(|log| log.map(|log| (log.offsets(), log.damage()))).collect();
        Some((Some(id), format!("{text}: {state:?} with logs {logs:?}")))
    }

    /// Verifies a passed health check: every partition that is not being reassigned must have a leader and a
    /// full ISR.
    pub(super) fn verify_health_check(&mut self) {
        let degraded = self.partitions().find(|(_, state)| {
            !state.is_reassigning()
                && (!state.leader.is_some() || state.in_sync_replicas.len() < state.replicas.len())
        });
        if let Some((id, text)) =
            degraded.map(|(id, state)| (id, format!("the health check passes despite {state:?}")))
        {
            self.oracle.fail(Some(id), text);
        }
    }

    /// Describes a change in progress that the health check cannot see yet, if any.
    pub(super) fn pending_change(&self) -> Option<(Option<TopicIdPartition>, String)> {
        let active = self.nodes[self.active_controller()?].machine.shard();
        if active.metadata().applied.index() != self.oracle.committed_index() {
            return Some((None, "the active controller has not applied all metadata".to_owned()));
        }
        if self.nodes.iter().any(|node| node.machine.is_moving()) {
            return Some((None, "a move to another directory is not finished".to_owned()));
        }
        let running = self.nodes.iter().filter(|node| node.process.is_some());
        let mut replicas = running.flat_map(|node| node.machine.shard().replicas().all());
        let proposing = replicas.find(|replica| replica.has_pending_isr_change())?;
        Some((Some(proposing.id), "an ISR change is not committed".to_owned()))
    }

    /// Describes a missing controller or an unavailable partition while the node `stopped` is down, if any.
    pub(super) fn availability_problem(&self, stopped: usize) -> Option<(Option<TopicIdPartition>, String)> {
        if self.active_controller().is_none() || self.oracle.committed_image.is_active(self.nodes[stopped].id)
        {
            return Some((None, "no active controller has fenced the stopped node".to_owned()));
        }
        self.partitions().find_map(|(id, state)| {
            let others = state.replicas.len() - state.adding_replicas.len() - 1;
            let configs = &self.oracle.committed_image.topic_by_id(id.topic_id)?.configs;
            let needed =
                replication_config(configs, &TopicDefaults::default()).min_insync_replicas.min(others);
            let is_available = state.leader.is_some() && state.in_sync_replicas.len() >= needed;
            (!is_available).then(|| (Some(id), format!("a partition is unavailable: {state:?}")))
        })
    }

    fn incomplete_electable_replica(&self, id: TopicIdPartition, from: Offset) -> Option<(BrokerId, String)> {
        let history = self.oracle.history(id).filter(|_| !self.oracle.is_losing_tail(id))?;
        let topic = self.oracle.committed_image.topic_by_id(id.topic_id)?;
        let partition = topic.partition(id.partition)?;
        for candidate in partition.complete_replicas() {
            let node = &self.nodes[candidate.0 as usize];
            if node.is_wiped || node.has_unreported_damage {
                continue;
            }
            let Some(durable) = node.machine.durable(id) else {
                if history.end() > Offset::ZERO {
                    return Some((candidate, "the whole log".to_owned()));
                }
                continue;
            };
            let start = history.acknowledged_log_start;
            if node.machine.log(id).is_some_and(|log| log.local_start_offset() < start) {
                return Some((candidate, format!("the deletion of the records below {start}")));
            }
            // A repair omits deleted records, so a replica that is copied from a repaired one never gets
            // them.
            let start = node.machine.last_local_start(id).map_or(start, |local_start| local_start.max(start));
            if let Some(missing) = history.first_missing(durable, from.max(start)) {
                return Some((candidate, format!("{:?}", missing.span)));
            }
        }
        None
    }

    /// Checks at the end of a run that every replica of `__znodes` replays to the same tree.
    pub(super) fn check_znode_replicas(&mut self) {
        let Some(id) = self.oracle.znodes_partition() else { return };
        for node in &self.nodes {
            if node.machine.durable(id).is_some_and(|content| !self.oracle.znodes.matches_log(content)) {
                self.oracle
                    .fail(Some(id), format!("the log of broker {} replays to a different tree", node.id));
            }
        }
    }

    /// Describes why the cluster has not converged after the faults have ended. Returns `None` once all
    /// replicas are in sync, all records are committed and all clients have finished.
    pub(super) fn convergence_problem(&self) -> Option<(Option<TopicIdPartition>, String)> {
        let image = &self.oracle.committed_image;
        if image.topic_count() == 0 {
            return Some((None, "there are no topics".to_owned()));
        }
        for node in &self.nodes {
            if node.process.is_none() {
                return Some((None, format!("broker {} is down", node.id)));
            }
            if node.machine.shard().metadata().applied.index() != self.oracle.committed_index() {
                // Restore points add metadata continuously, so this message could hide a persistent cause.
                let detail = self
                    .bucket_convergence_problem()
                    .map(|cause| format!(", and {cause}"))
                    .unwrap_or_default();
                return Some((None, format!("broker {} has not replayed all metadata{detail}", node.id)));
            }
            if !image.is_active(node.id) {
                return Some((None, format!("broker {} is fenced", node.id)));
            }
            if node.machine.is_damaged() && !node.machine.has_only_hidden_damage() {
                return Some((None, format!("broker {} is not repaired", node.id)));
            }
        }
        for topic in image.topics() {
            for (index, partition) in topic.indexed_partitions() {
                let id = TopicIdPartition::new(topic.id, index);
                if !partition.leader.is_some()
                    || partition.in_sync_replicas.len() != partition.replicas.len()
                    || partition.is_reassigning()
                {
                    return Some((Some(id), format!("not all replicas are in sync: {partition:?}")));
                }
                let end = self.oracle.history(id).map_or(Offset::ZERO, |history| history.end());
                for broker in partition
                    .replicas
                    .iter()
                    .filter(|_| !topic.name.starts_with(super::tiering::CLONE_PREFIX))
                {
                    let log = self.nodes[broker.0 as usize].machine.log(id);
                    let offsets = log.map(|log| log.offsets());
                    // A follower may keep extra records of an earlier epoch until the leader appends at those
                    // offsets.
                    let is_caught_up = offsets.is_some_and(|offsets| {
                        let has_no_uncommitted_tail =
                            offsets.durable_end_offset == end || *broker != partition.leader;
                        offsets.high_watermark == end
                            && offsets.durable_end_offset >= end
                            && has_no_uncommitted_tail
                    });
                    if !is_caught_up {
                        let text =
                            format!("broker {broker} has a log end or high watermark other than {end}");
                        return Some((Some(id), text));
                    }
                    if offsets.is_some_and(|offsets| offsets.last_stable_offset < end) {
                        return Some((Some(id), format!("broker {broker} has an open transaction")));
                    }
                }
            }
        }
        for node in &self.nodes {
            if let Some(state) = node.machine.shard().open_transaction() {
                return Some((
                    None,
                    format!("broker {} coordinates a transaction that is {state:?}", node.id),
                ));
            }
        }
        self.health_problem()
            .or_else(|| {
                self.clients.iter().find_map(|client| Some((None, client.pending_work(&self.oracle)?)))
            })
            .or_else(|| Some((None, self.bucket_convergence_problem()?)))
    }
}

//! Faults that destroy stored data, and their preconditions: every committed record and metadata entry must
//! keep an intact copy on an electable replica or a voter.

use broker_engine::controller::{ControllerHost, QuorumStatus};
use coord::metadata::PartitionImage;
use storage::TopicIdPartition;

use super::faults::Fault;
use super::settings;
use super::world::{Event, World};

/// A modification of the disks of a stopped node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Tampering {
    /// A file or directory is changed, truncated or removed.
    DamageFiles,
    /// The node's last disk backup is restored. The fields are the term and last index that the node had
    /// reached in the metadata quorum.
    Restore { term: u64, last_index: u64 },
}

impl World {
    /// Crashes a node and replaces its disks with empty ones, if `may_lose_logs` allows it. A voter keeps its
    /// metadata if the quorum cannot tolerate the loss, and in a quarter of the other cases.
    pub(super) fn wipe(&mut self, node: usize) {
        if !self.may_lose_logs(node) {
            return;
        }
        let loses_metadata = !is_voter(node) || self.intact_quorum().is_some() && !self.random.one_in(4);
        self.inject(Fault::Crash(node));
        let seed = self.random.bits();
        self.nodes[node].machine.wipe(seed, loses_metadata);
        self.nodes[node].is_wiped = loses_metadata;
        self.nodes[node].has_unreported_damage = !loses_metadata;
        self.oracle.count("disk wipes", 1);
        self.oracle.count("voter disk wipes", u64::from(loses_metadata && is_voter(node)));
    }

    /// Stops a running node to take a backup, or to restore its existing one. Does nothing while earlier
    /// damage remains.
    pub(super) fn back_up_or_restore(&mut self, node: usize) {
        let Some(QuorumStatus { term, last_index, .. }) = self.quorum_status(node) else { return };
        if self.nodes[node].machine.has_backup() {
            self.stop_and_tamper(node, Tampering::Restore { term, last_index });
        } else if self.is_unfenced(node) && self.is_intact() && !self.awaits_restore() {
            self.inject(Fault::CrashBriefly(node));
            self.nodes[node].machine.back_up();
        }
    }

    /// Stops a node, and tampers with its disks right before it starts again. Does nothing while earlier
    /// damage remains.
    pub(super) fn stop_and_tamper(&mut self, node: usize, tampering: Tampering) {
        if self.nodes[node].process.is_some() && self.is_intact() {
            self.crash(node);
            let at_us = self.now_us + (20_000 << self.random.below(7));
            self.schedule(at_us, Event::Fault(Fault::Tamper(node, tampering)));
        }
    }

    pub(super) fn tamper(&mut self, node: usize, tampering: Tampering) {
        if !self.faults_ended && self.nodes[node].process.is_none() && self.may_lose_logs(node) {
            match tampering {
                Tampering::DamageFiles => self.damage_files(node),
                Tampering::Restore { term, last_index } if self.may_roll_back(node, term, last_index) => {
                    self.nodes[node].machine.restore();
                    self.nodes[node].is_wiped = true;
                    self.oracle.count("restored backups", 1);
                }
                Tampering::Restore { .. } => {}
            }
        }
        self.start(node);
    }

    fn damage_files(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let is_relied_on = self.oracle.committed_image.is_active(id)
            || self.partitions().any(|(_, state)| complete_replicas(state).any(|other| other == node));
        for _ in 0..self.random.between(1, 3) {
            let description = self.nodes[node].machine.damage_file(&mut self.random, is_relied_on);
            self.trace.note(|| format!("broker {id}: {description}"));
        }
        self.nodes[node].has_unreported_damage = true;
        self.oracle.count("damaged data directories", 1);
    }

    /// Flips a bit of a committed batch on one electable replica or, with `on_all`, of a different batch on
    /// each.
    pub(super) fn corrupt_batches(&mut self, on_all: bool) {
        let partitions: Vec<_> = self.partitions().map(|(id, state)| (id, state.clone())).collect();
        let Some((id, state)) = self.random.pick(&partitions) else { return };
        let mut nodes: Vec<usize> = complete_replicas(state).collect();
        if nodes.len() < 2
            || self.oracle.may_discard_followers(*id)
            || !nodes.iter().all(|node| self.may_lose_logs(*node))
        {
            return;
        }
        let first = self.random.below(nodes.len() as u64) as usize;
        nodes.rotate_left(first);
        let mut damaged = Vec::new();
        for node in nodes.into_iter().take(if on_all { usize::MAX } else { 1 }) {
            let end = self.oracle.history(*id).map(|history| history.end()).unwrap_or_default();
            if let Some(offsets) =
                self.nodes[node].machine.flip_in_batch(*id, end, &damaged, &mut self.random)
            {
                self.trace
                    .note_partition(*id, || format!("broker {node} {id}: flipped a bit in {offsets:?}"));
                damaged.push(offsets);
            }
        }
        self.oracle.count("corrupted batches", damaged.len() as u64);
        self.oracle.count("partitions damaged on several replicas", u64::from(damaged.len() > 1));
    }

    /// Whether the node's logs may be destroyed. The profile must keep `min.insync.replicas` above 1, all
    /// committed records must have another copy, neither a node nor the bucket may be damaged, and no
    /// reassignment or restore may be in progress.
    fn may_lose_logs(&self, node: usize) -> bool {
        // Canceling a reassignment may remove the added replicas even if they are complete, and leave the
        // lost disk as the only electable replica.
        let survives = |state: &PartitionImage| {
            complete_replicas(state).any(|other| other != node) && !state.is_reassigning()
        };
        !self.profile.lowers_min_insync
            && !self.awaits_restore()
            && self.is_intact()
            && self.partitions().all(|(_, state)| survives(state))
    }

    /// Whether a node's metadata may be rolled back. A restored voter keeps voting until the rollback is
    /// detected, so the other voters must have everything that it has acknowledged.
    fn may_roll_back(&self, node: usize, term: u64, last_index: u64) -> bool {
        let covers = |status: QuorumStatus| {
            let mut others =
                status.members.iter().filter(|member| member.is_voter && member.id.0 as usize != node);
            status.term >= term
                && others.all(|member| member.matched >= last_index)
                && status.commit_index >= last_index
        };
        !is_voter(node) || self.intact_quorum().is_some_and(covers)
    }

    /// The active controller's quorum status, if all controllers are voters under their current directory
    /// ids.
    fn intact_quorum(&self) -> Option<QuorumStatus> {
        let status = self.quorum_status(self.active_controller()?)?;
        let voters = status.members.iter().filter(|member| member.is_voter).count();
        let is_registered = |node: usize| {
            let registered =
                self.oracle.committed_image.node(self.nodes[node].id).map(|registered| registered.directory);
            registered.is_some() && registered == self.nodes[node].machine.directory_id_unless_rejoining()
        };
        (voters == settings::CONTROLLERS as usize && (0..voters).all(is_registered)).then_some(status)
    }

    /// Whether all earlier losses are known to the controller, and all damage is repaired.
    pub(super) fn is_intact(&self) -> bool {
        !self.bucket.as_ref().is_some_and(|bucket| bucket.borrow().has_damage())
            && self
                .nodes
                .iter()
                .all(|node| !node.is_wiped && !node.has_unreported_damage && !node.machine.is_damaged())
    }

    pub(super) fn quorum_status(&self, node: usize) -> Option<QuorumStatus> {
        self.nodes[node].process.as_ref()?;
        Some(self.nodes[node].machine.shard().metadata().quorum()?.status())
    }

    /// The node that is the active controller of the latest term.
    pub(super) fn active_controller(&self) -> Option<usize> {
        let running = (0..self.nodes.len()).filter_map(|node| Some((self.quorum_status(node)?.term, node)));
        let is_active = |node: usize| self.nodes[node].machine.shard().metadata().is_active();
        running
            .max_by_key(|(term, node)| (*term, is_active(*node)))
            .map(|(_, node)| node)
            .filter(|node| is_active(*node))
    }

    /// All partitions in the committed metadata.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionImage)> {
        self.oracle.committed_image.topics().flat_map(|topic| {
            topic.indexed_partitions().map(|(index, state)| (TopicIdPartition::new(topic.id, index), state))
        })
    }
}

fn is_voter(node: usize) -> bool {
    node < settings::CONTROLLERS as usize
}

fn complete_replicas(state: &PartitionImage) -> impl Iterator<Item = usize> {
    state.complete_replicas().map(|id| id.0 as usize)
}

//! Fault injection. The kinds and the rate of faults vary by seed, because little is committed under constant
//! faults.

use coord::types::BrokerId;
use protocol::partitioner::partition_of_group;
use storage::PartitionId;
use storage::disk::sim::SimOp;

use super::data_loss::Tampering;
use super::message::OFFSETS_TOPIC;
use super::queues;
use super::random::Random;
use super::settings::SESSION_TIMEOUT;
use super::world::{Event, World};

/// The parameters of a run that are derived from its seed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Profile {
    /// The approximate mean interval between faults.
    pub(super) fault_interval_us: u64,
    /// See [`super::network::Network`].
    pub(super) jitter_us: u64,
    /// The maximum sync latency of a healthy disk.
    pub(super) max_sync_us: u64,
    /// The approximate interval between the batches of a producer.
    pub(super) produce_interval_us: u64,
    /// The approximate interval between admin commands, or `None` for no commands.
    pub(super) admin_interval_us: Option<u64>,
    /// Whether `min.insync.replicas` may become 1. A single replica can then commit, so no disk may be lost.
    pub(super) lowers_min_insync: bool,
    /// Whether the admin client sends DeleteRecords.
    pub(super) deletes_records: bool,
    /// The initial epoch of a transactional producer id. A value near the maximum forces frequent changes of
    /// the id.
    pub(super) first_epoch: i16,
    /// When the producers of some partitions stop, if they do.
    pub(super) idle_from_us: Option<u64>,
    /// Whether the non-voting nodes are added while the cluster runs.
    pub(super) adds_nodes_late: bool,
    /// Whether the controller rebalances replicas and raises the replication factor of `__consumer_offsets`
    /// to 3.
    pub(super) rebalances: bool,
    /// A bit set of the enabled fault kinds; see [`Profile::allows`].
    fault_kinds: u64,
}

impl Profile {
    pub(super) fn generate(random: &mut Random) -> Self {
        let mut profile = Profile {
            fault_interval_us: 60_000 << random.below(5),
            jitter_us: [300, 1_000, 4_000, 20_000][random.below(4) as usize],
            max_sync_us: [800, 3_000, 12_000][random.below(3) as usize],
            produce_interval_us: [15_000, 40_000, 120_000][random.below(3) as usize],
            admin_interval_us: (!random.one_in(4)).then(|| 250_000 << random.below(4)),
            lowers_min_insync: random.one_in(3),
            deletes_records: random.one_in(2),
            // Each kind is absent from a quarter of the runs.
            fault_kinds: random.bits() | random.bits(),
            first_epoch: 0,
            idle_from_us: random.one_in(2).then(|| random.between(1_500_000, 5_000_000)),
            adds_nodes_late: random.one_in(2),
            rebalances: random.one_in(4),
        };
        // The upper 32 bits are otherwise unused.
        if profile.fault_kinds >> 60 < 12 {
            profile.first_epoch = i16::MAX - 4;
        }
        profile
    }

    fn allows(&self, kind: u64) -> bool {
        self.fault_kinds >> (kind & 31) & 1 == 1
    }
}

/// The start or the end of a fault. A `usize` field is a node index.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// A process crashes and restarts after a random delay.
    Crash(usize),
    /// A process crashes and restarts before its session expires.
    CrashBriefly(usize),
    /// A process starts on the node's existing disks.
    Restart(usize),
    /// A process crashes and its disks are replaced with empty ones.
    Wipe(usize),
    /// The disks of a stopped node are modified, and the node is started.
    Tamper(usize, Tampering),
    /// A process is suspended until the given time, in µs.
    Pause(usize, u64),
    /// Writes and syncs are slow until the given time, in µs.
    SlowDisk(usize, u64),
    /// The log disk is full until the given time, in µs.
    FullDisk(usize, u64),
    /// The log disk fails after the given number of operations of the given kind, until the process exits.
    FailDisk(usize, SimOp, u64),
    /// An operator moves one of the node's replicas to another data directory.
    MoveReplica(usize),
    /// A connection breaks.
    BreakConnection(BrokerId, BrokerId),
    /// Traffic from the first broker to the second is blocked.
    Block(BrokerId, BrokerId),
    /// Ends a `Block`.
    Unblock(BrokerId, BrokerId),
    /// The node's wall clock is offset from the correct time by the given number of ms.
    SetClock(usize, i64),
}

impl World {
    /// Schedules the next fault, and injects a random one if the profile allows its kind.
    pub(super) fn next_fault(&mut self) {
        if self.faults_ended {
            return;
        }
        let interval_us = self.profile.fault_interval_us;
        let next_us = self.now_us + self.random.between(interval_us / 8, interval_us * 2);
        self.schedule(next_us, Event::NextFault);
        if let Some(bucket) = &self.bucket
            && self.random.one_in(40)
        {
            bucket.borrow_mut().outage_until_us = self.now_us + (100_000 << self.random.below(6));
        }
        if self.bucket.is_some() && self.random.one_in(3) {
            self.inject_fault_under_load();
        }
        let kind = self.random.below(27);
        if !self.profile.allows(kind) {
            return;
        }
        let count = self.nodes.len() as u64;
        let node = self.random.below(count) as usize;
        let other = (node + 1 + self.random.below(count - 1) as usize) % self.nodes.len();
        let (a, b) = (BrokerId(node as i32), BrokerId(other as i32));
        let now_us = self.now_us;
        let random_end_us = |random: &mut Random| now_us + (10_000 << random.below(9));
        match kind {
            0..=2 => self.inject(Fault::Crash(node)),
            3 => self.inject(Fault::Wipe(node)),
            4..=5 => {
                let until_us = random_end_us(&mut self.random);
                self.inject(Fault::Pause(node, until_us));
            }
            6 => {
                let until_us = random_end_us(&mut self.random);
                self.inject(Fault::SlowDisk(node, until_us));
            }
            7 => {
                let until_us = random_end_us(&mut self.random);
                self.inject(Fault::FullDisk(node, until_us));
            }
            8 if !self.oracle.committed_image.group_configs(queues::GROUP).is_empty() => {
                self.isolate_with_coordinator(a)
            }
            8..=11 => self.inject(Fault::BreakConnection(a, b)),
            16 => {
                let ops = [SimOp::Write, SimOp::Sync, SimOp::Meta];
                let op = ops[self.random.below(3) as usize];
                let after = self.random.below(30);
                self.inject(Fault::FailDisk(node, op, after));
            }
            17..=18 => self.stop_and_tamper(node, Tampering::DamageFiles),
            19..=20 => self.corrupt_batches(kind == 20),
            // Only two nodes are used, so that a backup is soon followed by its restore.
            21..=23 => self.back_up_or_restore(if node < 3 { 1 } else { 3 }),
            24..=26 => self.inject(Fault::MoveReplica(node)),
            12..=14 => {
                // One direction, both, or everything to or from one broker.
                let until_us = random_end_us(&mut self.random);
                let shape = self.random.below(4);
                for peer in (0..count).map(|peer| BrokerId(peer as i32)).filter(|peer| *peer != a) {
                    if shape < 2 && peer != b {
                        continue;
                    }
                    if shape != 3 {
                        self.block(a, peer, until_us);
                    }
                    if shape == 1 || shape == 3 || shape == 2 && self.random.one_in(2) {
                        self.block(peer, a, until_us);
                    }
                }
            }
            _ => {
                if self.random.one_in(4) {
                    // A cluster-wide power failure.
                    (0..self.nodes.len()).for_each(|node| self.inject(Fault::Crash(node)));
                } else {
                    self.crash_random_leader();
                }
            }
        }
    }

    /// Crashes a leader whose last appends have reached only one follower, which has a slow disk. The logs
    /// then diverge, and a sync may complete after its records were truncated.
    fn crash_random_leader(&mut self) {
        let partitions: Vec<(BrokerId, Vec<BrokerId>)> = self
            .oracle
            .committed_image
            .topics()
            .flat_map(|topic| topic.partitions.iter())
            .map(|partition| {
                let others = partition.replicas.iter().copied().filter(|id| *id != partition.leader);
                (partition.leader, others.collect())
            })
            .collect();
        let Some((leader, others)) = self.random.pick(&partitions).cloned() else { return };
        self.crash_leader(leader, &others, (20_000, 150_000));
    }

    /// Blocks traffic to `broker` from all brokers except the share group's coordinator, for long enough that
    /// `broker` becomes a stale leader.
    fn isolate_with_coordinator(&mut self, broker: BrokerId) {
        let coordinator_partition = PartitionId(partition_of_group(queues::GROUP, 2));
        let coordinator = self
            .oracle
            .committed_image
            .topic(OFFSETS_TOPIC)
            .and_then(|topic| Some(topic.partition(coordinator_partition)?.leader));
        for peer in (0..self.nodes.len() as i32)
            .map(BrokerId)
            .filter(|peer| *peer != broker && Some(*peer) != coordinator)
        {
            self.block(peer, broker, self.now_us + 3 * SESSION_TIMEOUT.as_micros() as u64);
        }
    }

    /// Occasionally crashes a leader when an EndTxn is sent, so that the resulting writes may be lost.
    pub(super) fn disrupt_end_txn(&mut self) {
        if self.faults_ended || !self.profile.allows(15) || !self.random.one_in(16) {
            return;
        }
        let topics = self.oracle.committed_image.topics();
        let partitions: Vec<_> = topics.flat_map(|topic| topic.partitions.iter().cloned()).collect();
        if let Some(partition) = self.random.pick(&partitions).cloned() {
            let others = partition.replicas.iter().copied().filter(|id| *id != partition.leader);
            self.crash_leader(partition.leader, &others.collect::<Vec<_>>(), (1_000, 60_000));
        }
    }

    /// Slows one follower's disk, blocks traffic to another, and crashes the leader after a delay in the
    /// range `within_us`.
    fn crash_leader(&mut self, leader: BrokerId, others: &[BrokerId], within_us: (u64, u64)) {
        let (Some(slow), Some(blocked)) = (others.first(), others.last()) else { return };
        let (slow, blocked) = if self.random.one_in(2) { (slow, blocked) } else { (blocked, slow) };
        if !leader.is_some() || slow == blocked {
            return;
        }
        let now_us = self.now_us;
        self.inject(Fault::SlowDisk(slow.0 as usize, now_us + 1_000_000));
        self.block(leader, *blocked, now_us + 150_000);
        let after_us = self.random.between(within_us.0, within_us.1);
        self.schedule(now_us + after_us, Event::Fault(Fault::CrashBriefly(leader.0 as usize)));
    }

    fn block(&mut self, from: BrokerId, to: BrokerId, until_us: u64) {
        self.inject(Fault::Block(from, to));
        self.schedule(until_us, Event::Fault(Fault::Unblock(from, to)));
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.trace.note(|| format!("fault: {fault:?}"));
        match fault {
            Fault::Crash(node) => {
                let down_us = 20_000 << self.random.below(9);
                self.crash_for(node, down_us);
            }
            Fault::CrashBriefly(node) => {
                let down_us = self.random.between(5_000, 60_000);
                self.crash_for(node, down_us);
            }
            Fault::Restart(node) => self.start(node),
            Fault::Wipe(node) => self.wipe(node),
            Fault::Tamper(node, tampering) => self.tamper(node, tampering),
            Fault::Pause(node, until_us) => {
                if self.nodes[node].process.is_some() {
                    self.oracle.count("pauses", 1);
                    self.pause(node, until_us);
                }
            }
            Fault::SlowDisk(node, until_us) => self.nodes[node].slow_until_us = until_us,
            Fault::FullDisk(node, until_us) => self.nodes[node].full_until_us = until_us,
            Fault::FailDisk(node, op, after) => {
                if self.nodes[node].process.is_some() {
                    self.nodes[node].machine.fail_disk(op, after);
                }
            }
            Fault::MoveReplica(node) => self.nodes[node].machine.move_replica(),
            Fault::BreakConnection(a, b) => self.break_connection(a, b, None),
            Fault::Block(from, to) => self.network.block(from, to),
            Fault::Unblock(from, to) => self.network.unblock(from, to),
            Fault::SetClock(node, ahead_ms) => self.set_clock(node, ahead_ms),
        }
    }

    /// Sets a node's wall clock and schedules its next jump. A wrong clock is corrected within seconds. A
    /// correct one later jumps 8 days ahead or up to 15 minutes back.
    fn set_clock(&mut self, node: usize, ahead_ms: i64) {
        if self.faults_ended || self.settings.has_exact_clocks {
            return;
        }
        self.nodes[node].clock_ahead_ms = ahead_ms;
        self.oracle.count("wall clock jumps", u64::from(ahead_ms != 0));
        let random = &mut self.clock_random;
        let (next_us, next_ms) = match ahead_ms {
            0 if random.one_in(2) => (random.between(500_000, 20_000_000), 8 * 24 * 3_600_000),
            0 => (random.between(500_000, 20_000_000), -(random.between(1_000, 900_000) as i64)),
            _ => (random.between(10_000, 5_000_000), 0),
        };
        self.schedule(self.now_us + next_us, Event::Fault(Fault::SetClock(node, next_ms)));
    }

    fn crash_for(&mut self, node: usize, down_us: u64) {
        if self.nodes[node].process.is_some() {
            self.crash(node);
            self.schedule(self.now_us + down_us, Event::Fault(Fault::Restart(node)));
        }
    }

    /// Ends the faults and starts the stopped nodes. Pauses and already scheduled crashes still take effect.
    pub(super) fn heal(&mut self) {
        self.faults_ended = true;
        self.network.unblock_all();
        self.bucket.iter().for_each(|bucket| bucket.borrow_mut().is_reliable = true);
        self.trace.note(|| "all faults end".to_owned());
        for node in 0..self.nodes.len() {
            self.nodes[node].slow_until_us = 0;
            self.nodes[node].full_until_us = 0;
            self.nodes[node].clock_ahead_ms = 0;
            // A repair would retry forever on a failing disk that nothing else writes to.
            if self.nodes[node].machine.is_disk_failing() {
                self.crash(node);
            }
            self.start(node);
        }
    }
}

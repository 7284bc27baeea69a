//! Runs two clusters in one virtual time, and carries their calls over a link that delays and loses them.
//!
//! Producers and consumers run in both clusters. Transactors run in a cluster from when it takes over until
//! its topics become copies, so they go on in a source that has not learned of a failover.

use broker_engine::replication::Host;
use coord::metadata::mirror::{Phase, Switch};
use coord::planted::PlantedBug;
use storage::config::WriteAccess;
use storage::{Offset, TopicIdPartition};

use super::checks::{Checked, Clusters};
use super::model::Observation;
use super::{Call, MirrorModel, MirroringProfile, TRANSACTORS, Target};
use crate::client::{Client, Consumer, OffsetCommitter, Producer, ReadCommittedConsumer, Transactor};
use crate::message::OffsetSpec;
use crate::oracle::Violation;
use crate::random::Random;
use crate::settings::{self, Settings};
use crate::tiering::{SimBucket, TieringProfile};
use crate::transactions::INSTANCES_PER_GENERATION;
use crate::world::{Event, World};

/// How the trace and violations name the clusters.
const NAMES: [&str; 2] = ["A: ", "B: "];
/// The number of events with faults, as a multiple of a single cluster's.
const STEPS_FACTOR: u64 = 4;
/// How often the link's state and the source's replicas are considered for a fault.
const FAULT_INTERVAL_US: u64 = 100_000;

pub(crate) struct Pair {
    pub(crate) worlds: [World; 2],
    pub(super) profile: MirroringProfile,
    pub(super) random: Random,
    /// The index of the cluster that mirrors the other, or has to fail back.
    pub(super) standby: usize,
    /// Whether each cluster runs transactors.
    is_active: [bool; 2],
    /// Counts the replacements of clients, so that their transactions have distinct ids.
    generation: u32,
    outage_until_us: u64,
    next_command_us: u64,
    next_fault_us: u64,
}

impl Pair {
    pub(crate) fn new(seed: u64, settings: Settings) -> Self {
        let mut random = Random::new(seed.rotate_left(32) ^ 2);
        let mut profile = MirroringProfile::generate(&mut random);
        if settings.planted.has(PlantedBug::SourceLogNotVerified) {
            profile = profile.with_many_lost_tails();
        }
        let settings = Settings { has_exact_clocks: profile.expires_tombstones(), ..settings };
        let worlds = [0, 1].map(|side| {
            let compacts = profile.delete_retention_ms.is_some();
            let tiering =
                TieringProfile { compacts, has_share_group: false, clones: false, restores_to_ms: None };
            let tiering = random.one_in(4).then(|| (SimBucket::default(), tiering));
            let mut world = World::starting_at(0, random.bits(), settings, tiering);
            world.oracle.mirroring = Some(MirrorModel::new(profile, side == 0));
            // A switch needs both clusters.
            world.profile.fault_interval_us *= 2;
            world
        });
        let mut pair = Pair {
            worlds,
            profile,
            random,
            standby: 1,
            is_active: [true, false],
            generation: 0,
            outage_until_us: 0,
            next_command_us: 0,
            next_fault_us: 2_000_000,
        };
        for side in [0, 1] {
            pair.worlds[side].oracle.transactions.end_local_transactions();
            pair.replace_clients(side);
        }
        (0..2).for_each(|number| {
            pair.worlds[0].add_client(Client::OffsetCommitter(OffsetCommitter::new(number)))
        });
        pair
    }

    /// Runs a phase with faults and switches, a phase without, and the final checks.
    pub(crate) fn drive(&mut self) {
        let steps = self.worlds[0].settings.steps * STEPS_FACTOR;
        while self.worlds.iter().map(|world| world.events_done).sum::<u64>() < steps && !self.has_failed() {
            self.step();
        }
        self.worlds.iter_mut().for_each(World::heal);
        let deadline_us = self.now_us() + settings::CONVERGENCE_TIMEOUT_US;
        let mut next_poll_us = self.now_us() + 1_000_000;
        while !self.has_failed() {
            self.step();
            if self.now_us() < next_poll_us {
                continue;
            }
            next_poll_us = self.now_us() + 170_000;
            let Some((side, (partition, text))) = self.convergence_problem() else {
                for world in &mut self.worlds {
                    world.oracle.check_linearizable();
                    world.oracle.check_transactions();
                }
                return self.check(self.standby, |clusters| clusters.check_at_rest());
            };
            if self.now_us() > deadline_us - settings::CONVERGENCE_TIMEOUT_US / 2 {
                self.extend_retention();
            }
            if self.now_us() > deadline_us {
                if self.worlds.iter().any(|world| world.oracle.has_lost_sole_replica()) {
                    return self.worlds[side].oracle.count("sole replicas lost after a truncation", 1);
                }
                self.worlds[side].oracle.fail(partition, format!("after all faults have ended: {text}"));
            }
        }
    }

    /// The first cluster, with the violation, events and counters of both.
    pub(crate) fn into_world(self) -> World {
        let [mut first, mut second] = self.worlds;
        let named = |name: &str, violation: Violation| Violation {
            text: format!("{name}{}", violation.text),
            ..violation
        };
        let violations = [first.oracle.violation.take(), second.oracle.violation.take()];
        first.oracle.violation =
            NAMES.iter().zip(violations).find_map(|(name, found)| Some(named(name, found?)));
        first.events_done += second.events_done;
        second.oracle.counts.iter().for_each(|(name, count)| first.oracle.count(name, *count));
        if second.trace.lines().len() > first.trace.lines().len() {
            // A panic has interrupted the second cluster.
            first.trace = second.trace;
        }
        first
    }

    fn now_us(&self) -> u64 {
        self.worlds[0].now_us
    }

    fn has_failed(&self) -> bool {
        self.worlds.iter().any(|world| world.oracle.violation.is_some())
    }

    fn clusters(&self, side: usize) -> Clusters<'_> {
        Clusters { own: &self.worlds[side].oracle, other: &self.worlds[1 - side].oracle }
    }

    fn check(&mut self, side: usize, check: impl FnOnce(Clusters<'_>) -> Checked) {
        if let Err(Violation { partition, text }) = check(self.clusters(side)) {
            self.worlds[side].oracle.fail(partition, text);
        }
    }

    fn convergence_problem(&self) -> Option<(usize, (Option<TopicIdPartition>, String))> {
        let problem = |side: usize| {
            let world = &self.worlds[side];
            let outdated = world.oracle.mirrored_partitions().into_iter().find(|id| {
                let mut logs = world.nodes.iter().filter_map(|node| node.machine.model(*id));
                logs.any(|log| world.oracle.is_outdated(*id, storage::LeaderEpoch(i32::MAX), &log.appended))
            });
            let outdated =
                outdated.map(|id| (Some(id), "a replica has records that were discarded".to_owned()));
            Some((side, outdated.or_else(|| world.convergence_problem())?))
        };
        let lag = self.clusters(self.standby).lag().map(|problem| (self.standby, problem));
        lag.or_else(|| problem(1 - self.standby)).or_else(|| problem(self.standby))
    }

    /// Processes the next event of either cluster. The first cluster keeps the trace of both.
    fn step(&mut self) {
        let [first, second] = &mut self.worlds;
        let side = usize::from(second.next_event_us() < first.next_event_us());
        first.trace.prefix = NAMES[side];
        if side == 0 {
            first.step();
            second.now_us = first.now_us;
        } else {
            std::mem::swap(&mut first.trace, &mut second.trace);
            second.step();
            std::mem::swap(&mut first.trace, &mut second.trace);
            first.now_us = second.now_us;
        }
        if self.is_active[side] && self.worlds[side].oracle.is_standby() {
            self.is_active[side] = false;
            self.worlds[side].oracle.transactions.end_local_transactions();
            self.replace_clients(side);
        }
        for observation in std::mem::take(&mut self.worlds[side].oracle.model().observations) {
            self.on_observation(side, observation);
        }
        for (target, call) in std::mem::take(&mut self.worlds[side].calls) {
            self.send(1 - side, target, call);
        }
        if self.now_us() >= self.next_command_us {
            let interval_us = self.profile.command_interval_us;
            self.next_command_us = self.now_us() + self.random.between(interval_us / 8, interval_us);
            self.operate();
        }
        if self.now_us() >= self.next_fault_us {
            self.next_fault_us = self.now_us() + FAULT_INTERVAL_US;
            if self.random.one_in(60) {
                self.outage_until_us = self.now_us() + (100_000 << self.random.below(6));
            }
            if self.random.one_in(4) {
                self.lose_tail();
            }
        }
    }

    fn on_observation(&mut self, side: usize, observation: Observation) {
        match observation {
            Observation::Committed(committed) => {
                let checked = self.clusters(side).check_batch(&committed);
                self.worlds[side].oracle.count("batches copied", u64::from(checked == Ok(true)));
                self.check(side, |_| checked.map(drop));
            }
            Observation::OffsetCopied(key, offset) => {
                self.worlds[side].oracle.count("group offsets copied", 1);
                self.check(side, |clusters| clusters.check_copied_offset(&key, offset));
            }
            Observation::PartitionStopped(id) => self.check(side, |clusters| clusters.check_stopped(id)),
            Observation::Rewound => self.replace_clients(side),
            Observation::Stopped => self.on_stopped(side),
        }
    }

    fn on_stopped(&mut self, side: usize) {
        let Some(switch) = self.worlds[side].oracle.phase().and_then(Phase::switch) else { return };
        let counter = match switch {
            Switch::Promote => "promotions",
            Switch::Failover => "failovers",
            Switch::ConsistentFailover => "consistent failovers",
            Switch::Canceled => return self.worlds[side].oracle.count("promotions canceled", 1),
        };
        self.worlds[side].oracle.count(counter, 1);
        if switch != Switch::Failover {
            self.check(side, |clusters| clusters.check_exactly_once());
        }
        if switch == Switch::Promote {
            self.worlds[1 - side].oracle.check_transactions();
        }
        (self.standby, self.is_active[side]) = (1 - side, true);
        self.start_transactors(side);
    }

    /// Replaces the clients, whose positions and sequence numbers a rewind invalidates. Both clusters assign the
    /// same ids to their producers.
    fn replace_clients(&mut self, side: usize) {
        let world = &mut self.worlds[side];
        world.clients.iter_mut().skip(1).for_each(|client| *client = Client::Retired);
        for id in world.oracle.mirrored_partitions() {
            world.oracle.history_mut(id).last_acknowledged.clear();
        }
        world.oracle.model().first_producer_id += 1_000;
        let (first_id, interval_us) =
            (world.oracle.model().first_producer_id, world.profile.produce_interval_us);
        for number in 0..3 {
            world.add_client(Client::Producer(Producer::new(
                first_id + number as i64,
                number,
                interval_us * 2,
                None,
            )));
        }
        world.add_client(Client::Consumer(Consumer::new(OffsetSpec::Earliest, 150_000)));
        world.add_client(Client::ReadCommitted(ReadCommittedConsumer::new()));
        if self.is_active[side] {
            self.start_transactors(side);
        }
    }

    fn start_transactors(&mut self, side: usize) {
        self.generation += 1;
        let world = &mut self.worlds[side];
        world.oracle.transactions.add_local_generation(self.generation);
        for number in (0..TRANSACTORS).filter(|_| self.profile.has_transactions) {
            let version = 2 * (self.profile.version_bits >> number & 1) as i16;
            let transactor = Transactor::new(number, version, self.generation * INSTANCES_PER_GENERATION);
            world.add_client(Client::Transactor(transactor));
        }
    }

    /// Carries a call to the cluster `side`.
    fn send(&mut self, side: usize, target: Target, mut call: Call) {
        // A copy learns of deletions only through calls.
        for id in self.worlds[side].oracle.mirrored_partitions() {
            let clusters = self.clusters(side);
            let source = clusters.other_id(id).and_then(|id| clusters.other.history(id));
            let copy = clusters.own.mirror().and_then(|mirror| mirror.partition(id));
            // A replaced leader copies until it learns of the failover, or finds itself stale.
            let is_copy =
                clusters.own.is_copy(clusters.own.topic_name(id)) || self.worlds[side].has_copying_leader(id);
            let is_followed = |start: &Offset| is_copy && copy.is_none_or(|it| it.kept_below < *start);
            if let Some(start) = source.map(|source| source.requested_log_start).filter(is_followed) {
                let own = &mut self.worlds[side].oracle.history_mut(id).requested_log_start;
                *own = start.max(*own);
                self.worlds[side].oracle.transactions.on_copy_trimmed(id, start);
            }
        }
        let mut delay_us = self.profile.latency_us + self.worlds[side].network.delay_us(&mut self.random);
        let outage_us = self.outage_until_us.saturating_sub(self.now_us());
        if !self.worlds[side].faults_ended && (outage_us > 0 || self.random.one_in(self.profile.stall_one_in))
        {
            delay_us += outage_us + (5_000 << self.random.below(10));
            if self.random.one_in(2) {
                call = Call(Box::new(move |_| drop(call)));
            }
        }
        self.deliver(side, target, call, delay_us);
    }

    pub(super) fn deliver(&mut self, side: usize, target: Target, call: Call, delay_us: u64) {
        let world = &mut self.worlds[side];
        let any = self.random.below(world.nodes.len() as u64) as usize;
        let node = match target {
            Target::Node(id) => usize::try_from(id.0).unwrap_or(any),
            Target::AnyNode => (any..world.nodes.len()).find(|node| world.is_unfenced(*node)).unwrap_or(0),
            Target::Controller => world.active_controller().unwrap_or(any),
        };
        world.schedule(world.now_us + delay_us, Event::Call { node, call });
    }
}

impl World {
    /// Whether a running broker leads the partition, and copies it according to its own metadata.
    fn has_copying_leader(&self, id: TopicIdPartition) -> bool {
        self.nodes.iter().filter(|node| node.process.is_some()).any(|node| {
            let shard = node.machine.shard();
            shard.replicas().get(&id).is_some_and(|replica| replica.check_append(false).is_ok())
                && node.machine.log(id).is_some_and(|log| log.config().access == WriteAccess::Copy)
        })
    }
}

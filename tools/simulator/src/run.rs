//! One simulation run, from its seed to its report.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use storage::TopicIdPartition;

use super::mirroring::Pair;
use super::oracle::Violation;
use super::settings::{self, Settings, Workload};
use super::trace::Trace;
use super::world::World;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub seed: u64,
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// A hash of all events, for comparing runs.
    pub hash: u64,
    /// The duration in virtual time.
    pub simulated_us: u64,
    /// The number of events processed.
    pub events: u64,
    /// Event counters by name.
    pub counts: BTreeMap<&'static str, u64>,
    /// The run's trace, which has lines only if tracing was enabled.
    pub trace: Trace,
    /// The display name of each partition.
    pub names: BTreeMap<TopicIdPartition, String>,
}

/// Runs a seed: a phase with faults, a phase without, and the final checks.
pub fn run(seed: u64, settings: Settings) -> Report {
    let (mut world, names, panic) = if settings.workload == Some(Workload::Mirroring) {
        let mut pair = Pair::new(seed, settings);
        let panic = catch_unwind(AssertUnwindSafe(|| pair.drive())).err();
        let names = pair.worlds.iter().flat_map(World::partition_names).collect();
        (pair.into_world(), names, panic)
    } else {
        let mut world = World::new(seed, settings);
        let panic = catch_unwind(AssertUnwindSafe(|| world.drive())).err();
        let names = world.partition_names().collect();
        (world, names, panic)
    };
    // A failed assertion is reported like any other violation.
    if let Some(panic) = panic {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        world.oracle.fail_unconditionally(format!("panicked: {text}"));
    }
    Report {
        seed,
        names,
        violation: world.oracle.violation.take(),
        hash: world.trace.hash(),
        simulated_us: world.now_us,
        events: world.events_done,
        counts: std::mem::take(&mut world.oracle.counts),
        trace: world.trace,
    }
}

impl World {
    fn partition_names(&self) -> impl Iterator<Item = (TopicIdPartition, String)> {
        self.oracle.committed_image.topics().flat_map(|topic| {
            topic.indexed_partitions().map(move |(index, _)| {
                (TopicIdPartition::new(topic.id, index), format!("{}-{index}", topic.name))
            })
        })
    }

    fn drive(&mut self) {
        while self.events_done < self.settings.steps && self.oracle.violation.is_none() {
            self.step();
        }
        let is_original_cluster = self.bucket.is_some() && self.predecessor.is_none();
        let is_lost_under_load = is_original_cluster && self.has_restore_point() && self.random.one_in(2);
        if self.oracle.violation.is_none() && !is_lost_under_load {
            self.settle();
        }
        if self.oracle.violation.is_none() && is_original_cluster {
            self.lose_cluster();
            self.drive();
        } else if self.oracle.violation.is_none() && self.bucket.is_some() && self.random.one_in(2) {
            self.inject_faults_when_idle();
        }
    }

    /// Ends the faults, waits for the cluster to converge, and runs the final checks.
    fn settle(&mut self) {
        self.heal();
        if self.awaits_restore() {
            let problem = |world: &World| {
                world.awaits_restore().then(|| (None, "the restore is not complete".to_owned()))
            };
            self.run_until(self.now_us, 10_000, "after all faults have ended", problem);
        }
        // The health check lags behind a failure by up to a session timeout.
        let from_us = self.now_us + 1_000_000;
        let problem = |world: &World| world.health_problem().or_else(|| world.pending_change());
        self.run_until(from_us, 10_000, "after all faults have ended", problem);
        if self.oracle.violation.is_none() {
            self.verify_health_check();
        }
        if self.oracle.violation.is_none() {
            let node = self.random.below(self.nodes.len() as u64) as usize;
            self.trace.note(|| format!("the cluster is healthy, so broker {node} can be stopped"));
            self.crash(node);
            self.held_down = Some(node);
            let phase = format!("after broker {node} of a healthy cluster was stopped");
            self.run_until(self.now_us, 200_000, &phase, |world| world.availability_problem(node));
            self.held_down = None;
            self.start(node);
        }
        self.run_until(self.now_us, 200_000, "after all faults have ended", World::convergence_problem);
        if self.oracle.violation.is_some() {
            return;
        }
        self.oracle.check_linearizable();
        self.oracle.check_transactions();
        if self.predecessor.is_none() {
            self.oracle.check_share_deliveries();
        }
        self.check_znode_replicas();
    }

    /// Runs until `problem` returns `None`, polling it every `interval_us` from `from_us` on. A timeout is a
    /// violation.
    pub(super) fn run_until(
        &mut self,
        from_us: u64,
        interval_us: u64,
        phase: &str,
        problem: impl Fn(&World) -> Option<(Option<TopicIdPartition>, String)>,
    ) {
        let (deadline_us, mut next_poll_us) = (self.now_us + settings::CONVERGENCE_TIMEOUT_US, from_us);
        while self.oracle.violation.is_none() {
            self.step();
            if self.now_us < next_poll_us {
                continue;
            }
            next_poll_us = self.now_us + interval_us;
            let Some((partition, text)) = problem(self) else { return };
            if self.now_us > deadline_us {
                self.oracle
                    .violation
                    .get_or_insert(Violation { partition, text: format!("{phase}: {text}") });
            }
        }
    }
}

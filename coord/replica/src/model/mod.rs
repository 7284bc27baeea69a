//! A model test of one partition under random schedules. It runs the real [`Replica`](super::Replica) and the
//! controller's real rules over a simulated network and simulated disks, and checks the invariants after
//! every random step.
//!
//! - [`disk`]: a log whose unsynced writes are reduced to a prefix by a crash;
//! - [`controller`]: the partition's state, which changes atomically, and its history;
//! - [`world`]: the nodes, the messages in flight, and the possible steps;
//! - [`invariants`]: the safety checks and the final convergence check;
//! - [`schedule`]: the seeded choice of steps;
//! - [`directed`]: scripted schedules for cases that random ones reach too rarely.
//!
//! Messages are lost, duplicated and reordered. Real channels give stronger guarantees, so the invariants
//! hold there too.

mod controller;
mod directed;
mod disk;
mod invariants;
mod schedule;
mod world;

use std::collections::BTreeMap;

use schedule::run;
use storage::planted::{Planted, PlantedBug};

/// Reruns a failing seed with tracing, and panics with the end of the trace.
fn fail(seed: u64, planted: Planted, violation: &str) -> ! {
    let (_, trace) = run(seed, planted, true);
    let tail = trace.len().saturating_sub(120);
    panic!("seed {seed}: {violation}\n{}", trace[tail..].join("\n"));
}

#[test]
fn no_schedule_breaks_an_invariant_and_everything_settles_once_faults_end() {
    let seeds = storage::sweep::seeds(0..2_000).end;
    let mut totals = BTreeMap::new();
    for seed in 0..seeds {
        let (outcome, _) = run(seed, Planted::default(), false);
        match outcome {
            Ok(counts) => {
                counts.into_iter().for_each(|(event, count)| *totals.entry(event).or_insert(0) += count)
            }
            Err(violation) => fail(seed, Planted::default(), &violation.0),
        }
    }
    // A run in which nothing happens proves nothing.
    for event in ["elections", "commits", "crashes", "ISR changes", "truncations", "wipes"] {
        assert!(totals.get(event).copied().unwrap_or(0) >= seeds / 4, "{event}: {totals:?}");
    }
    println!("{seeds} seeds: {totals:?}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..20 {
        assert_eq!(run(seed, Planted::default(), true), run(seed, Planted::default(), true));
    }
}

/// Bugs that need consumers or the engine, which only the simulator has.
const SIMULATOR_ONLY_BUGS: [PlantedBug; 4] = [
    PlantedBug::EmptyEpochNotReported,
    PlantedBug::ProduceAckBeforeCommit,
    PlantedBug::FrameTooLarge,
    PlantedBug::CoordinatorNotLoaded,
];

/// Each replication bug that the model can exercise must be found within a budget of seeds, unless it has a
/// schedule in [`directed`].
#[test]
#[cfg_attr(not(debug_assertions), ignore = "planted bugs need debug assertions")]
fn random_schedules_find_the_planted_bugs() {
    let mut found = BTreeMap::new();
    let is_in_scope = |bug: &PlantedBug| bug.affects_replication() && !SIMULATOR_ONLY_BUGS.contains(bug);
    for bug in PlantedBug::ALL.into_iter().filter(is_in_scope) {
        let budget = if directed::COVERED_BUGS.contains(&bug) { 0 } else { 3_000 };
        let first = (0..budget).find(|seed| run(*seed, Planted::bug(bug), false).0.is_err());
        assert!(first.is_some() || budget == 0, "{bug:?} is not found by {budget} seeds");
        found.insert(format!("{bug:?}"), first);
    }
    println!("first seed that finds each: {found:?}");
}

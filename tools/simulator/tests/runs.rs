//! Runs are deterministic, cover their workloads, and find the planted bugs.

use simulator::{Report, Settings, Workload, run};

const SEEDS: u64 = 60;

fn settings(seed: u64) -> Settings {
    let brokers = [3, 3, 4, 5][(seed % 4) as usize];
    Settings { brokers, steps: 12_000, ..Settings::default() }
}

fn essence(report: &Report) -> (u64, u64, u64) {
    (report.hash, report.events, report.simulated_us)
}

#[test]
fn the_same_seed_gives_the_same_run_and_another_one_another() {
    for seed in [0, 3, 5, 10, 12] {
        let settings = settings(seed);
        let first = run(seed, settings);
        assert_eq!(essence(&first), essence(&run(seed, settings)));
        let traced = run(seed, Settings { traces: true, ..settings });
        assert_eq!(essence(&first), essence(&traced), "tracing does not affect the run");
        assert!(traced.trace.lines().len() > 1_000);
        assert_ne!(first.hash, run(seed + 100, settings).hash);
    }
}

#[test]
fn no_run_breaks_an_invariant_and_enough_happens_for_that_to_mean_something() {
    let mut totals = std::collections::BTreeMap::new();
    for seed in 8..8 + SEEDS {
        let report = run(seed, settings(seed));
        assert_eq!(report.violation, None, "seed {seed}: `simulate --seed {seed} --steps 12000` shows details");
        report.counts.into_iter().for_each(|(what, count)| *totals.entry(what).or_insert(0) += count);
    }
    for what in ["leaderships", "crashes", "active controllers", "coordinators loaded", "offsets looked at"] {
        assert!(totals.get(what).copied().unwrap_or(0) >= SEEDS, "{what}: {totals:?}");
    }
    let some = [
        "deletions of records",
        "assignments",
        "positions validated",
        "classic assignments",
        "assignments with standby tasks",
        "offsets committed by owners",
        "reads from disk",
        "journal bypasses seen",
        "retained files seen",
        "jumps of wall clocks",
        "aborted transactions told",
        "compactions",
        "crashes of transactors",
        "transactional producers fenced",
        "transactions aborted",
        "transactions committed",
        "accepts confirmed",
        "dead letters",
        "records redelivered",
        "events of watches",
        "locks held",
        "sessions ended",
        "flipped bytes",
        "damaged data directories",
        "repaired nodes",
        "replicas copied to another directory",
    ];
    for what in some {
        assert!(totals.get(what).copied().unwrap_or(0) > 0, "{what}: {totals:?}");
    }
    for what in ["batches acknowledged", "batches read", "partition changes"] {
        assert!(totals.get(what).copied().unwrap_or(0) >= 10 * SEEDS, "{what}: {totals:?}");
    }
}

#[test]
fn tiered_runs_replay_and_end_in_a_restore() {
    let tiered = |seed| run(seed, Settings { workload: Some(Workload::Tiering), ..settings(seed) });
    let reports: Vec<_> = (0..SEEDS / 4).map(tiered).collect();
    for report in &reports {
        assert_eq!(
            (&report.violation, report.counts.get("restores")),
            (&None, Some(&1)),
            "seed {}",
            report.seed
        );
    }
    for what in ["reads from the bucket", "chunks deleted", "compactions in the bucket"] {
        assert!(reports.iter().any(|report| report.counts.get(what) > Some(&0)), "{what}");
    }
    assert_eq!(essence(&reports[0]), essence(&tiered(0)));
}

/// Only about one run in 30 starts a snapshot, so a change of the schedules may require many more seeds.
#[test]
fn a_tiered_run_starts_a_snapshot_of_its_cluster() {
    let workload = Some(Workload::Tiering);
    let tiered = |seed| run(seed, Settings { workload, steps: Settings::default().steps, ..settings(seed) });
    let report = (0..500).map(tiered).find(|report| report.counts.get("snapshots started") > Some(&0));
    assert_eq!(report.map(|report| report.violation), Some(None));
}

mod planted {
    use coord::planted::PlantedBug;

    use super::*;

    /// Bugs that the model of `coord::replica` finds with hand-written schedules.
    ///
    /// - A rejected proposal that is later accepted does not occur within 400 seeds.
    /// - A process starts its replicas only after it has replayed its own registration, which follows all
    ///   metadata that an earlier incarnation saw. Its metadata is therefore never older than its log.
    /// - A sync cannot report truncated records as durable, because the engine waits for it before
    ///   truncating.
    const LEFT_TO_THE_MODEL: [PlantedBug; 3] = [
        PlantedBug::RefusedProposalForgotten,
        PlantedBug::RestartForgetsEpoch,
        PlantedBug::SyncOfTruncatedCounts,
    ];

    /// Bugs that several hundred seeds do not trigger, because connections preserve order. A marker overtakes
    /// a verification response only if the responding coordinator has since been replaced, and a replaced
    /// coordinator's markers arrive before those of its successor. `broker_engine::transactions::admission`
    /// and `storage/tests/store/transactions.rs` test both.
    const LEFT_TO_OTHERS: [PlantedBug; 2] =
        [PlantedBug::AdmissionNotChecked, PlantedBug::OldCoordinatorObeyed];

    #[test]
    fn each_rule_of_replication_that_is_left_out_is_noticed() {
        notice(|bug| bug.is_of_replication() && !LEFT_TO_THE_MODEL.contains(&bug));
    }

    #[test]
    fn each_rule_of_repair_that_is_left_out_is_noticed() {
        notice(PlantedBug::is_of_repair);
    }

    #[test]
    fn each_rule_of_transactions_that_is_left_out_is_noticed() {
        notice(|bug| Workload::that_meets(bug) == Workload::Transactions && !LEFT_TO_OTHERS.contains(&bug));
    }

    #[test]
    fn each_rule_of_znodes_that_is_left_out_is_noticed() {
        notice(|bug| Workload::that_meets(bug) == Workload::Znodes);
    }

    #[test]
    fn each_rule_of_streams_groups_that_is_left_out_is_noticed() {
        notice(PlantedBug::is_of_streams);
    }

    #[test]
    fn each_rule_of_share_groups_that_is_left_out_is_noticed() {
        notice(PlantedBug::is_of_queues);
    }

    #[test]
    fn each_rule_of_tiered_storage_that_is_left_out_is_noticed() {
        notice(PlantedBug::is_of_tiering);
    }

    #[test]
    fn a_registry_without_compare_and_set_is_noticed() {
        notice(|bug| Workload::that_meets(bug) == Workload::Schemas);
    }

    fn notice(is_meant: impl Fn(PlantedBug) -> bool) {
        let mut found = Vec::new();
        for bug in PlantedBug::ALL.into_iter().filter(|bug| is_meant(*bug)) {
            let breaks = |seed: &u64| {
                let settings = Settings { steps: 20_000, ..settings(*seed) };
                run(*seed, settings.with_planted(bug)).violation.is_some()
            };
            let known = KNOWN_SEEDS.into_iter().filter(|(rare, _)| *rare == bug).map(|(_, seed)| seed);
            let first = known.chain(0..BUDGET).find(breaks);
            assert!(first.is_some(), "{bug:?} is not detected by {BUDGET} seeds");
            found.push((bug, first));
        }
        println!("first seed that finds each: {found:?}");
    }

    /// Tried first, for bugs that only about one seed in a thousand finds. A change of the schedules can
    /// outdate them.
    const KNOWN_SEEDS: [(PlantedBug, u64); 1] = [(PlantedBug::ShareWriterNotFenced, 1_400)];
    /// The number of seeds within which each bug must be found.
    const BUDGET: u64 = 2_000;
}

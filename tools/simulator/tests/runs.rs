//! Runs are deterministic, cover their workloads, and find the planted bugs.

use std::path::Path;

use simulator::{Report, Settings, Workload, run};

const SEEDS: u64 = 60;

fn settings(seed: u64) -> Settings {
    let brokers = [3, 3, 4, 5][(seed % 4) as usize];
    Settings { brokers, steps: 12_000, ..Settings::default() }
}

fn fingerprint(report: &Report) -> (u64, u64, u64) {
    (report.hash, report.events, report.simulated_us)
}

/// Asserts that the runs on this thread have reached every `invariant!` in a module of the engine.
fn assert_invariants_reached(module: &str) {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../broker/engine/src").join(module)];
    let (mut count, mut unreached) = (0, Vec::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).unwrap();
            for (line, _) in (1..).zip(source.lines()).filter(|(_, text)| text.contains("invariant!(")) {
                count += 1;
                if !broker_engine::invariants::was_reached(&path, line) {
                    unreached.push(format!("{}:{line}", path.display()));
                }
            }
        }
    }
    assert!(count > 0, "{module} has no invariants");
    assert!(unreached.is_empty(), "no run reached these invariants: {unreached:#?}");
}

#[test]
fn equal_seeds_give_equal_runs_and_different_seeds_differ() {
    for seed in [0, 3, 5, 10, 12] {
        let settings = settings(seed);
        let first = run(seed, settings);
        assert_eq!(fingerprint(&first), fingerprint(&run(seed, settings)));
        let traced = run(seed, Settings { is_tracing: true, ..settings });
        assert_eq!(fingerprint(&first), fingerprint(&traced), "tracing does not affect the run");
        assert!(traced.trace.lines().len() > 1_000);
        assert_ne!(first.hash, run(seed + 100, settings).hash);
    }
}

#[test]
fn runs_violate_no_invariant_and_cover_their_workloads() {
    let mut totals = std::collections::BTreeMap::new();
    for seed in 8..8 + SEEDS {
        let report = run(seed, settings(seed));
        assert_eq!(
            report.violation, None,
            "seed {seed}: `simulate --seed {seed} --steps 12000` shows details"
        );
        report.counts.into_iter().for_each(|(counter, count)| *totals.entry(counter).or_insert(0) += count);
    }
    for counter in [
        "partition leaders elected",
        "crashes",
        "controller activations",
        "group coordinators loaded",
        "offsets fetched",
    ] {
        assert!(totals.get(counter).copied().unwrap_or(0) >= SEEDS, "{counter}: {totals:?}");
    }
    let required = [
        "record deletions requested",
        "consumer group assignments",
        "positions validated",
        "classic assignments",
        "assignments with standby tasks",
        "offsets committed by owners",
        "reads from disk",
        "journal bypasses seen",
        "retained files seen",
        "wall clock jumps",
        "aborted transactions fetched",
        "compactions",
        "transactional producer crashes",
        "transactional producers fenced",
        "transactions aborted",
        "transactions committed",
        "share accepts confirmed",
        "dead letters",
        "records redelivered",
        "watch events",
        "znode locks acquired",
        "znode sessions ended",
        "corrupted batches",
        "damaged data directories",
        "repaired nodes",
        "replicas copied to another directory",
    ];
    for counter in required {
        assert!(totals.get(counter).copied().unwrap_or(0) > 0, "{counter}: {totals:?}");
    }
    for counter in ["batches acknowledged", "batches read", "partition changes"] {
        assert!(totals.get(counter).copied().unwrap_or(0) >= 10 * SEEDS, "{counter}: {totals:?}");
    }
    assert_invariants_reached("replication");
}

#[test]
fn tiered_runs_are_deterministic_and_end_in_a_restore() {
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
    for counter in ["reads from the bucket", "chunks deleted", "compactions in the bucket"] {
        assert!(reports.iter().any(|report| report.counts.get(counter) > Some(&0)), "{counter}");
    }
    assert_invariants_reached("remote");
    assert_eq!(fingerprint(&reports[0]), fingerprint(&tiered(0)));
}

/// Only about one run in 30 boots a cluster copy, so a change in event scheduling may require many more
/// seeds.
#[test]
fn a_tiered_run_boots_a_copy_of_its_cluster() {
    let workload = Some(Workload::Tiering);
    let tiered = |seed| run(seed, Settings { workload, steps: Settings::default().steps, ..settings(seed) });
    let report = (0..500).map(tiered).find(|report| report.counts.get("cluster copies started") > Some(&0));
    assert_eq!(report.map(|report| report.violation), Some(None));
}

#[test]
fn mirroring_runs_are_deterministic_and_switch_in_every_way() {
    let mirrored = |seed| run(seed, Settings { workload: Some(Workload::Mirroring), ..settings(seed) });
    let mut unseen = vec![
        "batches copied",
        "group offsets copied",
        "source tails lost",
        "diverged partitions",
        "mirrored logs truncated",
        "mirrored logs restarted",
        "promotions",
        "failovers",
        "consistent failovers",
    ];
    // Only a few runs lose a tail.
    for seed in 0..4 * SEEDS {
        let report = mirrored(seed);
        assert_eq!(report.violation, None, "seed {seed}");
        unseen.retain(|counter| report.counts.get(counter) <= Some(&0));
        if unseen.is_empty() && seed + 1 >= SEEDS / 2 {
            break;
        }
    }
    assert_eq!(unseen, [""; 0]);
    assert_eq!(fingerprint(&mirrored(0)), fingerprint(&mirrored(0)));
}

/// In this run, a tiered follower applies a deletion late, and the mirror has missed a deleted transaction's
/// marker. A change in event scheduling can invalidate the seed.
#[test]
fn a_follower_of_a_copy_does_not_merge_a_deleted_transaction_with_the_next() {
    let report = run(5749, Settings { workload: Some(Workload::Mirroring), ..Settings::default() });
    assert_eq!(report.violation, None);
}

mod planted {
    use coord::planted::PlantedBug;

    use super::*;

    /// Bugs that the model of `coord::replica` finds, the first two with scripted schedules.
    ///
    /// - A rejected ISR change that is later accepted does not occur within 400 seeds.
    /// - A process starts its replicas only after it has replayed its own registration, which follows all
    ///   metadata that an earlier incarnation saw. Its metadata is therefore never older than its log.
    /// - A sync cannot report truncated records as durable, because the engine waits for it before
    ///   truncating.
    const COVERED_BY_REPLICA_MODEL: [PlantedBug; 3] = [
        PlantedBug::RejectedIsrChangeDiscarded,
        PlantedBug::RestartForgetsEpoch,
        PlantedBug::StaleSyncAfterTruncation,
    ];

    /// Bugs that several hundred seeds do not trigger, because connections preserve order. A marker overtakes
    /// a verification response only if the responding coordinator has since been replaced, and a replaced
    /// coordinator's markers arrive before those of its successor. `broker_engine::transactions::admission`
    /// and `storage/tests/store/transactions.rs` test both.
    const COVERED_BY_OTHER_TESTS: [PlantedBug; 2] =
        [PlantedBug::StaleVerificationAccepted, PlantedBug::FencedCoordinatorAccepted];

    #[test]
    fn replication_bugs_are_detected() {
        assert_detected(|bug| bug.affects_replication() && !COVERED_BY_REPLICA_MODEL.contains(&bug));
    }

    #[test]
    fn repair_bugs_are_detected() {
        assert_detected(PlantedBug::affects_repair);
    }

    #[test]
    fn transaction_bugs_are_detected() {
        assert_detected(|bug| {
            Workload::for_bug(bug) == Workload::Transactions && !COVERED_BY_OTHER_TESTS.contains(&bug)
        });
    }

    #[test]
    fn znode_bugs_are_detected() {
        assert_detected(|bug| Workload::for_bug(bug) == Workload::Znodes);
    }

    #[test]
    fn streams_group_bugs_are_detected() {
        assert_detected(PlantedBug::affects_streams);
    }

    #[test]
    fn share_group_bugs_are_detected() {
        assert_detected(PlantedBug::affects_share_groups);
    }

    #[test]
    fn tiered_storage_bugs_are_detected() {
        // The quarantine keeps the objects that a faulty sweep selects.
        assert_detected(|bug| bug.affects_tiering() && bug != PlantedBug::SweepTakesCurrentWriter);
    }

    #[test]
    fn a_registry_without_compare_and_set_is_detected() {
        assert_detected(|bug| Workload::for_bug(bug) == Workload::Schemas);
    }

    #[test]
    fn mirroring_bugs_are_detected() {
        assert_detected(PlantedBug::affects_mirroring);
    }

    fn assert_detected(is_selected: impl Fn(PlantedBug) -> bool) {
        let mut found = Vec::new();
        for bug in PlantedBug::ALL.into_iter().filter(|bug| is_selected(*bug)) {
            let fails = |seed: &u64| {
                let settings = Settings { steps: 20_000, ..settings(*seed) };
                run(*seed, settings.with_planted(bug)).violation.is_some()
            };
            let known = KNOWN_SEEDS.into_iter().filter(|(rare, _)| *rare == bug).map(|(_, seed)| seed);
            let first = known.chain(0..SEED_BUDGET).find(fails);
            assert!(first.is_some(), "{bug:?} is not detected by {SEED_BUDGET} seeds");
            found.push((bug, first));
        }
        println!("first seed that finds each: {found:?}");
    }

    /// Seeds to try first, for bugs that only one seed in hundreds finds. A change in event
    /// scheduling can invalidate them.
    const KNOWN_SEEDS: [(PlantedBug, u64); 1] = [(PlantedBug::ShareWriterNotFenced, 1_070)];
    /// The number of seeds within which each bug must be found.
    const SEED_BUDGET: u64 = 2_000;
}

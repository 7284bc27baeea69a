//! Tests that crash the journal at every disk operation, or at a sample of them if `TEST_SCALE` is below 1.

use super::harness::*;
use crate::disk::sim::{SimDisk, SimOp, Survival};
use crate::journal::{Durability, JournalConfig, Pipelining};
use futures::{
    FutureExt,
    future::{pending, ready},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

const SURVIVALS: [Survival; 3] = [Survival::Nothing, Survival::AnySubset, Survival::Everything];

fn workload(seed: u64, unsynced_tenths: u64) -> Workload {
    Workload {
        seed,
        rounds: 25,
        max_payload_bytes: 6000,
        unsynced_tenths,
        shuts_down: seed.is_multiple_of(2),
    }
}

/// Crashes at the given operation, then runs several more cycles of restart and crash.
fn crash_and_restart(
    crash_at: u64,
    survival: Survival,
    unsynced_tenths: u64,
    prepare: impl Fn(&SimDisk),
) -> Result<(), CheckError> {
    let mut random = Random(crash_at * 1000 + survival as u64);
    let model: SharedModel = Rc::new(RefCell::new(Default::default()));
    let mut disk = SimDisk::new(random.next());
    prepare(&disk);
    disk.crash_at(crash_at);
    for run in 0..4 {
        // Errors are expected once the disk has stopped, for example while the journal was being opened.
        match open_and_run(&disk, &model, workload(crash_at + run, unsynced_tenths)) {
            Err(violation) if !disk.has_stopped() => {
                return Err(CheckError::Violation(format!("run {run}: {violation}")));
            }
            Ok(Err(error)) if !disk.has_stopped() => {
                return Err(CheckError::Violation(format!("run {run}: {error}")));
            }
            _ => {}
        }
        disk = disk.crash(survival, random.next());
        model.borrow_mut().failed = None;
        // A scan must work without a prior `Journal::open`.
        if !disk.files().is_empty() {
            verify(&disk, &model)
                .map_err(|violation| CheckError::Violation(format!("after run {run}: {violation}")))?;
        }
        prepare(&disk);
        if run < 2 {
            disk.crash_at(1 + random.below(150));
        }
    }
    Ok(())
}

fn operations_per_run(unsynced_tenths: u64) -> u64 {
    let model: SharedModel = Rc::new(RefCell::new(Default::default()));
    let disk = SimDisk::new(1);
    open_and_run(&disk, &model, workload(1, unsynced_tenths))
        .expect("invariants hold")
        .expect("a healthy disk");
    disk.operations()
}

fn crash_at_every_operation(unsynced_tenths: u64) {
    let operations = operations_per_run(unsynced_tenths);
    for crash_at in (1..=operations).step_by(crate::sweep::stride()) {
        for survival in SURVIVALS {
            if let Err(violation) = crash_and_restart(crash_at, survival, unsynced_tenths, |_| {}) {
                panic!("crash at operation {crash_at} of {operations}, {survival:?}: {violation}");
            }
        }
    }
}

#[test]
fn every_synced_commit_survives_a_crash_at_any_operation() {
    crash_at_every_operation(0);
}

#[test]
fn every_synced_commit_survives_a_crash_at_any_operation_among_unsynced_commits() {
    crash_at_every_operation(6);
}

#[test]
fn lost_unsynced_commits_leave_no_gaps_and_are_not_reported_as_damage() {
    crash_at_every_operation(10);
}

#[test]
fn these_tests_detect_a_disk_that_ignores_syncs() {
    let detected = (10..80)
        .filter(|crash_at| crash_and_restart(*crash_at, Survival::Nothing, 0, SimDisk::ignore_syncs).is_err())
        .count();
    assert!(detected > 50, "{detected} of 70 runs detected the ignored syncs");
}

#[test]
fn a_disk_error_in_any_operation_is_fatal_and_loses_no_acknowledged_data() {
    let operations = operations_per_run(3);
    for op in [SimOp::Write, SimOp::Sync, SimOp::Meta] {
        for successes in 0..operations {
            let model: SharedModel = Rc::new(RefCell::new(Default::default()));
            let disk = SimDisk::new(successes);
            disk.fail_after(op, successes);
            let outcome = open_and_run(&disk, &model, workload(successes, 3));
            let has_failed = model.borrow().failed.is_some();
            assert!(!matches!(outcome, Err(CheckError::Violation(_))), "{op:?} {successes}: {outcome:?}");
            if let Ok(outcome) = &outcome {
                assert!(!has_failed || outcome.is_err(), "{op:?} {successes}: a waiter was not notified");
            }
            if matches!(outcome, Ok(Ok(()))) {
                break;
            }
            let disk = disk.crash(Survival::AnySubset, successes);
            if !journal_files(&disk).is_empty() {
                verify(&disk, &model).unwrap_or_else(|violation| panic!("{op:?} {successes}: {violation}"));
            }
        }
    }
}

#[test]
fn a_long_workload_produces_pipelined_commits() {
    let model = SharedModel::default();
    open_and_run(&SimDisk::new(1), &model, Workload { rounds: 100, ..workload(2, 0) }).unwrap().unwrap();
    assert!(model.borrow().overlapped > 0);
}

#[test]
fn a_commit_that_overtakes_its_predecessor_is_not_acknowledged_and_does_not_survive_alone() {
    let (disk, model) = (SimDisk::new(1), SharedModel::default());
    let (slow_disk, shared) = (disk.clone(), model.clone());
    let pipelined = JournalConfig { pipelining: Pipelining::Always, ..config() };
    with_journal(&disk, pipelined, &model, |journal, _| async move {
        let is_first = Cell::new(true);
        slow_disk.set_latency(move |op| match op == SimOp::Write && is_first.replace(false) {
            true => pending().boxed_local(),
            false => ready(()).boxed_local(),
        });
        for offset in 0..3 {
            let _ =
                append(&journal, &shared, batch_header(partition(0), offset), Durability::Sync, &[7; 100])
                    .unwrap();
            for _ in 0..20 {
                yield_now().await;
            }
        }
    })
    .unwrap();
    assert_eq!(model.borrow().last_commit.as_ref().unwrap().seq.0, 2);
    assert_eq!(model.borrow().done, []);
    let disk = disk.crash(Survival::Nothing, 1);
    let has_payload = |content: Vec<u8>| content.windows(50).any(|bytes| bytes == [7; 50]);
    assert!(journal_files(&disk).iter().any(|path| has_payload(disk.content(path).unwrap())));
    assert_eq!(verify(&disk, &model).unwrap(), []);
    open_and_run(&disk, &model, Workload { rounds: 1, ..workload(1, 0) }).unwrap().unwrap();
    verify(&disk.crash(Survival::Nothing, 1), &model).unwrap();
}

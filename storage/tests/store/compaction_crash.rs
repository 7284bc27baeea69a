//! Crash tests of compaction, at every write, sync, rename and removal: the log recovers with the old or the
//! new segments, and with equivalent content.

use crate::{harness::*, keyed::*};
use std::rc::Rc;
use storage::{
    LogConfig, Offset, PartitionLog,
    disk::{SimDisk, sim::Survival},
};

/// Deterministically builds a log that has had `passes_before` passes and is ready for the next.
fn prepare(disk: &SimDisk, model: &mut KeyedModel, passes_before: usize) -> Run {
    // With many keys, the compacted records take more than one segment.
    let keys = if passes_before > 0 { 80 } else { 12 };
    let mut run = open_compacted(disk, compacted());
    let mut random = Random(77);
    for pass in 0..=passes_before {
        let log = only_log(&run);
        for _ in 0..45 {
            run.pool.run_until(run.store.wait_for_capacity());
            let outcome = model.append(&log, &mut random, keys).unwrap();
            run.pool.run_until(run.store.durable(outcome.commit)).unwrap();
        }
        run.pool.run_until(run.store.flush()).unwrap();
        if pass < passes_before {
            run.clean(NOW + 10_000 * pass as i64).unwrap().unwrap();
        }
    }
    run
}

/// Checks after a crash that the log is intact, that compaction then completes, and that the log is still
/// intact.
fn check_and_clean(
    disk: &SimDisk,
    model: &KeyedModel,
    offsets: storage::LogOffsets,
    now_ms: i64,
    context: &str,
) {
    check_and_clean_run(open_compacted(disk, compacted()), disk, model, offsets, now_ms, context);
}

/// A mirror may adopt the log later, and truncate it wherever compaction has not relied on later records.
fn check_truncation_points(log: &PartitionLog<SimDisk>, model: &KeyedModel, found: &[Row], context: &str) {
    log.set_rollback_offset(Some(Offset::ZERO));
    for end in (0..model.end()).filter(|end| !log.may_be_compacted_beyond(Offset(*end))) {
        let below = |rows: &[Row]| Vec::from_iter(rows.iter().filter(|row| row.offset < end).cloned());
        assert_eq!(fold(&below(found)), fold(&below(&model.rows)), "{context}: truncated at {end}");
    }
    log.set_rollback_offset(None);
}

fn check_and_clean_run(
    mut run: Run,
    disk: &SimDisk,
    model: &KeyedModel,
    offsets: storage::LogOffsets,
    now_ms: i64,
    context: &str,
) {
    let log = only_log(&run);
    assert!(log.offline_reason().is_none(), "{context}: {:?}", log.offline_reason());
    assert_eq!(log.offsets(), offsets, "{context}");
    let found = run.rows(&log);
    model.check(&found, context);
    check_truncation_points(&log, model, &found, context);
    let sequences = log.producers().iter().map(|p| (p.producer_id.0, p.last_sequence + 1)).collect();
    assert_eq!(model.sequences, sequences, "{context}");
    let mut clean_end = None;
    while let Some(report) = run.clean(now_ms).unwrap() {
        clean_end = Some(report.clean_end);
    }
    let found = run.rows(&log);
    model.check(&found, context);
    if let Some(clean_end) = clean_end {
        model.check_clean(&found, clean_end, context);
    }
    let leftovers: Vec<_> = disk
        .files()
        .into_iter()
        .filter(|f| f.extension().is_some_and(|e| e == "cleaned" || e == "swap"))
        .collect();
    assert!(leftovers.is_empty(), "{context}: {leftovers:?}");
    let mut random = Random(1);
    run.pool.run_until(run.store.wait_for_capacity());
    let outcome = model.clone().append(&log, &mut random, 12).unwrap();
    assert_eq!(outcome.base_offset, offsets.log_end_offset, "{context}");
}

fn crash_at_every_operation(passes_before: usize, survival: Survival) {
    let now_ms = NOW + 10_000 * passes_before as i64;
    let (from, to, offsets) = {
        let (disk, mut model) = (SimDisk::new(3), KeyedModel::default());
        let mut run = prepare(&disk, &mut model, passes_before);
        let from = disk.operations();
        run.clean(now_ms).unwrap().unwrap();
        (from, disk.operations(), only_log(&run).offsets())
    };
    assert!(to - from > 20, "{from} to {to}");
    for at in from + 1..=to {
        let (disk, mut model) = (SimDisk::new(3), KeyedModel::default());
        let mut run = prepare(&disk, &mut model, passes_before);
        disk.crash_at(at);
        let cleaned = run.clean(now_ms);
        assert!(!matches!(cleaned, Ok(Some(_))) || at == to, "operation {at}: {cleaned:?}");
        drop(run);
        let disk = disk.crash(survival, at);
        check_and_clean(
            &disk,
            &model,
            offsets,
            now_ms,
            &format!("{survival:?}, operation {at} of {from}..{to}"),
        );
    }
}

#[test]
fn a_first_pass_may_be_interrupted_anywhere() {
    crash_at_every_operation(0, Survival::AnySubset);
    crash_at_every_operation(0, Survival::Nothing);
}

#[test]
fn a_later_pass_that_removes_tombstones_may_be_interrupted_anywhere() {
    crash_at_every_operation(2, Survival::AnySubset);
    crash_at_every_operation(2, Survival::Everything);
}

/// Builds a log in retained files. Compaction is enabled last, because compacted logs are never retained.
fn prepare_retained(disk: &SimDisk, model: &mut KeyedModel) -> Run {
    let spec = spec(0, &Rc::new(LogConfig { cleanup_compact: false, ..compacted() }));
    let mut run = Run::open(disk, retaining_config(), vec![spec.clone()]).unwrap();
    let (log, mut random) = (only_log(&run), Random(77));
    for _ in 0..45 {
        run.pool.run_until(run.store.wait_for_capacity());
        model.append(&log, &mut random, 12).unwrap();
        run.settle();
    }
    run.pool.run_until(run.store.flush()).unwrap();
    run.store.update_config(spec.topic_id, &Rc::new(compacted()));
    run.settle();
    run
}

#[test]
fn a_pass_over_retained_files_may_be_interrupted_anywhere() {
    for survival in [Survival::AnySubset, Survival::Nothing, Survival::Everything] {
        for at in 1.. {
            let context = format!("{survival:?}, operation {at}");
            let (disk, mut model) = (SimDisk::new(3), KeyedModel::default());
            let mut run = prepare_retained(&disk, &mut model);
            let (offsets, before) = (only_log(&run).offsets(), run.store.stats());
            assert!(before.retained_files > 0 && before.undrained_bytes > 0, "{before:?}");
            disk.crash_at(disk.operations() + at);
            let cleaned = run.clean(NOW);
            // Drained files are deleted in the background.
            run.settle();
            let (is_complete, after) = (!disk.has_stopped(), run.store.stats());
            drop(run);
            let disk = disk.crash(survival, at);
            let run = Run::open(&disk, retaining_config(), vec![spec(0, &Rc::new(compacted()))]).unwrap();
            check_and_clean_run(run, &disk, &model, offsets, NOW, &context);
            if is_complete {
                assert!(matches!(cleaned, Ok(Some(_))), "{context}: {cleaned:?}");
                assert!(after.retained_files < before.retained_files, "{context}: {after:?}");
                break;
            }
        }
    }
}

#[test]
fn recovery_of_an_interrupted_swap_may_be_interrupted_too() {
    let now_ms = NOW;
    let (disk, mut model) = (SimDisk::new(4), KeyedModel::default());
    let mut run = prepare(&disk, &mut model, 0);
    let from = disk.operations();
    run.clean(now_ms).unwrap();
    let (to, offsets) = (disk.operations(), only_log(&run).offsets());
    for at in (from + 1..=to).step_by(3 * storage::sweep::stride()) {
        for second_crash in 1..25 {
            let (disk, mut model) = (SimDisk::new(4), KeyedModel::default());
            let mut run = prepare(&disk, &mut model, 0);
            disk.crash_at(at);
            let _ = run.clean(now_ms);
            drop(run);
            let disk = disk.crash(Survival::AnySubset, at);
            disk.crash_at(disk.operations() + second_crash);
            let spec = spec(0, &Rc::new(compacted()));
            drop(Run::open(&disk, small_store_config(0, 1), vec![spec]));
            let disk = disk.crash(Survival::AnySubset, at * second_crash);
            check_and_clean(&disk, &model, offsets, now_ms, &format!("operations {at} and {second_crash}"));
        }
    }
}

/// Each run has a random workload and a random crash point.
#[test]
fn random_crashes_during_compaction_lose_nothing() {
    for seed in storage::sweep::seeds(0..40) {
        let mut random = Random(seed);
        let (mut disk, mut model) = (SimDisk::new(seed), KeyedModel::default());
        let (mut now_ms, mut acknowledged) = (NOW, Offset(0));
        for restart in 0..5 {
            let context = format!("seed {seed}, restart{restart}");
            disk.crash_at(disk.operations() + 60 + random.below(500));
            let spec = spec(0, &Rc::new(compacted()));
            if let Ok(mut run) = Run::open(&disk, small_store_config(0, 1), vec![spec]) {
                let log = only_log(&run);
                assert!(log.offsets().log_end_offset >= acknowledged, "{context}");
                model.truncate(log.offsets().log_end_offset, &log);
                'work: for _ in 0..40 {
                    for _ in 0..random.below(12) {
                        run.pool.run_until(run.store.wait_for_capacity());
                        let Ok(outcome) = model.append(&log, &mut random, 15) else { break 'work };
                        if random.below(2) == 0
                            && run.pool.run_until(run.store.durable(outcome.commit)).is_ok()
                        {
                            acknowledged = outcome.last_offset.next();
                        }
                    }
                    now_ms += random.below(600) as i64;
                    match random.below(3) {
                        0 => {
                            if let Ok(Some(report)) = run.clean(now_ms) {
                                let end = log.offsets().high_watermark;
                                let read = run.try_read_all(&log, Offset(0), 2000);
                                let Ok(bytes) = read else { break };
                                let mut durable = model.clone();
                                durable.rows.retain(|row| row.offset < end.0);
                                durable.check_clean(&rows(&bytes), report.clean_end, &context);
                            }
                        }
                        1 => drop(run.pool.run_until(run.store.flush())),
                        _ => run.settle(),
                    }
                    if !run.loop_results.borrow().is_empty() {
                        break;
                    }
                }
            }
            let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
            disk = disk.crash(survival, seed * 31 + restart);
        }
        let mut run = open_compacted(&disk, compacted());
        let log = only_log(&run);
        assert!(log.offsets().log_end_offset >= acknowledged, "seed {seed}");
        model.truncate(log.offsets().log_end_offset, &log);
        let found = run.rows(&log);
        model.check(&found, &format!("seed {seed}, final check"));
    }
}

#[test]
fn these_tests_detect_a_disk_that_lies_about_syncs() {
    let is_lost = |seed: &u64| {
        let (disk, mut model) = (SimDisk::new(3), KeyedModel::default());
        let mut run = prepare(&disk, &mut model, 0);
        let offsets = only_log(&run).offsets();
        disk.ignore_syncs();
        run.clean(NOW).unwrap().unwrap();
        drop(run);
        let disk = disk.crash(Survival::AnySubset, *seed);
        let check = || check_and_clean(&disk, &model, offsets, NOW, "lying disk");
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).is_err()
    };
    assert!((1..20).any(|seed| is_lost(&seed)));
}

#[test]
fn the_loss_of_a_new_segment_during_an_interrupted_swap_is_detected_or_harmless() {
    let mut detected = 0;
    for at in 1.. {
        let (disk, mut model) = (SimDisk::new(3), KeyedModel::default());
        let mut run = prepare(&disk, &mut model, 0);
        disk.crash_at(disk.operations() + at);
        let _ = run.clean(NOW);
        if !disk.has_stopped() {
            break;
        }
        drop(run);
        let disk = disk.crash(Survival::Everything, at);
        for path in
            disk.files().iter().filter(|path| path.extension().is_some_and(|extension| extension == "swap"))
        {
            futures::executor::block_on(storage::disk::Disk::remove(&disk, path)).unwrap();
        }
        let mut run =
            Run::open(&disk, small_store_config(0, 1), vec![spec(0, &Rc::new(compacted()))]).unwrap();
        let log = only_log(&run);
        assert_eq!(log.offsets().log_start_offset, Offset::ZERO, "operation {at}");
        match log.is_damaged() {
            true => detected += 1,
            false => model.check(&run.rows(&log), &format!("operation {at}")),
        }
    }
    assert!(detected > 0);
}

//! Tests of failed and interrupted syncs: the store must not rely on their data.

use crate::harness::*;
use futures::{FutureExt, task::noop_waker_ref};
use protocol::records::BatchOptions;
use std::{rc::Rc, task::Context};
use storage::clock::{MonotonicMs, ValidatedWallClockMs};
use storage::{
    LogConfig, Offset, PartitionSpec, StoreConfig,
    disk::{
        SimDisk,
        sim::{SimOp, Survival},
    },
};

fn settings() -> StoreConfig {
    let mut settings = small_store_config(0, 1);
    settings.group_sync_min_logs = 1_000_000;
    settings.journal.file_bytes = 1 << 20;
    settings.cache_bytes = 4 << 20;
    settings
}

fn specs(count: i32) -> Vec<PartitionSpec> {
    let config = Rc::new(LogConfig { segment_bytes: 1 << 20, ..small_log_config() });
    (0..count).map(|p| spec(p, &config)).collect()
}

/// Appends a batch durably, and returns its stored bytes.
fn append_one(run: &mut Run, spec: &PartitionSpec, value: u64) -> Vec<u8> {
    let bytes = batch(BatchOptions::default(), value, 1, 1000, NOW);
    let log = run.log(spec);
    let outcome = run.append_durably(&log, &bytes);
    stored(&bytes, outcome.base_offset)
}

/// Simulates a power failure, and returns the log's content after recovery.
fn content_after_crash(disk: &SimDisk, spec: &PartitionSpec) -> Vec<u8> {
    let disk = disk.crash(Survival::Nothing, 5);
    let mut run = Run::open(&disk, settings(), vec![spec.clone()]).unwrap();
    let log = run.log(spec);
    run.read_all(&log, Offset(0), 1 << 20)
}

fn assert_failed(run: &mut Run) {
    for second in 1..4 {
        // The tick of a failed store may return an error.
        let _ = run.pool.run_until(
            run.store.tick(MonotonicMs(NOW + 100_000 * second), ValidatedWallClockMs(NOW + 100_000 * second)),
        );
        run.settle();
    }
    assert!(
        run.loop_results.borrow().iter().any(Result::is_err),
        "the store keeps running after a failed sync"
    );
    assert!(
        run.pool.run_until(run.store.shutdown()).is_err(),
        "the store is marked clean after a failed sync"
    );
}

#[test]
fn a_failed_sync_is_fatal_even_if_other_logs_report_a_full_disk() {
    let (disk, specs) = (SimDisk::new(3), specs(8));
    let mut run = Run::open(&disk, settings(), specs.clone()).unwrap();
    let mut expected = append_one(&mut run, &specs[0], 0);
    run.pool.run_until(run.store.flush()).unwrap();
    // The first flush of the other logs runs out of space before the sync of the first log fails.
    for spec in &specs[1..] {
        append_one(&mut run, spec, 1);
    }
    expected.extend(append_one(&mut run, &specs[0], 2));
    disk.fill_up_for_writes("tmp");
    disk.fail_after(SimOp::Sync, 0);
    assert_failed(&mut run);
    drop(run);
    disk.clear_disk_full();
    assert!(content_after_crash(&disk, &specs[0]) == expected, "acknowledged data is gone");
}

#[test]
fn no_large_batch_is_acknowledged_after_data_whose_sync_has_failed() {
    let mut acknowledged = 0;
    for polls in 0..60 {
        let (disk, specs) = (SimDisk::new(7), specs(40));
        let settings = StoreConfig { large_batch_bytes: 4000, ..settings() };
        let mut run = Run::open(&disk, settings, specs.clone()).unwrap();
        let (log, large) = (run.log(&specs[0]), batch(BatchOptions::default(), 0, 1, 5000, NOW));
        let mut expected = Vec::new();
        // The segment is prepared for direct writes.
        for _ in 0..20 {
            expected.extend(stored(&large, run.append_durably(&log, &large).base_offset));
        }
        run.pool.run_until(run.store.flush()).unwrap();
        for value in 0..5 {
            expected.extend(append_one(&mut run, &specs[0], value));
        }
        // These logs keep the round running after the first one has failed.
        specs[1..].iter().for_each(|spec| drop(append_one(&mut run, spec, 0)));
        disk.set_latency(|_| Box::pin(storage::wake::yield_now()));
        disk.fail_after(SimOp::Sync, 0);
        let store = &run.store;
        let mut flush = Box::pin(store.flush().fuse());
        for _ in 0..polls {
            let _ = flush.poll_unpin(&mut Context::from_waker(noop_waker_ref()));
        }
        if let Ok(outcome) = append(&log, &large) {
            run.pool.run_until_stalled();
            if store.durable(outcome.commit).now_or_never().is_some_and(|durable| durable.is_ok()) {
                expected.extend(stored(&large, outcome.base_offset));
                acknowledged += 1;
            }
        }
        drop(flush);
        drop((run, log));
        assert!(content_after_crash(&disk, &specs[0]).starts_with(&expected), "after {polls} polls");
    }
    assert!((1..60).contains(&acknowledged), "the sync fails within the range of polls");
}

#[test]
fn a_failed_sync_during_a_truncation_is_fatal() {
    let (disk, specs) = (SimDisk::new(4), specs(1));
    let mut run = Run::open(&disk, settings(), specs.clone()).unwrap();
    let mut expected = append_one(&mut run, &specs[0], 0);
    run.pool.run_until(run.store.flush()).unwrap();
    expected.extend(append_one(&mut run, &specs[0], 1));
    disk.fail_after(SimOp::Sync, 0);
    let truncated = run.pool.run_until(run.store.truncate_to(&specs[0].id(), Offset(1)));
    assert!(truncated.is_err());
    assert_failed(&mut run);
    drop(run);
    assert!(content_after_crash(&disk, &specs[0]) == expected, "acknowledged data is gone");
}

#[test]
fn recovery_syncs_the_unsynced_segment_writes_of_a_killed_broker() {
    let (disk, specs) = (SimDisk::new(5), specs(2));
    let mut run = Run::open(&disk, settings(), specs.clone()).unwrap();
    let mut expected = Vec::new();
    for value in 0..20 {
        expected.extend(append_one(&mut run, &specs[0], value));
    }
    let synced = run.store.stats().segment_syncs;
    // No sync completes in the poll that starts it.
    disk.set_latency(|_| Box::pin(storage::wake::yield_now()));
    {
        let mut flush = Box::pin(run.store.flush());
        while run.store.stats().flushed_bytes == 0 {
            assert!(flush.poll_unpin(&mut Context::from_waker(noop_waker_ref())).is_pending());
        }
    }
    assert_eq!(run.store.stats().segment_syncs, synced);
    drop(run);
    // Only the process died, so recovery finds the unsynced data in the segment.
    let mut run = Run::open(&disk, settings(), specs.clone()).unwrap();
    append_one(&mut run, &specs[1], 20);
    run.pool.run_until(run.store.flush()).unwrap();
    append_one(&mut run, &specs[1], 21);
    drop(run);
    assert!(content_after_crash(&disk, &specs[0]) == expected, "acknowledged data is gone");
}

#[test]
fn a_journal_that_could_not_grow_resumes_when_space_is_freed() {
    let (disk, specs) = (SimDisk::new(6), specs(1));
    let small = small_store_config(0, 1);
    let mut run = Run::open(&disk, small.clone(), specs.clone()).unwrap();
    append_one(&mut run, &specs[0], 0);
    drop(run);
    let mut larger = small;
    larger.journal.file_bytes = 128 << 10;
    let mut run = Run::open(&disk, larger, specs.clone()).unwrap();
    disk.fill_up();
    run.settle();
    let log = run.log(&specs[0]);
    let mut values = 1..200;
    let mut fill = |run: &mut Run| {
        for value in &mut values {
            if append(&log, &batch(BatchOptions::default(), value, 1, 8000, NOW)).is_err() {
                return;
            }
            run.settle();
        }
        panic!("the journal is never full");
    };
    fill(&mut run);
    run.pool.run_until(run.store.flush()).unwrap();
    run.settle();
    fill(&mut run);
    disk.clear_disk_full();
    run.pool.run_until(run.store.tick(MonotonicMs(NOW + 1000), ValidatedWallClockMs(NOW + 1000))).unwrap();
    run.settle();
    append_one(&mut run, &specs[0], 1000);
}

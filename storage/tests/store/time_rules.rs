//! Tests of time-based retention, compaction and rolling, for records that are only in the journal or have no
//! timestamps.

use crate::{harness::*, keyed::*};
use protocol::records::{BatchBuilder, BatchOptions, Origin};
use std::rc::Rc;
use storage::{
    AppendContext, LeaderEpoch, LogConfig, Offset, PartitionLog, PartitionSpec, StoreConfig,
    ValidatedWallClockMs, WallClockMs,
    cleaner::CleanReport,
    disk::{SimDisk, sim::Survival},
};

/// Runs one compaction pass as the broker does, without a preceding flush.
fn clean(run: &mut Run, now_ms: i64) -> Option<CleanReport> {
    run.pool
        .run_until(run.store.clean_next(&InlineHost, &cleaner_config(), ValidatedWallClockMs(now_ms)))
        .unwrap()
}

fn put(run: &mut Run, log: &PartitionLog<SimDisk>, key: u64, value: &[u8], timestamp: i64) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(timestamp, Some(&key.to_be_bytes()), Some(value), &[]);
    run.append_durably(log, &builder.build().unwrap());
}

/// A store large enough that only retention or compaction triggers a flush.
fn open(disk: &SimDisk, specs: &[PartitionSpec]) -> Run {
    let mut config = StoreConfig { cache_bytes: 4 << 20, ..small_store_config(0, 1) };
    config.journal.file_bytes = 1 << 20;
    Run::open(disk, config, specs.to_vec()).unwrap()
}

/// The bytes flushed to segments so far.
fn flushed(run: &Run) -> u64 {
    run.store.stats().flushed_bytes
}

#[test]
fn max_compaction_lag_flushes_and_compacts_only_the_overdue_log() {
    let due = LogConfig { min_cleanable_dirty_ratio: 1.0, max_compaction_lag_ms: 5_000, ..compacted() };
    let not_due = LogConfig { max_compaction_lag_ms: 60_000, ..due.clone() };
    let specs = [spec(0, &Rc::new(due)), spec(1, &Rc::new(not_due)), spec(2, &Rc::new(small_log_config()))];
    let disk = SimDisk::new(1);
    let mut run = open(&disk, &specs);
    for spec in &specs {
        let log = run.log(spec);
        (0..3).for_each(|i| put(&mut run, &log, 1, &[i; 100], NOW));
    }
    assert_eq!(clean(&mut run, NOW + 5_000), None);
    assert_eq!(flushed(&run), 0, "nothing is due");
    let report = clean(&mut run, NOW + 5_001).unwrap();
    assert_eq!((report.partition, report.clean_end), (specs[0].id(), Offset(3)));
    let logs: Vec<_> = specs.iter().map(|spec| run.log(spec)).collect();
    assert_eq!(logs.iter().map(|log| run.rows(log).len()).collect::<Vec<_>>(), [1, 3, 3]);
    assert_eq!(flushed(&run), logs[1].size_bytes(), "only one log was flushed");
    assert_eq!(clean(&mut run, NOW + 5_001), None);

    // The journal still has the removed records, which must not reappear.
    drop((run, logs));
    let disk = disk.crash(Survival::Nothing, 2);
    let mut run = open(&disk, &specs);
    let logs: Vec<_> = specs.iter().map(|spec| run.log(spec)).collect();
    assert_eq!(logs.iter().map(|log| run.rows(log).len()).collect::<Vec<_>>(), [1, 3, 3]);
    put(&mut run, &logs[0], 1, b"more", NOW);
    assert_eq!(logs[0].offsets().high_watermark, Offset(4));
}

#[test]
fn journaled_batches_that_fill_a_segment_are_compacted_before_a_flush_round() {
    let spec = spec(0, &Rc::new(compacted()));
    let mut run = open(&SimDisk::new(2), std::slice::from_ref(&spec));
    let log = run.log(&spec);
    put(&mut run, &log, 1, &[1; 3000], NOW);
    assert_eq!((clean(&mut run, NOW), flushed(&run)), (None, 0), "the segment would still be open");
    put(&mut run, &log, 1, &[2; 3000], NOW);
    put(&mut run, &log, 1, &[3; 3000], NOW);
    assert_eq!(clean(&mut run, NOW).unwrap().clean_end, Offset(2));
}

#[test]
fn retention_by_time_applies_to_records_that_are_only_in_the_journal() {
    let config = |retention_ms| Rc::new(LogConfig { retention_ms, ..small_log_config() });
    let specs = [spec(0, &config(5_000)), spec(1, &config(60_000))];
    let disk = SimDisk::new(3);
    let mut run = open(&disk, &specs);
    for spec in &specs {
        let log = run.log(spec);
        (0..3).for_each(|i| put(&mut run, &log, i, &[1; 100], NOW));
    }
    let start = |run: &Run, n: usize| run.log(&specs[n]).offsets().log_start_offset;
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 5_000))).unwrap();
    assert_eq!((start(&run, 0), flushed(&run)), (Offset(0), 0));
    let report = run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 5_001))).unwrap();
    assert_eq!((report.deleted_segments, start(&run, 0), start(&run, 1)), (1, Offset(3), Offset(0)));
    drop(run);
    let disk = disk.crash(Survival::Nothing, 2);
    let run = open(&disk, &specs);
    assert_eq!((start(&run, 0), start(&run, 1)), (Offset(3), Offset(0)));
}

/// Appends a record without a timestamp at the time `now_ms`.
fn put_without_timestamp(run: &mut Run, log: &PartitionLog<SimDisk>, now_ms: i64) {
    let bytes = batch(BatchOptions::default(), 1, 1, 100, -1);
    let context = AppendContext {
        leader_epoch: LeaderEpoch(0),
        now_ms: WallClockMs(now_ms),
        origin: Origin::Client,
        transaction_version: 0,
    };
    let appended = log.append(&bytes, &validated(&bytes), context).unwrap();
    let durable = run.store.durable(appended.commit);
    run.pool.run_until(durable).unwrap();
}

/// The event between the appends and the retention check.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Nothing,
    Flush,
    Shutdown,
    PowerFailure,
}

#[test]
fn records_without_timestamps_expire_by_the_time_of_the_last_append() {
    let specs = [spec(0, &Rc::new(LogConfig { retention_ms: 60_000, ..small_log_config() }))];
    for event in [Event::Nothing, Event::Flush, Event::Shutdown, Event::PowerFailure] {
        let disk = SimDisk::new(4);
        disk.set_time(NOW);
        let mut run = open(&disk, &specs);
        let log = run.log(&specs[0]);
        put_without_timestamp(&mut run, &log, NOW - 50_000);
        put_without_timestamp(&mut run, &log, NOW);
        if event != Event::Nothing {
            run.pool.run_until(run.store.flush()).unwrap();
        }
        // File changes during shutdown or recovery must not count as appends.
        disk.set_time(NOW + 50_000);
        match event {
            Event::Nothing | Event::Flush => {}
            Event::Shutdown => {
                run.shutdown();
                run = open(&disk, &specs);
            }
            Event::PowerFailure => {
                drop(run);
                run = open(&disk.crash(Survival::Nothing, 1), &specs);
            }
        }
        let log = run.log(&specs[0]);
        for (now_ms, log_start) in [(NOW + 60_000, 0), (NOW + 60_001, 2)] {
            run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(now_ms))).unwrap();
            let found = log.offsets().log_start_offset;
            assert_eq!(found, Offset(log_start), "{event:?}, after {} ms", now_ms - NOW);
        }
    }
}

#[test]
fn a_segment_without_timestamps_rolls_after_segment_ms() {
    let specs = [spec(0, &Rc::new(LogConfig { segment_ms: 60_000, ..small_log_config() }))];
    let disk = SimDisk::new(5);
    let mut run = open(&disk, &specs);
    let log = run.log(&specs[0]);
    let segments = |disk: &SimDisk| {
        disk.files().iter().filter(|file| file.extension().is_some_and(|e| e == "log")).count()
    };
    for (seconds, count) in [(0, 1), (60, 1), (61, 2), (121, 2), (122, 3)] {
        put_without_timestamp(&mut run, &log, NOW + 1000 * seconds);
        if seconds != 60 {
            // The time of the flush is irrelevant: one flush may write batches of two segments.
            run.pool.run_until(run.store.flush()).unwrap();
            assert_eq!(segments(&disk), count, "after {seconds} s");
        }
    }
}

//! Tests of DeleteRecords, retention, partition deletion, timestamp lookups and low disk space.

use crate::harness::*;
use futures::FutureExt;
use protocol::records::{BatchBuilder, BatchOptions};
use std::rc::Rc;
use storage::clock::{MonotonicMs, ValidatedWallClockMs};
use storage::{
    AppendError, JournalError, LeaderEpoch, LogConfig, Offset, PartitionSpec, ReadError, StorageError,
    WakeSignal,
    disk::{SimDisk, sim::Survival},
    store::{StrayReport, TopicStatus, remove_deleted_partitions},
};

/// A store whose partition has 100 batches of about 1 KiB with timestamps `NOW`, `NOW` + 10, …, all in
/// segments.
fn filled(disk: &SimDisk, config: LogConfig) -> (Run, PartitionSpec, Vec<Vec<u8>>) {
    let spec = spec(0, &Rc::new(config));
    let mut run = Run::open(disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    let mut all = Vec::new();
    for i in 0..100 {
        let bytes = batch(BatchOptions::default(), i, 2, 500, NOW + 10 * i as i64);
        let outcome = run.append_durably(&log, &bytes);
        all.push(stored(&bytes, outcome.base_offset));
    }
    run.pool.run_until(run.store.flush()).unwrap();
    (run, spec, all)
}

#[test]
fn retention_by_size_deletes_whole_segments_from_the_front() {
    let disk = SimDisk::new(1);
    let (mut run, spec, all) = filled(&disk, LogConfig { retention_bytes: 40_000, ..small_log_config() });
    let log = run.log(&spec);
    let report = run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    assert!(report.deleted_segments > 2, "{report:?}");
    let offsets = log.offsets();
    assert!((40_000..60_000).contains(&log.size_bytes()), "{}", log.size_bytes());
    let deleted_read = run.pool.run_until(log.read(Offset(0), offsets.high_watermark, 1000, true));
    assert!(matches!(deleted_read, Err(ReadError::OffsetOutOfRange { .. })));
    let from = offsets.log_start_offset.0 as usize / 2;
    assert_eq!(run.read_all(&log, offsets.log_start_offset, 5000), all[from..].concat());

    drop(run);
    let disk = disk.crash(Survival::Nothing, 3);
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    assert_eq!(log.offsets(), offsets);
    assert_eq!(run.read_all(&log, offsets.log_start_offset, 5000), all[from..].concat());
}

#[test]
fn retention_by_time_empties_a_log_and_keeps_its_end_offset() {
    let disk = SimDisk::new(2);
    let (mut run, spec, _) = filled(&disk, LogConfig { retention_ms: 5_000, ..small_log_config() });
    let log = run.log(&spec);
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 5_000))).unwrap();
    assert_eq!(log.offsets().log_start_offset, Offset(0), "nothing is old enough");
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 1_000_000))).unwrap();
    assert_eq!((log.offsets().log_start_offset, log.size_bytes()), (Offset(200), 0));
    assert_eq!(disk.files().iter().filter(|f| f.extension().is_some_and(|e| e == "log")).count(), 1);
    for clean in [false, true] {
        match clean {
            true => run.shutdown(),
            false => drop(run),
        }
        run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        assert_eq!(log.offsets().log_end_offset, Offset(200));
    }
    let log = run.log(&spec);
    let bytes = batch(BatchOptions::default(), 1, 1, 10, NOW);
    assert_eq!(run.append_durably(&log, &bytes).base_offset, Offset(200));
}

#[test]
fn deleted_records_stay_deleted() {
    let disk = SimDisk::new(3);
    let (mut run, spec, all) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    assert_eq!(run.pool.run_until(log.delete_records(Offset(101))).unwrap(), Offset(101));
    assert_eq!(
        run.pool.run_until(log.delete_records(Offset(50))).unwrap(),
        Offset(101),
        "the log start offset never decreases"
    );
    assert!(run.pool.run_until(log.delete_records(Offset(201))).is_err());
    drop(run);
    let disk = disk.crash(Survival::Nothing, 5);
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    assert_eq!(log.offsets().log_start_offset, Offset(101));
    // The batch that holds offset 101 is returned whole; consumers skip the earlier records.
    assert_eq!(run.read_all(&log, Offset(101), 5000), all[50..].concat());
    assert_eq!(run.pool.run_until(log.delete_records(Offset(-1))).unwrap(), Offset(200));
    let report = run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    assert!(report.deleted_segments > 3);
    assert!(run.read_all(&log, Offset(200), 1000).is_empty());
}

#[test]
fn records_are_found_by_timestamp_in_segments_and_in_memory() {
    let disk = SimDisk::new(4);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    for i in 100..110 {
        run.append_durably(&log, &batch(BatchOptions::default(), i, 2, 500, NOW + 10 * i as i64));
    }
    for round in 0..2 {
        let log = run.log(&spec);
        for (target, offset, timestamp) in [
            (0, 0, 0),
            (1, 1, 1),
            (2, 2, 10),
            (505, 102, 510),
            (511, 103, 511),
            (1089, 218, 1090),
            (1091, 219, 1091),
        ] {
            let found = run.pool.run_until(log.offset_for_timestamp(NOW + target)).unwrap().unwrap();
            assert_eq!(
                (found.offset.0, found.timestamp - NOW),
                (offset, timestamp),
                "{target}, round {round}"
            );
        }
        assert_eq!(run.pool.run_until(log.offset_for_timestamp(NOW + 1092)).unwrap(), None);
        let newest = run.pool.run_until(log.max_timestamp()).unwrap().unwrap();
        assert_eq!(
            (newest.offset.0, newest.timestamp - NOW, newest.leader_epoch),
            (219, 1091, LeaderEpoch(0))
        );
        run.shutdown();
        run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    }
}

#[test]
fn a_deleted_partition_is_gone_and_a_new_one_of_the_name_begins_at_zero() {
    let disk = SimDisk::new(5);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    let signal = WakeSignal::new();
    log.subscribe(&signal);
    run.pool.run_until(run.store.delete_partition(&spec.id())).unwrap();
    assert!(signal.has_fired());
    let bytes = batch(BatchOptions::default(), 1, 1, 10, NOW);
    assert!(matches!(append(&log, &bytes), Err(AppendError::Deleted)));
    assert!(matches!(run.pool.run_until(log.read(Offset(0), Offset(1), 1, true)), Err(ReadError::Deleted)));
    assert!(!disk.files().iter().any(|f| f.starts_with("/data/topics")), "{:?}", disk.files());

    let recreated = PartitionSpec { topic_id: uuid::Uuid::from_u128(8), ..spec.clone() };
    let log = run.pool.run_until(run.store.create_partition(recreated.clone())).unwrap();
    assert_eq!(run.append_durably(&log, &bytes).base_offset, Offset(0));
    drop(run);
    let disk = disk.crash(Survival::Nothing, 5);
    let mut config = small_store_config(0, 1);
    config.topic_status =
        Rc::new(|id| if id.topic_id.as_u128() == 7 { TopicStatus::Deleted } else { TopicStatus::Live });
    let mut run = Run::open(&disk, config, vec![recreated.clone()]).unwrap();
    let log = run.log(&recreated);
    assert_eq!(run.read_all(&log, Offset(0), 100), stored(&bytes, Offset(0)));
}

#[test]
fn directories_of_deleted_topics_are_removed_and_unknown_ones_set_aside() {
    for (status, remaining) in [(TopicStatus::Deleted, 0), (TopicStatus::Unknown, 0), (TopicStatus::Live, 1)]
    {
        let disk = SimDisk::new(6);
        let (run, _, _) = filled(&disk, small_log_config());
        run.shutdown();
        let scan = |is_assigned: bool| {
            let removal =
                remove_deleted_partitions(&disk, DATA.as_ref(), move |_| is_assigned, |_, _| status);
            futures::executor::block_on(removal).unwrap()
        };
        assert_eq!(scan(true), StrayReport::default());
        let found = scan(false);
        assert_eq!(found.removed.len(), usize::from(status == TopicStatus::Deleted));
        let is_set_aside = disk.files().iter().any(|f| f.starts_with("/data/strays/1/orders-0"));
        assert_eq!(is_set_aside, status == TopicStatus::Unknown);
        let files = disk.files().iter().filter(|f| f.starts_with("/data/topics")).count();
        assert_eq!(files > 0, remaining > 0, "{status:?}");
    }
}

#[test]
fn low_space_rejects_appends_while_reads_continue() {
    let disk = SimDisk::new(7);
    let (mut run, spec, all) = filled(&disk, small_log_config());
    disk.set_free_space(1000);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    let log = run.log(&spec);
    let bytes = batch(BatchOptions::default(), 1, 1, 10, NOW);
    let error = append(&log, &bytes).unwrap_err();
    assert_eq!(error.code(), protocol::ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(run.store.writable().is_err());
    assert_eq!(run.read_all(&log, Offset(0), 5000), all.concat());
    disk.set_free_space(1 << 30);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    run.append_durably(&log, &bytes);
}

#[test]
fn a_log_may_use_the_reserve_until_it_is_needed_for_acknowledged_data() {
    let disk = SimDisk::new(7);
    let reserve_config = LogConfig { uses_reserve: true, ..small_log_config() };
    let (mut run, spec, _) = filled(&disk, reserve_config);
    let log = run.log(&spec);
    let bytes = batch(BatchOptions::default(), 1, 1, 10, NOW);
    let mut with_free_space = |bytes: u64| {
        disk.set_free_space(bytes);
        run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
        run.store.writable().is_ok()
    };
    // The reserve (`low_space_bytes`) is 1 MiB.
    assert!(!with_free_space(700 << 10), "other logs are rejected");
    append(&log, &bytes).unwrap();
    assert!(!with_free_space(500 << 10));
    let error = append(&log, &bytes).unwrap_err();
    assert_eq!(error.code(), protocol::ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(!with_free_space(700 << 10));
    append(&log, &bytes).unwrap();
}

#[test]
fn low_space_is_reported_instead_of_the_sequence_gap_that_it_causes() {
    let disk = SimDisk::new(7);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    let batch_at = |base_sequence| {
        let producer =
            BatchOptions { producer_id: 1, producer_epoch: 0, base_sequence, ..Default::default() };
        batch(producer, 1, 1, 10, NOW)
    };
    run.append_durably(&log, &batch_at(0));
    disk.set_free_space(1000);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    for sequence in [1, 2] {
        let error = append(&log, &batch_at(sequence)).unwrap_err();
        assert_eq!(error.code(), protocol::ErrorCode::KAFKA_STORAGE_ERROR, "{sequence}");
    }
    assert!(append(&log, &batch_at(0)).unwrap().duplicate, "a duplicate needs no space");
    disk.set_free_space(1 << 30);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    let error = append(&log, &batch_at(2)).unwrap_err();
    assert_eq!(error.code(), protocol::ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    run.append_durably(&log, &batch_at(1));
}

#[test]
fn after_a_full_disk_appends_are_rejected_until_a_flush_succeeds_despite_reported_free_space() {
    let disk = SimDisk::new(7);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    let bytes = batch(BatchOptions::default(), 1, 1, 1000, NOW);
    disk.fill_up();
    for _ in 0..10_000 {
        run.settle();
        if run.store.writable().is_err() {
            break;
        }
        // The journal fills up once the flusher runs out of space.
        let _ = append(&log, &bytes);
    }
    for _ in 0..3 {
        run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
        run.settle();
        assert!(run.store.writable().is_err());
    }
    disk.clear_disk_full();
    for _ in 0..2 {
        run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
        run.settle();
    }
    run.append_durably(&log, &bytes);
}

#[test]
fn deleting_a_partition_waits_for_journal_space() {
    let disk = SimDisk::new(5);
    let config = Rc::new(small_log_config());
    let specs = [spec(0, &config), spec(1, &config)];
    let mut run = Run::open(&disk, small_store_config(0, 1), specs.to_vec()).unwrap();
    let log = run.log(&specs[0]);
    // The flusher does not run during these appends, so the journal fills up.
    let error =
        (0..100).find_map(|value| append(&log, &batch(BatchOptions::default(), value, 1, 8000, NOW)).err());
    assert!(
        matches!(error, Some(AppendError::NotWritable(StorageError::Journal(JournalError::Full)))),
        "{error:?}"
    );
    run.pool.run_until(run.store.delete_partition(&specs[1].id())).unwrap();
    assert_eq!(run.store.partitions(), [specs[0].id()]);
    run.shutdown();
    let run = Run::open(&disk, small_store_config(0, 1), vec![specs[0].clone()]).unwrap();
    assert_eq!(run.store.partitions(), [specs[0].id()]);
}

#[test]
fn data_written_before_the_disk_filled_up_is_synced_even_if_the_next_round_is_smaller() {
    let disk = SimDisk::new(7);
    let config = Rc::new(LogConfig { segment_bytes: 64 << 20, ..small_log_config() });
    let specs: Vec<_> = (0..40).map(|p| spec(p, &config)).collect();
    let mut settings = small_store_config(0, 1);
    settings.group_sync_min_logs = 1_000_000;
    settings.large_batch_bytes = 1 << 30;
    settings.cache_bytes = 256 << 20;
    settings.idle_flush_ms = 1000;
    settings.journal.file_bytes = 1 << 20;
    settings.journal.max_files = 64;
    settings.journal.initial_files = 20;
    settings.journal.max_commit_bytes = 64 << 10;
    let mut run = Run::open(&disk, settings.clone(), specs.clone()).unwrap();
    let log = run.log(&specs[0]);
    let mut expected = Vec::new();
    for value in 0..100 {
        let bytes = batch(BatchOptions::default(), value, 1, 50_000, NOW);
        let outcome = run.append_durably(&log, &bytes);
        expected.extend(stored(&bytes, outcome.base_offset));
    }
    for spec in &specs[1..] {
        let other = run.log(spec);
        run.append_durably(&other, &batch(BatchOptions::default(), 0, 1, 10, NOW));
    }
    // The first 4 MiB of a segment need no preallocation.
    disk.fill_up();
    let mut ticks = 0;
    let mut tick = |run: &mut Run| {
        ticks += 1;
        run.pool
            .run_until(
                run.store.tick(MonotonicMs(NOW + 2000 * ticks), ValidatedWallClockMs(NOW + 2000 * ticks)),
            )
            .unwrap();
        run.settle();
    };
    tick(&mut run);
    assert!(run.store.writable().is_err() && run.store.stats().flushed_bytes > 3 << 20);
    // With fewer dirty logs, the next round covers fewer commits.
    for spec in &specs[1..] {
        run.pool.run_until(run.store.delete_partition(&spec.id())).unwrap();
    }
    let rounds = run.store.stats().flush_rounds;
    (0..6).for_each(|_| tick(&mut run));
    assert!(run.store.stats().flush_rounds > rounds, "commits that need no more space are released");
    drop((run, log));
    let disk = disk.crash(Survival::Nothing, 5);
    disk.clear_disk_full();
    let mut run = Run::open(&disk, settings, specs[..1].to_vec()).unwrap();
    let log = run.log(&specs[0]);
    assert!(run.read_all(&log, Offset(0), 1 << 20) == expected, "acknowledged data is gone");
}

#[test]
fn free_space_is_measured_between_ticks_under_load() {
    let disk = SimDisk::new(7);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    disk.set_free_space(2 << 20);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    disk.set_free_space(1000);
    let (bytes, mut appended) = (batch(BatchOptions::default(), 1, 1, 4000, NOW), 0);
    while run.store.writable().is_ok() {
        run.append_durably(&log, &bytes);
        appended += bytes.len();
        assert!(appended <= 512 << 10, "appends stop before half of the reserve is used");
    }
}

#[test]
fn unflushed_records_count_as_used_space() {
    let disk = SimDisk::new(7);
    let spec = spec(0, &Rc::new(small_log_config()));
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    run.append_durably(&log, &batch(BatchOptions::default(), 1, 1, 4000, NOW));
    disk.set_free_space((1 << 20) + 1000);
    run.pool.run_until(run.store.tick(MonotonicMs(NOW), ValidatedWallClockMs(NOW))).unwrap();
    assert!(run.store.writable().is_err());
}

#[test]
fn a_partition_can_be_deleted_on_a_full_disk() {
    let disk = SimDisk::new(7);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    disk.fill_up();
    run.pool.run_until(run.store.delete_partition(&spec.id())).unwrap();
    assert!(!disk.files().iter().any(|file| file.starts_with("/data/topics")));
}

#[test]
fn a_repeated_deletion_returns_only_when_the_log_start_offset_is_durable() {
    let disk = SimDisk::new(1);
    let (mut run, spec, _) = filled(&disk, small_log_config());
    let log = run.log(&spec);
    for _ in 0..2 {
        assert!(log.delete_records(Offset(101)).now_or_never().is_none(), "the journal has not run");
    }
    assert_eq!(run.pool.run_until(log.delete_records(Offset(50))).unwrap(), Offset(101));
    let disk = disk.crash(Survival::Nothing, 1);
    let run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    assert_eq!(run.log(&spec).offsets().log_start_offset, Offset(101));
}

#[test]
fn the_max_timestamp_ignores_deleted_records() {
    for is_flushed in [false, true] {
        let spec = spec(0, &Rc::new(small_log_config()));
        let mut run = Run::open(&SimDisk::new(1), small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        for timestamps in [[9, 1, 7], [2, 5, 3]] {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for timestamp in timestamps {
                builder.append(NOW + timestamp, None, Some(b"value"), &[]);
            }
            run.append_durably(&log, &builder.build().unwrap());
        }
        if is_flushed {
            run.pool.run_until(run.store.flush()).unwrap();
        }
        for (start, expected) in [(0, Some(0)), (1, Some(2)), (3, Some(4)), (5, Some(5)), (6, None)] {
            run.pool.run_until(log.delete_records(Offset(start))).unwrap();
            let found = run.pool.run_until(log.max_timestamp()).unwrap();
            assert_eq!(found.map(|found| found.offset.0), expected, "from {start}, flushed: {is_flushed}");
        }
    }
}

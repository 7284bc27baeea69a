//! Tests of a log's transaction state, including a comparison with a naive model that scans all batches.

use crate::harness::*;
use protocol::records::{
    BatchOptions, BatchView, CheckedBatch, EndTxnMarker, Origin, ValidationLimits, end_txn_marker, validate,
};
use std::{collections::BTreeMap, ops::Range, rc::Rc};
use storage::{
    ActiveProducer, AppendError, AppendOutcome, LogConfig, Offset, OpenTransaction, PartitionLog,
    PartitionSpec, ProducerId, StoreConfig,
    clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs},
    data_dir::FormatVersion,
    disk::{Disk, SimDisk, sim::Survival},
    journal::Durability,
    partition::{RecordSource, RepairFetch},
    store::HighWatermarkMode,
};

// ---- helpers

/// Transaction versions: in version 1 all transactions of a producer share an epoch, and in version 2 each
/// has its own.
const TXN_V1: i16 = 1;
const TXN_V2: i16 = 2;

fn data(producer_id: i64, producer_epoch: i16, base_sequence: i32, is_transactional: bool) -> BatchOptions {
    BatchOptions { producer_id, producer_epoch, base_sequence, is_transactional, ..BatchOptions::default() }
}

fn marker(producer_id: i64, producer_epoch: i16, committed: bool, coordinator_epoch: i32) -> Vec<u8> {
    end_txn_marker(producer_id, producer_epoch, EndTxnMarker { committed, coordinator_epoch }, NOW).to_vec()
}

fn append_as(
    log: &PartitionLog<SimDisk>,
    bytes: &[u8],
    origin: Origin,
    version: i16,
) -> Result<AppendOutcome, AppendError> {
    let limits = ValidationLimits { origin, ..ValidationLimits::default() };
    log.append(bytes, &validate(bytes, &limits, NOW).unwrap(), context(origin, version))
}

/// Appends a client batch with `records` records.
fn produce(
    log: &PartitionLog<SimDisk>,
    options: BatchOptions,
    records: usize,
) -> Result<AppendOutcome, AppendError> {
    append_as(log, &batch(options, 0, records, 60, NOW), Origin::Client, TXN_V2)
}

fn end_txn(
    log: &PartitionLog<SimDisk>,
    (producer, epoch): (i64, i16),
    committed: bool,
    coordinator_epoch: i32,
    version: i16,
) -> Result<AppendOutcome, AppendError> {
    append_as(log, &marker(producer, epoch, committed, coordinator_epoch), Origin::Coordinator, version)
}

fn replicated(config: LogConfig) -> PartitionSpec {
    PartitionSpec { high_watermark_mode: HighWatermarkMode::Replicated, ..spec(0, &Rc::new(config)) }
}

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 2 << 10, ..small_log_config() }
}

fn open(disk: &SimDisk, spec: &PartitionSpec) -> (Run, PartitionLog<SimDisk>) {
    let run = Run::open(disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(spec);
    assert_eq!(log.offline_reason(), None);
    (run, log)
}

fn all_durable(run: &mut Run) {
    run.pool.run_until(run.store.all_durable()).unwrap();
    run.settle();
}

fn last_stable_offset(log: &PartitionLog<SimDisk>) -> i64 {
    log.offsets().last_stable_offset.0
}

fn producer(log: &PartitionLog<SimDisk>, id: i64) -> Option<ActiveProducer> {
    log.producers().into_iter().find(|state| state.producer_id.0 == id)
}

// ---- append validation

#[test]
fn a_transaction_holds_the_last_stable_offset_until_its_marker_is_committed() {
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk, &replicated(small_log_config()));
    produce(&log, BatchOptions::default(), 2).unwrap();
    let first = produce(&log, data(7, 0, 0, true), 3).unwrap();
    produce(&log, data(7, 0, 3, true), 1).unwrap();
    let started = OpenTransaction { producer_epoch: 0, start: first.base_offset };
    assert_eq!(log.open_transaction(ProducerId(7)), Some(started));
    assert_eq!(log.open_transaction(ProducerId(8)), None);
    all_durable(&mut run);
    log.advance_high_watermark(Offset(6));
    assert_eq!(last_stable_offset(&log), 2);
    let unstable = |run: &Run| {
        let reported = run.store.unstable_partitions().into_iter();
        reported
            .map(|partition| (partition.open_since_ms, partition.last_stable_offset_lag))
            .collect::<Vec<_>>()
    };
    assert_eq!(unstable(&run), [(Some(NOW), 4)]);
    let marker = end_txn(&log, (7, 1), true, 0, TXN_V2).unwrap();
    assert_eq!((marker.base_offset, marker.last_offset), (Offset(6), Offset(6)), "a marker takes one offset");
    produce(&log, BatchOptions::default(), 1).unwrap();
    all_durable(&mut run);
    assert_eq!(log.open_transaction(ProducerId(7)), None);
    assert_eq!(last_stable_offset(&log), 2, "the marker may still be truncated");
    assert_eq!(unstable(&run), [(None, 4)]);
    log.advance_high_watermark(Offset(7));
    assert_eq!((last_stable_offset(&log), unstable(&run)), (7, vec![]));
    let state = producer(&log, 7).unwrap();
    let fields = (state.producer_epoch, state.last_sequence, state.last_offset.0, state.coordinator_epoch);
    assert_eq!(fields, (1, -1, 6, Some(0)));
}

#[test]
fn a_transaction_whose_records_are_all_deleted_holds_nothing_back_until_it_continues() {
    let (disk, spec) = (SimDisk::new(1), spec(0, &Rc::new(small_log_config())));
    let (mut run, log) = open(&disk, &spec);
    produce(&log, data(7, 0, 0, true), 2).unwrap();
    produce(&log, BatchOptions::default(), 2).unwrap();
    all_durable(&mut run);
    run.pool.run_until(log.delete_records(Offset(1))).unwrap();
    assert_eq!(last_stable_offset(&log), 1);
    run.pool.run_until(log.delete_records(Offset(2))).unwrap();
    assert_eq!((log.open_transaction(ProducerId(7)), last_stable_offset(&log)), (None, 4));
    let (mut run, log) = open(&disk.crash(Survival::Everything, 0), &spec);
    assert_eq!((log.open_transaction(ProducerId(7)), last_stable_offset(&log)), (None, 4));

    assert!(produce(&log, data(7, 0, 0, true), 2).unwrap().duplicate);
    produce(&log, data(7, 0, 2, true), 1).unwrap();
    all_durable(&mut run);
    assert_eq!(last_stable_offset(&log), 4);
    end_txn(&log, (7, 1), false, 3, TXN_V2).unwrap();
    all_durable(&mut run);
    assert_eq!(last_stable_offset(&log), 6);
}

#[test]
fn a_deleted_transaction_lacks_its_marker_even_after_a_restart() {
    let (disk, spec) = (SimDisk::new(1), spec(0, &Rc::new(small_log_config())));
    let (mut run, log) = open(&disk, &spec);
    // 6 is only idempotent, 7 is in its first transaction, 8 has ended one, and 9 is in its second.
    for (producer, is_transactional) in [(6, false), (7, true), (8, true), (9, true)] {
        produce(&log, data(producer, 0, 0, is_transactional), 1).unwrap();
    }
    for producer in [8, 9] {
        end_txn(&log, (producer, 0), true, 3, TXN_V1).unwrap();
    }
    produce(&log, data(9, 0, 1, true), 1).unwrap();
    all_durable(&mut run);
    let unended = |log: &PartitionLog<SimDisk>| -> Vec<_> {
        log.producers_without_marker().iter().map(|producer| producer.producer_id.0).collect()
    };
    assert_eq!(unended(&log), [7, 9]);
    run.pool.run_until(log.delete_records(Offset(7))).unwrap();
    assert_eq!((unended(&log), last_stable_offset(&log)), (vec![7, 9], 7));
    let disk = disk.crash(Survival::Everything, 0);
    let (run, log) = open(&disk, &spec);
    assert_eq!(unended(&log), [7, 9]);

    drop(log);
    run.shutdown();
    let (_run, log) = open(&disk, &spec);
    assert_eq!(unended(&log), [7, 9]);
    end_txn(&log, (7, 0), false, 0, TXN_V1).unwrap();
    assert_eq!(unended(&log), [9]);
}

#[test]
fn a_non_transactional_batch_during_a_transaction_is_rejected_and_a_duplicate_is_not() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    produce(&log, data(7, 0, 0, true), 2).unwrap();
    let error = produce(&log, data(7, 0, 2, false), 1).unwrap_err();
    assert!(matches!(error, AppendError::InvalidTransactionState { producer_id: ProducerId(7) }), "{error}");
    assert_eq!(error.code(), protocol::ErrorCode::INVALID_TXN_STATE);
    let retry = produce(&log, data(7, 0, 0, true), 2).unwrap();
    assert!(retry.duplicate && retry.base_offset == Offset(0));
    produce(&log, data(8, 0, 0, false), 1).unwrap();
    end_txn(&log, (7, 0), false, 0, TXN_V1).unwrap();
    produce(&log, data(7, 0, 2, false), 1).unwrap();
}

#[test]
fn a_batch_with_the_sequence_of_an_ended_transaction_is_no_duplicate() {
    let (_run, log) = open(&SimDisk::new(1), &replicated(small_log_config()));
    let send = |sequence| produce(&log, data(7, 0, sequence, true), 2);
    send(0).unwrap();
    end_txn(&log, (7, 0), false, 0, TXN_V1).unwrap();
    for (sequence, count) in [(0, 2), (0, 1), (0, 3), (1, 2)] {
        let reused = produce(&log, data(7, 0, sequence, true), count).unwrap_err();
        assert_eq!(reused.code(), protocol::ErrorCode::UNKNOWN_PRODUCER_ID, "{sequence}, {count}");
    }
    assert!(matches!(send(3), Err(AppendError::OutOfOrderSequence { expected: 2, .. })));
    send(2).unwrap();
    assert!(matches!(send(0), Err(AppendError::ReusedSequence { sequence: 0, .. })));
    assert!(matches!(send(3), Err(AppendError::OutOfOrderSequence { expected: 4, .. })));
    assert!(send(2).unwrap().duplicate);
}

#[test]
fn a_deletion_does_not_make_the_sequence_of_an_ended_transaction_a_duplicate() {
    let (mut run, log) = open(&SimDisk::new(1), &spec(0, &Rc::new(small_log_config())));
    let send = |sequence| produce(&log, data(7, 0, sequence, true), 1);
    send(0).unwrap();
    end_txn(&log, (7, 0), false, 0, TXN_V1).unwrap();
    send(1).unwrap();
    all_durable(&mut run);
    run.pool.run_until(log.delete_records(Offset(3))).unwrap();
    assert_eq!(log.open_transaction(ProducerId(7)), None);
    assert!(matches!(send(0), Err(AppendError::ReusedSequence { sequence: 0, .. })));
    assert!(send(1).unwrap().duplicate);
}

#[test]
fn a_log_that_is_being_restored_returns_a_leader_error() {
    let (_run, log) = open(&SimDisk::new(1), &replicated(small_log_config()));
    log.set_restoring(true);
    let not_leader = protocol::ErrorCode::NOT_LEADER_OR_FOLLOWER;
    assert_eq!(produce(&log, data(7, 0, 0, true), 1).unwrap_err().code(), not_leader);
    assert_eq!(log.check_readable().unwrap_err().code(), not_leader);
    log.set_restoring(false);
    produce(&log, data(7, 0, 0, true), 1).unwrap();
}

#[test]
fn in_transaction_version_2_duplicate_markers_are_ignored_and_late_ones_rejected() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    produce(&log, data(7, 3, 0, true), 2).unwrap();
    let stale = end_txn(&log, (7, 3), true, 5, TXN_V2).unwrap_err();
    assert!(matches!(stale, AppendError::InvalidProducerEpoch { received: 3, current: 3, .. }), "{stale}");
    let first = end_txn(&log, (7, 4), true, 5, TXN_V2).unwrap();
    let log_end = log.offsets().log_end_offset;
    for _ in 0..2 {
        let repeated = end_txn(&log, (7, 4), true, 5, TXN_V2).unwrap();
        assert!(repeated.duplicate && repeated.last_offset == first.last_offset);
    }
    assert_eq!(log.offsets().log_end_offset, log_end, "nothing was appended");
    // The previous transaction's marker must not end the next transaction.
    produce(&log, data(7, 4, 0, true), 1).unwrap();
    for epoch in [3, 4] {
        let late = end_txn(&log, (7, epoch), false, 5, TXN_V2).unwrap_err();
        assert_eq!(late.code(), protocol::ErrorCode::INVALID_PRODUCER_EPOCH);
    }
    let late = produce(&log, data(7, 3, 2, true), 1).unwrap_err();
    assert!(matches!(late, AppendError::InvalidProducerEpoch { received: 3, current: 4, .. }), "{late}");
}

#[test]
fn in_transaction_version_1_markers_and_sequences_continue_in_the_same_epoch() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    for round in 0..3 {
        produce(&log, data(7, 3, round * 2, true), 2).unwrap();
        end_txn(&log, (7, 3), round != 1, 5, TXN_V1).unwrap();
    }
    let old_epoch = end_txn(&log, (7, 2), true, 5, TXN_V1).unwrap_err();
    assert!(
        matches!(old_epoch, AppendError::InvalidProducerEpoch { received: 2, current: 3, .. }),
        "{old_epoch}"
    );
}

#[test]
fn a_marker_from_an_old_coordinator_epoch_is_fenced() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    end_txn(&log, (7, 1), true, 5, TXN_V2).unwrap();
    produce(&log, data(7, 1, 0, true), 1).unwrap();
    for version in [TXN_V1, TXN_V2] {
        let fenced = end_txn(&log, (7, 2), false, 4, version).unwrap_err();
        assert!(matches!(fenced, AppendError::CoordinatorFenced { received: 4, current: 5, .. }), "{fenced}");
        assert_eq!(fenced.code(), protocol::ErrorCode::TRANSACTION_COORDINATOR_FENCED);
    }
    end_txn(&log, (7, 2), false, 6, TXN_V2).unwrap();
}

#[test]
fn a_marker_without_a_transaction_fences_late_batches() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    assert!(!end_txn(&log, (7, 4), false, 0, TXN_V2).unwrap().duplicate);
    let late = produce(&log, data(7, 3, 0, true), 1).unwrap_err();
    assert_eq!(late.code(), protocol::ErrorCode::INVALID_PRODUCER_EPOCH);
    let out_of_order = produce(&log, data(7, 4, 2, true), 1).unwrap_err();
    assert!(
        matches!(out_of_order, AppendError::OutOfOrderSequence { got: 2, expected: 0, .. }),
        "{out_of_order}"
    );
    produce(&log, data(7, 4, 0, true), 1).unwrap();
    // For an unknown producer, the first batch of a transaction must have sequence number 0, except in
    // transaction version 1.
    let out_of_order = produce(&log, data(8, 0, 2, true), 1).unwrap_err();
    assert!(
        matches!(out_of_order, AppendError::OutOfOrderSequence { got: 2, expected: 0, .. }),
        "{out_of_order}"
    );
    append_as(&log, &batch(data(8, 0, 2, true), 0, 1, 60, NOW), Origin::Client, TXN_V1).unwrap();
}

#[test]
fn coordinator_batches_without_a_sequence_belong_to_transactions() {
    let disk = SimDisk::new(1);
    let (_run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    let offsets = |epoch| batch(data(7, epoch, -1, true), 0, 1, 60, NOW);
    for _ in 0..2 {
        append_as(&log, &offsets(1), Origin::Coordinator, TXN_V2).unwrap();
    }
    assert_eq!(log.open_transaction(ProducerId(7)).unwrap().start, Offset(0));
    end_txn(&log, (7, 2), true, 0, TXN_V2).unwrap();
    let late = append_as(&log, &offsets(1), Origin::Coordinator, TXN_V2).unwrap_err();
    assert!(matches!(late, AppendError::InvalidProducerEpoch { received: 1, current: 2, .. }), "{late}");
}

#[test]
fn markers_survive_a_power_failure_whatever_the_durability() {
    let mut config = small_store_config(0, 1);
    config.durability = Durability::Write;
    let disk = SimDisk::new(1);
    let spec = spec(0, &Rc::new(small_log_config()));
    let mut run = Run::open(&disk, config.clone(), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    all_durable(&mut run);
    end_txn(&log, (7, 1), true, 0, TXN_V2).unwrap();
    all_durable(&mut run);
    produce(&log, BatchOptions::default(), 1).unwrap();
    all_durable(&mut run);
    drop(run);
    let run = Run::open(&disk.crash(Survival::Nothing, 1), config, vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    assert_eq!(log.offsets().log_end_offset, Offset(2), "the batch after the marker was not synced");
    assert_eq!((log.open_transaction(ProducerId(7)), last_stable_offset(&log)), (None, 2));
}

#[test]
fn a_producer_with_an_open_transaction_does_not_expire() {
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk, &spec(0, &Rc::new(small_log_config())));
    run.store.set_producer_expiration(100);
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    produce(&log, data(8, 0, 0, false), 1).unwrap();
    all_durable(&mut run);
    let mut producers_at = |ms: i64| {
        let wall_clock = ValidatedWallClockMs(NOW);
        run.pool.run_until(run.store.tick(MonotonicMs(NOW + ms), wall_clock)).unwrap();
        run.pool.run_until(run.store.enforce_retention(wall_clock)).unwrap();
        log.producers().iter().map(|state| state.producer_id.0).collect::<Vec<_>>()
    };
    assert_eq!(producers_at(0), [7, 8]);
    assert_eq!(producers_at(1_000), [7]);
    end_txn(&log, (7, 1), true, 0, TXN_V2).unwrap();
    assert_eq!(producers_at(1_001), [7], "its idle time begins with the marker");
    assert_eq!(producers_at(2_000), []);
}

#[test]
fn retention_may_pass_an_open_transaction() {
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk, &spec(0, &Rc::new(small_segments())));
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    for _ in 0..9 {
        produce(&log, BatchOptions::default(), 10).unwrap();
        all_durable(&mut run);
    }
    produce(&log, data(7, 0, 1, true), 1).unwrap();
    all_durable(&mut run);
    assert_eq!(last_stable_offset(&log), 0);
    run.pool.run_until(log.delete_records(Offset(60))).unwrap();
    assert_eq!(last_stable_offset(&log), 60);
    run.pool.run_until(run.store.flush()).unwrap();
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    assert!(log.first_batch_offset() > Offset(0));
    drop(run);
    let (mut run, log) = open(&disk, &spec(0, &Rc::new(small_segments())));
    assert_eq!(log.open_transaction(ProducerId(7)).unwrap().start, Offset(60));
    end_txn(&log, (7, 1), false, 0, TXN_V2).unwrap();
    all_durable(&mut run);
    assert_eq!(last_stable_offset(&log), 93);
}

#[test]
fn truncating_a_marker_reopens_its_transaction() {
    for (is_flushed, high_watermark) in [(false, 0), (true, 0), (false, 5), (true, 5)] {
        let disk = SimDisk::new(1);
        let spec = replicated(small_log_config());
        let (mut run, log) = open(&disk, &spec);
        produce(&log, data(7, 0, 0, true), 3).unwrap();
        let before_marker = producer(&log, 7);
        end_txn(&log, (7, 1), true, 3, TXN_V2).unwrap();
        produce(&log, data(7, 1, 0, true), 1).unwrap();
        all_durable(&mut run);
        if is_flushed {
            run.pool.run_until(run.store.flush()).unwrap();
        }
        log.advance_high_watermark(Offset(high_watermark));
        run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(4))).unwrap();
        assert_eq!(log.open_transaction(ProducerId(7)), None, "the second transaction is gone");
        run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(3))).unwrap();
        for _ in 0..2 {
            let log = run.log(&spec);
            assert_eq!(producer(&log, 7), before_marker, "{is_flushed} {high_watermark}");
            log.advance_high_watermark(Offset(3));
            assert_eq!(last_stable_offset(&log), 0);
            drop(run);
            run = open(&disk, &spec).0;
        }
        let log = run.log(&spec);
        run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(0))).unwrap();
        assert_eq!((producer(&log, 7), last_stable_offset(&log)), (None, 0));
    }
}

/// Transactions of ten records each, every second one aborted, over several segments.
fn fill_with_aborted(run: &mut Run, log: &PartitionLog<SimDisk>, count: i16) {
    for epoch in 0..count {
        run.pool.run_until(run.store.wait_for_capacity());
        produce(log, data(7, epoch, 0, true), 10).unwrap();
        end_txn(log, (7, epoch + 1), epoch % 2 == 0, 0, TXN_V2).unwrap();
        all_durable(run);
    }
}

fn read_until(next_offset: i64) -> storage::ReadOutcome {
    storage::ReadOutcome { next_offset: Offset(next_offset), ..Default::default() }
}

fn aborted_offsets(run: &mut Run, log: &PartitionLog<SimDisk>, from: i64, next: i64) -> Vec<i64> {
    let reported = run.pool.run_until(log.aborted_transactions(Offset(from), &mut read_until(next))).unwrap();
    reported.iter().map(|aborted| aborted.first_offset.0).collect()
}

fn indexes(disk: &SimDisk) -> Vec<std::path::PathBuf> {
    disk.files().into_iter().filter(|file| file.extension().is_some_and(|e| e == "txnindex")).collect()
}

#[test]
fn damage_is_detected_in_an_index_that_was_written_after_the_last_checkpoint() {
    let spec = spec(0, &Rc::new(small_segments()));
    let prepare = |disk: &SimDisk| {
        let (mut run, log) = open(disk, &spec);
        fill_with_aborted(&mut run, &log, 20);
        run
    };
    let disk = SimDisk::new(1);
    let (mut run, from) = (prepare(&disk), disk.operations());
    run.pool.run_until(run.store.flush()).unwrap();
    for at in from + 1..=disk.operations() {
        let disk = SimDisk::new(1);
        let mut run = prepare(&disk);
        disk.crash_at(at);
        drop(run.pool.run_until(run.store.flush()));
        drop(run);
        let disk = disk.crash(Survival::Everything, at);
        open(&disk, &spec).0.shutdown();
        // The last byte of the first entry's producer id.
        indexes(&disk).iter().for_each(|index| disk.corrupt(index, 9, 8));
        let (mut run, log) = open(&disk, &spec);
        let aborted = run.pool.run_until(log.aborted_transactions(Offset(0), &mut read_until(220))).unwrap();
        let producers = Vec::from_iter(aborted.iter().map(|aborted| aborted.producer_id.0));
        assert_eq!(producers, [7; 10], "operation {at}");
    }
}

#[test]
fn the_scrub_adds_a_checksum_to_an_index_of_format_1() {
    let (disk, spec) = (SimDisk::new(1), spec(0, &Rc::new(small_segments())));
    let config = StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) };
    let mut run = Run::open(&disk, config.clone(), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    fill_with_aborted(&mut run, &log, 20);
    run.shutdown();
    let mut run = Run::open(&disk, config, vec![spec.clone()]).unwrap();
    run.pool.run_until(run.store.set_format_version(FormatVersion::V2)).unwrap();
    let log = run.log(&spec);
    crate::repair::scrub(&mut run, &log);
    run.shutdown();
    indexes(&disk).iter().for_each(|index| disk.corrupt(index, 9, 8));
    let (mut run, log) = open(&disk, &spec);
    let aborted = run.pool.run_until(log.aborted_transactions(Offset(0), &mut read_until(220))).unwrap();
    assert_eq!(Vec::from_iter(aborted.iter().map(|aborted| aborted.producer_id.0)), [7; 10]);
}

#[test]
fn closed_segments_index_aborted_transactions_and_damaged_indexes_are_rebuilt() {
    let disk = SimDisk::new(1);
    let spec = spec(0, &Rc::new(small_segments()));
    let (mut run, mut log) = open(&disk, &spec);
    fill_with_aborted(&mut run, &log, 20);
    let all: Vec<_> = (0..10).map(|n| 11 + 22 * n).collect();
    assert_eq!(aborted_offsets(&mut run, &log, 0, 220), all);
    run.pool.run_until(run.store.flush()).unwrap();
    let files = indexes(&disk);
    assert!(files.len() > 2, "{files:?}");
    for damage in 0..4 {
        assert_eq!(aborted_offsets(&mut run, &log, 0, 220), all, "{damage}");
        assert_eq!(
            (aborted_offsets(&mut run, &log, 22, 33), aborted_offsets(&mut run, &log, 22, 34)),
            (vec![], vec![33])
        );
        drop(log);
        match damage {
            0 => drop(run),
            _ => run.shutdown(),
        }
        match damage {
            1 => disk.corrupt(&files[1], 20, 1),
            2 => disk.corrupt(&files[2], 1, 1),
            _ => {}
        }
        (run, log) = open(&disk, &spec);
    }
    // Retention deletes the transaction indexes with their segments.
    run.pool.run_until(log.delete_records(Offset(220))).unwrap();
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    assert_eq!(indexes(&disk).len(), 0);
    // A reader that fetched this range earlier must get an error, or it would treat all records as committed.
    run.pool.run_until(log.aborted_transactions(Offset(0), &mut read_until(22))).unwrap_err();
}

#[test]
fn a_log_with_a_missing_index_is_stashed_and_restored_with_its_aborted_transactions() {
    let (disk, spec) = (SimDisk::new(1), replicated(small_segments()));
    let (mut run, log) = open(&disk, &spec);
    fill_with_aborted(&mut run, &log, 20);
    drop(log);
    run.shutdown();
    futures::executor::block_on(disk.remove(&indexes(&disk)[0])).unwrap();
    let (mut run, log) = open(&disk, &spec);
    run.pool.run_until(log.create_stash(spec.leader_epoch)).unwrap();
    run.pool.run_until(run.store.truncate_to(&spec.id(), Offset::ZERO)).unwrap();
    run.pool.run_until(run.store.restore_stash(&spec.id())).unwrap();
    let all: Vec<_> = (0..10).map(|n| 11 + 22 * n).collect();
    assert_eq!(aborted_offsets(&mut run, &log, 0, 220), all);
}

#[test]
fn a_log_that_has_no_directory_yet_has_no_stash_to_discard() {
    let (disk, spec) = (SimDisk::new(1), replicated(small_segments()));
    let (mut run, log) = open(&disk, &spec);
    run.pool.run_until(log.discard_stash()).unwrap();
}

struct EmptyPeer;

impl RecordSource for EmptyPeer {
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch {
        RepairFetch::Unavailable { until: offsets.end }
    }
    async fn fetch_from_leader(&self, _: Range<Offset>) -> Option<RepairFetch> {
        None
    }
}

#[test]
fn a_truncation_reopens_no_transaction_whose_records_are_all_deleted() {
    for (leader_start, is_reopened) in [(2, true), (3, false)] {
        let (mut run, log) = open(&SimDisk::new(1), &replicated(small_log_config()));
        produce(&log, data(7, 0, 0, true), 3).unwrap();
        produce(&log, BatchOptions::default(), 1).unwrap();
        end_txn(&log, (7, 1), true, 3, TXN_V2).unwrap();
        all_durable(&mut run);
        log.advance_high_watermark(Offset(5));
        log.advance_log_start(Offset(leader_start)).unwrap();
        run.pool.run_until(run.store.truncate_to(&log.id(), Offset(4))).unwrap();
        assert_eq!(log.open_transaction(ProducerId(7)).is_some(), is_reopened);
        assert_eq!(last_stable_offset(&log), if is_reopened { 2 } else { 4 });
    }
}

/// A committed log whose marker at offset 1 is missing, and whose batch at offset 3 is `last`.
fn log_with_missing_marker(last: BatchOptions) -> (Run, PartitionLog<SimDisk>) {
    let (disk, spec) = (SimDisk::new(1), replicated(small_log_config()));
    let (mut run, log) = open(&disk, &spec);
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    end_txn(&log, (7, 1), true, 3, TXN_V2).unwrap();
    for options in [BatchOptions::default(), last] {
        produce(&log, options, 1).unwrap();
    }
    all_durable(&mut run);
    log.advance_high_watermark(Offset(4));
    drop(log);
    run.shutdown();
    let segment = disk
        .files()
        .into_iter()
        .find(|path| {
            path.extension().is_some_and(|it| it == "log") && path.starts_with(format!("{DATA}/topics"))
        })
        .unwrap();
    let first_bytes = BatchView::parse(&disk.content(&segment).unwrap()).unwrap().size();
    disk.corrupt(&segment, first_bytes as u64 + 30, 1);
    let (mut run, log) = open(&disk, &spec);
    run.pool.run_until(log.verify_segment(Offset::ZERO, async |_| ())).unwrap();
    run.pool.run_until(run.store.repair(&log, &EmptyPeer)).unwrap();
    assert_eq!(log.damage().missing[0], Offset(1)..Offset(2));
    log.advance_high_watermark(Offset(4));
    (run, log)
}

#[test]
fn a_truncation_reopens_no_transaction_whose_marker_is_missing() {
    let (mut run, log) = log_with_missing_marker(BatchOptions::default());
    run.pool.run_until(run.store.truncate_to(&log.id(), Offset(3))).unwrap();
    assert_eq!(log.open_transaction(ProducerId(7)), None);
}

#[test]
fn a_truncation_waits_for_the_missing_records_of_a_producer_whose_state_it_rebuilds() {
    let (mut run, log) = log_with_missing_marker(data(7, 1, 0, true));
    let truncated = run.pool.run_until(run.store.truncate_to(&log.id(), Offset(3)));
    assert!(matches!(truncated, Err(storage::ReadError::Missing { first: Offset(1), .. })), "{truncated:?}");
    log.advance_log_start(Offset(2)).unwrap();
    run.pool.run_until(run.store.truncate_to(&log.id(), Offset(3))).unwrap();
    assert_eq!(last_stable_offset(&log), 3);
}

#[test]
fn a_truncation_waits_for_the_missing_marker_of_an_expired_producer() {
    let (mut run, log) = log_with_missing_marker(data(8, 0, 0, true));
    produce(&log, BatchOptions::default(), 1).unwrap();
    all_durable(&mut run);
    log.advance_high_watermark(Offset(5));
    run.store.set_producer_expiration(100);
    for ms in [0, 1_000] {
        run.pool.run_until(run.store.tick(MonotonicMs(NOW + ms), ValidatedWallClockMs(NOW))).unwrap();
        run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    }
    assert_eq!(producer(&log, 7), None);
    let truncated = run.pool.run_until(run.store.truncate_to(&log.id(), Offset(4)));
    assert!(matches!(truncated, Err(storage::ReadError::Missing { first: Offset(1), .. })), "{truncated:?}");
}

#[test]
fn a_truncation_does_not_need_the_missing_records_that_it_removes() {
    let (disk, spec) =
        (SimDisk::new(1), replicated(LogConfig { segment_bytes: 4 << 10, ..small_log_config() }));
    let (mut run, log) = open(&disk, &spec);
    fill_with_aborted(&mut run, &log, 20);
    drop(log);
    run.shutdown();
    let index = indexes(&disk).remove(0);
    let segment = index.with_extension("log");
    disk.corrupt(&segment, disk.content(&segment).unwrap().len() as u64 - 1, 1);
    futures::executor::block_on(disk.remove(&index)).unwrap();
    let (mut run, log) = open(&disk, &spec);
    run.pool.run_until(log.verify_segment(Offset::ZERO, async |_| ())).unwrap();
    run.pool.run_until(run.store.repair(&log, &EmptyPeer)).unwrap();
    assert!(log.damage().missing[0].start > Offset(22));
    run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(22))).unwrap();
    assert_eq!((aborted_offsets(&mut run, &log, 0, 22), log.is_damaged()), (vec![11], false));
}

#[test]
fn a_log_without_aborted_transactions_has_no_index_of_them() {
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk, &spec(0, &Rc::new(small_segments())));
    for epoch in 0..20 {
        produce(&log, data(7, epoch, 0, true), 10).unwrap();
        end_txn(&log, (7, epoch + 1), true, 0, TXN_V2).unwrap();
        all_durable(&mut run);
    }
    run.shutdown();
    assert!(indexes(&disk).is_empty());
}

// ---- model-based test

/// A batch as the model sees it.
#[derive(Debug, Clone, Copy)]
struct ModelBatch {
    base: i64,
    end: i64,
    producer: i64,
    epoch: i16,
    last_sequence: i32,
    kind: BatchKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchKind {
    Plain,
    Transactional,
    Marker { committed: bool, coordinator_epoch: i32 },
}

/// All batches of the log.
#[derive(Debug, Default)]
struct Model {
    batches: Vec<ModelBatch>,
    coordinator_epoch: i32,
}

impl Model {
    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |last| last.end)
    }

    fn append(&mut self, bytes: &[u8], base: Offset) {
        let batch = BatchView::parse(bytes).unwrap();
        let kind = match EndTxnMarker::read(&batch) {
            Some(EndTxnMarker { committed, coordinator_epoch }) => {
                BatchKind::Marker { committed, coordinator_epoch }
            }
            None if batch.is_transactional() => BatchKind::Transactional,
            None => BatchKind::Plain,
        };
        assert_eq!(base.0, self.end(), "offsets are contiguous");
        self.batches.push(ModelBatch {
            base: base.0,
            end: base.0 + i64::from(batch.last_offset_delta()) + 1,
            producer: batch.producer_id(),
            epoch: batch.producer_epoch(),
            last_sequence: batch.last_sequence(),
            kind,
        });
    }

    fn producers(&self) -> BTreeMap<i64, ActiveProducer> {
        let mut states = BTreeMap::<i64, ActiveProducer>::new();
        for entry in self.batches.iter().filter(|entry| entry.producer >= 0) {
            let producer = states.entry(entry.producer).or_insert(ActiveProducer {
                producer_id: ProducerId(entry.producer),
                producer_epoch: entry.epoch,
                last_sequence: -1,
                last_offset: Offset(0),
                last_timestamp_ms: 0,
                coordinator_epoch: None,
                transaction_start: None,
            });
            if producer.producer_epoch != entry.epoch {
                (producer.producer_epoch, producer.last_sequence) = (entry.epoch, -1);
            }
            producer.last_offset = Offset(entry.end - 1);
            match entry.kind {
                BatchKind::Marker { coordinator_epoch, .. } => {
                    (producer.coordinator_epoch, producer.transaction_start) =
                        (Some(coordinator_epoch), None);
                    continue;
                }
                BatchKind::Transactional => {
                    producer.transaction_start.get_or_insert(Offset(entry.base));
                }
                BatchKind::Plain => {}
            }
            producer.last_sequence = producer.last_sequence.max(entry.last_sequence);
        }
        states
    }

    /// The first offset from `log_start` on of the transaction that `producer` has open at `start`, if any.
    /// A log may report an earlier one, because it does not always know which records are deleted.
    fn first_remaining(&self, producer: i64, start: i64, log_start: i64) -> Option<i64> {
        let own = self.batches.iter().filter(|entry| entry.producer == producer && entry.base >= start);
        let mut records = own.take_while(|entry| entry.kind == BatchKind::Transactional);
        records.find(|entry| entry.end > log_start).map(|entry| entry.base.max(log_start))
    }

    /// The last stable offset, computed from the batches between `from` and the high watermark.
    fn last_stable_offset(&self, from: i64, high_watermark: i64, log_start: i64) -> i64 {
        let mut open = BTreeMap::new();
        for entry in self.batches.iter().filter(|entry| entry.end > from && entry.base < high_watermark) {
            match entry.kind {
                BatchKind::Marker { .. } => drop(open.remove(&entry.producer)),
                BatchKind::Transactional => drop(open.entry(entry.producer).or_insert(entry.base)),
                BatchKind::Plain => {}
            }
        }
        let first = open.values().min().copied().unwrap_or(high_watermark);
        first.clamp(log_start, high_watermark)
    }

    /// The producer id, first offset and marker offset of each aborted transaction.
    fn aborted(&self) -> Vec<(i64, i64, i64)> {
        let (mut open, mut aborted) = (BTreeMap::new(), Vec::new());
        for entry in &self.batches {
            match entry.kind {
                BatchKind::Marker { committed, .. } => {
                    let start = open.remove(&entry.producer).filter(|_| !committed);
                    aborted.extend(start.map(|start| (entry.producer, start, entry.base)));
                }
                BatchKind::Transactional => drop(open.entry(entry.producer).or_insert(entry.base)),
                BatchKind::Plain => {}
            }
        }
        aborted
    }

    /// Checks the aborted transactions that the log reports for random offset ranges.
    fn check_aborted(&self, run: &mut Run, log: &PartitionLog<SimDisk>, random: &mut Random, context: &str) {
        let (start, end) = (log.offsets().log_start_offset.0, last_stable_offset(log));
        for _ in 0..3 {
            let from = start + random.below((end - start + 1) as u64) as i64;
            let next = from + random.below((end - from + 1) as u64) as i64;
            let reported =
                run.pool.run_until(log.aborted_transactions(Offset(from), &mut read_until(next))).unwrap();
            let remaining = |(producer, first)| {
                Some((producer, self.first_remaining(producer, first, start).filter(|first| *first < next)?))
            };
            let reported = reported.iter().map(|t| (t.producer_id.0, t.first_offset.0));
            let reported: Vec<_> = reported.filter_map(remaining).collect();
            let overlaps =
                |(_, first, marker): &(i64, i64, i64)| *marker >= from && *first < next && from < next;
            let expected = self.aborted().into_iter().filter(overlaps);
            let expected: Vec<_> =
                expected.filter_map(|(producer, first, _)| remaining((producer, first))).collect();
            assert_eq!(reported, expected, "{context}: from {from} to {next}");
        }
    }

    fn check(&self, log: &PartitionLog<SimDisk>, context: &str) {
        let offsets = log.offsets();
        let (high_watermark, log_start) = (offsets.high_watermark.0, offsets.log_start_offset.0);
        assert_eq!(offsets.log_end_offset.0, self.end(), "{context}");
        let [min, max] = [0, log_start].map(|from| self.last_stable_offset(from, high_watermark, log_start));
        assert!((min..=max).contains(&last_stable_offset(log)), "{context}: {offsets:?} {self:#?}");
        let (mut actual, mut expected) = (log.producers(), Vec::from_iter(self.producers().into_values()));
        for (actual, expected) in actual.iter_mut().zip(&mut expected) {
            actual.last_timestamp_ms = 0;
            let Some(Offset(start)) = expected.transaction_start else { continue };
            // A producer that has had no marker gets coordinator epoch 0 if a deletion overtakes its transaction.
            if start < log_start && actual.coordinator_epoch == Some(0) {
                expected.coordinator_epoch.get_or_insert(0);
            }
            let max = self.first_remaining(expected.producer_id.0, start, log_start).map(Offset);
            let min = Offset(start.max(log_start));
            expected.transaction_start =
                max.map(|max| actual.transaction_start.unwrap_or(min).clamp(min, max));
        }
        assert_eq!(actual, expected, "{context}");
    }

    /// Returns the next batch or marker for `producer`. Producers 0 and 1 use transaction version 2,
    /// producers 2 and 3 use version 1, 4 is a coordinator that commits offsets in transactions, and 5 is
    /// only idempotent.
    fn next(&mut self, producer: i64, random: &mut Random) -> (Vec<u8>, Origin, i16) {
        let state = self.producers().remove(&producer);
        let (epoch, last_sequence) = state.as_ref().map_or((0, -1), |p| (p.producer_epoch, p.last_sequence));
        let is_open = state.as_ref().is_some_and(|state| state.transaction_start.is_some());
        let version = if (2..4).contains(&producer) { TXN_V1 } else { TXN_V2 };
        let ends = producer < 5 && random.below(if is_open { 3 } else { 12 }) == 0;
        if ends {
            self.coordinator_epoch += i32::from(random.below(8) == 0);
            let epoch = epoch + i16::from(version == TXN_V2);
            let bytes = marker(producer, epoch, random.below(2) == 0, self.coordinator_epoch);
            return (bytes, Origin::Coordinator, version);
        }
        let records = 1 + random.below(4) as usize;
        let (sequence, origin) = match producer {
            4 => (-1, Origin::Coordinator),
            _ => (last_sequence + 1, Origin::Client),
        };
        (batch(data(producer, epoch, sequence, producer < 5), 0, records, 60, NOW), origin, version)
    }
}

/// Appends as a leader or as a follower does.
fn append_as_leader_or_follower(
    log: &PartitionLog<SimDisk>,
    (bytes, origin, version): &(Vec<u8>, Origin, i16),
    as_leader: bool,
) -> Offset {
    if as_leader {
        let outcome = append_as(log, bytes, *origin, *version).unwrap();
        assert!(!outcome.duplicate);
        return outcome.base_offset;
    }
    let mut copy = bytes.clone();
    protocol::records::assign(&mut copy, log.offsets().log_end_offset.0, 0, None);
    log.append_replica(&CheckedBatch::parse(&copy).unwrap(), WallClockMs(NOW)).unwrap().base_offset
}

#[test]
fn transaction_state_matches_a_scan_of_the_log() {
    let seeds = storage::sweep::seeds(0..60).end;
    for seed in 0..seeds {
        let (disk, mut random, mut model) = (SimDisk::new(seed), Random(seed), Model::default());
        let spec = replicated(small_segments());
        let (mut run, mut log) = open(&disk, &spec);
        for step in 0..120 {
            let context = format!("seed {seed}, step {step}");
            let action = random.below(40);
            match action {
                0 | 1 => run.pool.run_until(run.store.flush()).unwrap(),
                2..=8 => {
                    let to = random.below(log.offsets().log_end_offset.0 as u64 + 1) as i64;
                    let to = model.batches.iter().map(|entry| entry.end).find(|end| *end >= to).unwrap_or(0);
                    log.advance_high_watermark(Offset(to));
                }
                9 | 10 => {
                    let committed = log.offsets().high_watermark.0;
                    let is_clean = random.below(4) > 0;
                    let ends: Vec<_> = model.batches.iter().map(|entry| entry.end).collect();
                    let ends: Vec<_> =
                        ends.into_iter().filter(|end| !is_clean || *end >= committed).collect();
                    if !ends.is_empty() {
                        let to = ends[random.below(ends.len() as u64) as usize];
                        run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(to))).unwrap();
                        model.batches.retain(|entry| entry.end <= to);
                    }
                }
                11 => {
                    let before = random.below(log.offsets().high_watermark.0 as u64 + 1) as i64;
                    run.pool.run_until(log.delete_records(Offset(before))).unwrap();
                }
                12 | 13 => {
                    drop(log);
                    match action {
                        12 => run.shutdown(),
                        _ => drop(run),
                    }
                    (run, log) = open(&disk, &spec);
                }
                _ => {
                    run.pool.run_until(run.store.wait_for_capacity());
                    let next = match random.below(8) {
                        7 => (batch(BatchOptions::default(), 0, 2, 60, NOW), Origin::Client, 0),
                        _ => model.next(random.below(6) as i64, &mut random),
                    };
                    let base = append_as_leader_or_follower(&log, &next, random.below(2) == 0);
                    model.append(&next.0, base);
                    if random.below(3) > 0 {
                        all_durable(&mut run);
                    }
                    model.check(&log, &context);
                    all_durable(&mut run);
                }
            }
            let context = format!("{context}, action {action}");
            model.check(&log, &context);
            model.check_aborted(&mut run, &log, &mut random, &context);
        }
    }
}

#[test]
fn a_marker_after_damage_ends_its_transaction_although_the_checkpoints_are_lost() {
    let (disk, spec) = (SimDisk::new(1), spec(0, &Rc::new(small_segments())));
    let (mut run, log) = open(&disk, &spec);
    produce(&log, data(7, 0, 0, true), 1).unwrap();
    produce(&log, BatchOptions::default(), 10).unwrap();
    end_txn(&log, (7, 0), true, 0, TXN_V1).unwrap();
    produce(&log, BatchOptions::default(), 25).unwrap();
    all_durable(&mut run);
    run.shutdown();
    disk.corrupt(&crate::repair::segments(&disk)[0], 400, 1);
    crate::repair::remove(&disk, "/data/shards/0/0/checkpoints".as_ref());
    let (_run, log) = open(&disk, &spec);
    assert_eq!((log.damage().corrupt.pop(), last_stable_offset(&log)), (Some(Offset(0)..Offset(12)), 37));
}

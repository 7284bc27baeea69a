//! Tests of compaction with transactions: `read_committed` consumers get the same state before, between and
//! after passes, and aborted records and markers are eventually removed.

use crate::{harness::*, keyed::*};
use protocol::records::{
    BatchBuilder, BatchOptions, EndTxnMarker, Origin, RecordIter, ValidationLimits, end_txn_marker,
    iter_batches, validate,
};
use std::collections::{BTreeMap, BTreeSet};
use storage::{
    AbortedTransaction, Offset, PartitionLog,
    disk::{SimDisk, sim::Survival},
};

const PRODUCERS: u64 = 4;

/// A record, and the transaction that it belongs to.
#[derive(Debug, Clone)]
struct ModelRecord {
    row: Row,
    transaction: Option<usize>,
}

/// All appended records, and the outcomes of their transactions.
#[derive(Default)]
struct Model {
    written: Vec<ModelRecord>,
    /// Whether each transaction committed; `None` while it is open.
    transactions: Vec<Option<bool>>,
    open: BTreeMap<i64, (usize, i32)>,
    epochs: BTreeMap<i64, i16>,
}

impl Model {
    /// Appends a random plain batch, transactional batch or transaction marker.
    fn append(&mut self, run: &mut Run, log: &PartitionLog<SimDisk>, random: &mut Random) {
        let producer = random.below(PRODUCERS + 2) as i64;
        let is_transactional = producer < PRODUCERS as i64;
        let epoch = *self.epochs.entry(producer).or_default();
        if random.below(3) == 0 && self.open.contains_key(&producer) {
            let (transaction, _) = self.open.remove(&producer).unwrap();
            let committed = random.below(2) == 0;
            self.transactions[transaction] = Some(committed);
            self.epochs.insert(producer, epoch + 1);
            let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
            self.put(run, log, &end_txn_marker(producer, epoch + 1, marker, NOW), Origin::Coordinator);
            return;
        }
        let count = 1 + random.below(4) as i32;
        let mut options = BatchOptions::default();
        let mut transaction = None;
        if is_transactional {
            let new = self.transactions.len();
            let (number, sequence) = self.open.entry(producer).or_insert((new, 0));
            if *number == new {
                self.transactions.push(None);
            }
            transaction = Some(*number);
            options = BatchOptions {
                producer_id: producer,
                producer_epoch: epoch,
                base_sequence: *sequence,
                is_transactional,
                ..options
            };
            *sequence += count;
        }
        let (base, mut builder) = (log.offsets().log_end_offset.0, BatchBuilder::new(options));
        for offset in base..base + i64::from(count) {
            let key = random.below(12);
            let value = (random.below(6) > 0).then(|| [offset.to_be_bytes().to_vec(), vec![7; 60]].concat());
            builder.append(NOW, Some(&key.to_be_bytes()), value.as_deref(), &[]);
            self.written.push(ModelRecord {
                row: Row { offset, key: Some(key), value, timestamp: NOW },
                transaction,
            });
        }
        self.put(run, log, &builder.build().unwrap(), Origin::Client);
    }

    fn put(&mut self, run: &mut Run, log: &PartitionLog<SimDisk>, bytes: &[u8], origin: Origin) {
        run.pool.run_until(run.store.wait_for_capacity());
        let limits = ValidationLimits { origin, ..ValidationLimits::default() };
        let outcome = log.append(bytes, &validate(bytes, &limits, NOW).unwrap(), context(origin, 2)).unwrap();
        run.pool.run_until(run.store.durable(outcome.commit)).unwrap();
        run.settle();
    }

    /// The committed and non-transactional records below `end`.
    fn committed(&self, end: Offset) -> Vec<Row> {
        let is_committed = |written: &&ModelRecord| match written.transaction {
            Some(number) => self.transactions[number] == Some(true),
            None => true,
        };
        let below = self.written.iter().filter(|written| written.row.offset < end.0);
        below.filter(is_committed).map(|written| written.row.clone()).collect()
    }

    fn check(&self, run: &mut Run, log: &PartitionLog<SimDisk>, random: &mut Random, context: &str) {
        let end = log.offsets().last_stable_offset;
        let committed = self.committed(end);
        let all = read_committed(run, log, Offset(0), 1_000);
        assert_eq!(fold(&all), fold(&committed), "{context}: the state of a reader, to {end}");
        let by_offset: BTreeMap<_, _> = committed.iter().map(|row| (row.offset, row)).collect();
        for row in &all {
            assert_eq!(by_offset.get(&row.offset), Some(&row), "{context}: an uncommitted record");
        }
        for _ in 0..3 {
            let from = random.below(end.0 as u64 + 1) as i64;
            let expected: Vec<_> = all.iter().filter(|row| row.offset >= from).cloned().collect();
            let max_bytes = 200 + random.below(3_000) as usize;
            let read = read_committed(run, log, Offset(from), max_bytes);
            assert_eq!(read, expected, "{context}: from {from}, {max_bytes} bytes at a time");
        }
    }
}

/// Reads the log like a `read_committed` consumer. As in Java's `CompletedFetch`, the state is reset for each
/// response.
fn read_committed(run: &mut Run, log: &PartitionLog<SimDisk>, from: Offset, max_bytes: usize) -> Vec<Row> {
    let end = log.offsets().last_stable_offset;
    let (mut at, mut delivered) = (from, Vec::new());
    while at < end {
        let mut read = run.pool.run_until(log.read(at, end, max_bytes, true)).unwrap();
        let aborted_list = run.pool.run_until(log.aborted_transactions(at, &mut read)).unwrap();
        deliver(&read.slices.concat(), aborted_list, at, &mut delivered);
        if read.next_offset == at {
            // The rest is a gap.
            break;
        }
        at = read.next_offset;
    }
    delivered
}

fn deliver(bytes: &[u8], mut aborted_list: Vec<AbortedTransaction>, from: Offset, delivered: &mut Vec<Row>) {
    aborted_list.sort_by_key(|aborted| aborted.first_offset);
    let (mut aborted_list, mut aborted) = (aborted_list.into_iter().peekable(), BTreeSet::new());
    for batch in iter_batches(bytes) {
        let batch = batch.unwrap();
        while let Some(next) = aborted_list.next_if(|aborted| aborted.first_offset.0 <= batch.last_offset()) {
            aborted.insert(next.producer_id.0);
        }
        if let Some(marker) = EndTxnMarker::read(&batch) {
            if !marker.committed {
                aborted.remove(&batch.producer_id());
            }
            continue;
        }
        if batch.is_transactional() && aborted.contains(&batch.producer_id()) {
            continue;
        }
        for record in RecordIter::new(&batch, batch.payload()).map(Result::unwrap) {
            if record.offset >= from.0 {
                delivered.push(Row {
                    offset: record.offset,
                    key: record.key.map(|key| u64::from_be_bytes(key.try_into().unwrap())),
                    value: record.value.map(<[u8]>::to_vec),
                    timestamp: record.timestamp,
                });
            }
        }
    }
}

#[test]
fn compaction_does_not_change_the_state_of_read_committed_consumers() {
    let (mut passes, mut removed) = (0, 0);
    let seeds = storage::sweep::seeds(0..25).end;
    for seed in 0..seeds {
        let (mut disk, mut random, mut model) = (SimDisk::new(seed), Random(seed), Model::default());
        let mut run = open_compacted(&disk, compacted());
        let mut now = NOW;
        for step in 0..12 {
            let log = only_log(&run);
            for _ in 0..20 {
                model.append(&mut run, &log, &mut random);
            }
            let context = format!("seed {seed}, step {step}");
            model.check(&mut run, &log, &mut random, &context);
            now += random.below(1_500) as i64;
            let size = log.size_bytes();
            if let Some(report) = run.clean(now).unwrap() {
                passes += 1;
                removed += size - log.size_bytes();
                assert!(report.clean_end <= log.offsets().last_stable_offset, "{context}");
            }
            model.check(&mut run, &log, &mut random, &format!("{context}, cleaned"));
            drop(log);
            match random.below(4) {
                0 => run.shutdown(),
                1 => {
                    drop(run);
                    disk = disk.crash(Survival::AnySubset, seed);
                }
                _ => continue,
            }
            run = open_compacted(&disk, compacted());
            let log = only_log(&run);
            model.check(&mut run, &log, &mut random, &format!("{context}, after a restart"));
        }
    }
    assert!(passes > 4 * seeds && removed > 0, "{passes} passes have removed {removed} bytes");
}

#[test]
fn aborted_batches_and_unneeded_markers_are_eventually_removed() {
    let disk = SimDisk::new(1);
    let mut run = open_compacted(&disk, compacted());
    run.store.set_producer_expiration(0);
    let (log, mut random, mut model) = (only_log(&run), Random(1), Model::default());
    for _ in 0..200 {
        model.append(&mut run, &log, &mut random);
    }
    // Abort the open transactions. The appends below then roll everything into closed segments.
    let open = std::mem::take(&mut model.open);
    for (producer, (transaction, _)) in open {
        let marker = EndTxnMarker { committed: false, coordinator_epoch: 0 };
        model.transactions[transaction] = Some(false);
        model.put(&mut run, &log, &end_txn_marker(producer, 999, marker, NOW), Origin::Coordinator);
    }
    let end = log.offsets().log_end_offset;
    assert_eq!(log.offsets().last_stable_offset, end);
    // Each pass needs new data. The first removes batches, the second sets the markers' delete horizon, and
    // the third removes them.
    for pass in 0..4 {
        run.pool.run_until(run.store.enforce_retention(storage::ValidatedWallClockMs(NOW))).unwrap();
        for _ in 0..2 {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.append(NOW, Some(&u64::MAX.to_be_bytes()), Some(&[0; 4000]), &[]);
            model.put(&mut run, &log, &builder.build().unwrap(), Origin::Client);
        }
        run.clean(NOW + 10_000 * pass).unwrap().unwrap();
    }
    let bytes = run.read_all(&log, Offset(0), 10_000);
    let remaining: Vec<_> =
        iter_batches(&bytes).map(Result::unwrap).filter(|b| b.base_offset() < end.0).collect();
    assert!(
        remaining
            .iter()
            .all(|batch| !batch.is_control() || marker_is_needed(&remaining, batch.base_offset())),
        "{remaining:?}"
    );
    let empty = remaining.iter().filter(|batch| batch.record_count() == 0);
    assert_eq!(empty.count(), 0, "no batch is empty");
    assert!(disk.files().iter().all(|file| file.extension().is_none_or(|e| e != "txnindex")));
}

#[test]
fn an_aborted_transaction_is_indexed_only_with_the_segment_of_its_marker() {
    let disk = SimDisk::new(1);
    let mut run = open_compacted(&disk, compacted());
    let (log, mut model) = (only_log(&run), Model::default());
    let record = |options: BatchOptions, key: u64, value: &[u8]| {
        let mut builder = BatchBuilder::new(options);
        builder.append(NOW, Some(&key.to_be_bytes()), Some(value), &[]);
        (builder.build().unwrap().to_vec(), Origin::Client)
    };
    // No two of these fit in a segment, so each starts one, and none are merged.
    let large = |key| record(BatchOptions::default(), key, &[0; 2500]);
    let transactional = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        is_transactional: true,
        ..BatchOptions::default()
    };
    let abort = end_txn_marker(7, 1, EndTxnMarker { committed: false, coordinator_epoch: 0 }, NOW);
    let segments = [
        vec![large(1), record(transactional, 0, b"aborted")],
        // The pass leaves this segment unchanged, and rewrites the next.
        vec![large(2), (abort.to_vec(), Origin::Coordinator)],
        vec![large(3), record(BatchOptions::default(), 3, b"newer")],
        vec![large(4)],
    ];
    for (bytes, origin) in segments.into_iter().flatten() {
        model.put(&mut run, &log, &bytes, origin);
    }
    assert_eq!(run.clean(NOW).unwrap().unwrap().segments, (3, 3));
    let mut indexes = disk.files();
    indexes.retain(|file| file.extension().is_some_and(|e| e == "txnindex"));
    assert!(indexes.len() == 1 && indexes[0].ends_with("00000000000000000002.txnindex"), "{indexes:?}");
}

/// Whether the marker at `offset` ends a transaction that still has a batch.
fn marker_is_needed(remaining: &[protocol::records::BatchView<'_>], offset: i64) -> bool {
    let at = remaining.iter().position(|batch| batch.base_offset() == offset).unwrap();
    let previous =
        remaining[..at].iter().rev().find(|batch| batch.producer_id() == remaining[at].producer_id());
    previous.is_some_and(|batch| !batch.is_control())
}

/// A log whose first half is compacted, and whose second half has yet to be flushed and compacted.
fn half_clean(disk: &SimDisk) -> (Run, Model) {
    let (mut run, mut random, mut model) = (open_compacted(disk, compacted()), Random(5), Model::default());
    let log = only_log(&run);
    for pass in 0..2 {
        for _ in 0..100 {
            model.append(&mut run, &log, &mut random);
        }
        if pass == 0 {
            run.clean(NOW).unwrap().unwrap();
        }
    }
    (run, model)
}

#[test]
fn the_power_may_fail_at_any_moment_of_a_flush_and_a_pass() {
    let now = NOW + 10_000;
    let (from, to) = {
        let disk = SimDisk::new(5);
        let (mut run, _) = half_clean(&disk);
        let from = disk.operations();
        run.clean(now).unwrap().unwrap();
        (from, disk.operations())
    };
    assert!(to - from > 50, "{from} to {to}");
    for at in (from + 1..=to).step_by(2) {
        let disk = SimDisk::new(5);
        let (mut run, model) = half_clean(&disk);
        disk.crash_at(at);
        let _ = run.clean(now);
        drop(run);
        let disk = disk.crash(Survival::AnySubset, at);
        let (mut run, mut random) = (open_compacted(&disk, compacted()), Random(at));
        let (log, context) = (only_log(&run), format!("operation {at} of {from}..{to}"));
        assert_eq!(log.offline_reason(), None, "{context}");
        model.check(&mut run, &log, &mut random, &context);
        while run.clean(now).unwrap().is_some() {}
        model.check(&mut run, &log, &mut random, &format!("{context}, cleaned"));
    }
}

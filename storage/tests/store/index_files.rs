//! Tests of index files: they pass the checks of Kafka's tools, and entries that hold a batch's first offset
//! instead of its last are still read correctly.

use crate::{harness::*, keyed::*};
use protocol::records::{BatchOptions, BatchView, RecordIter, decompress, iter_batches};
use std::{
    path::{Path, PathBuf},
    rc::Rc,
};
use storage::{
    Offset, PartitionLog,
    disk::{SimDisk, sim::Survival},
};

/// The position, offsets and timestamp of a batch in a segment.
struct BatchInfo {
    position: u64,
    first: i64,
    last: i64,
    max_timestamp: i64,
}

fn largest_timestamp(batch: &BatchView<'_>) -> i64 {
    let payload = decompress(batch, 1 << 20).unwrap();
    RecordIter::new(batch, &payload).map(|record| record.unwrap().timestamp).max().unwrap_or(-1)
}

fn batches_of(disk: &SimDisk, segment: &Path) -> Vec<BatchInfo> {
    let content = disk.content(segment).unwrap();
    let mut position = 0;
    let batches = iter_batches(&content).map(|batch| {
        let batch = batch.unwrap();
        position += batch.size() as u64;
        BatchInfo {
            position: position - batch.size() as u64,
            first: batch.base_offset(),
            last: batch.last_offset(),
            max_timestamp: largest_timestamp(&batch),
        }
    });
    batches.collect()
}

fn files(disk: &SimDisk, extension: &str) -> Vec<PathBuf> {
    disk.files().into_iter().filter(|file| file.extension().is_some_and(|e| e == extension)).collect()
}

fn base_offset(path: &Path) -> i64 {
    path.file_stem().unwrap().to_str().unwrap().parse().unwrap()
}

/// The entries of an offset index: offset and position.
fn offset_entries(disk: &SimDisk, segment: &Path) -> Vec<(i64, u64)> {
    let content = disk.content(&segment.with_extension("index")).unwrap();
    let u32_at = |entry: &[u8], at: usize| u32::from_be_bytes(entry[at..at + 4].try_into().unwrap());
    let entry = |entry: &[u8]| (base_offset(segment) + i64::from(u32_at(entry, 0)), u32_at(entry, 4).into());
    content.chunks(8).map(entry).collect()
}

/// The entries of a time index: timestamp and offset.
fn time_entries(disk: &SimDisk, segment: &Path) -> Vec<(i64, i64)> {
    let content = disk.content(&segment.with_extension("timeindex")).unwrap();
    let entry = |entry: &[u8]| {
        let (timestamp, offset) = entry.split_at(8);
        let offset = u32::from_be_bytes(offset.try_into().unwrap());
        (i64::from_be_bytes(timestamp.try_into().unwrap()), base_offset(segment) + i64::from(offset))
    };
    content.chunks(12).map(entry).collect()
}

/// Checks all existing indexes, as `kafka-dump-log --verify-index-only` does (`DumpLogSegments.dumpIndex`,
/// `dumpTimeIndex`). Returns the numbers of offset and time index entries.
fn verify(disk: &SimDisk) -> (usize, usize) {
    let (mut offsets, mut times) = (0, 0);
    for segment in files(disk, "log") {
        if !disk.files().contains(&segment.with_extension("index")) {
            continue;
        }
        let batches = batches_of(disk, &segment);
        let index = offset_entries(disk, &segment);
        for &(offset, position) in &index {
            let batch =
                batches.iter().find(|batch| batch.position == position).expect("a batch begins there");
            assert_eq!(offset, batch.last, "{}: index offset, log offset", segment.display());
        }
        let mut previous = -1;
        for (timestamp, offset) in time_entries(disk, &segment) {
            let from = index.iter().rev().find(|entry| entry.0 <= offset).map_or(0, |entry| entry.1);
            let mut candidates = batches.iter().skip_while(|batch| batch.position < from);
            let batch = candidates.find(|batch| batch.last >= offset).expect("the offset is in the log");
            assert_eq!(offset, batch.last, "{}: index offset, log offset", segment.display());
            assert_eq!(timestamp, batch.max_timestamp, "{}: index and log timestamp", segment.display());
            assert!(timestamp > previous, "{}: timestamps are in order", segment.display());
            previous = timestamp;
            times += 1;
        }
        offsets += index.len();
    }
    (offsets, times)
}

/// Appends multi-record batches with non-monotonic timestamps.
fn fill(run: &mut Run, log: &PartitionLog<SimDisk>, seed: u64, count: u64) {
    let mut random = Random(seed);
    for value in 0..count {
        let timestamp = NOW + 10 * value as i64 - random.below(100) as i64;
        let (records, bytes) = (1 + random.below(5) as usize, 8 + random.below(900) as usize);
        run.append_durably(log, &batch(BatchOptions::default(), value, records, bytes, timestamp));
    }
}

#[test]
fn indexes_pass_the_checks_of_kafka_dump_log() {
    let disk = SimDisk::new(1);
    let spec = spec(0, &Rc::new(small_log_config()));
    let open = |disk: &SimDisk| Run::open(disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let mut run = open(&disk);
    let log = run.log(&spec);
    fill(&mut run, &log, 1, 100);
    run.shutdown();
    let (offsets, times) = verify(&disk);
    assert!(offsets > 50 && times > 20, "{offsets} {times}");

    // Indexing of the active segment continues after a clean restart, and then after a crash.
    let mut run = open(&disk);
    let log = run.log(&spec);
    fill(&mut run, &log, 2, 5);
    run.pool.run_until(run.store.flush()).unwrap();
    drop((run, log));
    let disk = disk.crash(Survival::Everything, 3);
    let mut run = open(&disk);
    let log = run.log(&spec);
    run.read_all(&log, Offset(0), 3000);
    fill(&mut run, &log, 3, 100);
    run.shutdown();
    let offsets_after = verify(&disk).0;
    assert!(offsets_after > offsets + 20, "{offsets} {offsets_after}");
}

#[test]
fn indexes_pass_the_checks_of_kafka_dump_log_after_compaction() {
    let disk = SimDisk::new(2);
    let mut run = open_compacted(&disk, compacted());
    let (log, mut model, mut random) = (only_log(&run), KeyedModel::default(), Random(2));
    for _ in 0..300 {
        run.pool.run_until(run.store.wait_for_capacity());
        let outcome = model.append(&log, &mut random, 100).unwrap();
        run.pool.run_until(run.store.durable(outcome.commit)).unwrap();
    }
    assert!(run.clean(NOW).unwrap().is_some());
    run.shutdown();
    let (offsets, times) = verify(&disk);
    assert!(offsets > 5 && times > 2, "{offsets} {times}");
}

/// Rewrites every `every`-th entry of all indexes to hold its batch's first offset instead of the last.
fn rewrite_with_first_offsets(disk: &SimDisk, every: usize) {
    for segment in files(disk, "log") {
        let (batches, base) = (batches_of(disk, &segment), base_offset(&segment));
        let relative_offset = |i: usize, offset: i64| {
            let batch = batches.iter().find(|batch| batch.last == offset).unwrap();
            ((if i.is_multiple_of(every) { batch.first } else { batch.last }) - base) as u32
        };
        let (mut index, mut times) = (Vec::new(), Vec::new());
        for (i, (offset, position)) in offset_entries(disk, &segment).into_iter().enumerate() {
            index.extend(relative_offset(i, offset).to_be_bytes());
            index.extend((position as u32).to_be_bytes());
        }
        for (i, (timestamp, offset)) in time_entries(disk, &segment).into_iter().enumerate() {
            times.extend(timestamp.to_be_bytes());
            times.extend(relative_offset(i, offset).to_be_bytes());
        }
        write(disk, &segment.with_extension("index"), &index);
        write(disk, &segment.with_extension("timeindex"), &times);
    }
}

#[test]
fn lookups_are_correct_whether_an_index_holds_first_or_last_offsets() {
    for every in [usize::MAX, 1, 2, 3] {
        let disk = SimDisk::new(3);
        let spec = spec(0, &Rc::new(small_log_config()));
        let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        fill(&mut run, &log, 4, 100);
        run.shutdown();
        if every < usize::MAX {
            rewrite_with_first_offsets(&disk, every);
        }
        let indexes = |disk: &SimDisk| {
            let closed = files(disk, "index");
            closed[..closed.len() - 1].iter().map(|file| disk.content(file)).collect::<Vec<_>>()
        };
        let before = indexes(&disk);

        let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        let all = run.read_all(&log, Offset(0), 3000);
        let records: Vec<_> = iter_batches(&all)
            .flat_map(|batch| {
                let batch = batch.unwrap();
                let payload = decompress(&batch, 1 << 20).unwrap();
                let records = RecordIter::new(&batch, &payload).map(|record| record.unwrap());
                records.map(|record| (record.offset, record.timestamp)).collect::<Vec<_>>()
            })
            .collect();
        let end = log.offsets().high_watermark;
        for &(offset, timestamp) in &records {
            let read = run.pool.run_until(log.read(Offset(offset), end, 1, true)).unwrap();
            let batch = BatchView::parse(&read.slices[0]).unwrap();
            assert!((batch.base_offset()..=batch.last_offset()).contains(&offset), "{offset}");
            let first = records.iter().find(|record| record.1 >= timestamp).copied();
            let found = run.pool.run_until(log.offset_for_timestamp(timestamp)).unwrap();
            assert_eq!(found.map(|found| (found.offset.0, found.timestamp)), first);
        }
        assert!(indexes(&disk) == before, "no index was rebuilt");
        fill(&mut run, &log, 5, 50);
        assert!(run.read_all(&log, Offset(0), 3000).starts_with(&all));
    }
}

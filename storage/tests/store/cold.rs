//! Tests of cold reads: read-ahead, sharing between readers, and isolation from commits and the tail cache.

use crate::harness::*;
use futures::{FutureExt, future::join};
use protocol::records::BatchOptions;
use std::{cell::Cell, rc::Rc};
use storage::clock::{MonotonicMs, ValidatedWallClockMs};
use storage::{
    LogConfig, Offset, PartitionLog, StoreConfig, StoreStats,
    disk::{SimDisk, sim::SimOp},
    wake::yield_now,
};

/// Large enough for several read-ahead pieces.
const LOG_BYTES: usize = 3 << 20;
const BATCH_VALUE_BYTES: usize = 10_000;

/// Returns a store with an uncached log of [`LOG_BYTES`] in segments, and the log's content.
fn cold_log(read_ahead_bytes: usize) -> (Run, PartitionLog<SimDisk>, Vec<u8>) {
    cold_log_on(&SimDisk::new(1), read_ahead_bytes)
}

fn cold_log_on(disk: &SimDisk, read_ahead_bytes: usize) -> (Run, PartitionLog<SimDisk>, Vec<u8>) {
    let config = Rc::new(LogConfig { segment_bytes: 1 << 20, ..small_log_config() });
    let mut store_config = small_store_config(0, 1);
    store_config.read_ahead_bytes = read_ahead_bytes;
    let mut run = Run::open(disk, store_config.clone(), vec![spec(0, &config)]).unwrap();
    let log = run.log(&spec(0, &config));
    let mut expected = Vec::new();
    for value in 0.. {
        let batch = batch(BatchOptions::default(), value, 1, BATCH_VALUE_BYTES, NOW);
        let outcome = run.append_durably(&log, &batch);
        expected.extend(stored(&batch, outcome.base_offset));
        if expected.len() >= LOG_BYTES {
            break;
        }
    }
    drop(log);
    run.shutdown();
    let run = Run::open(disk, store_config, vec![spec(0, &config)]).unwrap();
    let log = run.log(&spec(0, &config));
    (run, log, expected)
}

fn read_bytes(run: &Run) -> u64 {
    let StoreStats { cold_read_bytes, .. } = run.store.stats();
    cold_read_bytes
}

#[test]
fn a_sequential_reader_mostly_hits_read_ahead_and_reads_the_disk_once() {
    let (mut run, log, expected) = cold_log(1 << 20);
    assert!(run.read_all(&log, Offset(0), 50_000) == expected);
    let stats = run.store.stats();
    assert!(stats.read_ahead_hits * 10 >= stats.cold_reads * 8, "{stats:?}");
    assert!(stats.cold_read_bytes <= expected.len() as u64 * 11 / 10, "{stats:?}");
    assert_eq!(stats.read_ahead_wasted_bytes, 0);
    assert!(stats.read_ahead_bytes <= 1 << 20);
    assert_eq!(stats.cache_bytes, 0, "nothing enters the tail cache");
}

#[test]
fn nearby_readers_share_disk_reads() {
    let (mut run, log, expected) = cold_log(1 << 20);
    let end = log.offsets().high_watermark;
    let mut readers = vec![(Offset(0), Vec::new()); 3];
    while readers.iter().any(|(at, _)| *at < end) {
        for (at, bytes) in &mut readers {
            if *at < end {
                let outcome = run.pool.run_until(log.read(*at, end, 50_000, true)).unwrap();
                outcome.slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
                *at = outcome.next_offset;
            }
        }
    }
    assert!(readers.iter().all(|(_, bytes)| *bytes == expected));
    assert!(read_bytes(&run) <= expected.len() as u64 * 12 / 10, "{:?}", run.store.stats());
}

#[test]
fn a_full_scan_does_not_evict_the_tail_cache() {
    let (mut run, log, _) = cold_log(1 << 20);
    let tail = log.offsets().high_watermark;
    run.append_durably(&log, &batch(BatchOptions::default(), 1, 1, 1000, NOW));
    let before = run.store.stats();
    run.read_all(&log, Offset(0), 100_000);
    assert_eq!(run.store.stats().cache_bytes, before.cache_bytes);
    let reads = |run: &Run| (run.store.stats().cache_reads, run.store.stats().cold_reads);
    let (cache_reads, cold_reads) = reads(&run);
    let read = log.read(tail, log.offsets().high_watermark, 100_000, true).now_or_never();
    assert_eq!(read.expect("a cached read completes immediately").unwrap().slices.len(), 1);
    assert_eq!(reads(&run), (cache_reads + 1, cold_reads));
}

#[test]
fn many_readers_at_different_offsets_stay_within_the_memory_limit() {
    let limit = 512 << 10;
    let (mut run, log, expected) = cold_log(limit);
    let end = log.offsets().high_watermark;
    let mut readers: Vec<_> = (0..20).map(|n| Offset(end.0 * n / 20)).collect();
    let mut random = Random(3);
    for _ in 0..600 {
        let reader = &mut readers[random.below(20) as usize];
        if *reader < end {
            let outcome = run.pool.run_until(log.read(*reader, end, 30_000, true)).unwrap();
            assert!(outcome.bytes > 0);
            *reader = outcome.next_offset;
        }
        let stats = run.store.stats();
        assert!(stats.read_ahead_bytes <= limit, "{stats:?}");
    }
    assert!(run.read_all(&log, Offset(0), 50_000) == expected);
}

#[test]
fn read_ahead_for_an_idle_reader_is_dropped_and_counted_as_wasted() {
    let (mut run, log, _) = cold_log(1 << 20);
    let end = log.offsets().high_watermark;
    let mut at = Offset(0);
    for _ in 0..3 {
        at = run.pool.run_until(log.read(at, end, 50_000, true)).unwrap().next_offset;
    }
    run.settle();
    assert!(run.store.stats().read_ahead_bytes > 0);
    run.pool
        .run_until(run.store.tick(MonotonicMs(NOW + 60_000), ValidatedWallClockMs(NOW + 60_000)))
        .unwrap();
    let stats = run.store.stats();
    assert_eq!(stats.read_ahead_bytes, 0);
    assert!(stats.read_ahead_wasted_bytes > 0);
}

#[test]
fn a_cancelled_read_does_not_block_others() {
    let (mut run, log, expected) = cold_log(1 << 20);
    let end = log.offsets().high_watermark;
    let mut cancelled = 0;
    for n in 0..200 {
        // Polled once or twice, then dropped, as when a client disconnects.
        let mut read = Box::pin(log.read(Offset(n % end.0), end, 1 << 20, true));
        let is_done = (0..=n % 2).any(|_| run.pool.run_until(async { futures::poll!(&mut read).is_ready() }));
        cancelled += u32::from(!is_done);
    }
    assert!(cancelled > 0);
    assert!(run.read_all(&log, Offset(0), 50_000) == expected);
}

/// Lets the other tasks run for several polls.
async fn yield_repeatedly() {
    for _ in 0..20 {
        yield_now().await;
    }
}

/// The number of concurrent reads: four at different offsets in each of three segments.
const READS: i64 = 12;
/// The batches per segment, and between two reads, chosen so that no read is shortened by the end of a
/// segment.
const SEGMENT_BATCHES: i64 = 104;
const BATCHES_BETWEEN_READS: i64 = 25;
/// Two such reads exceed the 256 KiB allowed in flight during a commit, and all of them fit within the normal
/// limit.
const LARGE_READ_BYTES: usize = 200_000;
/// Three such reads fit in 256 KiB, and four do not.
const SMALL_READ_BYTES: usize = 80_000;

/// A store with a cold log, on a disk that counts concurrent reads and can block writes.
struct InstrumentedStore {
    run: Run,
    log: PartitionLog<SimDisk>,
    is_write_blocked: Rc<Cell<bool>>,
    /// The highest number of concurrent disk reads.
    peak_reads: Rc<Cell<i64>>,
    now_ms: i64,
}

impl InstrumentedStore {
    fn open() -> Self {
        let disk = SimDisk::new(1);
        let (mut run, log, _) = cold_log_on(&disk, 8 << 20);
        let (is_write_blocked, peak_reads) = (Rc::new(Cell::new(false)), Rc::new(Cell::new(0)));
        let in_flight = Rc::new(Cell::new(0));
        disk.set_latency({
            let (is_blocked, peak) = (is_write_blocked.clone(), peak_reads.clone());
            move |op| {
                let (is_blocked, in_flight, peak) = (is_blocked.clone(), in_flight.clone(), peak.clone());
                async move {
                    if op == SimOp::Read {
                        in_flight.set(in_flight.get() + 1);
                        peak.set(peak.get().max(in_flight.get()));
                        yield_repeatedly().await;
                        in_flight.set(in_flight.get() - 1);
                    }
                    while op == SimOp::Write && is_blocked.get() {
                        yield_now().await;
                    }
                }
                .boxed_local()
            }
        });
        // Load the indexes. The following tick drops everything else from memory.
        run.read_all(&log, Offset(0), 100_000);
        let mut store = Self { run, log, is_write_blocked, peak_reads, now_ms: NOW };
        store.tick();
        store
    }

    /// Ticks the store. The clock advances by a minute, so that the read-ahead pieces expire too.
    fn tick(&mut self) {
        self.now_ms += 60_000;
        self.run
            .pool
            .run_until(self.run.store.tick(MonotonicMs(self.now_ms), ValidatedWallClockMs(self.now_ms)))
            .unwrap();
        self.run.settle();
    }

    /// Completes one commit with a single batch.
    fn commit(&mut self) {
        self.run.append_durably(&self.log, &batch(BatchOptions::default(), 0, 1, 1000, NOW));
        // Let the flusher finish, because it reads too.
        self.run.settle();
    }

    /// Issues [`READS`] reads concurrently, and returns the peak number in flight at the disk.
    fn peak_concurrent_reads(&mut self, max_bytes: usize) -> i64 {
        self.peak_reads.set(0);
        let end = self.log.offsets().high_watermark;
        let offset_of = |n: i64| Offset(n / 4 * SEGMENT_BATCHES + n % 4 * BATCHES_BETWEEN_READS);
        let reads = (0..READS).map(|n| self.log.read(offset_of(n), end, max_bytes, true));
        for read in self.run.pool.run_until(futures::future::join_all(reads)) {
            assert!(read.unwrap().bytes > max_bytes - BATCH_VALUE_BYTES * 11 / 10);
        }
        self.peak_reads.get()
    }

    /// Like `peak_concurrent_reads`, while a commit is in flight.
    fn peak_reads_during_commit(&mut self, max_bytes: usize) -> i64 {
        // Ensure that the journal has an active file.
        self.commit();
        self.is_write_blocked.set(true);
        let appended = append(&self.log, &batch(BatchOptions::default(), 1, 1, 1000, NOW)).unwrap();
        // Let the commit start.
        self.run.pool.run_until(yield_repeatedly());
        let peak = self.peak_concurrent_reads(max_bytes);
        assert!(
            self.run.store.durable(appended.commit).now_or_never().is_none(),
            "the commit is still in flight"
        );
        self.is_write_blocked.set(false);
        let durable = self.run.store.durable(appended.commit);
        self.run.pool.run_until(durable).unwrap();
        peak
    }
}

#[test]
fn reads_are_throttled_during_a_commit() {
    assert_eq!(InstrumentedStore::open().peak_concurrent_reads(LARGE_READ_BYTES), READS);
    assert_eq!(InstrumentedStore::open().peak_reads_during_commit(LARGE_READ_BYTES), 1);
    assert_eq!(InstrumentedStore::open().peak_reads_during_commit(SMALL_READ_BYTES), 3, "256 KiB in flight");
}

#[test]
fn read_throttling_ends_as_soon_as_an_isolated_commit_completes() {
    let mut store = InstrumentedStore::open();
    assert_eq!(store.peak_reads_during_commit(LARGE_READ_BYTES), 1);
    store.tick();
    store.commit();
    assert_eq!(store.peak_concurrent_reads(LARGE_READ_BYTES), READS);
}

#[test]
fn reads_are_throttled_while_commits_are_frequent() {
    // The same threshold as in `DiskGates`.
    const FREQUENT_COMMITS_MIN: usize = 20;
    let mut store = InstrumentedStore::open();
    (1..FREQUENT_COMMITS_MIN).for_each(|_| store.commit());
    assert_eq!(store.peak_concurrent_reads(LARGE_READ_BYTES), READS, "below the threshold");
    store.tick();
    store.tick();

    (0..FREQUENT_COMMITS_MIN).for_each(|_| store.commit());
    assert_eq!(
        store.peak_concurrent_reads(LARGE_READ_BYTES),
        1,
        "no commit is in flight, but one is expected soon"
    );
    store.tick();
    // Neither the tick nor the end of this commit lifts the limit.
    store.commit();
    assert_eq!(store.peak_concurrent_reads(LARGE_READ_BYTES), 1, "the previous tick had many commits");
    store.tick();
    assert_eq!(store.peak_concurrent_reads(LARGE_READ_BYTES), READS, "a whole tick had few commits");
}

#[test]
fn a_read_without_read_ahead_fits_the_limit_while_commits_are_frequent() {
    for (commits, expected) in [(0, 900_000..1_000_000), (30, 200_000..300_000)] {
        let mut store = InstrumentedStore::open();
        (0..commits).for_each(|_| store.commit());
        let read = store.log.read(Offset(0), store.log.offsets().high_watermark, 1_000_000, true);
        let bytes = store.run.pool.run_until(read).unwrap().bytes;
        assert!(expected.contains(&bytes), "{bytes} bytes after {commits} commits");
    }
}

#[test]
fn data_read_during_a_truncation_is_not_served_later() {
    let config = Rc::new(LogConfig { segment_bytes: 1 << 20, ..small_log_config() });
    let specs = [spec(0, &config), spec(1, &config)];
    let settings = StoreConfig { read_ahead_bytes: 4 << 20, ..small_store_config(0, 1) };
    for seed in storage::sweep::seeds(0..80) {
        let disk = SimDisk::new(seed);
        let (mut run, log) = Run::open_cold(&disk, &settings, &specs, 30);
        let read = async {
            for _ in 0..seed % 40 {
                yield_now().await;
            }
            let _ = log.read(Offset(10), Offset(20), 4000, true).await;
        };
        let id = specs[0].id();
        let (_, truncated) = run.pool.run_until(join(read, run.store.truncate_to(&id, Offset(20))));
        truncated.unwrap();
        let mut expected = Vec::new();
        for value in 1000..1010 {
            let bytes = batch(BatchOptions::default(), value, 1, 2000, NOW);
            let outcome = run.append_durably(&log, &bytes);
            expected.extend(stored(&bytes, outcome.base_offset));
        }
        // Evict the new batches from the tail cache.
        let other = run.log(&specs[1]);
        for value in 0..100 {
            run.append_durably(&other, &batch(BatchOptions::default(), value, 1, 4000, NOW));
        }
        run.pool.run_until(run.store.flush()).unwrap();
        assert!(run.try_read_all(&log, Offset(20), 5000).unwrap() == expected, "seed {seed}");
    }
}

#[test]
fn a_large_batch_that_exceeds_the_limit_is_not_read() {
    let mut config = StoreConfig { cache_bytes: 8 << 20, read_ahead_bytes: 0, ..small_store_config(0, 1) };
    config.journal.file_bytes = 4 << 20;
    config.journal.max_commit_bytes = 1 << 20;
    let (disk, spec) =
        (SimDisk::new(1), spec(0, &Rc::new(LogConfig { segment_bytes: 8 << 20, ..small_log_config() })));
    let mut run = Run::open(&disk, config.clone(), vec![spec.clone()]).unwrap();
    for (records, value_bytes) in [(3, 200_000), (3, 200_000), (1, 100), (1, 600_000), (1, 600_000)] {
        run.append_durably(&run.log(&spec), &batch(BatchOptions::default(), 0, records, value_bytes, NOW));
    }
    run.shutdown();
    let mut run = Run::open(&disk, config, vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    let mut read = |from, max_bytes| {
        let before = read_bytes(&run);
        let outcome = run.pool.run_until(log.read(Offset(from), Offset(9), max_bytes, false)).unwrap();
        (outcome.next_offset.0, read_bytes(&run) - before)
    };
    // First through the index, also from inside a batch, then as a sequential reader.
    for from in [8, 7, 4, 3, 1, 3, 8] {
        let (next, disk_bytes) = read(from, 500_000);
        assert!(next == from && disk_bytes <= 16 << 10, "{from}: {next}, {disk_bytes} bytes");
        assert!(read(from, 700_000).0 > from);
    }
    assert_eq!(read(6, 500_000).0, 7);
    let before = read_bytes(&run);
    let first = run.pool.run_until(log.read(Offset(0), Offset(9), 500_000, true)).unwrap();
    assert_eq!(read_bytes(&run) - before, first.bytes as u64, "the first batch of a response is read once");
}

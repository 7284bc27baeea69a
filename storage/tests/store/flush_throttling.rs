//! Tests of flusher throttling, which is needed because the flusher's I/O in flight delays the next commit.

use crate::harness::*;
use futures::FutureExt;
use protocol::records::BatchOptions;
use std::{cell::Cell, rc::Rc, sync::Arc};
use storage::clock::{MonotonicMs, ValidatedWallClockMs};
use storage::{
    LogConfig, PartitionSpec, StoreConfig,
    disk::{SimDisk, sim::SimOp},
    store::{Device, Sleep},
    wake::yield_now,
};

const LOGS: usize = 4;
/// Above the threshold for frequent commits in `DiskGates`. Each log gets six batches, two of which exceed
/// half of the 256 KiB that may then be in flight.
const COMMITS: usize = 6 * LOGS;

/// A lightly used store on a disk that counts concurrent writes.
struct Store {
    run: Run,
    specs: Vec<PartitionSpec>,
    /// The highest number of concurrent disk writes.
    peak_writes: Rc<Cell<usize>>,
}

impl Store {
    fn open() -> Self {
        Self::open_with(small_store_config(0, 1))
    }

    fn open_with(config: StoreConfig) -> Self {
        let mut config = StoreConfig { cache_bytes: 64 << 20, ..config };
        config.journal.file_bytes = 16 << 20;
        config.journal.max_commit_bytes = 1 << 20;
        let log_config = Rc::new(LogConfig { segment_bytes: 64 << 20, ..small_log_config() });
        let specs: Vec<_> = (0..LOGS as i32).map(|partition| spec(partition, &log_config)).collect();
        let disk = SimDisk::new(1);
        let run = Run::open(&disk, config, specs.clone()).unwrap();
        let (in_flight, peak_writes) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        disk.set_latency({
            let peak = peak_writes.clone();
            move |op| {
                let (in_flight, peak) = (in_flight.clone(), peak.clone());
                async move {
                    if op == SimOp::Write {
                        in_flight.set(in_flight.get() + 1);
                        peak.set(peak.get().max(in_flight.get()));
                        for _ in 0..20 {
                            yield_now().await;
                        }
                        in_flight.set(in_flight.get() - 1);
                    }
                }
                .boxed_local()
            }
        });
        let mut store = Self { run, specs, peak_writes };
        // Create the first segment of each log.
        store.commit();
        store.peak_writes_during_flush();
        store
    }

    /// Makes `COMMITS` commits, with about half a megabyte for each log.
    fn commit(&mut self) {
        for n in 0..COMMITS {
            let log = self.run.log(&self.specs[n % LOGS]);
            self.run.append_durably(&log, &batch(BatchOptions::default(), n as u64, 10, 10_000, NOW));
        }
    }

    /// Makes a flush round due, and returns the number of rounds completed by the time the store is idle.
    fn rounds_after_a_minute(&mut self) -> u64 {
        let (before, now) = (self.run.store.stats().flush_rounds, NOW + 60_000);
        self.run.pool.run_until(self.run.store.tick(MonotonicMs(now), ValidatedWallClockMs(now))).unwrap();
        self.run.settle();
        self.run.store.stats().flush_rounds - before
    }

    fn peak_writes_during_flush(&mut self) -> usize {
        let flushed = self.run.store.stats().flushed_bytes;
        self.peak_writes.set(0);
        self.run.pool.run_until(self.run.store.flush()).unwrap();
        assert!(
            self.run.store.stats().flushed_bytes - flushed > 1_000_000,
            "no background round flushed the data first"
        );
        self.peak_writes.get()
    }
}

#[test]
fn the_flusher_is_throttled_while_commits_are_frequent() {
    let mut store = Store::open();
    store.commit();
    assert_eq!(store.peak_writes_during_flush(), 1);

    store.commit();
    for second in 1..=2 {
        store
            .run
            .pool
            .run_until(
                store
                    .run
                    .store
                    .tick(MonotonicMs(NOW + second * 1000), ValidatedWallClockMs(NOW + second * 1000)),
            )
            .unwrap();
    }
    assert_eq!(store.peak_writes_during_flush(), LOGS, "the last tick had few commits");
}

/// Two shards on one disk. The first hangs in the sync of a round, and the second waits for the round permit.
fn hanging_and_waiting() -> [Store; 2] {
    let device = Some(Arc::new(Device::new(2, None)));
    let config = StoreConfig { device, group_sync_min_logs: LOGS, ..small_store_config(0, 1) };
    let mut shards = [(); 2].map(|()| Store::open_with(config.clone()));
    shards.iter_mut().for_each(Store::commit);
    shards[0].run.store.disk().set_latency(|op| match op {
        SimOp::Sync => futures::future::pending().boxed_local(),
        _ => async {}.boxed_local(),
    });
    assert_eq!(shards.each_mut().map(Store::rounds_after_a_minute), [0, 0]);
    shards
}

#[test]
fn only_one_shard_per_disk_flushes_many_logs_at_a_time() {
    let [hanging, mut waiting] = hanging_and_waiting();
    drop(hanging);
    assert_eq!(waiting.rounds_after_a_minute(), 1);
}

#[test]
fn a_shard_does_not_wait_for_the_round_permit_under_pressure_or_when_closing() {
    let [_hanging, mut waiting] = hanging_and_waiting();
    let before = waiting.run.store.stats().flush_rounds;
    // Append more than the shard's cache can pin.
    (0..22).for_each(|_| waiting.commit());
    assert!(waiting.run.store.stats().flush_rounds > before);
    waiting.run.shutdown();
}

/// A store with frequent commits, in which a round is due for 32 logs without files.
fn with_new_logs() -> Store {
    let mut config =
        StoreConfig { cache_bytes: 256 << 20, group_sync_min_logs: 32, ..small_store_config(0, 1) };
    (config.journal.file_bytes, config.journal.max_files) = (4 << 20, 32);
    config.journal.max_commit_bytes = 1 << 20;
    let log_config = Rc::new(LogConfig { segment_bytes: 64 << 20, ..small_log_config() });
    let specs: Vec<_> = (0..32).map(|partition| spec(partition, &log_config)).collect();
    let mut run = Run::open(&SimDisk::new(1), config, specs.clone()).unwrap();
    for spec in &specs {
        run.append_durably(&run.log(spec), &batch(BatchOptions::default(), 0, 1, 10, NOW));
    }
    let mut store = Store { run, specs, peak_writes: Rc::default() };
    assert_eq!((store.rounds_after_a_minute(), segment_count(store.run.store.disk())), (0, 1));
    store
}

fn segment_count(disk: &SimDisk) -> usize {
    disk.files().iter().filter(|path| path.extension() == Some("log".as_ref())).count()
}

#[test]
fn new_logs_get_their_files_one_at_a_time_between_commits() {
    let Store { mut run, specs, .. } = with_new_logs();
    let mut counts = Vec::new();
    while run.store.stats().flush_rounds == 0 {
        counts.push(segment_count(run.store.disk()));
        run.append_durably(&run.log(&specs[0]), &batch(BatchOptions::default(), 0, 1, 10, NOW));
        run.settle();
    }
    let commits: Vec<_> = counts.chunk_by(|a, b| a == b).map(<[_]>::len).collect();
    assert!(commits.len() == 32 && commits.iter().all(|commits| *commits > 1), "{commits:?}");
}

#[test]
fn new_logs_are_created_immediately_when_commits_stop_or_the_store_closes() {
    let mut idle = with_new_logs();
    assert_eq!((idle.rounds_after_a_minute(), segment_count(idle.run.store.disk())), (1, 32));

    let closing = with_new_logs().run;
    let disk = closing.store.disk().clone();
    closing.shutdown();
    assert_eq!(segment_count(&disk), 32);
}

#[test]
fn new_logs_are_created_before_the_journal_is_short_of_space() {
    let mut store = with_new_logs();
    // A little over a third of the journal.
    for n in 0..19 * COMMITS {
        let log = store.run.log(&store.specs[n % LOGS]);
        store.run.append_durably(&log, &batch(BatchOptions::default(), n as u64, 10, 10_000, NOW));
        // Lets the journal create its next file, whose absence would count as pressure.
        store.run.settle();
    }
    let stats = store.run.store.stats();
    assert_eq!((segment_count(store.run.store.disk()), stats.retained_files), (32, 0));
    assert!(stats.flush_rounds > 0);
}

fn with_endless_pauses() -> StoreConfig {
    let sleep: Sleep = Rc::new(|_| futures::future::pending().boxed_local());
    StoreConfig { sleep: Some(sleep), ..small_store_config(0, 1) }
}

#[test]
fn a_round_does_not_pause_while_it_holds_the_round_permit() {
    let device = Some(Arc::new(Device::new(2, None)));
    let mut store =
        Store::open_with(StoreConfig { device, group_sync_min_logs: LOGS, ..with_endless_pauses() });
    store.commit();
    assert_eq!(store.rounds_after_a_minute(), 1);
}

/// A store whose flusher is in a pause.
fn paused() -> Store {
    let mut store = Store::open_with(with_endless_pauses());
    store.commit();
    assert_eq!(store.rounds_after_a_minute(), 0);
    store
}

#[test]
fn a_background_round_pauses_only_until_something_waits_for_it() {
    let waiters: [fn(&mut Store); 3] = [
        |store| store.run.pool.run_until(store.run.store.flush()).unwrap(),
        // A large batch, which is written directly to its segment.
        |store| {
            let log = store.run.log(&store.specs[0]);
            (0..4).for_each(|_| {
                store.run.append_durably(&log, &batch(BatchOptions::default(), 0, 50, 10_000, NOW));
            });
        },
        // More than the cache can pin.
        |store| (0..30).for_each(|_| store.commit()),
    ];
    for wait in waiters {
        let mut store = paused();
        let before = store.run.store.stats().flushed_bytes;
        wait(&mut store);
        assert!(store.run.store.stats().flushed_bytes > before);
        store.run.shutdown();
    }
}

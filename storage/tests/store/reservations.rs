//! Tests of space reservations: they are bounded, and released before a producer is rejected.

use crate::harness::*;
use futures::FutureExt;
use protocol::records::BatchOptions;
use std::{rc::Rc, sync::Arc};
use storage::{
    AppendError, LogConfig, Offset, PartitionSpec, StoreConfig,
    clock::{MonotonicMs, ValidatedWallClockMs},
    disk::{SimDisk, sim::Survival},
    store::Device,
};

const MIB: u64 = 1 << 20;
const LOW_SPACE_BYTES: u64 = 8 * MIB;
const LARGE_BYTES: usize = 20_000;

fn config() -> StoreConfig {
    let mut config = small_store_config(0, 1);
    config.journal.file_bytes = MIB;
    StoreConfig { large_batch_bytes: 8_000, cache_bytes: 8 << 20, low_space_bytes: LOW_SPACE_BYTES, ..config }
}

struct Shard {
    disk: SimDisk,
    run: Run,
    specs: Vec<PartitionSpec>,
    /// The expected content of each log.
    expected: Vec<Vec<u8>>,
}

impl Shard {
    fn open(capacity: u64, config: StoreConfig, partitions: i32, segment_bytes: u64) -> Self {
        let disk = SimDisk::new(1);
        disk.set_capacity(capacity);
        let log_config = Rc::new(LogConfig { segment_bytes, segment_ms: 1_000, ..small_log_config() });
        let specs: Vec<_> = (0..partitions).map(|partition| spec(partition, &log_config)).collect();
        let run = Run::open(&disk, config, specs.clone()).unwrap();
        Shard { disk, run, expected: vec![Vec::new(); specs.len()], specs }
    }

    /// Each log has rolled a tiny segment, and then received two large batches.
    fn with_reservations(capacity: u64, config: StoreConfig, partitions: i32) -> Self {
        let mut shard = Shard::open(capacity, config, partitions, 1 << 30);
        for partition in 0..partitions as usize {
            shard.append(partition, 10, NOW - 10_000);
            shard.append(partition, LARGE_BYTES, NOW);
            shard.append(partition, LARGE_BYTES, NOW);
        }
        shard.tick(0);
        shard
    }

    fn append(&mut self, partition: usize, value_bytes: usize, timestamp: i64) {
        let bytes = batch(BatchOptions::default(), partition as u64, 1, value_bytes, timestamp);
        let outcome = self.run.append_durably(&self.run.log(&self.specs[partition]), &bytes);
        self.expected[partition].extend(stored(&bytes, outcome.base_offset));
        self.run.settle();
    }

    fn measure(&mut self, after_ms: i64) {
        let tick = self.run.store.tick(MonotonicMs(NOW + after_ms), ValidatedWallClockMs(NOW));
        self.run.pool.run_until(tick).unwrap();
    }

    fn tick(&mut self, after_ms: i64) {
        self.measure(after_ms);
        self.run.settle();
    }

    fn file_bytes(&self, predicate: impl Fn(&str) -> bool) -> u64 {
        let files = self.disk.files().into_iter().filter(|file| predicate(file.to_str().unwrap()));
        files.map(|file| self.disk.content(&file).unwrap().len() as u64).sum()
    }

    /// The size of the segment files minus the size of the records.
    fn surplus_bytes(&self) -> u64 {
        let segments = self.file_bytes(|name| name.contains("/topics/") && name.ends_with(".log"));
        segments.saturating_sub(self.expected.iter().map(|log| log.len() as u64).sum())
    }

    /// Leaves only `bytes` free, as if another program had filled the volume.
    fn leave_free(&self, bytes: u64) {
        self.disk.set_capacity(self.file_bytes(|_| true) + bytes);
    }

    fn assert_has_all_records(&mut self) {
        for (spec, expected) in self.specs.iter().zip(&self.expected) {
            assert!(self.run.read_all(&self.run.log(spec), Offset(0), 1 << 20) == *expected);
        }
    }

    fn after_crash(self, survival: Survival, seed: u64) -> Self {
        let disk = self.disk.crash(survival, seed);
        Shard { run: Run::open(&disk, config(), self.specs.clone()).unwrap(), disk, ..self }
    }
}

#[test]
fn a_few_large_batches_in_many_partitions_do_not_fill_the_volume() {
    let mut shard = Shard::with_reservations(256 * MIB, config(), 100);
    assert!((16 * MIB..64 * MIB).contains(&shard.surplus_bytes()), "{}", shard.surplus_bytes());
    assert!(shard.run.store.stats().reserved_bytes.abs_diff(shard.surplus_bytes()) < MIB);
    assert!(shard.run.store.writable().is_ok());
    shard.assert_has_all_records();
}

#[test]
fn the_limit_applies_to_all_shards_of_a_volume_together() {
    let config = StoreConfig { device: Some(Arc::new(Device::new(3, None))), ..config() };
    let shards = [(); 3].map(|()| Shard::with_reservations(128 * MIB, config.clone(), 30));
    let reserved = shards.each_ref().map(|shard| shard.run.store.stats().reserved_bytes);
    assert!((16 * MIB..32 * MIB).contains(&reserved.iter().sum()), "{reserved:?}");
}

#[test]
fn records_fill_the_volume_before_a_producer_is_rejected() {
    let mut shard = Shard::with_reservations(48 * MIB, config(), 10);
    assert!(shard.surplus_bytes() > 3 * MIB);
    loop {
        shard.run.pool.run_until(shard.run.store.wait_for_capacity());
        if shard.run.store.writable().is_err() {
            break;
        }
        shard.append(0, 100_000, NOW);
    }
    assert!(shard.surplus_bytes() < 64 << 10, "{}", shard.surplus_bytes());
    assert!(shard.expected[0].len() as u64 > 32 * MIB);
    shard.assert_has_all_records();
}

/// Two shards on a volume that is low on space. Only the first has reservations, and only the second has
/// measured the shortage.
fn holding_and_waiting() -> (Shard, Shard) {
    let config = StoreConfig { device: Some(Arc::new(Device::new(2, None))), ..config() };
    let holding = Shard::with_reservations(256 * MIB, config.clone(), 4);
    let mut waiting = Shard::open(256 * MIB, config, 1, 1 << 30);
    holding.leave_free(LOW_SPACE_BYTES - MIB);
    waiting.leave_free(LOW_SPACE_BYTES - MIB);
    waiting.tick(1);
    assert!(waiting.run.store.writable().is_ok() && !waiting.run.store.has_capacity());
    (holding, waiting)
}

#[test]
fn a_shard_that_is_short_of_space_waits_until_another_has_released_it() {
    let (mut holding, mut waiting) = holding_and_waiting();
    let before = holding.surplus_bytes();
    holding.run.settle();
    let released = before - holding.surplus_bytes();
    assert!(released > before / 2, "without a tick of its own");
    waiting.leave_free(LOW_SPACE_BYTES - MIB + released);
    waiting.run.settle();
    assert!(waiting.run.store.wait_for_capacity().now_or_never().is_some());
    waiting.append(0, 10, NOW);
    holding.assert_has_all_records();
}

#[test]
fn a_stalled_shard_does_not_block_the_others_indefinitely() {
    let (_holding, mut waiting) = holding_and_waiting();
    waiting.tick(10_000);
    assert!(waiting.run.store.writable().is_err());
}

#[test]
fn an_idle_log_loses_its_reservation_and_a_busy_one_keeps_writing_directly() {
    let mut shard = Shard::with_reservations(1024 * MIB, config(), 3);
    let before = shard.run.store.stats();
    for second in 1..=61 {
        shard.append(0, LARGE_BYTES, NOW);
        shard.append(1, 10, NOW);
        shard.tick(second * 1_000);
    }
    let after = shard.run.store.stats();
    assert!(after.direct_bytes - before.direct_bytes > 61 * LARGE_BYTES as u64);
    assert!((MIB..before.reserved_bytes / 3).contains(&shard.surplus_bytes()), "{}", shard.surplus_bytes());
    shard.assert_has_all_records();
}

#[test]
fn a_crash_before_or_after_a_release_loses_no_record_and_leaves_no_reservation() {
    for seed in storage::sweep::seeds(0..12) {
        let mut shard = Shard::with_reservations(64 * MIB, config(), 3);
        if seed > 0 {
            shard.tick(60_000);
            assert_eq!(shard.run.store.stats().reserved_bytes, 0);
        }
        for number in 0..seed % 6 {
            shard.append(0, if number == 1 { 10 } else { LARGE_BYTES }, NOW);
        }
        let mut shard =
            shard.after_crash(if seed == 0 { Survival::Everything } else { Survival::AnySubset }, seed);
        shard.assert_has_all_records();
        assert!(shard.surplus_bytes() < 64 << 10, "seed {seed}: {}", shard.surplus_bytes());
    }
}

#[test]
fn a_batch_that_no_journal_file_can_hold_gets_its_space_beyond_the_limit() {
    let mut shard = Shard::open(LOW_SPACE_BYTES + 10 * MIB, config(), 1, 1 << 30);
    let (log, bytes) = (shard.run.log(&shard.specs[0]), batch(BatchOptions::default(), 0, 1, 4 << 20, NOW));
    assert!(matches!(append(&log, &bytes), Err(AppendError::SegmentNotReady { .. })));
    shard.run.settle();
    shard.tick(1_000);
    assert_eq!(shard.run.append_durably(&log, &bytes).base_offset, Offset(0));
}

#[test]
fn spare_files_count_towards_the_limit_and_are_released_when_it_shrinks() {
    let config = StoreConfig { recycle_min_bytes: 0, low_space_bytes: MIB / 4, ..config() };
    let mut shard = Shard::open(32 * MIB, config, 1, MIB);
    for _ in 0..120 {
        shard.append(0, 100_000, NOW);
    }
    let log = shard.run.log(&shard.specs[0]);
    shard.run.pool.run_until(shard.run.store.flush()).unwrap();
    shard.run.pool.run_until(log.delete_records(Offset(110))).unwrap();
    shard.tick(1);
    shard.run.pool.run_until(shard.run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    let spare_bytes = |shard: &Shard| shard.file_bytes(|name| name.contains(".spare"));
    assert!((2 * MIB..5 * MIB).contains(&spare_bytes(&shard)), "{} of 11 MB", spare_bytes(&shard));
    shard.leave_free(2 * MIB);
    shard.tick(2);
    assert!(spare_bytes(&shard) < 2 * MIB);
}

//! Tests of journal bypass: the small batches of busy logs are written once, with one write per log and
//! commit.

use crate::harness::*;
use futures::{FutureExt, task::LocalSpawnExt};
use protocol::records::BatchOptions;
use std::{cell::Cell, collections::VecDeque, rc::Rc};
use storage::clock::ValidatedWallClockMs;
use storage::{
    LogConfig, Offset, PartitionSpec, StoreConfig,
    data_dir::FormatVersion,
    disk::{SimDisk, sim::Survival},
    journal::CommitSeq,
    store::{HighWatermarkMode, JournalBypass},
    wake::yield_now,
};

const VALUE_BYTES: usize = 16_000;

fn config(journal_bypass: JournalBypass) -> StoreConfig {
    let mut config =
        StoreConfig { journal_bypass, cache_bytes: 32 << 20, max_open_files: 64, ..small_store_config(0, 1) };
    config.journal.file_bytes = 4 << 20;
    config.journal.max_commit_bytes = 1 << 20;
    config
}

/// A producer whose requests have a batch for each partition.
struct Producer {
    run: Run,
    specs: Vec<PartitionSpec>,
    expected: Vec<Vec<u8>>,
}

impl Producer {
    fn new(disk: &SimDisk, config: StoreConfig, partitions: i32) -> Self {
        let log_config = Rc::new(LogConfig { segment_bytes: 2 << 20, ..small_log_config() });
        let specs: Vec<_> = (0..partitions).map(|p| spec(p, &log_config)).collect();
        let run = Run::open(disk, config, specs.clone()).unwrap();
        Producer { run, expected: vec![Vec::new(); specs.len()], specs }
    }

    /// Returns the share of the bytes that has bypassed the journal.
    fn produce(&mut self, requests: u64, in_flight: usize, value_bytes: usize) -> f64 {
        let Producer { run, specs, expected } = self;
        let before = run.store.stats();
        let mut commits = VecDeque::new();
        for request in 0..requests {
            if commits.len() == in_flight {
                run.pool.run_until(run.store.durable(commits.pop_front().unwrap())).unwrap();
            }
            if request % 10 == 9 {
                // A simulated write takes the same time at any size, so creating a segment would take as long
                // as filling one.
                run.settle();
            }
            run.pool.run_until(run.store.wait_for_capacity());
            let bytes = batch(BatchOptions::default(), request, 1, value_bytes, NOW);
            let outcomes: Vec<_> = specs.iter().map(|spec| append(&run.log(spec), &bytes).unwrap()).collect();
            for (expected, outcome) in expected.iter_mut().zip(&outcomes) {
                expected.extend(stored(&bytes, outcome.base_offset));
            }
            commits.push_back(outcomes.last().unwrap().commit);
        }
        run.pool.run_until(run.store.all_durable()).unwrap();
        let after = run.store.stats();
        (after.direct_bytes - before.direct_bytes) as f64
            / (after.appended_bytes - before.appended_bytes) as f64
    }

    fn assert_survives_a_power_failure(self, disk: &SimDisk) {
        let Producer { run, specs, expected } = self;
        drop(run);
        let disk = disk.crash(Survival::Nothing, 1);
        let mut run = Run::open(&disk, config(JournalBypass::Off), specs.clone()).unwrap();
        for (spec, expected) in specs.iter().zip(&expected) {
            let log = run.log(spec);
            assert!(run.read_all(&log, Offset(0), 1 << 20) == *expected);
        }
    }
}

#[test]
fn pipelined_batches_are_written_once_across_segment_rolls_and_flushes() {
    let disk = SimDisk::new(1);
    let mut producer = Producer::new(&disk, config(JournalBypass::Always), 3);
    assert!(producer.produce(300, 5, VALUE_BYTES) > 0.85);
    let stats = producer.run.store.stats();
    let written = stats.journal_written_bytes + stats.segment_written_bytes;
    assert!(stats.flush_rounds > 0 && written < stats.appended_bytes / 4 * 5, "{stats:?}");
    producer.assert_survives_a_power_failure(&disk);
}

#[test]
fn a_log_switches_between_the_journal_and_direct_writes_with_its_load() {
    let disk = SimDisk::new(2);
    let mut producer = Producer::new(&disk, config(JournalBypass::Always), 2);
    for _ in 0..2 {
        assert!(producer.produce(150, 5, VALUE_BYTES) > 0.6);
        producer.produce(30, 1, VALUE_BYTES);
        assert_eq!(producer.produce(10, 1, VALUE_BYTES), 0.0);
        assert_eq!(producer.produce(200, 100, 500), 0.0);
    }
    producer.assert_survives_a_power_failure(&disk);
}

#[test]
fn small_batches_stay_in_the_journal_in_format_version_1_and_with_bypass_off_or_auto() {
    let old = StoreConfig { format_version: FormatVersion::V1, ..config(JournalBypass::Always) };
    for config in [old, config(JournalBypass::Off), config(JournalBypass::Auto)] {
        assert_eq!(Producer::new(&SimDisk::new(4), config, 1).produce(50, 5, VALUE_BYTES), 0.0);
    }
}

#[test]
fn a_tiny_batch_that_fills_the_last_block_of_a_checkpointed_segment_is_recovered() {
    let disk = SimDisk::new(5);
    let mut producer = Producer::new(&disk, config(JournalBypass::Always), 1);
    // Fill the segment until less than a block is left.
    while producer.expected[0].len() < (2 << 20) - 200_000 {
        producer.produce(5, 5, VALUE_BYTES);
    }
    let rest = (2 << 20) - producer.expected[0].len() - 2_000;
    producer.produce(4, 4, rest / 4 - 72);
    producer.run.pool.run_until(producer.run.store.flush()).unwrap();
    assert_eq!(producer.produce(1, 1, 100), 1.0);
    assert!(((2 << 20) - 4_000..2 << 20).contains(&producer.expected[0].len()));
    producer.assert_survives_a_power_failure(&disk);
}

#[test]
fn a_flush_completes_while_a_log_always_has_batches_pending() {
    let mut producer = Producer::new(&SimDisk::new(6), config(JournalBypass::Always), 1);
    producer.produce(30, 5, VALUE_BYTES);
    let Run { mut pool, store, .. } = producer.run;
    let (store, is_flushed) = (Rc::new(store), Rc::new(Cell::new(false)));
    let log = store.partition(&producer.specs[0].id()).unwrap();
    let bytes = batch(BatchOptions::default(), 0, 1, 300_000, NOW);
    let flush = {
        let (store, is_flushed) = (Rc::clone(&store), Rc::clone(&is_flushed));
        async move { is_flushed.set(store.flush().await.is_ok()) }
    };
    let mut flush = Some(flush);
    for round in 0..20 {
        let commit = append(&log, &bytes).unwrap().commit;
        if round == 2 {
            pool.spawner().spawn_local(flush.take().unwrap()).unwrap();
        }
        // The next batch arrives while this one is being written.
        while store.durable(CommitSeq(commit.0 - 1)).now_or_never().is_none() {
            pool.run_until(yield_now());
        }
        pool.run_until(yield_now());
    }
    assert!(is_flushed.get());
}

#[test]
fn followers_can_read_a_batch_while_it_is_written_to_its_segment() {
    let mut producer = Producer::new(&SimDisk::new(7), config(JournalBypass::Always), 1);
    producer.produce(30, 5, VALUE_BYTES);
    let log = producer.run.log(&producer.specs[0]);
    log.set_high_watermark_mode(HighWatermarkMode::Replicated);
    let bytes = batch(BatchOptions::default(), 0, 1, VALUE_BYTES, NOW);
    let offset = append(&log, &bytes).unwrap().base_offset;
    assert_eq!((log.readable_end(), log.offsets().durable_end_offset), (offset.next(), offset));
    let read = log.read_for_replica(offset, offset.next(), 1 << 20, true).now_or_never().unwrap().unwrap();
    assert!(read.slices.concat() == stored(&bytes, offset));

    let compacted = LogConfig { cleanup_compact: true, ..(*producer.specs[0].config).clone() };
    producer.run.store.update_config(producer.specs[0].topic_id, &Rc::new(compacted));
    append(&log, &bytes).unwrap();
    assert_eq!(log.readable_end(), offset.next(), "a batch in the journal has to wait for its commit");
}

#[test]
fn retention_of_the_only_segment_can_race_with_its_roll() {
    for delay in 0..60 {
        let disk = SimDisk::new(delay);
        let mut producer = Producer::new(&disk, config(JournalBypass::Always), 1);
        let (run, spec) = (&mut producer.run, &producer.specs[0]);
        let log = run.log(spec);
        let old = batch(BatchOptions::default(), 0, 1, 1_000_000, NOW - 10_000);
        for _ in 0..2 {
            run.append_durably(&log, &old);
        }
        run.pool.run_until(run.store.flush()).unwrap();
        run.store
            .update_config(spec.topic_id, &Rc::new(LogConfig { retention_ms: 1, ..(*spec.config).clone() }));
        // This batch does not fit in the segment.
        let new = batch(BatchOptions::default(), 1, 1, 200_000, NOW);
        append(&log, &new).unwrap();
        (0..delay).for_each(|_| run.pool.run_until(yield_now()));
        run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
        run.append_durably(&log, &new);
        run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
        run.pool.run_until(run.store.flush()).unwrap();
        let expected = [stored(&new, Offset(2)), stored(&new, Offset(3))].concat();
        assert!(run.read_all(&log, Offset(2), 1 << 20) == expected, "delay {delay}");
    }
}

#[test]
fn a_burst_of_appends_evicts_before_its_commit_is_durable() {
    let config = config(JournalBypass::Always);
    let limit = config.cache_bytes;
    let mut producer = Producer::new(&SimDisk::new(1), config, 16);
    producer.produce(140, 5, VALUE_BYTES);
    let Producer { run, specs, .. } = &producer;
    let before = run.store.stats();
    let bytes = batch(BatchOptions::default(), 0, 1, VALUE_BYTES, NOW);
    for spec in specs.iter().cycle().take(limit / 4 / VALUE_BYTES) {
        append(&run.log(spec), &bytes).unwrap();
    }
    let after = run.store.stats();
    let added = (after.direct_bytes - before.direct_bytes) as usize;
    assert!(before.cache_bytes + added > limit + limit / 8, "{before:?}, {added}");
    assert!(after.cache_bytes <= limit + limit / 32, "{after:?}");
}

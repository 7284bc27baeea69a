//! Tests of the limit on producer state: neither the limit nor expiry breaks the idempotence of an active
//! producer.

use crate::harness::*;
use protocol::records::{BatchOptions, BatchView};
use std::rc::Rc;
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};
use storage::{AppendError, AppendOutcome, Offset, PartitionLog, StoreConfig, disk::SimDisk};

const LIMIT: usize = 64;
const MINUTE_MS: i64 = 60_000;
const CHECK_INTERVAL_MS: i64 = 10 * MINUTE_MS;

struct Shard {
    disk: SimDisk,
    run: Run,
    logs: [PartitionLog<SimDisk>; 2],
    now_ms: i64,
}

fn batch_of(producer_id: i64, base_sequence: i32, is_transactional: bool) -> Vec<u8> {
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence,
        is_transactional,
        ..BatchOptions::default()
    };
    batch(options, 0, 1, 8, NOW)
}

impl Shard {
    fn open(disk: SimDisk, max_producers: usize) -> Self {
        let specs = [0, 1].map(|partition| spec(partition, &Rc::new(small_log_config())));
        let config = StoreConfig { max_producers, ..small_store_config(0, 1) };
        let run = Run::open(&disk, config, specs.to_vec()).unwrap();
        Shard { logs: specs.map(|spec| run.log(&spec)), disk, run, now_ms: NOW }
    }

    /// A shard whose first partition has producers 0 to `LIMIT - 1`. Producer 0 has an open transaction.
    fn at_limit() -> Self {
        let mut shard = Shard::open(SimDisk::new(1), LIMIT);
        shard.run.append_durably(&shard.logs[0], &batch_of(0, 0, true));
        for producer in 1..LIMIT as i64 {
            shard.produce(0, producer, 0).unwrap();
        }
        shard
    }

    fn produce(
        &mut self,
        partition: usize,
        producer: i64,
        sequence: i32,
    ) -> Result<AppendOutcome, AppendError> {
        let outcome = append(&self.logs[partition], &batch_of(producer, sequence, false));
        self.run.settle();
        outcome
    }

    fn is_rejected(&mut self, partition: usize, producer: i64, sequence: i32) -> bool {
        let outcome = self.produce(partition, producer, sequence);
        matches!(&outcome, Err(error @ AppendError::TooManyProducers { .. }) if error.code().is_retriable())
    }

    /// Advances the clock as the broker does, in ticks of one second.
    fn advance(&mut self, ms: i64, check_interval_ms: i64) {
        for _ in 0..ms / 1000 {
            self.now_ms += 1000;
            let tick = self.run.store.tick(MonotonicMs(self.now_ms), ValidatedWallClockMs(NOW));
            self.run.pool.run_until(tick).unwrap();
            self.run.store.check_producers(check_interval_ms);
        }
    }

    fn producers(&self, partition: usize) -> Vec<i64> {
        self.logs[partition].producers().iter().map(|producer| producer.producer_id.0).collect()
    }
}

#[test]
fn at_the_limit_new_producers_are_rejected_and_known_ones_keep_their_idempotence() {
    let mut shard = Shard::at_limit();
    assert!((1000..2000).all(|producer| shard.is_rejected(0, producer, 0)));
    let stats = shard.run.store.stats();
    assert_eq!((stats.producers, stats.rejected_producer_batches), (LIMIT, 1000));
    let retry = shard.produce(0, 1, 0).unwrap();
    assert_eq!((retry.duplicate, retry.base_offset), (true, Offset(1)));
    assert!(!shard.produce(0, 1, 1).unwrap().duplicate);
    append(&shard.logs[0], &batch(BatchOptions::default(), 0, 1, 8, NOW)).expect("it needs no state");
}

#[test]
fn a_flood_of_one_partition_leaves_others_their_share() {
    let mut shard = Shard::at_limit();
    let admitted = (1000..2000).filter(|producer| !shard.is_rejected(1, *producer, 0)).count();
    assert_eq!(admitted, LIMIT / 4 / 2);
}

#[test]
fn idle_producers_expire_only_after_the_retry_window_and_a_rejected_batch_is_not_overtaken() {
    let mut shard = Shard::at_limit();
    shard.advance(5 * MINUTE_MS - 1000, CHECK_INTERVAL_MS);
    assert_eq!(shard.producers(0).len(), LIMIT);
    shard.produce(0, 5, 1).unwrap();
    assert!(shard.is_rejected(0, 1000, 0));
    shard.advance(11_000, CHECK_INTERVAL_MS);
    assert_eq!(shard.producers(0), [0, 5], "the open transaction and the active producer");

    assert!(shard.is_rejected(0, 1000, 1), "sequence 0 has to come first");
    shard.produce(0, 1000, 0).unwrap();
    shard.produce(0, 1000, 1).unwrap();
    shard.produce(0, 7, 1).expect("an expired producer can continue its sequence");
}

#[test]
fn producers_expire_within_the_check_interval_without_retention_and_not_earlier() {
    let mut shard = Shard::open(SimDisk::new(1), LIMIT);
    shard.run.store.set_producer_expiration(20 * MINUTE_MS);
    shard.produce(0, 1, 0).unwrap();
    shard.advance(20 * MINUTE_MS, 10_000);
    assert_eq!(shard.producers(0), [1]);
    shard.advance(10_000, 10_000);
    assert!(shard.producers(0).is_empty());
}

#[test]
fn a_follower_rejects_nothing_and_evicts_the_oldest_producers_of_its_largest_partition() {
    let mut shard = Shard::open(SimDisk::new(1), LIMIT);
    shard.produce(1, 5000, 0).unwrap();
    for offset in 0..1000 {
        // Descending ids: the order of eviction is that of the log.
        let bytes = stored(&batch_of(1000 - offset, 0, offset == 0), Offset(offset));
        let batch = BatchView::parse(&bytes).unwrap().checked().unwrap();
        shard.logs[0].append_replica(&batch, WallClockMs(NOW)).unwrap();
        shard.run.settle();
        assert!(shard.run.store.stats().producers < 2 * LIMIT);
    }
    let producers = shard.producers(0);
    let (open_transaction, newest) = producers.split_last().unwrap();
    assert_eq!(*open_transaction, 1000);
    assert!(newest.len() >= LIMIT && newest.iter().copied().eq(1..=newest.len() as i64), "{newest:?}");
    assert_eq!(shard.producers(1), [5000]);
}

#[test]
fn a_start_with_far_more_producers_than_the_limit_keeps_the_newest() {
    let mut shard = Shard::open(SimDisk::new(1), usize::MAX);
    for producer in 0..500 {
        shard.produce(0, producer, 0).unwrap();
    }
    shard.run.shutdown();
    let shard = Shard::open(shard.disk, LIMIT);
    assert_eq!(shard.producers(0), (500 - LIMIT as i64 * 3 / 2..500).collect::<Vec<_>>());
}

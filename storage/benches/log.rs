//! CPU benchmarks on the simulated disk: appends through the journal, index lookups, and fetch responses from
//! the cache.

use bytes::Bytes;
use divan::{Bencher, counter::BytesCount};
use futures::{FutureExt, executor::LocalPool, task::LocalSpawnExt};
use protocol::{
    Records,
    frame::encode_response,
    messages::fetch::{FetchResponse, FetchableTopicResponse, PartitionData},
    records::{BatchBuilder, BatchOptions, Origin, ValidationLimits, validate},
    wire::Few,
};
use std::{hint::black_box, path::Path, rc::Rc};
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};
use storage::{
    AppendContext, LeaderEpoch, LogConfig, Offset, PartitionId, PartitionLog, PartitionSpec, ShardStore,
    StoreConfig,
    disk::{Disk, SimDisk},
    partition::index::{IndexedBatch, SegmentIndex},
    store::HighWatermarkMode,
};
use uuid::Uuid;

const NOW: i64 = 1_700_000_000_000;
const FETCH_VERSION: i16 = 17;

/// A new store on the simulated disk with one partition, and the executor that runs its loops.
fn store() -> (LocalPool, ShardStore<SimDisk>, PartitionLog<SimDisk>) {
    let mut pool = LocalPool::new();
    let disk = SimDisk::new(1);
    let mut config = StoreConfig::new("/data", 0, 1, Uuid::from_u128(1));
    config.journal.file_bytes = 8 << 20;
    config.cache_bytes = 16 << 20;
    let log_config =
        Rc::new(LogConfig { segment_bytes: 4 << 20, retention_bytes: 8 << 20, ..LogConfig::default() });
    let spec = PartitionSpec {
        topic_id: Uuid::from_u128(7),
        topic: "orders".into(),
        partition: PartitionId(0),
        leader_epoch: LeaderEpoch(0),
        config: log_config,
        high_watermark_mode: HighWatermarkMode::FollowsDurableEnd,
    };
    let specs = vec![spec.clone()];
    let (store, _) = pool
        .run_until(async move {
            disk.create_dir_all(Path::new("/data")).await?;
            ShardStore::open(disk, config, specs, MonotonicMs(NOW)).await
        })
        .expect("a new store opens");
    for task in store.run() {
        pool.spawner().spawn_local(async move { task.await.expect("nothing fails") }).expect("the pool runs");
    }
    let log = store.partition(&spec.id()).expect("the partition was opened");
    (pool, store, log)
}

fn batch(records: usize, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(NOW, None, Some(&vec![7; value_bytes]), &[]);
    }
    builder.build().expect("no compression")
}

const CONTEXT: AppendContext = AppendContext {
    leader_epoch: LeaderEpoch(0),
    now_ms: WallClockMs(NOW),
    origin: Origin::Client,
    transaction_version: 0,
};

/// The arguments are records per batch and bytes per value.
#[divan::bench(args = [(1, 100), (100, 100), (256, 1024)], min_time = 1)]
fn append(bencher: Bencher, (records, value_bytes): (usize, usize)) {
    let (mut pool, store, log) = store();
    let batch = batch(records, value_bytes);
    let validated = validate(&batch, &ValidationLimits::default(), NOW).expect("a valid batch");
    let mut appended = 0;
    bencher.counter(BytesCount::new(batch.len())).bench_local(|| {
        if !store.has_capacity() {
            pool.run_until(store.wait_for_capacity());
        }
        black_box(log.append(&batch, &validated, CONTEXT)).expect("the store has capacity");
        appended += 1;
        if appended % 1000 == 0 {
            pool.run_until(store.enforce_retention(ValidatedWallClockMs(NOW))).expect("nothing fails");
        }
    });
}

/// Reads from the cache and encodes a fetch response, without sending it. The arguments are commits and
/// records per commit.
#[divan::bench(args = [(1, 1), (64, 16), (1000, 1)])]
fn assemble_fetch(bencher: Bencher, (batches, records): (usize, usize)) {
    let (mut pool, store, log) = store();
    let batch = batch(records, 1000);
    let validated = validate(&batch, &ValidationLimits::default(), NOW).expect("a valid batch");
    for _ in 0..batches {
        let appended = log.append(&batch, &validated, CONTEXT).expect("the store has capacity");
        pool.run_until(store.durable(appended.commit)).expect("durable");
    }
    let end = log.offsets().high_watermark;
    bencher.counter(BytesCount::new(batches * batch.len())).bench_local(|| {
        let read = log.read(Offset(0), end, usize::MAX, true).now_or_never();
        let read = read.expect("in memory").expect("readable");
        let records = Some(Records::Shared(read.slices));
        let partition = PartitionData { records, high_watermark: end.0, ..Default::default() };
        let topic = FetchableTopicResponse { partitions: Few::one(partition), ..Default::default() };
        let response = FetchResponse { responses: Few::one(topic), ..Default::default() };
        black_box(encode_response(1, &response, FETCH_VERSION)).expect("encodable")
    });
}

/// Looks up offsets in the index of a 1 GiB segment.
#[divan::bench]
fn index_lookup(bencher: Bencher) {
    let mut index = SegmentIndex::default();
    let batches = (1u64 << 30) / 4096;
    for i in 0..batches {
        let batch = IndexedBatch {
            last_offset: Offset(i as i64 * 40 + 39),
            position: i * 4096,
            size: 4096,
            max_timestamp: NOW + i as i64,
        };
        index.add_batch(Offset(0), batch, 4096);
    }
    let mut offset = 0u64;
    bencher.bench_local(|| {
        offset = (offset + 7_919_993) % (batches * 40);
        index.position_floor(Offset(0), Offset(offset as i64))
    });
}

fn main() {
    divan::main();
}

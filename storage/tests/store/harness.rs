//! The test harness: a store on a simulated disk, driven by a single-threaded executor.

use futures::{executor::LocalPool, task::LocalSpawnExt};
use protocol::records::{BatchBuilder, BatchOptions, Origin, ValidatedBatch, ValidationLimits, validate};
use std::{
    cell::{Cell, RefCell},
    path::Path,
    rc::Rc,
};
use storage::clock::{MonotonicMs, WallClockMs};
use storage::{
    AppendContext, AppendError, AppendOutcome, LeaderEpoch, LogConfig, Offset, PartitionId, PartitionLog,
    PartitionSpec, ReadError, RecoveryReport, ShardStore, StorageError, StoreConfig,
    disk::{Disk, DiskFile, OpenMode, SimDisk, block_align, sim::SimOp},
    store::{HighWatermarkMode, TopicStatus},
};
use uuid::Uuid;

pub(crate) const DATA: &str = "/data";
pub(crate) const NOW: i64 = 1_700_000_000_000;

/// SplitMix64.
pub(crate) struct Random(pub u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.0)
    }

    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }
}

pub(crate) fn small_log_config() -> LogConfig {
    LogConfig {
        segment_bytes: 16 << 10,
        index_interval_bytes: 1024,
        retention_ms: -1,
        ..LogConfig::default()
    }
}

pub(crate) fn small_store_config(shard: u32, shards: u32) -> StoreConfig {
    let mut config = StoreConfig::new(DATA, shard, shards, Uuid::from_u128(0x1000 + shard as u128));
    config.journal.file_bytes = 64 << 10;
    config.journal.max_files = 4;
    config.journal.max_commit_bytes = 16 << 10;
    config.cache_bytes = 96 << 10;
    config.low_space_bytes = 1 << 20;
    config.max_open_files = 4;
    config.opened_ms = WallClockMs(NOW);
    config.topic_status = Rc::new(|_| TopicStatus::Live);
    config
}

/// Every journal file is retained, and drained only on request or when it is overdue. Commits are pipelined.
pub(crate) fn retaining_config() -> StoreConfig {
    let mut config = StoreConfig { retains_eagerly: true, ..small_store_config(0, 1) };
    (config.journal.file_bytes, config.journal.max_files) = (32 << 10, 8);
    config.journal.pipelining = storage::journal::Pipelining::Always;
    config
}

pub(crate) fn spec(partition: i32, config: &Rc<LogConfig>) -> PartitionSpec {
    PartitionSpec {
        topic_id: Uuid::from_u128(7),
        topic: "orders".into(),
        partition: PartitionId(partition),
        leader_epoch: LeaderEpoch(0),
        config: config.clone(),
        high_watermark_mode: HighWatermarkMode::FollowsDurableEnd,
    }
}

pub(crate) fn batch(
    options: BatchOptions,
    first_value: u64,
    records: usize,
    value_bytes: usize,
    timestamp: i64,
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    for i in 0..records {
        let mut value = (first_value + i as u64).to_be_bytes().to_vec();
        value.append(&mut vec![(first_value + i as u64) as u8; value_bytes.saturating_sub(8)]);
        builder.append(timestamp + i as i64, None, Some(&value), &[]);
    }
    builder.build().unwrap().to_vec()
}

pub(crate) fn validated(batch: &[u8]) -> ValidatedBatch {
    let limits = ValidationLimits { max_message_bytes: 1 << 30, ..ValidationLimits::default() };
    validate(batch, &limits, NOW).unwrap()
}

pub(crate) fn context(origin: Origin, transaction_version: i16) -> AppendContext {
    AppendContext { leader_epoch: LeaderEpoch(0), now_ms: WallClockMs(NOW), origin, transaction_version }
}

pub(crate) fn append<D: Disk>(log: &PartitionLog<D>, batch: &[u8]) -> Result<AppendOutcome, AppendError> {
    log.append(batch, &validated(batch), context(Origin::Client, 0))
}

/// The bytes that a log must hold for a batch that was appended at `base_offset` under epoch 0.
pub(crate) fn stored(batch: &[u8], base_offset: Offset) -> Vec<u8> {
    let mut copy = batch.to_vec();
    validated(batch).assign(&mut copy, base_offset.0, 0, None);
    copy
}

/// One run of a broker's shard on a disk: from open to close or crash.
pub(crate) struct Run {
    pub pool: LocalPool,
    pub store: ShardStore<SimDisk>,
    pub report: RecoveryReport,
    /// The results of the store's loops that have exited.
    pub loop_results: Rc<RefCell<Vec<Result<(), StorageError>>>>,
}

impl Run {
    pub(crate) fn open(
        disk: &SimDisk,
        config: StoreConfig,
        specs: Vec<PartitionSpec>,
    ) -> Result<Self, StorageError> {
        let mut pool = LocalPool::new();
        let disk = disk.clone();
        let (store, report) = pool.run_until(async move {
            disk.create_dir_all(Path::new(DATA)).await?;
            ShardStore::open(disk, config, specs, MonotonicMs(NOW)).await
        })?;
        let loop_results = Rc::new(RefCell::new(Vec::new()));
        for task in store.run() {
            let loop_results = loop_results.clone();
            let task = async move {
                let outcome = task.await;
                loop_results.borrow_mut().push(outcome);
            };
            pool.spawner().spawn_local(task).unwrap();
        }
        Ok(Self { pool, store, report, loop_results })
    }

    /// Opens a store whose first log has `batches` batches of 2,000 bytes in segments, and nothing cached.
    pub(crate) fn open_cold(
        disk: &SimDisk,
        config: &StoreConfig,
        specs: &[PartitionSpec],
        batches: u64,
    ) -> (Self, PartitionLog<SimDisk>) {
        let mut run = Self::open(disk, config.clone(), specs.to_vec()).unwrap();
        let log = run.log(&specs[0]);
        for value in 0..batches {
            run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 2000, NOW));
        }
        drop(log);
        run.shutdown();
        let run = Self::open(disk, config.clone(), specs.to_vec()).unwrap();
        let log = run.log(&specs[0]);
        (run, log)
    }

    pub(crate) fn log(&self, spec: &PartitionSpec) -> PartitionLog<SimDisk> {
        self.store.partition(&spec.id()).unwrap()
    }

    /// Runs all tasks until none can make progress.
    pub(crate) fn settle(&mut self) {
        self.pool.run_until_stalled();
    }

    /// Lets several retained files accumulate, and then drains them.
    pub(crate) fn settle_and_drain(&mut self) {
        self.settle();
        if self.store.stats().retained_files > 1 {
            let _ = self.pool.run_until(self.store.drain());
        }
    }

    /// Waits for capacity as a broker does, appends, and waits for the acknowledgement.
    pub(crate) fn append_durably(&mut self, log: &PartitionLog<SimDisk>, batch: &[u8]) -> AppendOutcome {
        self.pool.run_until(self.store.wait_for_capacity());
        let outcome = append(log, batch).unwrap();
        let durable = self.store.durable(outcome.commit);
        self.pool.run_until(durable).unwrap();
        outcome
    }

    /// Reads the log from `from` to the high watermark, in reads of `max_bytes`.
    pub(crate) fn read_all(
        &mut self,
        log: &PartitionLog<SimDisk>,
        from: Offset,
        max_bytes: usize,
    ) -> Vec<u8> {
        self.try_read_all(log, from, max_bytes).unwrap()
    }

    pub(crate) fn try_read_all(
        &mut self,
        log: &PartitionLog<SimDisk>,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Vec<u8>, ReadError> {
        let end = log.offsets().high_watermark;
        let (mut at, mut bytes) = (from, Vec::new());
        while at < end {
            let outcome = self.pool.run_until(log.read(at, end, max_bytes, true))?;
            assert!(!outcome.slices.is_empty(), "nothing at {at} of {:?}", log.offsets());
            assert_eq!(outcome.bytes, outcome.slices.iter().map(|s| s.len()).sum::<usize>());
            for slice in &outcome.slices {
                bytes.extend_from_slice(slice);
            }
            at = outcome.next_offset;
        }
        Ok(bytes)
    }

    pub(crate) fn shutdown(mut self) {
        self.pool.run_until(self.store.shutdown()).unwrap();
        self.settle();
        let loop_results = self.loop_results.borrow();
        assert_eq!(loop_results.len(), 4, "the loops end");
        assert!(loop_results.iter().all(Result::is_ok), "{loop_results:?}");
    }
}

/// Creates a file, or replaces its content.
pub(crate) fn write(disk: &SimDisk, path: &Path, content: &[u8]) {
    futures::executor::block_on(async {
        let file = disk.open(path, OpenMode::CREATE).await.unwrap();
        let mut buffer = disk.alloc(content.len().max(1));
        buffer[..content.len()].copy_from_slice(content);
        file.write_at(0, &buffer.freeze(), block_align(content.len())).await.unwrap();
        file.truncate(content.len() as u64).await.unwrap();
    });
}

/// Counts the disk's operations of one kind from now on.
pub(crate) fn count_operations(disk: &SimDisk, kind: SimOp) -> Rc<Cell<usize>> {
    let count = Rc::new(Cell::new(0));
    let counter = Rc::clone(&count);
    disk.set_latency(move |operation| {
        counter.update(|count| count + usize::from(operation == kind));
        Box::pin(async {})
    });
    count
}

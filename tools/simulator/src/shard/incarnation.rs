//! The tasks of one incarnation of a shard. They run on an executor driven by the simulator's event loop.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::task::Poll;

use broker_engine::controller::{ControllerConfig, ControllerHost, start};
use broker_engine::coordinators::changes::ShardChange;
use broker_engine::data::host::AppendHost;
use broker_engine::metadata::MetadataHost;
use broker_engine::metadata::assignment;
use broker_engine::replication::{Host, replicas};
use futures::executor::LocalPool;
use storage::disk::SimDisk;
use storage::{LogConfig, Offset, PartitionLog, ReadError, ShardStore, StorageError, StoreConfig};

use super::content::{LogContent, StoredBatch};
use super::event::{ClientRequest, Event};
use super::host::{Shard, ShardConfig};
use super::machine::Disks;
use super::timers::Timers;
use super::{compaction, moves, scrub};

/// The size limit of one read.
const READ_BYTES: usize = 2_000;

const CORRUPT_READ: &str = "a read returned corrupt batches";

/// The executor and the shard of one incarnation.
pub(super) struct Incarnation {
    pool: LocalPool,
    pub shard: Rc<Shard>,
    is_maintaining: Rc<Cell<bool>>,
    is_moving: Rc<Cell<bool>>,
}

impl Incarnation {
    pub(crate) fn new(
        config: ShardConfig,
        controller_config: ControllerConfig,
        disks: Disks,
        log_config: LogConfig,
        timers: Rc<Timers>,
        now_us: u64,
    ) -> Self {
        let pool = LocalPool::new();
        let shard = Shard::new(config, controller_config, disks, log_config, timers, pool.spawner(), now_us);
        Incarnation { shard, pool, is_maintaining: Rc::default(), is_moving: Rc::default() }
    }

    /// Runs until all tasks are blocked.
    pub(crate) fn run(&mut self) {
        self.pool.run_until_stalled();
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.shard.spawn(Box::pin(task));
    }

    /// Starts the broker in the order of a real one: join the quorum and register, open the logs, then follow
    /// the metadata.
    pub(crate) fn start(&self, config: StoreConfig) {
        let shard = self.shard.clone();
        self.spawn(async move {
            if let Err(error) = start::load(&shard, shard.disks.metadata.disk.clone()).await {
                return shard.emit(Event::Violation(None, error.to_string()));
            }
            match open(&shard, config).await {
                Ok(()) => start::subscribe(&shard).await,
                Err(error) => shard.fail(format!("cannot open the logs: {error}")),
            }
        });
    }

    /// Starts a read for a consumer, which completes with an `Event::Read`.
    pub(crate) fn read(
        &self,
        log: PartitionLog<SimDisk>,
        request: ClientRequest,
        truncations: u64,
        (from, upper): (Offset, Offset),
        wants_aborted: bool,
    ) {
        let shard = self.shard.clone();
        self.spawn(async move {
            let id = log.id();
            if log.is_remote(from) {
                shard.events.push(Event::Count("reads from the bucket"));
                shard.timeout(std::time::Duration::from_millis(200), log.wait_for_download(from)).await;
            }
            let mut reading = Box::pin(log.read(from, upper, READ_BYTES, true));
            let read = match futures::poll!(&mut reading) {
                Poll::Ready(read) => read,
                Poll::Pending => {
                    shard.events.push(Event::Count("reads from disk"));
                    reading.await
                }
            };
            let mut aborted = None;
            let result = match read {
                Ok(mut read) if wants_aborted => match log.aborted_transactions(from, &mut read).await {
                    Ok(found) => {
                        aborted = Some(found);
                        parse(&read.slices)
                    }
                    Err(error) => Err(error),
                },
                read => read.and_then(|read| parse(&read.slices)),
            };
            if result.as_ref().is_err_and(|error| error.to_string().contains(CORRUPT_READ)) {
                shard.emit(Event::Violation(Some(id), format!("{CORRUPT_READ}, from offset {from}")));
            }
            let result = result.map_err(|error| error.code());
            shard.events.push(Event::Read { id, request, from, truncations, result, aborted });
        });
    }

    /// Starts the store's tick, retention, compaction and the scrub, unless the previous round is still
    /// running.
    pub(crate) fn maintain(&self) {
        if self.shard.store.get().is_none() || self.is_maintaining.replace(true) {
            return;
        }
        let (shard, is_maintaining) = (self.shard.clone(), self.is_maintaining.clone());
        self.spawn(async move {
            let now = shard.now.get();
            let ticked = shard.store().tick(now.monotonic, now.validated).await;
            // The store's own tasks report failures.
            let _ = ticked.and(shard.store().enforce_retention(now.validated).await.map(drop));
            replicas::on_log_starts_changed(&shard);
            compaction::clean(&shard).await;
            scrub::scrub(&shard).await;
            is_maintaining.set(false);
            shard.events.push(Event::LogStartsMayHaveAdvanced);
        });
    }

    /// Starts to move a replica, unless the shard is starting or already moving one.
    pub(crate) fn move_replica(&self, config: StoreConfig) {
        if self.shard.replicas().broker_epoch().is_none() || self.is_moving.replace(true) {
            return;
        }
        let (shard, is_moving) = (self.shard.clone(), self.is_moving.clone());
        self.spawn(async move {
            moves::move_replica(&shard, config).await;
            is_moving.set(false);
        });
    }

    /// Whether a move is in progress.
    pub(crate) fn is_moving(&self) -> bool {
        self.is_moving.get()
    }

    /// Runs only the store's tick, which checks the free space.
    pub(crate) fn check_free_space(&self) {
        if self.shard.store.get().is_some() {
            let shard = self.shard.clone();
            self.spawn(async move {
                let now = shard.now.get();
                let _ = shard.store().tick(now.monotonic, now.validated).await;
            });
        }
    }
}

/// Opens the logs that the image assigns to the shard, and starts its coordinators and replicas.
pub(super) async fn open(shard: &Rc<Shard>, config: StoreConfig) -> Result<(), StorageError> {
    let (disk, specs) = (shard.disks.logs.clone(), assignment::assigned_logs(shard, &shard.image()));
    // The store removes the logs that have been reassigned, and may crash before it is open.
    for topic in shard.image().topics() {
        let is_assigned =
            |index| specs.iter().any(|spec| (spec.topic_id, spec.partition) == (topic.id, index));
        for (index, _) in topic.indexed_partitions().filter(|(index, _)| !is_assigned(*index)) {
            shard.before_log_deleted(&storage::TopicIdPartition::new(topic.id, index));
        }
    }
    let timers = Rc::clone(&shard.timers);
    let config = StoreConfig {
        sleep: Some(Rc::new(move |pause| timers.sleep(pause.as_micros() as u64))),
        opened_ms: shard.now.get().wall,
        topic_status: assignment::topic_statuses(shard),
        was_opened: shard.read_identity().ok().flatten().is_some_and(|identity| identity.has_opened_logs()),
        ..config
    };
    let (store, report) = ShardStore::open(disk, config, specs, shard.now.get().monotonic).await?;
    for (id, reason) in report.offline {
        shard.events.push(Event::Violation(Some(id), format!("recovery took a log offline: {reason}")));
    }
    assignment::start_store(shard, &store).await?;
    let mut found = Vec::new();
    for id in store.partitions() {
        let log = store.partition(&id).expect("the store listed this partition");
        if shard.disks.damage_count.get() > 0 {
            let offsets = log.offsets();
            found.push((id, LogContent::new(log.local_start_offset(), offsets.log_end_offset, Vec::new())));
            continue;
        }
        if log.is_damaged() {
            shard
                .events
                .push(Event::Violation(Some(id), format!("recovery found damage: {:?}", log.damage())));
        }
        match read_all(&log).await {
            Ok(content) => found.push((id, content)),
            Err(error) => {
                let text = format!("a recovered log cannot be read: {error}");
                shard.events.push(Event::Violation(Some(id), text));
            }
        }
    }
    assert!(shard.store.set(store).is_ok(), "the store must be opened only once per incarnation");
    shard.events.push(Event::Opened(found));
    shard.notify_coordinators(ShardChange::LogsOpened);
    shard.notify_coordinators(ShardChange::AppendsEnabled);
    broker_engine::repair::start(shard).await;
    assert!(
        broker_engine::metadata::replicas::open(shard),
        "the broker must be registered before its logs are opened"
    );
    super::remote::start(shard);
    shard.refresh_mirrors();
    Ok(())
}

fn parse(slices: &[bytes::Bytes]) -> Result<Vec<StoredBatch>, ReadError> {
    StoredBatch::parse_all(slices).ok_or_else(|| ReadError::Offline(CORRUPT_READ.into()))
}

/// Reads the whole local log.
async fn read_all(log: &PartitionLog<SimDisk>) -> Result<LogContent, ReadError> {
    read_up_to(log, log.offsets().log_end_offset).await
}

/// Reads the local log up to `end`.
pub(super) async fn read_up_to(log: &PartitionLog<SimDisk>, end: Offset) -> Result<LogContent, ReadError> {
    let start = log.local_start_offset();
    let (mut next, mut batches) = (start, Vec::new());
    while next < end {
        let read = match log.config().tiering.is_some() || log.is_unverified() {
            true => log.read_for_replica(next, end, READ_BYTES, true).await?,
            false => log.read(next, end, READ_BYTES, true).await?,
        };
        let found = parse(&read.slices)?;
        if found.is_empty() && log.config().cleanup_compact {
            // The remaining batches were compacted away.
            break;
        }
        if found.is_empty() {
            let message = format!("no batches from {next} to {end}");
            return Err(ReadError::Offline(message.into()));
        }
        batches.extend(found);
        next = read.next_offset;
    }
    Ok(LogContent::new(start, end, batches))
}

pub(super) fn data_dir() -> &'static Path {
    Path::new("/data")
}

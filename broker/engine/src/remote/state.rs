//! The settings, state and metrics of tiered storage on one shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use coord::remote::Catalog;
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::records::BatchError;
use storage::remote::{
    BackupStore, Bucket, Downloads, ObjectId, PartitionObjects, RemoteError, RestorePointId,
};
use storage::{MonotonicMs, Offset, ReadError, TopicIdPartition, WakeSignal};
use tokio::sync::{Mutex, Semaphore};

use super::writer::ManifestWriter;
use crate::coordinators::Coordinators;
use crate::node::BrokerInfo;
use crate::replication::Host;
use crate::replication::RateLimiter;

const LOGGER: &str = "broker::remote";

/// The maximum number of concurrent transfers for uploads, retention, and verification before local records
/// are deleted. Consumer reads, compaction, the scrub, repairs and backups do not count.
const TRANSFERS_MAX: usize = 8;
/// The maximum number of catalog commands in flight.
const COMMANDS_MAX: usize = 256;
/// The maximum number of concurrent manifest rebuilds.
const RECOVERIES_MAX: usize = 8;
/// The maximum interval between lease renewals.
const LEASE_TICKS: i64 = 20;

/// The sizes and intervals of tiered storage. The simulator uses small values.
#[derive(Debug, Clone)]
pub struct RemoteSettings {
    /// The length of a *tick*, the scheduling interval of background work.
    pub tick_ms: i64,
    /// This shard's memory for uploads and downloads.
    pub memory_bytes: usize,
    /// The target chunk size. A full chunk is uploaded immediately.
    pub chunk_bytes: usize,
    /// The size of the parts of a multipart upload.
    pub part_bytes: usize,
    /// The target size of a block within a chunk.
    pub block_bytes: usize,
    /// The upload delay once the pending records fill at least one part.
    pub upload_interval_ms: i64,
    /// The upload delay while the pending records are smaller than one part.
    pub upload_delay_max_ms: i64,
    /// The number of chunks moved to a page when a manifest has twice as many inline.
    pub recent_chunks: usize,
    /// The maximum number of chunks in a page.
    pub page_chunks: usize,
    /// The interval between retention checks.
    pub retention_interval_ms: i64,
    /// How long garbage is kept for readers with an older manifest.
    pub delete_delay_ms: i64,
    /// The interval between sweeps for orphaned objects.
    pub sweep_interval_ms: i64,
    /// How long unlisted objects, and the objects of a previous owner of the backup, are kept.
    pub quarantine_ms: i64,
    /// This shard's read rate for verifying objects. 0 disables the scrub.
    pub scrub_bytes_per_second: u64,
    /// The interval between scrub passes.
    pub scrub_interval_ms: i64,
    /// The cluster's name in the bucket. Defaults to the cluster id.
    pub cluster_name: Option<String>,
    pub host_name: String,
    /// The interval between restore points. 0 disables them.
    pub point_interval_ms: i64,
    /// How far back a restore can go.
    pub point_retention_ms: i64,
    /// The number of points after which a log is fully repacked, so that old packs can be deleted.
    pub repack_interval_points: u64,
    /// Whether the controller enables tiering for all topics.
    pub tiers_all_topics: bool,
    /// The node's rate limit for uploads.
    pub copy_quota: RateLimiter,
    /// The node's rate limit for downloads.
    pub fetch_quota: RateLimiter,
}

impl RemoteSettings {
    pub fn for_broker(info: &BrokerInfo) -> Self {
        let (config, ms) = (&info.config, |ms: u64| ms.min(i64::MAX as u64 / 2) as i64);
        RemoteSettings {
            tick_ms: ms(config.log_retention_check_interval_ms).clamp(100, 1_000),
            memory_bytes: info.shard_remote_bytes() as usize,
            chunk_bytes: 256 << 20,
            part_bytes: 8 << 20,
            block_bytes: 256 << 10,
            upload_interval_ms: 60_000,
            upload_delay_max_ms: ms(config.remote_upload_delay_max_ms),
            recent_chunks: 32,
            page_chunks: 4_096,
            retention_interval_ms: ms(config.log_retention_check_interval_ms),
            delete_delay_ms: ms(config.remote_delete_delay_ms),
            sweep_interval_ms: 86_400_000,
            quarantine_ms: ms(config.remote_quarantine_ms),
            scrub_bytes_per_second: config.remote_scrub_bytes_per_second.0.div_ceil(info.cores.len() as u64),
            scrub_interval_ms: ms(config.log_scrub_interval_ms),
            cluster_name: config.cluster_name.clone(),
            host_name: broker_config::host_name(),
            point_interval_ms: ms(config.restore_point_interval_ms),
            point_retention_ms: ms(config.restore_point_retention_ms),
            repack_interval_points: 360,
            tiers_all_topics: config.remote_tier_all_topics,
            copy_quota: info.budgets.remote_copy.clone(),
            fetch_quota: info.budgets.remote_fetch.clone(),
        }
    }

    /// The interval of the controller's restore point maintenance, which runs even if points are disabled.
    pub(super) fn maintenance_interval_ms(&self) -> i64 {
        if self.point_interval_ms > 0 { self.point_interval_ms } else { 60 * self.tick_ms }
    }

    pub(super) fn lease_interval_ms(&self) -> i64 {
        self.maintenance_interval_ms().min(LEASE_TICKS * self.tick_ms)
    }

    pub(super) fn ticks(&self, count: i64) -> Duration {
        Duration::from_millis((count * self.tick_ms).unsigned_abs())
    }
}

/// An error that keeps tiered storage from making progress.
#[derive(Debug, thiserror::Error)]
pub(super) enum TieringError {
    #[error(transparent)]
    Bucket(#[from] RemoteError),
    #[error("the catalog (__remote_logs) responds with {}", .0.name())]
    Catalog(ErrorCode),
    #[error("cannot access the local log: {0}")]
    Log(#[from] ReadError),
    #[error("the log has a corrupt batch: {0}")]
    Batch(#[from] BatchError),
    #[error(
        "{0}; this broker may have the last copy of some of its records; see \"Missing offsets\" in docs/recovery.md"
    )]
    LastCopy(RemoteError),
    #[error("the leadership or the manifest has changed")]
    Outdated,
    #[error("the broker has not reached the bucket yet; try again")]
    NotProbed,
    #[error("the log has lost records below offset {0} that the bucket has; uploads have stopped")]
    Diverged(Offset),
    #[error("broker {0} has not written to this bucket; all nodes need the same remote_url")]
    NotShared(BrokerId),
    #[error(transparent)]
    Controller(#[from] crate::controller::ControllerError),
    #[error("its uploads are too far behind")]
    Backlog,
    #[error("{0}")]
    Step(String),
}

/// The tiered storage state of one shard.
pub struct RemoteState<H: Host> {
    /// The partitions of `__remote_logs` that the shard leads.
    pub catalogs: Coordinators<H, Catalog>,
    pub(super) settings: RemoteSettings,
    pub(super) backup: super::backup::State<H::Disk>,
    pub(super) health: super::health::Health,
    pub(super) point_cache: super::recovery::PointCache,
    /// The state of the rate limiter for verification reads before eviction: the time at which the bytes read
    /// so far would be complete at the scrub rate.
    pub(super) verification_debt_until_ms: Cell<Option<MonotonicMs>>,
    pub(super) rebuilds: super::jobs::Jobs<super::repair::RebuildPlan>,
    pub(super) recovery_permits: Semaphore,
    pub(super) packed_bytes: Counter,
    pub(super) compactions: Counter,
    pub(super) connection: OnceCell<(Rc<dyn Bucket>, Rc<Downloads>)>,
    pub(super) writers: RefCell<BTreeMap<TopicIdPartition, Rc<ManifestWriter<H::Disk>>>>,
    /// The result of the last probe: the brokers that have written to the bucket. `None` before the first
    /// probe.
    pub(super) probe_result: RefCell<Option<Result<BTreeSet<BrokerId>, RemoteError>>>,
    pub(super) probe_signal: Rc<WakeSignal>,
    pub(super) upload_memory: Budget,
    pub(super) pacer: super::pacer::Pacer,
    pub(super) transfer_permits: Semaphore,
    pub(super) command_permits: Semaphore,
    /// Held while the catalog's topic is being created.
    pub(super) catalog_creation_lock: Mutex<()>,
    pub(super) uploaded_bytes: Counter,
    pub(super) downloaded_bytes: Counter,
    pub(super) deleted_objects: Counter,
    failures: Counter,
    /// Set once a log is tiered or the broker has a bucket.
    pub(super) is_used: Cell<bool>,
}

impl<H: Host> RemoteState<H> {
    /// Creates the state. No work runs until tiered storage is [started](super::start).
    pub fn new(settings: RemoteSettings) -> Self {
        RemoteState {
            catalogs: Coordinators::default(),
            connection: OnceCell::new(),
            backup: Default::default(),
            health: Default::default(),
            point_cache: Default::default(),
            verification_debt_until_ms: Cell::default(),
            rebuilds: Default::default(),
            recovery_permits: Semaphore::new(RECOVERIES_MAX),
            packed_bytes: Counter::default(),
            compactions: Counter::default(),
            writers: RefCell::default(),
            probe_result: RefCell::default(),
            probe_signal: WakeSignal::new(),
            upload_memory: Budget::new((settings.memory_bytes / 4).max(settings.part_bytes) as u64),
            pacer: Default::default(),
            transfer_permits: Semaphore::new(TRANSFERS_MAX),
            command_permits: Semaphore::new(COMMANDS_MAX),
            catalog_creation_lock: Mutex::new(()),
            uploaded_bytes: Counter::default(),
            downloaded_bytes: Counter::default(),
            deleted_objects: Counter::default(),
            failures: Counter::default(),
            is_used: Cell::new(false),
            settings,
        }
    }

    /// Applies dynamic configs.
    pub fn set_quotas(&self, config: &broker_config::Config) {
        self.settings.copy_quota.set_rate(config.remote_log_manager_copy_max_bytes_per_second);
        self.settings.fetch_quota.set_rate(config.remote_log_manager_fetch_max_bytes_per_second);
    }

    pub(super) fn bucket(&self) -> Result<&dyn Bucket, RemoteError> {
        Ok(&*self.connection.get().ok_or(RemoteError::NoBucket)?.0)
    }

    pub(super) fn objects(&self, id: TopicIdPartition) -> Result<PartitionObjects<'_>, RemoteError> {
        Ok(PartitionObjects { bucket: self.bucket()?, id })
    }

    pub(super) fn backup_store(&self, id: u64) -> Result<BackupStore<'_>, RemoteError> {
        Ok(BackupStore { bucket: self.bucket()?, id })
    }

    pub(super) fn downloads(&self) -> Result<&Downloads, RemoteError> {
        Ok(&self.connection.get().ok_or(RemoteError::NoBucket)?.1)
    }

    pub(super) fn record_failure(&self, now_ms: MonotonicMs, subject: &str, error: &dyn std::fmt::Display) {
        broker_log::warn!(subject, %error, "tiered storage has failed; retrying");
        self.failures.increment();
        self.health.last_failure.replace(Some((now_ms, format!("{subject}: {error}"))));
    }

    /// Adds the shard's metrics.
    pub fn collect(&self, shard: &str, now_ms: MonotonicMs, samples: &mut Samples) {
        if !self.is_used.get() {
            return;
        }
        let (labels, writers) = ([("shard", shard)], self.writers.borrow());
        for (name, help, counter) in [
            (
                "broker_remote_uploaded_bytes_total",
                "Bytes of chunks added to the bucket.",
                &self.uploaded_bytes,
            ),
            (
                "broker_remote_downloaded_bytes_total",
                "Bytes requested from the bucket.",
                &self.downloaded_bytes,
            ),
            (
                "broker_remote_deleted_objects_total",
                "Objects deleted from the bucket.",
                &self.deleted_objects,
            ),
            ("broker_remote_packed_bytes_total", "Bytes uploaded for restore points.", &self.packed_bytes),
            ("broker_remote_compactions_total", "Compaction passes over tiered logs.", &self.compactions),
            (
                "broker_remote_failures_total",
                "Failed tiered storage operations, such as uploads, downloads and deletions.",
                &self.failures,
            ),
        ] {
            samples.counter(name, help, &labels, counter.get());
        }
        if let Some((time_ms, _)) = self.health.newest_point.get() {
            let help = "Time of the newest complete restore point in the bucket, in seconds since the epoch; 0 if there is none.";
            samples.gauge(
                "broker_restore_point_timestamp_seconds",
                help,
                &[],
                time_ms.unwrap_or(0) as f64 / 1e3,
            );
        }
        let memory =
            self.upload_memory.used_bytes() + self.downloads().map_or(0, Downloads::used_bytes) as u64;
        for (name, help, value) in [
            (
                "broker_remote_log_bytes",
                "Bytes in the bucket, of the partitions that the shard leads.",
                writers
                    .values()
                    .filter_map(|writer| writer.log.manifest())
                    .map(|manifest| manifest.bytes())
                    .sum(),
            ),
            (
                "broker_remote_upload_lag_bytes",
                "Bytes not yet in the bucket, of the tiered partitions that the shard leads.",
                writers.values().map(|writer| writer.pending_upload_bytes()).sum(),
            ),
            ("broker_remote_memory_used_bytes", "Memory of uploads and downloads, in bytes.", memory),
            (
                "broker_remote_failing",
                "1 if tiered storage has a problem, or has failed within the last minute.",
                self.current_error(now_ms).is_some().into(),
            ),
        ] {
            samples.gauge(name, help, &labels, value as f64);
        }
    }
}

/// Waits until `quota` is available, then charges `bytes` to it.
pub(super) async fn acquire_quota(host: &impl Host, quota: &RateLimiter, bytes: usize) {
    while let ms @ 1.. = quota.wait_ms(host.now_ms()) {
        // Recheck every second, in case the quota is raised.
        host.sleep(Duration::from_millis(ms.min(1_000))).await;
    }
    quota.consume(bytes);
}

pub(super) fn partition_name(log: &storage::PartitionLog<impl storage::disk::Disk>) -> String {
    format!("{}-{}", log.topic(), log.id().partition)
}

/// Returns the validated wall clock time, which is safe to use for time-based deletion.
pub(super) fn validated_now_ms(host: &impl super::RemoteHost) -> i64 {
    crate::coordinators::CoordinatorHost::<Catalog>::now(host).validated.0
}

/// The number of nonce bits that identify the owner.
const OWNER_BITS: u32 = 24;

/// Generates the nonce of a new object. The nonce identifies the backup owner, because after a reclaim two
/// diverged copies of the cluster may have written to the same generation.
pub(super) fn new_nonce(host: &impl super::RemoteHost) -> u64 {
    let owner = host.image().backup().map_or(0, |backup| backup.owner);
    owner << (u64::BITS - OWNER_BITS) | host.random_bits() >> OWNER_BITS
}

/// Returns whether the object was written by the current backup owner. Always true if the backup has never
/// changed owner.
pub(super) fn is_own_object(host: &impl super::RemoteHost, object: &ObjectId) -> bool {
    host.image().backup().is_none_or(|backup| {
        RestorePointId::takeover_count(backup.owner) == 0
            || object.nonce >> (u64::BITS - OWNER_BITS) == backup.owner % (1 << OWNER_BITS)
    })
}

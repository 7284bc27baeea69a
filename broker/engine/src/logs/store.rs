//! Opens a shard's store with the broker's settings, and runs its periodic maintenance. [`assignment`]
//! determines which logs it has.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use broker_config::identity::Identity;
use broker_config::{Config, Durability, JournalBypass};
use broker_runtime as runtime;
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use storage::disk::DirectDisk;
use storage::journal::{Durability as JournalDurability, JournalConfig};
use storage::store::{StagedLog, staged_logs};
use storage::{PartitionLog, ShardStore, StorageError, StoreConfig};
use uuid::Uuid;

use super::host::LogsHost;
use crate::metadata::assignment;
use crate::node::Error;
use crate::replication::replicas;

const LOGGER: &str = "broker::data::logs";

pub type Store = ShardStore<DirectDisk>;

/// The log of one partition.
pub type ShardLog = PartitionLog<DirectDisk>;

const TICK: Duration = Duration::from_secs(1);

/// Opens the logs that the metadata assigns to this shard, and starts the store's background tasks. Logs with
/// a complete staged copy are left to `finish_opening`.
#[expect(clippy::disallowed_methods, reason = "the simulator opens its stores itself")]
pub async fn open<H: LogsHost>(shard: &Rc<H>, disk: DirectDisk) -> Result<Store, Error> {
    let (dirs, position) = (&shard.info().data_dirs, shard.directory());
    let open_error = |error: StorageError| {
        Error::storage(position, &format!("shard {}: cannot open logs", shard.shard_id()), &error)
    };
    let (primary, data_dir) = (dirs.path(0), dirs.path(position));
    let identity = broker_config::identity::read(primary)
        .map_err(|source| Error::DataDir { path: primary.into(), source })?;
    let was_opened = match dirs.extra(position) {
        Some(extra) => extra.was_opened,
        None => identity.as_ref().is_some_and(Identity::has_opened_logs),
    };
    let strays =
        identity.and_then(|identity| storage::store::strays_directory(data_dir, identity.strays_dir_number));
    let config = StoreConfig { strays, was_opened, ..store_config(shard) };
    let mut specs = assignment::assigned_logs(shard, &shard.image());
    let staged = staged_logs(&disk, data_dir).await.map_err(open_error)?;
    specs.retain(|spec| !staged.contains(&StagedLog { id: spec.id(), is_complete: true }));
    let start = std::time::Instant::now();
    let (store, report) = Store::open(disk, config, specs, monotonic_ms()).await.map_err(open_error)?;
    for (partition, reason) in &report.offline {
        broker_log::error!(%partition, why = reason, "partition is corrupt and stays offline");
    }
    broker_log::info!(
        shard = shard.shard_id().0,
        partitions = report.partitions,
        clean = report.was_clean,
        replayed_batches = report.replayed_batches,
        replayed_bytes = report.replayed_bytes,
        scanned_bytes = report.scanned_bytes,
        offline = report.offline.len(),
        duration_ms = start.elapsed().as_millis() as u64,
        "logs opened"
    );
    assignment::start_store(shard, &store).await.map_err(open_error)?;
    count_strays(&store).await;
    Ok(store)
}

/// Commits a change of the shard count, and adopts the logs whose move was interrupted by a crash. Called
/// after all shards have opened their logs. In each data directory, the first shard calls it before the
/// others.
pub async fn finish_opening<H: LogsHost>(shard: &Rc<H>) -> Result<(), Error> {
    let (store, position) = (shard.store(), shard.directory());
    let context = format!("cannot redistribute the data across {} shards", shard.shard_count());
    store.finish_migration().await.map_err(|error| Error::storage(position, &context, &error))?;
    let finished = async {
        if !staged_logs(store.disk(), shard.info().data_dirs.path(position)).await?.is_empty() {
            for spec in assignment::assigned_logs(shard, &shard.image()) {
                if store.partition(&spec.id()).is_none() {
                    store.adopt_staged(&spec).await?;
                }
            }
        }
        Ok(())
    };
    finished.await.map_err(|error| Error::storage(position, "cannot finish the move of a replica", &error))
}

/// Runs the store's periodic maintenance until the shard closes.
pub async fn maintain<H: LogsHost>(shard: Rc<H>) {
    futures::future::join(maintain_logs(Rc::clone(&shard)), account_memory(shard)).await;
}

/// Deducts the memory that is used outside the store from the tail cache, and whatever the cache cannot make
/// room for from the request budget. A separate loop, because retention can take long.
async fn account_memory<H: LogsHost>(shard: Rc<H>) {
    let mut reservation = shard.budget().reservation();
    while !shard.is_closing() {
        runtime::sleep(TICK).await;
        shard.store().set_external_bytes(shard.memory_bytes_outside_store());
        reservation.set(shard.store().excess_state_bytes());
    }
}

/// Ticks the store, and enforces retention and producer expiration.
async fn maintain_logs<H: LogsHost>(shard: Rc<H>) {
    let interval_ms = i64::try_from(shard.config().log_retention_check_interval_ms).unwrap_or(i64::MAX);
    let mut next_retention_ms = monotonic_ms() + interval_ms;
    let producer_check_interval_ms =
        i64::try_from(shard.config().producer_id_expiration_check_interval_ms).unwrap_or(i64::MAX);
    let (mut was_full, mut reported_batches) = (false, 0);
    while !shard.is_closing() {
        runtime::sleep(TICK).await;
        let (now_ms, validated_ms) = (monotonic_ms(), shard.info().clock.tick());
        if let Err(error) = shard.store().tick(now_ms, validated_ms).await {
            broker_log::warn!(shard = shard.shard_id().0, %error, "periodic storage check failed");
        }
        count_strays(shard.store()).await;
        let batches = shard.store().appended_batches();
        shard
            .info()
            .budgets
            .appended_batches
            .fetch_add(batches - std::mem::replace(&mut reported_batches, batches), Relaxed);
        shard.store().check_producers(producer_check_interval_ms);
        let is_full = matches!(shard.store().writable(), Err(StorageError::LowSpace { .. }));
        if std::mem::replace(&mut was_full, is_full) != is_full {
            shard.report_disk_full(is_full).await;
        }
        // On a full disk, local copies of tiered segments are deleted early.
        if now_ms >= next_retention_ms || is_full && shard.config().remote_url.is_some() {
            next_retention_ms = now_ms + interval_ms;
            if let Err(error) = shard.store().enforce_retention(validated_ms).await {
                broker_log::warn!(shard = shard.shard_id().0, %error, "cannot delete old segments");
            }
            replicas::on_log_starts_changed(&shard);
        }
    }
}

async fn count_strays(store: &Store) {
    if let Err(error) = store.count_strays().await {
        broker_log::debug!(%error, "cannot count stray partitions");
    }
}

#[expect(clippy::disallowed_methods, reason = "the simulator opens its stores itself")]
fn store_config<H: LogsHost>(shard: &Rc<H>) -> StoreConfig {
    let config = shard.config();
    let to_u32 = |n: usize| u32::try_from(n).expect("a machine has fewer than 2^32 cores");
    let (position, index) = shard.log_dirs().locate(shard.shard_id().0);
    let mut store = StoreConfig::new(
        shard.info().data_dirs.path(position),
        to_u32(index),
        to_u32(shard.log_dirs().shards_at(position, shard.shard_count())),
        Uuid::new_v4(),
    );
    let device = &shard.info().devices[position];
    store.device = Some(device.clone());
    store.sleep = Some(Rc::new(|duration| Box::pin(runtime::sleep(duration))));
    store.journal = JournalConfig {
        file_bytes: config.journal_file_bytes.0,
        oversized_file_bytes: shard.info().unscaled_journal_file_bytes,
        max_files: config.journal_files_max as usize,
        ..store.journal
    };
    store.durability = match config.durability {
        Durability::Sync => JournalDurability::Sync,
        Durability::Write => JournalDurability::Write,
    };
    store.journal_bypass = match config.journal_bypass {
        JournalBypass::Auto => storage::store::JournalBypass::Auto,
        JournalBypass::Always => storage::store::JournalBypass::Always,
        JournalBypass::Off => storage::store::JournalBypass::Off,
    };
    store.max_open_files = shard.info().shard_open_segments;
    store.cache_bytes = usize::try_from(shard.info().shard_memory().cache_bytes).unwrap_or(usize::MAX);
    store.journal.uses_chunks = store.cache_bytes >= 64 * storage::disk::CHUNK_BYTES;
    if shard.info().file_access == storage::disk::FileAccess::Direct {
        store.journal.pipelining = device.pipelining();
    }
    store.index_cache_bytes = shard.info().shard_index_cache_bytes();
    store.read_ahead_bytes = shard.info().shard_read_ahead_bytes();
    store.low_space_bytes = config.low_space_bytes.0;
    store.recycle_window_ms = i64::try_from(config.log_segment_recycle_ms).unwrap_or(i64::MAX);
    store.opened_ms = wall_clock_ms();
    store.producer_expiration_ms = producer_expiration_ms(&shard.live_config().config);
    store.max_producers = shard.info().shard_max_producers();
    store.format_version = shard.image().format_version();
    store.topic_status = assignment::topic_statuses(shard);
    store
}

/// `producer.id.expiration.ms`, saturated to an `i64`.
pub fn producer_expiration_ms(config: &Config) -> i64 {
    i64::try_from(config.producer_id_expiration_ms).unwrap_or(i64::MAX)
}

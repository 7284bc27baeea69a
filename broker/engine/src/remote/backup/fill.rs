//! Restores a shard's logs from the packs of a restore point. Chunks stay in the bucket.
//!
//! Every replica fills its own log, with the same bytes, before any of them starts. After a crash it resumes
//! at its log end offset. A damaged *piece* (a run of one log's batches in a pack) leaves a gap whose offsets
//! count as missing, as after damage to the disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use coord::coordinator::CoordinatorRecord;
use coord::metadata::{ActiveRestore, Backup};
use coord::names::{ZNODES_TOPIC, is_internal};
use coord::remote::{Catalog, Command, Report};
use coord::znode::ZnodeRecord;
use futures::{StreamExt, stream};
use protocol::records::{
    BatchBuilder, BatchOptions, CheckedBatch, EndTxnMarker, assign, end_txn_marker, iter_batches,
};
use storage::partition::Seed;
use storage::remote::{
    BackupStore, Manifest, PackId, Piece, RemoteError, RestorePoint, RestorePointId, SavedLog, SavedLogs,
};
use storage::{AppendError, Offset, PartitionLog, ReadError, TopicIdPartition};

use super::cuts::is_packed_internal_topic;
use super::steps::wait_for_metadata;
use crate::coordinators::CoordinatorHost;
use crate::remote::state::{TieringError, acquire_quota, partition_name};
use crate::remote::{RemoteHost, catalog, probe};
use crate::replication::replicas::pause;

const LOGGER: &str = "broker::remote";

/// The number of offsets that the znode log skips per restore. Zxids are offsets, and the source cluster may
/// have issued more of them after the restore point.
const ZXID_JUMP: i64 = 1 << 28;
const CONCURRENT_REQUESTS_MAX: usize = 8;
const CONCURRENT_LOGS_MAX: usize = 64;

pub(super) async fn fill<H: RemoteHost>(host: Rc<H>, metadata_offset: i64) -> Result<Report, TieringError> {
    wait_for_metadata(&*host, metadata_offset).await?;
    let Some(Backup { id, owner, restoring: Some(restoring), .. }) = host.image().backup().cloned() else {
        return Ok(Report::default());
    };
    let (remote, backup_store) = (host.remote(), BackupStore { bucket: host.remote().bucket()?, id });
    if !host.log_dirs().offline.is_empty() {
        return Err(TieringError::Step("a data directory is offline".to_owned()));
    }
    let point = backup_store.point(restoring.point).await?;
    let SavedLogs { mut logs, lost_packs, sizes } =
        backup_store.logs(&point, |id| host.store().partition(id).is_some()).await?;
    if !lost_packs.is_empty() {
        // Rule out an unmounted or wrong bucket, in which all packs would appear lost.
        probe::check_bucket_identity(&*host).await?;
        compensate_for_lost_packs(&*host, &point, &mut logs);
    }
    let mut targets = BTreeMap::new();
    for (id, saved) in logs {
        let log = host.store().partition(&id).ok_or(TieringError::Outdated)?;
        targets.insert(id, RestoreTarget { host: &host, log, saved, lost: RefCell::default() });
    }
    let _paused = targets
        .keys()
        .map(|id| pause(&host, *id))
        .collect::<Option<Vec<_>>>()
        .ok_or(TieringError::Outdated)?;

    let (mut pieces, mut total_bytes) = (Vec::new(), 0);
    for (id, RestoreTarget { log, saved, .. }) in &targets {
        total_bytes += saved.pieces.iter().map(|(_, piece)| u64::from(piece.bytes)).sum::<u64>();
        pieces.extend(
            saved
                .pieces
                .iter()
                .filter(|(_, piece)| piece.end > log.offsets().log_end_offset || log.has_gaps())
                .map(|(pack, piece)| (*pack, *piece, *id)),
        );
    }
    let mut done_bytes = total_bytes - pieces.iter().map(|(_, piece, _)| u64::from(piece.bytes)).sum::<u64>();
    remote.backup.restored_bytes.set((done_bytes, total_bytes));
    pieces.sort_by_key(|(pack, piece, _)| (*pack, piece.position));
    let request_bytes =
        remote.settings.part_bytes.min(remote.settings.memory_bytes / 2 / CONCURRENT_REQUESTS_MAX) as u64;
    let requests =
        pieces.chunk_by(|a, b| (a.0, a.1.position / request_bytes) == (b.0, b.1.position / request_bytes));
    let download = async |request: &[(PackId, Piece, TopicIdPartition)]| {
        let pieces: Vec<_> = request.iter().map(|(_, piece, _)| *piece).collect();
        acquire_quota(
            &*host,
            &remote.settings.fetch_quota,
            pieces.iter().map(|piece| piece.bytes as usize).sum(),
        )
        .await;
        backup_store.read(&sizes, request[0].0, &pieces).await
    };
    let mut downloads = stream::iter(requests.clone())
        .map(download)
        .buffered(CONCURRENT_REQUESTS_MAX)
        .zip(stream::iter(requests));
    while let Some((downloaded, request)) = downloads.next().await {
        for (batches, (_, piece, id)) in downloaded?.iter().zip(request) {
            match batches {
                Ok(batches) => targets[id].append(batches).await?,
                Err(cause) => targets[id].skip(piece, cause),
            }
            done_bytes += u64::from(piece.bytes);
            remote.backup.restored_bytes.set((done_bytes, total_bytes));
        }
    }
    // One log's failure must not cancel the other logs, which may be writing a checkpoint.
    let finished = stream::iter(targets.values())
        .map(|target| target.finish(&point, &restoring, owner))
        .buffered(CONCURRENT_LOGS_MAX);
    finished.fold(Ok(()), async |combined, result| combined.and(result)).await?;
    host.store().all_durable().await.map_err(ReadError::from)?;
    host.store().flush().await.map_err(ReadError::from)?;
    for target in targets.values() {
        host.on_log_loaded(&target.log).await;
    }
    Ok(Report::default())
}

/// If a user topic's log had its base entry in a lost pack, advances its start offset past the offsets that
/// the pack may have held. If the log is tiered, its leader searches the bucket for its chunks. A packed
/// internal log without an entry is restored as empty.
fn compensate_for_lost_packs(
    host: &impl RemoteHost,
    point: &RestorePoint,
    logs: &mut BTreeMap<TopicIdPartition, SavedLog>,
) {
    for log in host.store().partitions().iter().filter_map(|id| host.store().partition(id)) {
        if is_packed_internal_topic(log.topic()) {
            logs.entry(log.id()).or_default();
        } else if !is_internal(log.topic()) {
            let start = point.id.unused_offset();
            let saved = logs.entry(log.id()).or_insert(SavedLog { start, end: start, ..SavedLog::default() });
            if saved.manifest.is_none() && saved.pieces.first().is_some_and(|(_, piece)| piece.bytes == 0) {
                saved.start = saved.pieces.remove(0).1.end;
            }
        }
    }
}

struct RestoreTarget<'a, H: RemoteHost> {
    host: &'a Rc<H>,
    log: PartitionLog<H::Disk>,
    saved: SavedLog,
    /// The offset ranges of the log's damaged pieces.
    lost: RefCell<Vec<Range<Offset>>>,
}

impl<H: RemoteHost> RestoreTarget<'_, H> {
    fn end(&self) -> Offset {
        self.log.offsets().log_end_offset
    }

    /// Fails if the restore has ended. A replica that has lost its disk may still be restoring when the other
    /// replicas start; it then replicates the rest from its leader.
    fn check_restoring(&self) -> Result<(), TieringError> {
        self.host.image().restoring().map(drop).ok_or(TieringError::Outdated)
    }

    async fn start_at(&self, start: Offset) -> Result<(), TieringError> {
        self.check_restoring()?;
        if self.end() < start {
            let seed = self.saved.manifest.as_ref().map(Seed::at_end_of).unwrap_or_default();
            self.host.store().restart_with(&self.log.id(), start, &seed).await?;
        }
        Ok(())
    }

    fn skip(&self, piece: &Piece, cause: &RemoteError) {
        let (.., offsets) = self
            .saved
            .piece_ranges()
            .find(|(_, candidate, _)| candidate == piece)
            .expect("the piece belongs to this log");
        let (first_offset, last_offset) = (offsets.start.0, offsets.end.0 - 1);
        broker_log::error!(partition = partition_name(&self.log), first_offset, last_offset, %cause, "cannot restore records");
        self.lost.borrow_mut().push(offsets);
    }

    /// Appends the batches that the log does not have yet.
    async fn append(&self, batches: &[u8]) -> Result<(), TieringError> {
        for batch in iter_batches(batches) {
            let batch = batch?.checked()?;
            if batch.next_offset() > self.end().max(self.saved.start).0 {
                self.start_at(self.saved.start.min(Offset(batch.base_offset()))).await?;
                self.append_one(&batch).await?;
            }
        }
        CoordinatorHost::<Catalog>::yield_now(&**self.host).await;
        Ok(())
    }

    async fn append_one(&self, batch: &CheckedBatch<'_>) -> Result<(), TieringError> {
        loop {
            self.log.check_writable(std::slice::from_ref(batch)).map_err(ReadError::from)?;
            self.host.store().wait_for_capacity().await;
            self.check_restoring()?;
            match self.log.append_replica(batch, self.host.wall_clock_ms()) {
                Err(AppendError::SegmentNotReady { .. }) => {
                    self.host.sleep(self.host.remote().settings.ticks(1) / 100).await
                }
                appended => return appended.map(drop).map_err(|error| TieringError::Step(error.to_string())),
            }
        }
    }

    async fn append_new(&self, batch: Bytes, offset: Offset) -> Result<(), TieringError> {
        let mut batch = Vec::from(batch);
        assign(&mut batch, offset.0, self.log.latest_leader_epoch().map_or(0, |epoch| epoch.0), None);
        self.append(&batch).await
    }

    /// Ends the log's open transactions and, in the znode log, its ZooKeeper sessions. In the schema log,
    /// makes the ids jump ahead. Then marks lost offsets as missing, and imports the log's manifest into the
    /// catalog.
    async fn finish(
        &self,
        point: &RestorePoint,
        restoring: &ActiveRestore,
        owner: u64,
    ) -> Result<(), TieringError> {
        self.start_at(self.saved.start).await?;
        let mut producers = self.log.producers();
        producers.sort_by_key(|producer| producer.producer_id);
        for producer in producers.iter().filter(|producer| producer.transaction_start.is_some()) {
            let marker = EndTxnMarker {
                committed: point.committing.contains(&producer.producer_id),
                coordinator_epoch: i32::MAX,
            };
            let batch =
                end_txn_marker(producer.producer_id.0, producer.producer_epoch, marker, point.id.time_ms);
            self.append_new(batch, self.end().max(self.saved.end)).await?;
        }
        if **self.log.topic() == *ZNODES_TOPIC {
            self.append_new(
                session_secret_batch(restoring).ok_or(TieringError::Outdated)?,
                Offset(self.saved.end.0 + ZXID_JUMP * i64::from(point.id.takeovers_until(owner))),
            )
            .await?;
        }
        if **self.log.topic() == *coord::names::SCHEMAS_TOPIC {
            self.append_new(
                schema_id_jump_batch(point, owner).ok_or(TieringError::Outdated)?,
                self.saved.end,
            )
            .await?;
        }
        let lost = self.lost.take();
        if lost.last().is_some_and(|last| self.end() < last.end) {
            // A gap needs a batch after it.
            self.append_new(placeholder(point.id.time_ms).ok_or(TieringError::Outdated)?, self.saved.end)
                .await?;
        }
        self.log.advance_log_start(self.saved.start)?;
        if !lost.is_empty() {
            self.host.store().all_durable().await.map_err(ReadError::from)?;
            self.host.store().flush().await.map_err(ReadError::from)?;
        }
        for offsets in lost {
            self.host.store().mark_missing(&self.log, offsets).await?;
        }
        if let Some(manifest) = &self.saved.manifest {
            catalog::send(
                self.host,
                self.log.id(),
                Command::Import(
                    manifest.descendant(Manifest::new_generation(
                        manifest.tiering_epoch,
                        self.host.random_bits(),
                    )),
                ),
            )
            .await
            .map_err(TieringError::Catalog)?;
        }
        Ok(())
    }
}

/// The record that makes schema ids jump ahead, in the format of `schemas::registry::Record`.
fn schema_id_jump_batch(point: &RestorePoint, owner: u64) -> Option<Bytes> {
    let key = br#"{"keytype":"RESTORED","subject":null,"magic":0}"#;
    let value = format!(r#"{{"restores":{}}}"#, RestorePointId::takeover_count(owner).max(1));
    single_record_batch(point.id.time_ms, key, Some(value.as_bytes()))
}

fn session_secret_batch(restoring: &ActiveRestore) -> Option<Bytes> {
    let (key, value) =
        ZnodeRecord::Tree { secret: restoring.session_secret[..].try_into().ok()? }.encode().ok()?;
    single_record_batch(restoring.point.time_ms, &key, value.as_deref())
}

/// A batch without records that takes one offset.
fn placeholder(time_ms: i64) -> Option<Bytes> {
    let template = single_record_batch(time_ms, b"", None)?;
    BatchBuilder::placeholder_for(&iter_batches(&template).next()?.ok()?).build().ok()
}

fn single_record_batch(time_ms: i64, key: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(time_ms, Some(key), value, &[]);
    batch.build().ok()
}

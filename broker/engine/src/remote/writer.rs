//! Serializes a leader's changes to the manifest of its partition.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::remote::Command;
use protocol::ErrorCode;
use storage::disk::Disk;
use storage::partition::Seed;
use storage::remote::{Manifest, ObjectId};
use storage::{LeaderEpoch, MonotonicMs, Offset, PartitionLog};
use tokio::sync::Mutex;

use super::state::TieringError;
use super::{RemoteHost, catalog, recovery, scrub};
use crate::invariants::invariant;

const LOGGER: &str = "broker::remote";

/// The tiering state of a partition's leader for one leader epoch.
pub(super) struct ManifestWriter<D: Disk> {
    pub log: PartitionLog<D>,
    pub epoch: LeaderEpoch,
    pub damage_state: scrub::DamageState,
    /// Held while a catalog command is in flight.
    command_lock: Mutex<()>,
    /// Held while listed chunks are moved, replaced or removed.
    pub edit_lock: Mutex<()>,
    pub next_compaction_ms: Cell<MonotonicMs>,
    /// The flushes that clones are waiting for, by token: the target offset and the start time.
    pub flushes: RefCell<BTreeMap<u64, (Offset, MonotonicMs)>>,
    /// Whether the log's manifest matches the catalog's. Cleared on failure.
    pub is_open: Cell<bool>,
    /// Whether `remove` has finished since tiering was disabled. It may have kept the manifest.
    pub is_removed: Cell<bool>,
    /// The earliest time of the next leader task. `NEVER` while one is running.
    pub resume_at_ms: Cell<MonotonicMs>,
    /// The number of consecutive failures of the leader task.
    pub failures: Cell<u32>,
    /// The time of the first of those failures.
    pub failing_since_ms: Cell<MonotonicMs>,
    pub next_retention_ms: Cell<MonotonicMs>,
    /// The earliest time to retry a failed chunk verification for a damaged log or a reassignment.
    pub next_verification_ms: Cell<MonotonicMs>,
    /// The time since which records have been waiting for upload.
    pub waiting_since_ms: Cell<Option<MonotonicMs>>,
}

impl<D: Disk> ManifestWriter<D> {
    /// Returns the log's writer, creating it if necessary. `None` unless this broker is the leader.
    pub(crate) fn for_log(host: &impl RemoteHost<Disk = D>, log: &PartitionLog<D>) -> Option<Rc<Self>> {
        let (epoch, mut writers) = (log.leadership_epoch()?, host.remote().writers.borrow_mut());
        if let Some(existing) =
            writers.get(&log.id()).filter(|existing| existing.epoch == epoch && existing.log.is_same(log))
        {
            return Some(Rc::clone(existing));
        }
        let writer = Rc::new(ManifestWriter {
            log: log.clone(),
            epoch,
            damage_state: scrub::DamageState::default(),
            next_verification_ms: Cell::new(host.now_ms()),
            command_lock: Mutex::new(()),
            edit_lock: Mutex::new(()),
            next_compaction_ms: Cell::new(host.now_ms()),
            flushes: RefCell::default(),
            is_open: Cell::new(false),
            is_removed: Cell::new(false),
            resume_at_ms: Cell::new(host.now_ms()),
            failures: Cell::new(0),
            failing_since_ms: Cell::new(host.now_ms()),
            next_retention_ms: Cell::new(host.now_ms()),
            waiting_since_ms: Cell::new(None),
        });
        writers.insert(log.id(), Rc::clone(&writer));
        Some(writer)
    }

    pub(crate) fn check_leadership(&self) -> Result<(), TieringError> {
        (self.log.leadership_epoch() == Some(self.epoch)).then_some(()).ok_or(TieringError::Outdated)
    }

    /// Deletes local records that this writer's manifest accounts for. In a later leader epoch, a truncation may
    /// have put other records at those offsets.
    pub(crate) async fn delete_local(&self, before: Offset) -> Result<(), TieringError> {
        self.check_leadership()?;
        self.log.delete_records(before).await?;
        Ok(())
    }

    /// Returns whether the log may have lost its newest records and has no other replica.
    pub(crate) fn is_incomplete_sole_replica(&self) -> bool {
        self.log.damage().is_incomplete && !self.log.is_replicated()
    }

    /// Estimates the bytes that have not been uploaded.
    pub(crate) fn pending_upload_bytes(&self) -> u64 {
        let Some(manifest) = self.log.manifest() else { return 0 };
        let from = manifest.end.max(self.log.local_start_offset());
        self.log.available_bytes(from, self.log.offsets().log_end_offset, usize::MAX).unwrap_or(0) as u64
    }

    pub(crate) async fn send(
        &self,
        host: &Rc<impl RemoteHost<Disk = D>>,
        command: Command,
    ) -> Result<Option<Manifest>, TieringError> {
        invariant!(self.command_lock.try_lock().is_err(), "a catalog command holds the command lock");
        self.check_leadership()?;
        self.is_open.set(false);
        let manifest = catalog::send(host, self.log.id(), command).await.map_err(TieringError::Catalog)?;
        self.check_leadership().map(|()| manifest)
    }

    fn install(&self, manifest: Manifest) -> Rc<Manifest> {
        let manifest = Rc::new(manifest);
        self.log.set_manifest(Some(Rc::clone(&manifest)));
        self.is_open.set(true);
        manifest
    }

    /// Creates an empty manifest that starts at `log_start`.
    pub(crate) fn new_manifest(&self, host: &impl RemoteHost, log_start: Offset) -> Manifest {
        let tiering_epoch = self.log.config().tiering_epoch;
        let generation = Manifest::new_generation(tiering_epoch, host.random_bits());
        Manifest { tiering_epoch, ..Manifest::new(generation, self.epoch, log_start) }
    }

    /// Opens the manifest, which fences earlier writers. Stores `initial` if the catalog has no manifest.
    pub(crate) async fn fence_earlier_writers(
        &self,
        host: &Rc<impl RemoteHost<Disk = D>>,
        initial: Manifest,
    ) -> Result<Manifest, TieringError> {
        self.is_removed.set(false);
        self.send(host, Command::Open(initial)).await?.ok_or(TieringError::Outdated)
    }

    async fn open(&self, host: &Rc<impl RemoteHost<Disk = D>>) -> Result<Rc<Manifest>, TieringError> {
        if let Some(manifest) = self.log.manifest().filter(|_| self.is_open.get()) {
            return Ok(manifest);
        }
        if host.remote().catalogs.topic().is_none() {
            let _guard = host.remote().catalog_creation_lock.lock().await;
            host.create_catalog().await.map_err(TieringError::Catalog)?;
        }
        let initial = recovery::check_catalog(host, self).await?;
        let manifest = self.fence_earlier_writers(host, initial).await?;
        if manifest.end < self.log.local_start_offset() {
            // The catalog has changed since it was checked.
            return Err(TieringError::Outdated);
        }
        if self.log.is_unverified() {
            self.reconcile(host, &manifest).await?;
        }
        if self.is_incomplete_sole_replica() && self.log.offsets().log_end_offset < manifest.end {
            // The only replica has lost its tail. The log stays marked incomplete, but regains the records in
            // the bucket.
            host.store().restart_with(&self.log.id(), manifest.end, &Seed::at_end_of(&manifest)).await?;
        }
        if !self.log.matches_remote_history(manifest.end, manifest.last_epoch) {
            return Err(TieringError::Diverged(manifest.end));
        }
        let manifest = self.install(manifest);
        crate::replication::replicas::on_log_start_changed(host, &self.log.id());
        Ok(manifest)
    }

    /// Reconciles the log with the bucket, which is authoritative after an unclean election. A log that does
    /// not match the uploaded records is discarded and restarts at the manifest's end.
    async fn reconcile(
        &self,
        host: &Rc<impl RemoteHost<Disk = D>>,
        manifest: &Manifest,
    ) -> Result<(), TieringError> {
        let id = self.log.id();
        let _pause = crate::replication::replicas::pause(host, id).ok_or(TieringError::Outdated)?;
        if !self.log.matches_remote_history(manifest.end, manifest.last_epoch) {
            broker_log::info!(partition = %id, offset = manifest.end.0, "starting the log at the end of tiered storage");
            host.store().restart_with(&id, manifest.end, &Seed::at_end_of(manifest)).await?;
            host.on_log_loaded(&self.log).await;
        }
        self.check_leadership().map(|()| self.start_leading(host))
    }

    fn start_leading(&self, host: &Rc<impl RemoteHost<Disk = D>>) {
        self.log.set_verified();
        crate::metadata::replicas::refresh_partition(host, self.log.id());
    }

    /// Commits a change to the manifest. `change` returns the objects that it dropped, or `None` if it no
    /// longer applies.
    pub(crate) async fn commit(
        &self,
        host: &Rc<impl RemoteHost<Disk = D>>,
        change: impl FnOnce(&mut Manifest) -> Option<Vec<ObjectId>>,
    ) -> Result<Rc<Manifest>, TieringError> {
        let _lock = self.command_lock.lock().await;
        let old = Box::pin(self.open(host)).await?;
        let mut new = Manifest::clone(&old);
        let garbage = change(&mut new).ok_or(TieringError::Outdated)?;
        if new == *old {
            return Ok(old);
        }
        invariant!(self.is_open.get(), "only an open manifest is changed");
        invariant!(
            always,
            (new.generation, new.writer, new.revision) == (old.generation, old.writer, old.revision),
            "a change keeps the fields that fence its writer"
        );
        invariant!(new.log_start >= old.log_start, "a change never brings deleted records back");
        invariant!(new.end >= old.end, "a change never lowers the tiered end");
        invariant!(
            new.log_start == old.log_start || new.log_start <= new.end,
            "the log start does not advance beyond the tiered end"
        );
        new.revision += 1;
        Ok(self.install(self.send(host, Command::Update(new, garbage)).await?.ok_or(TieringError::Outdated)?))
    }

    /// Returns the manifest, and opens it first if necessary.
    pub(crate) async fn opened(
        &self,
        host: &Rc<impl RemoteHost<Disk = D>>,
    ) -> Result<Rc<Manifest>, TieringError> {
        self.commit(host, |_| Some(Vec::new())).await
    }

    /// Returns the cached manifest if it is open. It matches the catalog unless a later leader has fenced
    /// this writer.
    pub(crate) async fn current(&self) -> Result<Rc<Manifest>, TieringError> {
        if self.failures.get() > 0 && !self.is_open.get() {
            return Err(TieringError::Outdated);
        }
        let _lock = self.command_lock.lock().await;
        self.check_leadership()?;
        self.log.manifest().filter(|_| self.is_open.get()).ok_or(TieringError::Outdated)
    }

    /// Forces the next commit to reopen the manifest with a new writer number, which orphans objects that
    /// were uploaded but not added to the manifest.
    pub(crate) async fn invalidate(&self) {
        let _lock = self.command_lock.lock().await;
        self.is_open.set(false);
    }

    /// Deletes the remote part of a log whose tiering was disabled. Keeps the chunks unless the tiering epoch
    /// has increased, because the metadata may only be missing the record that enabled tiering.
    pub(crate) async fn remove(&self, host: &Rc<impl RemoteHost<Disk = D>>) -> Result<(), TieringError> {
        let _lock = self.command_lock.lock().await;
        self.log.set_manifest(None);
        if host.remote().catalogs.topic().is_some()
            && let Some(existing) = self.send(host, Command::Describe).await?
            && (existing.tiering_epoch < self.log.config().tiering_epoch || existing.extents.is_empty())
        {
            let emptied = self.fence_earlier_writers(host, self.new_manifest(&**host, Offset::ZERO)).await?;
            if !emptied.extents.is_empty() {
                return Err(TieringError::Outdated);
            }
            self.send(host, Command::Remove(emptied)).await?;
        }
        self.is_removed.set(true);
        if self.log.is_unverified() {
            self.start_leading(host);
        }
        Ok(())
    }
}

/// Applies DeleteRecords to both tiers, without waiting for the bucket. Returns the log start offset.
pub async fn delete_records<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    before: Offset,
) -> Result<Offset, ErrorCode> {
    let high_watermark = log.offsets().high_watermark;
    let mut before = if before.0 == -1 { high_watermark } else { before };
    let is_tiered = log.config().tiering.is_some() && (Offset::ZERO..=high_watermark).contains(&before);
    if is_tiered {
        let writer = ManifestWriter::for_log(&**host, log).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let raise = |manifest: &mut Manifest| {
            manifest.raise_log_start(before);
            Some(Vec::new())
        };
        let manifest = writer.commit(host, raise).await.map_err(|_| ErrorCode::LEADER_NOT_AVAILABLE)?;
        before = manifest.log_start.min(high_watermark);
        writer.next_retention_ms.set(host.now_ms());
    }
    let local_start = log.delete_records(before).await.map_err(|error| error.code())?;
    Ok(if is_tiered { before } else { local_start })
}

//! The record log that holds a shard's checkpoints. It is rewritten when most of it is obsolete.

use crate::{
    data_dir::FormatVersion,
    disk::Disk,
    error::StorageError,
    partition::state::Availability,
    record_log::{self, RecordLog},
    store::{
        checkpoint::{
            Checkpoints, PartitionCheckpoint, RecordBuilder, clean_record, coverage_record, in_use_record,
        },
        shared::Shared,
    },
    types::TopicIdPartition,
};
use bytes::Bytes;
use std::{
    cell::Cell,
    path::{Path, PathBuf},
};

const LOGGER: &str = "storage::store::checkpoint_log";

/// The size below which the log is not worth rewriting.
const REWRITE_BYTES_MIN: u64 = 1 << 20;
/// A rewrite groups partitions into records of about this size.
const REWRITE_RECORD_BYTES: usize = 256 << 10;

pub(crate) const FILE_NAME: &str = "checkpoints";

pub(crate) struct CheckpointLog<D: Disk> {
    log: futures::lock::Mutex<RecordLog<D>>,
    /// The size of the log after it was opened or last rewritten.
    live_bytes: Cell<u64>,
    /// See [`RecordBuilder::put_downgrade_guard`].
    has_downgrade_guard: Cell<bool>,
    /// See [`coverage_record`].
    covered_commit: Cell<u64>,
}

impl<D: Disk> CheckpointLog<D> {
    /// Opens the checkpoints in `dir`, which must exist, and reads them. From format version 2 on, a corrupt
    /// file is quarantined and treated as missing.
    pub(crate) async fn open(
        disk: &D,
        dir: &Path,
        format: FormatVersion,
    ) -> Result<(Self, Checkpoints), StorageError> {
        let path = dir.join(FILE_NAME);
        let (log, records) = match RecordLog::open(disk.clone(), &path).await {
            Err(error @ StorageError::Corrupt { .. }) if format >= FormatVersion::V2 => {
                tracing::error!(target: LOGGER, %error, "setting aside a corrupt checkpoints file");
                disk.rename(&path, &path.with_extension("damaged")).await?;
                RecordLog::open(disk.clone(), &path).await?
            }
            opened => opened?,
        };
        let checkpoints = decode(&path, &records)?;
        let live_bytes = Cell::new(log.size_bytes());
        Ok((
            Self {
                log: futures::lock::Mutex::new(log),
                live_bytes,
                has_downgrade_guard: Cell::new(checkpoints.has_downgrade_guard),
                covered_commit: Cell::new(0),
            },
            checkpoints,
        ))
    }

    /// Sets the commit up to which the checkpoints cover the journal. The next rewrite persists it.
    pub(crate) fn set_covered_commit(&self, commit: u64) {
        self.covered_commit.set(commit);
    }

    /// Durably appends a record, with the commit up to which it covers the journal, and rewrites the log if
    /// it has grown large. Fails if the store has failed, because data that counts as written may then be
    /// unsynced.
    pub(crate) async fn write(
        &self,
        shared: &Shared<D>,
        record: RecordBuilder,
        covered_commit: Option<u64>,
    ) -> Result<(), StorageError> {
        let covered_commit = covered_commit.filter(|_| shared.format_version.get() >= FormatVersion::V2);
        if record.is_empty() && covered_commit.is_none() {
            return Ok(());
        }
        let mut log = self.log.lock().await;
        shared.check_healthy()?;
        let records: Vec<_> =
            [record.finish()].into_iter().chain(covered_commit.map(coverage_record)).collect();
        log.append(&records).await?;
        self.covered_commit.set(covered_commit.unwrap_or(self.covered_commit.get()));
        if log.size_bytes() > REWRITE_BYTES_MIN.max(self.live_bytes.get() * 4) {
            let records =
                snapshot(shared, self.has_downgrade_guard.get(), self.covered_commit.get(), in_use_record());
            log.rewrite(&records).await?;
            self.live_bytes.set(log.size_bytes());
        }
        Ok(())
    }

    /// Durably appends a record without ever rewriting the log, which is left to the next
    /// [`write`](Self::write).
    pub(crate) async fn append(&self, record: RecordBuilder) -> Result<(), StorageError> {
        self.log.lock().await.append(&[record.finish()]).await
    }

    /// Durably appends the guard against release 0.1.0, unless it is already present.
    pub(crate) async fn write_downgrade_guard(&self) -> Result<(), StorageError> {
        let mut log = self.log.lock().await;
        if !self.has_downgrade_guard.get() {
            let mut record = RecordBuilder::new();
            record.put_downgrade_guard();
            log.append(&[record.finish()]).await?;
            self.has_downgrade_guard.set(true);
        }
        Ok(())
    }

    /// Durably records the deletion of a partition.
    pub(crate) async fn write_deleted(&self, id: &TopicIdPartition) -> Result<(), StorageError> {
        let mut record = RecordBuilder::new();
        record.put_deleted(id);
        self.log.lock().await.append(&[record.finish()]).await
    }

    /// Replaces the log with a snapshot of all partitions, and marks the store as in use or cleanly closed.
    /// The caller must have synced all written segment data.
    pub(crate) async fn rewrite(&self, shared: &Shared<D>, is_clean: bool) -> Result<(), StorageError> {
        let mut log = self.log.lock().await;
        shared.check_healthy()?;
        let last = if is_clean { clean_record() } else { in_use_record() };
        log.rewrite(&snapshot(shared, self.has_downgrade_guard.get(), self.covered_commit.get(), last))
            .await?;
        self.live_bytes.set(log.size_bytes());
        Ok(())
    }
}

/// Reads the checkpoints in `dir` without changing anything.
pub(crate) async fn read<D: Disk>(disk: &D, dir: &Path) -> Result<Checkpoints, StorageError> {
    let path = dir.join(FILE_NAME);
    match record_log::read(disk, &path).await {
        Err(StorageError::Disk(error)) if error.is_not_found() => Ok(Checkpoints::default()),
        records => decode(&path, &records?),
    }
}

fn decode(path: &Path, records: &[Bytes]) -> Result<Checkpoints, StorageError> {
    let mut checkpoints = Checkpoints { has_records: !records.is_empty(), ..Checkpoints::default() };
    for record in records {
        checkpoints.apply(record).map_err(|_| malformed_record_error(path))?;
    }
    Ok(checkpoints)
}

/// Returns the checkpoint records of all partitions, followed by `last`.
fn snapshot<D: Disk>(
    shared: &Shared<D>,
    has_downgrade_guard: bool,
    covered_commit: u64,
    last: Vec<u8>,
) -> Vec<Vec<u8>> {
    let coverage =
        |commit| (shared.format_version.get() >= FormatVersion::V2).then(|| coverage_record(commit));
    // A leading coverage record lets recovery detect the loss of the later records.
    let mut records = Vec::from_iter(coverage(0));
    let mut record = RecordBuilder::new();
    if has_downgrade_guard {
        record.put_downgrade_guard();
    }
    for log in shared.logs.borrow().iter().flatten() {
        let state = log.state.borrow();
        let checkpoint = match &state.availability {
            Availability::Online => PartitionCheckpoint::from_state(&state),
            // Keep the checkpoint from before the log went offline: the next start recovers from it.
            Availability::Offline(_) => match &state.last_checkpoint {
                Some(previous) => (**previous).clone(),
                None => continue,
            },
            Availability::Deleted => continue,
        };
        record.put(&log.id, &checkpoint);
        if record.len() >= REWRITE_RECORD_BYTES {
            records.push(std::mem::replace(&mut record, RecordBuilder::new()).finish());
        }
    }
    if !record.is_empty() {
        records.push(record.finish());
    }
    // Format version 1 releases the journal without a coverage record, so `covered_commit` may lag after an
    // upgrade.
    records.extend(coverage(covered_commit.max(shared.released.get())));
    records.push(last);
    records
}

fn malformed_record_error(path: &Path) -> StorageError {
    StorageError::Corrupt {
        path: PathBuf::from(path),
        position: 0,
        reason: "unknown checkpoint record format".to_owned(),
        partitions: Vec::new(),
    }
}

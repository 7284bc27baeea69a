//! The record log that holds a shard's checkpoints, rewritten when most of it is history.

use crate::{
    data_dir::FormatVersion,
    disk::Disk,
    error::StorageError,
    partition::state::Availability,
    record_log::{self, RecordLog},
    store::{
        checkpoint::{
            Checkpoints, PartitionCheckpoint, RecordBuilder, clean_record, covers_record, in_use_record,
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

/// Below this size a rewrite is not worth it. Bytes.
const REWRITE_FROM_BYTES: u64 = 1 << 20;
/// A rewrite puts partitions together into records of about this size. Bytes.
const REWRITE_RECORD_BYTES: usize = 256 << 10;

pub(crate) const FILE_NAME: &str = "checkpoints";

pub(crate) struct CheckpointLog<D: Disk> {
    log: futures::lock::Mutex<RecordLog<D>>,
    /// Size after the last rewrite. Bytes.
    live_bytes: Cell<u64>,
    /// See [`RecordBuilder::put_guard`].
    has_guard: Cell<bool>,
    /// See [`covers_record`].
    covered: Cell<u64>,
}

impl<D: Disk> CheckpointLog<D> {
    /// Opens the checkpoints in `dir`, which must exist, and reads them. From format version 2 on, a corrupt file is set aside and counts as missing.
    pub async fn open(
        disk: &D,
        dir: &Path,
        format: FormatVersion,
    ) -> Result<(Self, Checkpoints), StorageError> {
        let path = dir.join(FILE_NAME);
        let (log, records) = match RecordLog::open(disk.clone(), &path).await {
            Err(error @ StorageError::Corrupt { .. }) if format >= FormatVersion::V2 => {
                tracing::error!(%error, "setting aside a corrupt checkpoints file");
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
                has_guard: Cell::new(checkpoints.has_guard),
                covered: Cell::new(0),
            },
            checkpoints,
        ))
    }

    /// The next rewrite says that the journal may be released up to `commit`.
    pub fn cover(&self, commit: u64) {
        self.covered.set(commit);
    }

    /// Makes a record durable, with the commit up to which it `covers` the journal. Not after a failure: what counts as written then may not be synced.
    pub async fn write(
        &self,
        shared: &Shared<D>,
        record: RecordBuilder,
        covers: Option<u64>,
    ) -> Result<(), StorageError> {
        let covers = covers.filter(|_| shared.format_version.get() >= FormatVersion::V2);
        if record.is_empty() && covers.is_none() {
            return Ok(());
        }
        let mut log = self.log.lock().await;
        shared.check_healthy()?;
        let records: Vec<_> = [record.finish()].into_iter().chain(covers.map(covers_record)).collect();
        log.append(&records).await?;
        self.covered.set(covers.unwrap_or(self.covered.get()));
        if log.size_bytes() > REWRITE_FROM_BYTES.max(self.live_bytes.get() * 4) {
            let records = snapshot(shared, self.has_guard.get(), self.covered.get(), in_use_record());
            log.rewrite(&records).await?;
            self.live_bytes.set(log.size_bytes());
        }
        Ok(())
    }

    /// Makes a record durable, however large the log has become: the next [`write`](Self::write) sees to that.
    pub async fn write_only(&self, record: RecordBuilder) -> Result<(), StorageError> {
        self.log.lock().await.append(&[record.finish()]).await
    }

    /// Makes the guard against release 0.1.0 durable, unless it is.
    pub async fn write_guard(&self) -> Result<(), StorageError> {
        let mut log = self.log.lock().await;
        if !self.has_guard.get() {
            let mut record = RecordBuilder::new();
            record.put_guard();
            log.append(&[record.finish()]).await?;
            self.has_guard.set(true);
        }
        Ok(())
    }

    /// Makes durable that a partition was deleted.
    pub async fn write_deleted(&self, id: &TopicIdPartition) -> Result<(), StorageError> {
        let mut record = RecordBuilder::new();
        record.put_deleted(id);
        self.log.lock().await.append(&[record.finish()]).await
    }

    /// Replaces all by what the partitions have in segments now, and says whether the store is in use or cleanly closed. The caller has seen to it
    /// that all that counts is synced.
    pub async fn rewrite(&self, shared: &Shared<D>, is_clean: bool) -> Result<(), StorageError> {
        let mut log = self.log.lock().await;
        shared.check_healthy()?;
        let last = if is_clean { clean_record() } else { in_use_record() };
        log.rewrite(&snapshot(shared, self.has_guard.get(), self.covered.get(), last)).await?;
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
    let mut checkpoints = Checkpoints { were_found: !records.is_empty(), ..Checkpoints::default() };
    for record in records {
        checkpoints.apply(record).map_err(|_| unreadable(path))?;
    }
    Ok(checkpoints)
}

/// Records of all partitions, and `last` behind them.
fn snapshot<D: Disk>(shared: &Shared<D>, has_guard: bool, covered: u64, last: Vec<u8>) -> Vec<Vec<u8>> {
    let covers = |commit| (shared.format_version.get() >= FormatVersion::V2).then(|| covers_record(commit));
    // For a file that loses the rest.
    let mut records = Vec::from_iter(covers(0));
    let mut record = RecordBuilder::new();
    if has_guard {
        record.put_guard();
    }
    for log in shared.logs.borrow().iter().flatten() {
        let state = log.state.borrow();
        let checkpoint = match &state.availability {
            Availability::Online => PartitionCheckpoint::of(&state),
            // What was known before it went offline is evidence, and stays.
            Availability::Offline(_) => match &state.last_checkpoint {
                Some(known) => (**known).clone(),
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
    // In format version 1 the journal is released without a record of it.
    records.extend(covers(covered.max(shared.released.get())));
    records.push(last);
    records
}

fn unreadable(path: &Path) -> StorageError {
    StorageError::Corrupt {
        path: PathBuf::from(path),
        position: 0,
        what: "unknown checkpoint record format".to_owned(),
        partitions: Vec::new(),
    }
}

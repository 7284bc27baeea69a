//! Copies a log to another data directory, where a store [adopts it](super::move_in).
//!
//! Each pass copies what has changed since the last one while the log stays in use. Retention, compaction and
//! truncation are not paused: a file that they have changed is copied again. The last pass runs on the sealed
//! and flushed log.

use crate::disk::{BLOCK, Disk, DiskFile, OpenMode, block_align};
use crate::error::StorageError;
use crate::partition::aborted;
use crate::partition::directory::{ignore_not_found, write_file, write_metadata};
use crate::partition::log::PartitionLog;
use crate::partition::repair::damaged_files::{DAMAGED_SUFFIX, LOST_SUFFIX, read_around_bad_blocks};
use crate::partition::segment::{file_name, parse_file_name};
use crate::planted::PlantedBug;
use crate::record_log::encode_file;
use crate::store::checkpoint::{PartitionCheckpoint, RecordBuilder};
use crate::store::move_in::{HANDOVER_FILE, StagedLog, remove_staged};
use crate::types::Offset;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

/// The size of each read and write.
const PIECE_BYTES: u64 = 256 << 10;

/// Why a log cannot be moved.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The log is deleted, offline or damaged, has a stash (a copy kept while it is replicated again), or has
    /// a missing or short file in the last pass.
    #[error("the replica is deleted or damaged")]
    NotMovable,
    #[error("the move was cancelled")]
    Cancelled,
    /// The copy would leave less than `low_space_bytes` free.
    #[error("the target directory has too little free space")]
    NoSpace,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<crate::error::DiskError> for MoveError {
    fn from(error: crate::error::DiskError) -> Self {
        MoveError::Storage(error.into())
    }
}

/// The state of a log file, used to detect changes between passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileState {
    /// The log's count of truncations and repairs, and the segment's revision. While neither changes, a
    /// segment only grows.
    generation: (u64, u64),
    bytes: u64,
    modified_ms: i64,
    is_segment: bool,
}

/// A copy of a log in progress.
pub struct LogMove<D: Disk> {
    log: PartitionLog<D>,
    target: PathBuf,
    /// The state in which each file was copied, by file name.
    copied: BTreeMap<String, FileState>,
}

impl<D: Disk> PartitionLog<D> {
    /// Whether the log is in a state in which it can be [moved](LogMove).
    pub fn is_movable(&self) -> bool {
        let state = self.inner.state.borrow();
        state.is_online() && !state.is_damaged() && state.stash.is_none()
    }

    /// A sealed log rejects appends, truncations and DeleteRecords like a deleted one.
    pub fn set_sealed(&self, is_sealed: bool) {
        self.inner.state.borrow_mut().set_sealed(is_sealed);
    }
}

impl<D: Disk> LogMove<D> {
    /// Starts an empty copy in the data directory `target`, in place of any earlier one. It is
    /// [listed](super::staged_logs) from now on.
    ///
    /// # Errors
    /// See [`MoveError`].
    pub async fn begin(log: PartitionLog<D>, target: &Path) -> Result<Self, MoveError> {
        let copy = LogMove { log, target: target.to_owned(), copied: BTreeMap::new() };
        remove_staged(copy.disk(), target, copy.log.id()).await?;
        let bytes = copy.log.inner.state.borrow().segments.iter().map(|segment| segment.size).sum();
        copy.check_space(bytes).await?;
        copy.disk().create_dir_all(&copy.path(false)).await?;
        Ok(copy)
    }

    fn disk(&self) -> &D {
        &self.log.inner.shared.disk
    }

    async fn check_space(&self, bytes: u64) -> Result<(), MoveError> {
        let needed = bytes.saturating_add(self.log.inner.shared.config.low_space_bytes);
        if self.disk().free_space(&self.target).await? < needed { Err(MoveError::NoSpace) } else { Ok(()) }
    }

    fn path(&self, is_complete: bool) -> PathBuf {
        StagedLog { id: self.log.id(), is_complete }.path(&self.target)
    }

    /// Copies the durable data that has changed, and returns the number of bytes. After each piece it calls
    /// `throttle` with the size of that piece and the segment bytes copied so far; `false` cancels the move.
    ///
    /// # Errors
    /// See [`MoveError`].
    pub async fn pass(&mut self, throttle: impl AsyncFn(u64, u64) -> bool) -> Result<u64, MoveError> {
        self.log.inner.flush_early().await?;
        self.copy_changes(&throttle, false).await
    }

    /// Completes the copy of the sealed log, with its producers, epochs and transactions, and makes it
    /// durable.
    ///
    /// # Errors
    /// See [`MoveError`].
    pub async fn finish(&mut self) -> Result<(), MoveError> {
        let log = self.log.inner.clone();
        let checkpoint = {
            let _lock = log.lock_flushed().await?;
            let _write_guard = log.lock_writes().await;
            if !log.state.borrow().is_sealed {
                return Err(MoveError::Cancelled);
            }
            let mut checkpoint = PartitionCheckpoint::from_state(&log.state.borrow());
            if self.log.config().planted.has(PlantedBug::MoveForgetsProducers) {
                checkpoint.producers.clear();
            }
            self.copy_changes(&async |_, _| true, true).await?;
            checkpoint
        };
        let (disk, partial) = (self.disk(), self.path(false));
        write_metadata(disk, &partial, log.id.topic_id).await?;
        let mut record = RecordBuilder::new();
        record.put(&log.id, &checkpoint);
        let handover = partial.join(HANDOVER_FILE);
        write_file(disk, &handover, &encode_file(&handover, &[record.finish()])?).await?;
        disk.rename(&partial, &self.path(true)).await?;
        Ok(disk.sync_dir(partial.parent().expect("a staged log has a parent directory")).await?)
    }

    async fn copy_changes(
        &mut self,
        throttle: &impl AsyncFn(u64, u64) -> bool,
        is_last: bool,
    ) -> Result<u64, MoveError> {
        let files = self.files().await?;
        let deleted: Vec<String> =
            self.copied.keys().filter(|name| !files.contains_key(*name)).cloned().collect();
        for name in deleted {
            ignore_not_found(self.disk().remove(&self.path(false).join(&name)).await)?;
            self.copied.remove(&name);
        }
        let resume_position = |name: &String, file: &FileState| match self.copied.get(name) {
            Some(copy) if copy == file => None,
            Some(copy)
                if file.is_segment && copy.generation == file.generation && copy.bytes <= file.bytes =>
            {
                Some(copy.bytes - copy.bytes % BLOCK as u64)
            }
            _ => Some(0),
        };
        let changed: Vec<_> = files
            .iter()
            .filter_map(|(name, file)| Some((name, *file, resume_position(name, file)?)))
            .collect();
        let total = changed.iter().map(|(_, file, from)| file.bytes - from).sum();
        let segment_bytes = |file: &FileState, bytes: u64| if file.is_segment { bytes } else { 0 };
        let mut copied_bytes = files.values().map(|file| segment_bytes(file, file.bytes)).sum::<u64>()
            - changed.iter().map(|(_, file, from)| segment_bytes(file, file.bytes - from)).sum::<u64>();
        let mut remaining: u64 = total;
        for (name, file, from) in changed {
            self.check_space(remaining).await?;
            // Mark the copy as outdated until it completes. If the file changes meanwhile, the next pass
            // detects it.
            self.copied.insert(name.clone(), FileState { bytes: 0, modified_ms: i64::MIN, ..file });
            let throttle_piece =
                async |piece, end| throttle(piece, copied_bytes + segment_bytes(&file, end - from)).await;
            match self.copy_file(name, file, from, throttle_piece).await {
                Ok(true) => drop(self.copied.insert(name.clone(), file)),
                Ok(false) if is_last => return Err(MoveError::NotMovable),
                Ok(false) => {}
                Err(error) => return Err(error),
            }
            copied_bytes += segment_bytes(&file, file.bytes - from);
            remaining -= file.bytes - from;
        }
        Ok(total)
    }

    /// The files that belong to the log: its segments, their indexes, and the `*.damaged` and `*.lost` files.
    async fn files(&self) -> Result<BTreeMap<String, FileState>, MoveError> {
        let log = &self.log.inner;
        if !self.log.is_movable() {
            return Err(MoveError::NotMovable);
        }
        let (segments, truncations_and_repairs, has_directory) = {
            let state = log.state.borrow();
            (state.segments.clone(), state.truncations_and_repairs, state.has_directory)
        };
        let mut files = BTreeMap::new();
        for segment in &segments {
            let (generation, modified_ms) =
                ((truncations_and_repairs, segment.revision), segment.modified_ms);
            let state = FileState { generation, bytes: segment.size, modified_ms, is_segment: true };
            files.insert(file_name(segment.base_offset, "log"), state);
        }
        let found = if has_directory { log.list_directory().await?.files } else { Vec::new() };
        for file in found {
            let index = parse_file_name(&file.name)
                .filter(|(_, suffix)| ["index", "timeindex", aborted::SUFFIX].contains(suffix))
                .and_then(|(base, _)| {
                    segments.binary_search_by_key(&base, |segment| segment.base_offset).ok()
                });
            let revision = index.map(|index| segments[index].revision);
            if revision.is_some() || file.name.ends_with(DAMAGED_SUFFIX) || file.name.ends_with(LOST_SUFFIX) {
                let (generation, modified_ms) =
                    ((truncations_and_repairs, revision.unwrap_or(0)), file.modified_ms);
                files.insert(
                    file.name,
                    FileState { generation, bytes: file.bytes, modified_ms, is_segment: false },
                );
            }
        }
        Ok(files)
    }

    /// Copies a file from the block boundary `from` on, and syncs it. Returns `false` if the source is
    /// missing or shorter than `file.bytes`.
    async fn copy_file(
        &self,
        name: &str,
        file: FileState,
        from: u64,
        throttle: impl AsyncFn(u64, u64) -> bool,
    ) -> Result<bool, MoveError> {
        let (disk, path) = (self.disk(), self.path(false).join(name));
        let source = match disk.open(&self.log.inner.directory().join(name), OpenMode::READ).await {
            Err(error) if error.is_not_found() => return Ok(false),
            opened => opened?,
        };
        // Only a segment has spans.
        let segment = parse_file_name(name).filter(|_| file.is_segment).map_or(Offset(-1), |(base, _)| base);
        let source = self.log.inner.reader(Rc::new(source), segment);
        let copy = disk.open(&path, OpenMode::CREATE).await?;
        let mut position = from;
        while position < file.bytes {
            let len = PIECE_BYTES.min(file.bytes - position) as usize;
            let permit = self.log.inner.shared.gates.read(len).await;
            let piece = match source.read_at(position, len).await {
                // A bad sector may be the reason that the file was quarantined.
                Err(error) if error.is_unreadable() && name.ends_with(LOST_SUFFIX) => {
                    read_around_bad_blocks(&source, position, len).await?
                }
                piece => piece?,
            };
            drop(permit);
            if piece.len() < len {
                return Ok(false);
            }
            let aligned = block_align(len);
            let mut buffer = disk.alloc(aligned);
            buffer[..len].copy_from_slice(&piece);
            buffer[len..aligned].fill(0);
            copy.write_at(position, &buffer.freeze(), aligned).await?;
            position += len as u64;
            if !throttle(len as u64, position).await {
                return Err(MoveError::Cancelled);
            }
        }
        copy.truncate(file.bytes).await?;
        // Retention uses the modification time for segments without timestamps.
        disk.set_modified(&path, file.modified_ms).await?;
        if !self.log.config().planted.has(PlantedBug::MoveSwitchesBeforeSync) {
            copy.sync_data().await?;
        }
        copy.close().await?;
        Ok(true)
    }
}

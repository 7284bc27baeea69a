//! Quarantined and salvaged files in a partition directory, and the acceptance of data loss.
//!
//! | name | contents | removed |
//! |---|---|---|
//! | `<offset>.salvaged` | journal batches that could not be appended | once recovery replays them |
//! | `*.damaged` | a file as it was before a repair | when the replica is repaired and in sync again |
//! | `*.lost` | the same, after an accepted loss or an unclean election | by the operator |
//! | `*.lost` | salvaged batches whose offsets were reused, or with an older leader epoch | by the operator |

use crate::{
    clock::WallClockMs,
    disk::{BLOCK, Disk, DiskFile, OpenMode, schedule_removal},
    error::StorageError,
    partition::{
        directory::{METADATA_FILE, write_metadata},
        error::{AppendError, ReadError},
        log::{LogInner, PartitionLog},
        segment::parse_file_name,
        state::LogState,
    },
    retained::SegmentReader,
    store::ShardStore,
    types::Offset,
};
use bytes::Bytes;
use protocol::records::iter_batches;
use std::{
    collections::BTreeSet,
    ops::Range,
    path::{Path, PathBuf},
    rc::Rc,
};

const LOGGER: &str = "storage::partition::damaged_files";

pub(crate) const SALVAGED_SUFFIX: &str = "salvaged";
pub(crate) const DAMAGED_SUFFIX: &str = ".damaged";
pub(crate) const LOST_SUFFIX: &str = ".lost";
/// A repair that keeps failing quarantines the same file on each attempt. Beyond this many versions, a file
/// that already has another hard link is not linked again.
const REPEATED_LINKS_MAX: u64 = 256;

/// Whether a file holds batches salvaged from the journal.
pub(crate) fn is_salvaged(name: &str) -> bool {
    parse_file_name(name).is_some_and(|(_, suffix)| suffix == SALVAGED_SUFFIX)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Reads a part of a `*.lost` file block by block, with zeros in place of bad blocks. A block is bad only if
/// it fails again between two successful reads of another block. Without those reads the call fails, because
/// the cause may be a temporary failure of the whole device.
pub(crate) async fn read_around_bad_blocks<D: Disk>(
    file: &SegmentReader<D>,
    position: u64,
    len: usize,
) -> Result<Bytes, StorageError> {
    let read = |index: usize| file.read_at(position + (index * BLOCK) as u64, BLOCK.min(len - index * BLOCK));
    let mut blocks = Vec::new();
    for index in 0..len.div_ceil(BLOCK) {
        blocks.push(read(index).await);
    }
    let readable = blocks.iter().position(Result::is_ok).map(|index| position + (index * BLOCK) as u64);
    // A file's last part may be a single block.
    let known_good = readable.or_else(|| position.checked_sub(BLOCK as u64).filter(|_| len <= BLOCK));
    let (mut bytes, mut first_error) = (Vec::with_capacity(len), None);
    for (index, mut block) in blocks.into_iter().enumerate() {
        if let Some(good) = known_good.filter(|_| block.is_err()) {
            file.read_at(good, 1).await?;
            block = read(index).await;
            file.read_at(good, 1).await?;
        }
        match block {
            Err(error) if error.is_unreadable() && known_good.is_some() => {
                bytes.resize(bytes.len() + BLOCK.min(len - index * BLOCK), 0);
                first_error.get_or_insert(error);
            }
            block => bytes.extend_from_slice(&block?),
        }
    }
    if let Some(error) = first_error {
        tracing::warn!(target: LOGGER, %error, position, "copying the unreadable blocks of a *.lost file as zeros");
    }
    Ok(bytes.into())
}

impl<D: Disk> ShardStore<D> {
    /// Applies `change` to a log's damage state and writes a checkpoint.
    pub(crate) async fn checkpoint_log(
        &self,
        log: &Rc<LogInner<D>>,
        change: impl FnOnce(&mut LogState),
    ) -> Result<(), ReadError> {
        let _lock = self.shared.lock_maintenance().await;
        match self.shared.check_writable(true) {
            // Checkpoints may use the last of the reserved space.
            Ok(()) | Err(StorageError::LowSpace { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        log.state.borrow().check_available()?;
        let was_damaged = log.state.borrow().is_damaged();
        log.state.borrow_mut().set_has_unrecorded_repair(was_damaged);
        change(&mut log.state.borrow_mut());
        self.shared.damage_changed();
        log.sync_and_checkpoint(self).await?;
        log.state.borrow_mut().set_has_unrecorded_repair(false);
        self.shared.damage_changed();
        Ok(())
    }

    /// Clears the incomplete flag once the controller no longer relies on the log, so that it can catch up
    /// like any lagging replica.
    ///
    /// # Errors
    /// The log is not available, or the disk is full.
    pub async fn resume_incomplete(&self, log: &PartitionLog<D>) -> Result<(), ReadError> {
        log.inner.rename_with_suffix(is_salvaged, DAMAGED_SUFFIX).await?;
        self.checkpoint_log(&log.inner, |state| state.update_damage(|damage| damage.is_incomplete = false))
            .await
    }

    /// Accepts the loss of the missing records within `lost`, which become a gap in the log.
    ///
    /// # Errors
    /// As [`resume_incomplete`](Self::resume_incomplete).
    pub async fn accept_missing(&self, log: &PartitionLog<D>, lost: Range<Offset>) -> Result<(), ReadError> {
        log.inner.rename_with_suffix(|name| name.ends_with(DAMAGED_SUFFIX), LOST_SUFFIX).await?;
        self.checkpoint_log(&log.inner, |state| state.accept_loss(lost)).await
    }

    /// Accepts the loss of an incomplete log's tail, and appends the salvaged batches that follow the lost
    /// records. Called on the leader, at an operator's request.
    ///
    /// # Errors
    /// As [`resume_incomplete`](Self::resume_incomplete).
    pub async fn accept_incomplete(
        &self,
        log: &PartitionLog<D>,
        now_ms: WallClockMs,
    ) -> Result<(), ReadError> {
        for (_, bytes) in log.inner.read_salvaged().await? {
            for batch in iter_batches(&bytes).map_while(|batch| batch.ok()?.checked().ok()) {
                self.wait_for_capacity().await;
                match log.append_replica(&batch, now_ms) {
                    Ok(_) | Err(AppendError::InvalidReplicaBatch(_)) => {}
                    Err(AppendError::NotWritable(error)) => return Err(error.into()),
                    Err(error) => return Err(ReadError::Offline(error.to_string().into())),
                }
            }
        }
        self.all_durable().await?;
        log.inner
            .rename_with_suffix(|name| is_salvaged(name) || name.ends_with(DAMAGED_SUFFIX), LOST_SUFFIX)
            .await?;
        self.resume_incomplete(log).await
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Whether there may be files for [`remove_damaged_files`](Self::remove_damaged_files).
    pub fn has_damaged_files(&self) -> bool {
        self.inner.state.borrow().has_damaged_files
    }

    /// The offset of the first batch that was salvaged from the journal beyond the end of an incomplete log.
    ///
    /// # Errors
    /// The files cannot be read.
    pub async fn first_salvaged_offset(&self) -> Result<Option<Offset>, ReadError> {
        let (files, end) = (self.inner.read_salvaged().await?, self.offsets().log_end_offset);
        let batches = files.iter().flat_map(|(_, bytes)| iter_batches(bytes).map_while(Result::ok));
        Ok(batches.map(|batch| Offset(batch.base_offset())).find(|base| *base >= end))
    }

    /// Deletes the files that were quarantined for a repair, unless the log is damaged.
    ///
    /// # Errors
    /// The log is not available, or the disk fails.
    pub async fn remove_damaged_files(&self) -> Result<(), ReadError> {
        let log = &self.inner;
        let _lock = log.shared.lock_maintenance().await;
        log.state.borrow().check_available()?;
        for path in log.files_matching(|name| name.ends_with(DAMAGED_SUFFIX)).await? {
            // Damage may have been found since the caller checked.
            if log.state.borrow().is_damaged() {
                return Ok(());
            }
            schedule_removal(&log.shared.disk, &path).await?;
        }
        log.state.borrow_mut().set_has_damaged_files(false);
        Ok(())
    }

    /// Renames the quarantined files to `*.lost`, because they may hold records that no replica has.
    ///
    /// # Errors
    /// The log is not available, or the disk fails.
    pub async fn keep_damaged_files(&self) -> Result<(), ReadError> {
        let (log, is_damaged) = (&self.inner, |name: &str| name.ends_with(DAMAGED_SUFFIX));
        let _lock = log.shared.lock_maintenance().await;
        log.state.borrow().check_available()?;
        if !log.files_matching(is_damaged).await?.is_empty() {
            log.rename_with_suffix(is_damaged, LOST_SUFFIX).await?;
            tracing::warn!(
                target: LOGGER,
                path = %log.directory().display(),
                "keeping damaged files as *.lost, because they may have records that no replica has; see docs/repair.md"
            );
        }
        log.state.borrow_mut().set_has_damaged_files(false);
        Ok(())
    }
}

impl<D: Disk> LogInner<D> {
    pub(crate) async fn files_matching(
        &self,
        predicate: impl Fn(&str) -> bool,
    ) -> Result<Vec<PathBuf>, StorageError> {
        let directory = self.directory();
        let entries = match self.shared.disk.list(&directory).await {
            Err(error) if error.is_not_found() => Vec::new(),
            entries => entries?,
        };
        Ok(entries
            .iter()
            .filter(|entry| predicate(&entry.name))
            .map(|entry| directory.join(&entry.name))
            .collect())
    }

    /// Durably appends `suffix` to the names of the matching files.
    pub(crate) async fn rename_with_suffix(
        &self,
        predicate: impl Fn(&str) -> bool,
        suffix: &str,
    ) -> Result<(), StorageError> {
        let paths = self.files_matching(predicate).await?;
        if paths.is_empty() {
            return Ok(());
        }
        let mut taken: BTreeSet<_> = self.files_matching(|_| true).await?.into_iter().collect();
        for path in &paths {
            let mut target = with_suffix(path, suffix);
            // Do not overwrite a previously quarantined file, which may hold other records.
            for number in 1_u64.. {
                if taken.insert(target.clone()) {
                    break;
                }
                target = with_suffix(path, &format!(".{number}{suffix}"));
            }
            self.shared.disk.rename(path, &target).await?;
        }
        self.state.borrow_mut().set_has_damaged_files(true);
        Ok(self.shared.disk.sync_dir(&self.directory()).await?)
    }

    /// Renames salvaged files to `*.lost` for the operator, because the log has other batches at their
    /// offsets.
    pub(crate) async fn quarantine_salvaged(
        &self,
        predicate: impl Fn(&str) -> bool,
    ) -> Result<(), StorageError> {
        tracing::warn!(target: LOGGER, path = %self.directory().display(), "the log or the journal has records at the salvaged offsets; keeping the files as *.salvaged.lost");
        self.rename_with_suffix(predicate, LOST_SUFFIX).await
    }

    /// Returns the paths and contents of the salvaged files, in order.
    pub(crate) async fn read_salvaged(&self) -> Result<Vec<(PathBuf, Bytes)>, StorageError> {
        let mut files = Vec::new();
        for path in self.files_matching(is_salvaged).await? {
            let file = self.shared.disk.open(&path, OpenMode::READ).await?;
            files.push((
                path,
                file.read_at(0, usize::try_from(file.len().await?).unwrap_or(usize::MAX)).await?,
            ));
        }
        Ok(files)
    }

    /// Hard-links a segment file under a quarantine name, or copies it if linking fails, so that it survives
    /// being replaced. Earlier quarantined versions are kept.
    pub(crate) async fn quarantine_segment(
        &self,
        base_offset: Offset,
        extension: &str,
    ) -> Result<(), StorageError> {
        let (disk, path) = (&self.shared.disk, self.segment_file(base_offset, "log"));
        self.state.borrow_mut().set_has_damaged_files(true);
        for number in 0_u64.. {
            if number == REPEATED_LINKS_MAX
                && disk.open(&path, OpenMode::READ).await?.is_hard_linked().await?
            {
                break;
            }
            let suffix =
                if number == 0 { format!("log{extension}") } else { format!("log.{number}{extension}") };
            match disk.hard_link(&path, &self.segment_file(base_offset, &suffix)).await {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) if error.is_not_found() => break,
                // The file system may lack hard links.
                Err(_) => {
                    let bytes = self.open_uncached(base_offset).await?.len().await?;
                    return self.copy_segment_as(base_offset, bytes, &suffix).await;
                }
                Ok(()) => break,
            }
        }
        Ok(())
    }

    /// Quarantines the active segment's file unchanged, and replaces it with a copy of its first `size`
    /// bytes.
    pub(crate) async fn quarantine_untrimmed(
        &self,
        base_offset: Offset,
        size: u64,
    ) -> Result<(), StorageError> {
        self.quarantine_segment(base_offset, DAMAGED_SUFFIX).await?;
        self.copy_segment(base_offset, size).await?;
        self.shared.files.remove_log(self.index);
        Ok(())
    }

    /// Durably recreates the partition directory, if necessary, and its metadata file.
    pub(crate) async fn restore_directory(&self) -> Result<(), StorageError> {
        let (disk, directory) = (&self.shared.disk, self.directory());
        tracing::warn!(target: LOGGER, path = %directory.join(METADATA_FILE).display(), "the file is missing or invalid; writing it again");
        disk.create_dir_all(&directory).await?;
        write_metadata(disk, &directory, self.id.topic_id).await?;
        self.state.borrow_mut().on_directory_created();
        Ok(disk.sync_dir(&directory).await?)
    }

    /// Durably creates an empty file for a segment whose file is missing.
    pub(crate) async fn recreate_missing_segment(&self, base_offset: Offset) -> Result<(), StorageError> {
        let (disk, path) = (&self.shared.disk, self.segment_file(base_offset, "log"));
        match disk.open(&path, OpenMode::READ).await {
            Err(error) if error.is_not_found() => {}
            opened => return Ok(opened.map(drop)?),
        }
        if self.files_matching(|name| name == METADATA_FILE).await?.is_empty() {
            self.restore_directory().await?;
        }
        disk.open(&path, OpenMode::CREATE).await?.close().await?;
        Ok(disk.sync_dir(&self.directory()).await?)
    }
}

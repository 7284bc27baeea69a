//! The partition directory: its `partition.metadata` file (in Kafka's text format), file helpers, and
//! deletion.

use crate::{
    disk::{
        DELETED_FILE_SUFFIX, Disk, DiskFile, DiskResult, FsOperation, OpenMode, block_align, schedule_removal,
    },
    error::{DiskError, StorageError},
    partition::{aborted, log::LogInner, segment::file_name},
    types::Offset,
};
use protocol::{parse_uuid_text, uuid_text};
use std::{
    io,
    path::{Path, PathBuf},
};
use uuid::Uuid;

/// The size of one write.
const WRITE_BYTES: usize = 256 << 10;
pub(crate) const METADATA_FILE: &str = "partition.metadata";
/// The suffix of a deleted partition's directory while its files are being removed.
pub(crate) const DELETED_SUFFIX: &str = "-delete";

/// Writes the metadata file. Its name is durable after the next sync of the directory, which a new log needs
/// for its first segment anyway.
pub(crate) async fn write_metadata<D: Disk>(
    disk: &D,
    directory: &Path,
    topic_id: Uuid,
) -> Result<(), StorageError> {
    replace_file(disk, &directory.join(METADATA_FILE), metadata_text(topic_id).as_bytes()).await
}

/// The steps that create the directory and a temporary metadata file. [`metadata_rename_step`] must follow
/// once they are durable.
pub(crate) fn creation_steps(directory: &Path, topic_id: Uuid) -> [FsOperation; 2] {
    let temporary = temporary_name(&directory.join(METADATA_FILE));
    [
        FsOperation::CreateDir(directory.to_owned()),
        FsOperation::WriteFile(temporary, metadata_text(topic_id).into_bytes()),
    ]
}

/// The step that gives the temporary metadata file its final name.
pub(crate) fn metadata_rename_step(directory: &Path) -> FsOperation {
    let to = directory.join(METADATA_FILE);
    FsOperation::Rename { from: temporary_name(&to), to }
}

/// Writes a file atomically and durably, by syncing and renaming a temporary file.
pub(crate) async fn write_file<D: Disk>(disk: &D, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace_file(disk, path, bytes).await?;
    disk.sync_dir(path.parent().expect("a file has a directory")).await?;
    Ok(())
}

/// Like [`write_file`], but does not sync the directory.
async fn replace_file<D: Disk>(disk: &D, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let temporary = temporary_name(path);
    let file = disk.open(&temporary, OpenMode::CREATE).await?;
    let mut position = 0;
    for piece in bytes.chunks(WRITE_BYTES) {
        let aligned = block_align(piece.len());
        let mut buffer = disk.alloc(aligned);
        buffer[..piece.len()].copy_from_slice(piece);
        buffer[piece.len()..aligned].fill(0);
        file.write_at(position, &buffer.freeze(), aligned).await?;
        position += aligned as u64;
    }
    file.truncate(bytes.len() as u64).await?;
    file.sync_data().await?;
    file.close().await?;
    disk.rename(&temporary, path).await?;
    Ok(())
}

fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

/// The topic id that a directory belongs to. `None` if its metadata file is missing or corrupt.
pub(crate) async fn read_metadata<D: Disk>(disk: &D, directory: &Path) -> DiskResult<Option<Uuid>> {
    let path = directory.join(METADATA_FILE);
    let file = match disk.open(&path, OpenMode::READ).await {
        Ok(file) => file,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };
    let bytes = file.read_at(0, 256).await?;
    file.close().await?;
    Ok(parse_metadata(&bytes))
}

fn metadata_text(topic_id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}\n", uuid_text(topic_id))
}

/// The topic id in a metadata file.
pub(crate) fn parse_metadata(bytes: &[u8]) -> Option<Uuid> {
    let text = std::str::from_utf8(bytes).ok()?;
    let mut lines = text.lines();
    if lines.next()? != "version: 0" {
        return None;
    }
    parse_uuid_text(lines.next()?.strip_prefix("topic_id: ")?)
}

/// Removes the files of a segment, ignoring missing ones.
pub(crate) async fn remove_segment<D: Disk>(
    disk: &D,
    directory: &Path,
    base_offset: Offset,
) -> Result<(), StorageError> {
    let index = remove_index(disk, directory, base_offset).await;
    let aborted =
        ignore_not_found(disk.remove(&directory.join(file_name(base_offset, aborted::SUFFIX))).await);
    let log = schedule_removal(disk, &directory.join(file_name(base_offset, "log"))).await;
    index.and(aborted.and(ignore_not_found(log)).map_err(StorageError::from))
}

/// Removes the offset and time indexes of a segment, ignoring missing ones.
pub(crate) async fn remove_index<D: Disk>(
    disk: &D,
    directory: &Path,
    base_offset: Offset,
) -> Result<(), StorageError> {
    let path = |suffix: &str| directory.join(file_name(base_offset, suffix));
    let outcomes = [disk.remove(&path("index")).await, disk.remove(&path("timeindex")).await];
    outcomes.into_iter().try_for_each(ignore_not_found).map_err(StorageError::from)
}

impl<D: Disk> LogInner<D> {
    /// Durably replaces a segment file with a copy of its first `bytes` bytes, and removes its indexes. A
    /// hard-link backup keeps the original file.
    pub(crate) async fn copy_segment(&self, base_offset: Offset, bytes: u64) -> Result<(), StorageError> {
        remove_index(&self.shared.disk, &self.directory(), base_offset).await?;
        self.copy_segment_as(base_offset, bytes, "log").await
    }

    /// Copies a segment's first `bytes` bytes to the file with this `suffix`, durably.
    pub(crate) async fn copy_segment_as(
        &self,
        base_offset: Offset,
        bytes: u64,
        suffix: &str,
    ) -> Result<(), StorageError> {
        let (disk, directory) = (&self.shared.disk, &self.directory());
        let path = directory.join(file_name(base_offset, "log"));
        // With this suffix, recovery removes an unfinished copy.
        let copy = directory.join(file_name(base_offset, &format!("log.copy{DELETED_FILE_SUFFIX}")));
        let from = self.open_uncached(base_offset).await?;
        let to = disk.open(&copy, OpenMode::CREATE).await?;
        to.truncate(0).await?;
        let mut position = 0;
        while position < bytes {
            let piece = from.read_at(position, WRITE_BYTES.min((bytes - position) as usize)).await?;
            if piece.is_empty() {
                let source =
                    io::Error::new(io::ErrorKind::UnexpectedEof, "the segment is shorter than expected");
                return Err(DiskError::new("read", &path, source).into());
            }
            let aligned = block_align(piece.len());
            let mut buffer = disk.alloc(aligned);
            buffer[..piece.len()].copy_from_slice(&piece);
            buffer[piece.len()..aligned].fill(0);
            to.write_at(position, &buffer.freeze(), aligned).await?;
            position += piece.len() as u64;
        }
        to.truncate(bytes).await?;
        to.sync_data().await?;
        to.close().await?;
        disk.rename(&copy, &directory.join(file_name(base_offset, suffix))).await?;
        Ok(disk.sync_dir(directory).await?)
    }
}

/// Treats a missing file as successfully removed.
pub(crate) fn ignore_not_found(removed: DiskResult<()>) -> DiskResult<()> {
    match removed {
        Err(error) if error.is_not_found() => Ok(()),
        removed => removed,
    }
}

/// Renames a partition directory durably, which frees its name for a new partition, and then removes it. Does
/// nothing if it belongs to another topic.
pub(crate) async fn remove_directory<D: Disk>(
    disk: &D,
    directory: &Path,
    topic_id: Uuid,
) -> Result<(), StorageError> {
    if matches!(read_metadata(disk, directory).await, Ok(Some(owner)) if owner != topic_id) {
        return Ok(());
    }
    let parent = directory.parent().expect("a partition's directory has a parent").to_owned();
    let name = directory.file_name().and_then(|n| n.to_str()).unwrap_or("partition");
    let suffix = format!(".{}{DELETED_SUFFIX}", topic_id.simple());
    // An overlong name is shortened at the front, because the partition number at its end keeps the result
    // unique.
    let excess = (name.len() + suffix.len()).saturating_sub(libc::NAME_MAX as usize);
    let deleted_dir = parent.join(format!("{}{suffix}", name.get(excess..).unwrap_or_default()));
    let moved = match disk.rename(directory, &deleted_dir).await {
        // An earlier incarnation of the partition is still being deleted in the background.
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
            remove_now(disk, &deleted_dir).await?;
            disk.rename(directory, &deleted_dir).await
        }
        moved => moved,
    };
    match moved {
        Ok(()) => {}
        Err(error) if error.is_not_found() => return Ok(()),
        // The longer name may need a new directory block, so on a full disk remove the directory in place.
        Err(error) if error.is_out_of_space() => {
            remove_now(disk, directory).await?;
            return Ok(disk.sync_dir(&parent).await?);
        }
        Err(error) => return Err(error.into()),
    }
    disk.sync_dir(&parent).await?;
    disk.remove_in_background(&deleted_dir).await?;
    Ok(())
}

/// Removes a directory and its files immediately. Tolerates a concurrent removal.
async fn remove_now<D: Disk>(disk: &D, deleted_dir: &Path) -> Result<(), StorageError> {
    let mut entries = match disk.list(deleted_dir).await {
        Err(error) if error.is_not_found() => return Ok(()),
        listed => listed?,
    };
    // Remove the oldest segments first and the metadata last, so that an interruption leaves a contiguous log
    // with a topic id.
    entries.sort_by_cached_key(|entry| (entry.name == METADATA_FILE, entry.name.clone()));
    for entry in entries {
        ignore_not_found(disk.remove(&deleted_dir.join(&entry.name)).await)?;
    }
    ignore_not_found(disk.remove_dir(deleted_dir).await)?;
    Ok(())
}

/// Whether `name` has the form `<name>.<32 hex digits>-delete`.
pub(crate) fn is_deleted_dir_name(name: &str) -> bool {
    let Some((_, id)) = name.strip_suffix(DELETED_SUFFIX).and_then(|n| n.rsplit_once('.')) else {
        return false;
    };
    id.len() == 32 && id.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_ids_are_written_as_kafka_writes_them() {
        assert_eq!(metadata_text(Uuid::from_u128(1)), "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\n");
        for id in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0011_2233_4455_6677] {
            let id = Uuid::from_u128(id);
            assert_eq!(parse_metadata(metadata_text(id).as_bytes()), Some(id));
        }
        assert_eq!(parse_metadata(b"version: 1\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\n"), None);
        assert_eq!(parse_metadata(b"version: 0\ntopic_id: short\n"), None);
    }

    #[test]
    fn removing_a_directory_that_is_already_gone_succeeds() {
        let disk = crate::disk::SimDisk::new(1);
        futures::executor::block_on(remove_now(&disk, Path::new("/data/orders-0"))).unwrap();
    }

    #[test]
    fn only_the_full_suffix_marks_a_deleted_directory() {
        assert!(is_deleted_dir_name("a.b-0.0123456789abcdef0123456789abcdef-delete"));
        assert!(!is_deleted_dir_name("topic-delete"));
        assert!(!is_deleted_dir_name("my.topic-delete"));
    }
}

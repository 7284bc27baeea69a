//! A small durable log of opaque records, for state that is replayed in full at startup, such as the metadata
//! log and checkpoints. Records are appended in atomic groups, and the log is periodically rewritten from a
//! snapshot.
//!
//! The file is extended with zeros in large steps, so that an append is usually a single in-place direct
//! write with `O_DSYNC`. The next append rewrites the last block with the same leading bytes, so a torn write
//! cannot damage earlier data.
//!
//! ```text
//! block 0 (4096 bytes): magic "RECDLOG\0" (8), format version 1 (u32),
//!                       CRC-32C of the 12 bytes before (u32), zeros
//! then groups, one after the other, and zeros up to the end of the file:
//!    0   4  magic "RGRP"
//!    4   4  length of the records with their lengths
//!    8   8  sequence: 1 for the first group of the file, then without holes
//!   16   4  number of records
//!   20   4  CRC-32C of bytes 0..20 and of the records
//!   24      records: length (u32), bytes
//! ```
//! All integers are little-endian. An invalid group marks the end of the log. If a valid group follows it,
//! the log is corrupt.

use crate::{
    disk::{BLOCK, Disk, DiskFile, FrozenBuf, OpenMode, block_align, zero_fill},
    error::StorageError,
};
use bytes::Bytes;
use std::{
    io,
    path::{Path, PathBuf},
};

const LOGGER: &str = "storage::record_log";

const FILE_MAGIC: [u8; 8] = *b"RECDLOG\0";
const GROUP_MAGIC: [u8; 4] = *b"RGRP";
const FORMAT_VERSION: u32 = 1;
const GROUP_HEADER_BYTES: usize = 24;
/// The file grows in steps of this size, so that few appends pay for zero-filling.
const GROWTH_BYTES: u64 = if cfg!(test) { 16 * 1024 } else { 256 * 1024 };
/// A rewritten log is divided into groups of about this size.
const REWRITE_GROUP_BYTES: usize = 1 << 20;
/// The maximum size of a group, which keeps the length field from overflowing.
const MAX_GROUP_BYTES: usize = 1 << 30;

/// A small durable log of opaque records, with a single writer.
pub struct RecordLog<D: Disk> {
    disk: D,
    path: PathBuf,
    file: D::File,
    /// The end of the zero-filled space.
    allocated: u64,
    /// The position of the next group.
    end: u64,
    /// The contents of the last, partly filled block.
    tail: Vec<u8>,
    next_sequence: u64,
    /// Set while an operation is in progress. If it stays set, the operation did not complete and the state
    /// on disk is unknown.
    is_poisoned: bool,
}

impl<D: Disk> RecordLog<D> {
    /// Opens the log at `path`, or creates an empty one, and returns all its records in order. The directory
    /// must exist.
    pub async fn open(disk: D, path: &Path) -> Result<(Self, Vec<Bytes>), StorageError> {
        match disk.remove(&temp_path(path)).await {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
        let file = match disk.open(path, OpenMode::WRITE_DSYNC).await {
            Err(error) if error.is_not_found() => {
                return Ok((Self::replace::<&[u8]>(disk, path, &[]).await?, Vec::new()));
            }
            opened => opened?,
        };
        let bytes = file.len().await?;
        let content = file.read_at(0, usize::try_from(bytes).map_err(|_| too_large(path))?).await?;
        let (records, layout) = parse(path, &content)?;
        let is_hard_linked = file.is_hard_linked().await?;
        let mut log = Self::from_layout(disk, path, file, layout);
        if is_hard_linked {
            // A backup has a hard link to the file, and appends must not modify the backup.
            log.rewrite(&records).await?;
            return Ok((log, records));
        }
        log.clear_torn_tail(&content).await?;
        Ok((log, records))
    }

    /// Durably creates a log with `records` at `path`, replacing any existing one.
    pub async fn replace<R: AsRef<[u8]>>(disk: D, path: &Path, records: &[R]) -> Result<Self, StorageError> {
        let layout = Layout::for_new_file(records, path)?;
        write_temp_file(&disk, path, &layout).await?;
        let (file, layout) = install_temp_file(&disk, path, &layout).await?;
        Ok(Self::from_layout(disk, path, file, layout))
    }

    fn from_layout(disk: D, path: &Path, file: D::File, layout: Layout) -> Self {
        let Layout { allocated, end, tail, next_sequence, .. } = layout;
        Self { disk, path: path.to_owned(), file, allocated, end, tail, next_sequence, is_poisoned: false }
    }

    /// Zeroes the remains of an interrupted append after the end of the log, and syncs the valid data before
    /// them.
    async fn clear_torn_tail(&self, content: &[u8]) -> Result<(), StorageError> {
        let remains = content.get(self.end as usize..).unwrap_or_default();
        if let Some(last) = without_trailing_zeros(remains).len().checked_sub(1) {
            tracing::warn!(target: LOGGER, path = %self.path.display(), position = self.end, bytes = last + 1,
                "discarding an incomplete append at the end of the log");
            let from = self.end - self.tail.len() as u64;
            let mut block = self.disk.alloc(BLOCK);
            block[..BLOCK].fill(0);
            block[..self.tail.len()].copy_from_slice(&self.tail);
            self.file.write_at(from, &block.freeze(), BLOCK).await?;
            let to = block_align(self.end as usize + last + 1) as u64;
            zero_fill(&self.disk, &self.file, from + BLOCK as u64, to).await?;
        }
        Ok(self.file.sync_data().await?)
    }

    /// Appends `records` as one atomic group, which is durable when this returns `Ok`.
    ///
    /// After an I/O error, or if the future is dropped, the log rejects appends until it is reopened. Running
    /// out of space while growing the file is the exception: the append can be retried.
    pub async fn append<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<(), StorageError> {
        self.check_not_poisoned()?;
        if records.is_empty() {
            return Ok(());
        }
        let start = self.end - self.tail.len() as u64;
        let mut bytes = self.tail.clone();
        encode_group(&mut bytes, self.next_sequence, records, &self.path)?;
        let padded = block_align(bytes.len());
        self.is_poisoned = true;
        let grown = self.grow(start + padded as u64).await;
        self.clear_poison_if_out_of_space(&grown);
        grown?;
        self.file.write_at(start, &padded_buffer(&self.disk, &bytes), padded).await?;

        self.end = start + bytes.len() as u64;
        self.tail = bytes.split_off(bytes.len() - bytes.len() % BLOCK);
        self.next_sequence += 1;
        self.is_poisoned = false;
        Ok(())
    }

    /// Durably and atomically replaces the whole log with `records`: a crash leaves either the old log or the
    /// new one.
    pub async fn rewrite<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<(), StorageError> {
        self.check_not_poisoned()?;
        let new = Layout::for_new_file(records, &self.path)?;
        self.is_poisoned = true;
        let written = write_temp_file(&self.disk, &self.path, &new).await;
        self.clear_poison_if_out_of_space(&written);
        written?;
        let (file, layout) = install_temp_file(&self.disk, &self.path, &new).await?;
        *self = Self::from_layout(self.disk.clone(), &self.path, file, layout);
        Ok(())
    }

    /// The size of all groups, without the file header and the preallocated space.
    pub fn size_bytes(&self) -> u64 {
        self.end - BLOCK as u64
    }

    fn check_not_poisoned(&self) -> Result<(), StorageError> {
        if self.is_poisoned {
            let cause = io::Error::other("an earlier append or rewrite did not complete");
            return Err(crate::DiskError::new("append to", &self.path, cause).into());
        }
        Ok(())
    }

    /// Allows a retry after a preparatory step ran out of space, which leaves the log intact.
    fn clear_poison_if_out_of_space(&mut self, prepared: &Result<(), StorageError>) {
        if prepared.as_ref().is_err_and(StorageError::is_out_of_space) {
            self.is_poisoned = false;
        }
    }

    /// Ensures that the file is zero-filled up to at least `needed`.
    async fn grow(&mut self, needed: u64) -> Result<(), StorageError> {
        if needed > self.allocated {
            let target = needed.next_multiple_of(GROWTH_BYTES);
            self.file.preallocate(target).await?;
            zero_fill(&self.disk, &self.file, self.allocated, target).await?;
            self.file.sync_data().await?;
            self.allocated = target;
        }
        Ok(())
    }
}

/// The write state of a log file. `content` is filled only for a file that has yet to be written.
struct Layout {
    content: Vec<u8>,
    allocated: u64,
    end: u64,
    tail: Vec<u8>,
    next_sequence: u64,
}

impl Layout {
    fn for_new_file<R: AsRef<[u8]>>(records: &[R], path: &Path) -> Result<Self, StorageError> {
        let mut content = vec![0; BLOCK];
        content[..8].copy_from_slice(&FILE_MAGIC);
        content[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        let checksum = crc32c::crc32c(&content[..12]);
        content[12..16].copy_from_slice(&checksum.to_le_bytes());

        let mut next_sequence = 1;
        let mut rest = records;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |record: &&R| {
                bytes += record.as_ref().len();
                bytes <= REWRITE_GROUP_BYTES
            };
            let record_count = rest.iter().take_while(fits).count().max(1);
            encode_group(&mut content, next_sequence, &rest[..record_count], path)?;
            next_sequence += 1;
            rest = &rest[record_count..];
        }
        let end = content.len() as u64;
        let tail = content[content.len() - content.len() % BLOCK..].to_vec();
        Ok(Self { allocated: (end + 1).next_multiple_of(GROWTH_BYTES), end, tail, next_sequence, content })
    }
}

/// Returns the records of the log at `path` without modifying the file.
pub(crate) async fn read<D: Disk>(disk: &D, path: &Path) -> Result<Vec<Bytes>, StorageError> {
    let file = disk.open(path, OpenMode::READ).await?;
    let bytes = usize::try_from(file.len().await?).map_err(|_| too_large(path))?;
    decode_file(path, &file.read_at(0, bytes).await?)
}

/// Writes and syncs the new log under a temporary name.
async fn write_temp_file<D: Disk>(disk: &D, path: &Path, layout: &Layout) -> Result<(), StorageError> {
    let temp = temp_path(path);
    match disk.remove(&temp).await {
        Err(error) if !error.is_not_found() => return Err(error.into()),
        _ => {}
    }
    let file = disk.open(&temp, OpenMode::CREATE_NEW).await?;
    file.preallocate(layout.allocated).await?;
    let padded = block_align(layout.content.len());
    file.write_at(0, &padded_buffer(disk, &layout.content), padded).await?;
    zero_fill(disk, &file, padded as u64, layout.allocated).await?;
    file.sync_data().await?;
    Ok(file.close().await?)
}

/// Durably renames the temporary file to `path`, and opens it for appends.
async fn install_temp_file<D: Disk>(
    disk: &D,
    path: &Path,
    layout: &Layout,
) -> Result<(D::File, Layout), StorageError> {
    let dir = path
        .parent()
        .ok_or_else(|| StorageError::InvalidConfig("the log path has no parent directory".into()))?;
    disk.rename(&temp_path(path), path).await?;
    disk.sync_dir(dir).await?;
    let file = disk.open(path, OpenMode::WRITE_DSYNC).await?;
    Ok((file, Layout { content: Vec::new(), tail: layout.tail.clone(), ..*layout }))
}

fn temp_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

fn padded_buffer<D: Disk>(disk: &D, bytes: &[u8]) -> FrozenBuf {
    let mut buffer = disk.alloc(bytes.len());
    buffer[..bytes.len()].copy_from_slice(bytes);
    buffer[bytes.len()..].fill(0);
    buffer.freeze()
}

/// Strips trailing zeros. Compares whole blocks first, because most of a preallocated file is zeros.
fn without_trailing_zeros(bytes: &[u8]) -> &[u8] {
    let zero_blocks = bytes.rchunks_exact(BLOCK).take_while(|block| **block == [0; BLOCK]).count();
    let rest = &bytes[..bytes.len() - zero_blocks * BLOCK];
    &rest[..rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

fn too_large(path: &Path) -> StorageError {
    StorageError::InvalidConfig(format!("{}: record log is too large", path.display()))
}

fn encode_group<R: AsRef<[u8]>>(
    target: &mut Vec<u8>,
    sequence: u64,
    records: &[R],
    path: &Path,
) -> Result<(), StorageError> {
    let body_bytes: usize = records.iter().map(|record| 4 + record.as_ref().len()).sum();
    if body_bytes > MAX_GROUP_BYTES {
        return Err(too_large(path));
    }
    let start = target.len();
    target.extend_from_slice(&GROUP_MAGIC);
    target.extend_from_slice(&(body_bytes as u32).to_le_bytes());
    target.extend_from_slice(&sequence.to_le_bytes());
    target.extend_from_slice(&(records.len() as u32).to_le_bytes());
    target.extend_from_slice(&[0; 4]);
    for record in records {
        target.extend_from_slice(&(record.as_ref().len() as u32).to_le_bytes());
        target.extend_from_slice(record.as_ref());
    }
    let checksum = group_checksum(&target[start..]);
    target[start + 20..start + 24].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}

fn group_checksum(group: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&group[..20]), &group[GROUP_HEADER_BYTES..])
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Returns the sequence number and length of the group at the start of `bytes`, if it is valid.
fn group_at(bytes: &[u8]) -> Option<(u64, usize)> {
    let header = bytes.get(..GROUP_HEADER_BYTES)?;
    if header[..4] != GROUP_MAGIC {
        return None;
    }
    let len = GROUP_HEADER_BYTES + u32_at(header, 4)? as usize;
    let group = bytes.get(..len)?;
    let sequence = u64::from_le_bytes(header[8..16].try_into().ok()?);
    (u32_at(header, 20)? == group_checksum(group)).then_some((sequence, len))
}

/// Decodes the records from the content of a log file. `path` is used only in errors.
///
/// # Errors
/// The file is corrupt or has an unsupported format version.
pub fn decode_file(path: &Path, content: &Bytes) -> Result<Vec<Bytes>, StorageError> {
    Ok(parse(path, content)?.0)
}

/// Encodes `records` as the content of a complete log file.
///
/// # Errors
/// A record is too large.
pub fn encode_file<R: AsRef<[u8]>>(path: &Path, records: &[R]) -> Result<Vec<u8>, StorageError> {
    let Layout { mut content, allocated, .. } = Layout::for_new_file(records, path)?;
    content.resize(usize::try_from(allocated).map_err(|_| too_large(path))?, 0);
    Ok(content)
}

/// Returns the records and the layout of a log file.
fn parse(path: &Path, content: &Bytes) -> Result<(Vec<Bytes>, Layout), StorageError> {
    let corrupt = |position: usize, reason: &str| StorageError::Corrupt {
        path: path.to_owned(),
        position: position as u64,
        reason: reason.to_owned(),
        partitions: Vec::new(),
    };
    let is_valid = content.len() >= BLOCK
        && content[..8] == FILE_MAGIC
        && u32_at(content, 12) == Some(crc32c::crc32c(&content[..12]));
    if !is_valid {
        return Err(corrupt(0, "invalid file header"));
    }
    match u32_at(content, 8) {
        Some(FORMAT_VERSION) => {}
        found => {
            return Err(StorageError::UnsupportedFormat {
                path: path.to_owned(),
                found: found.unwrap_or(0),
                supported: FORMAT_VERSION,
            });
        }
    }
    let mut records = Vec::new();
    let mut at = BLOCK;
    let mut next_sequence = 1;
    while let Some((_, len)) = group_at(&content[at..]).filter(|(sequence, _)| *sequence == next_sequence) {
        let count = u32_at(content, at + 16).unwrap_or(0);
        let mut record_at = at + GROUP_HEADER_BYTES;
        for _ in 0..count {
            let bytes = u32_at(content, record_at).map(|bytes| bytes as usize);
            let end = bytes.map(|bytes| record_at + 4 + bytes).filter(|end| *end <= at + len);
            let end = end.ok_or_else(|| corrupt(record_at, "a record is longer than its group"))?;
            records.push(content.slice(record_at + 4..end));
            record_at = end;
        }
        at += len;
        next_sequence += 1;
    }
    let later = (at..without_trailing_zeros(content).len()).find(|later| {
        content[*later] == GROUP_MAGIC[0]
            && group_at(&content[*later..]).is_some_and(|(sequence, _)| sequence >= next_sequence)
    });
    if later.is_some() {
        return Err(corrupt(at, &format!("group {next_sequence} is corrupt, but later groups are valid")));
    }
    let tail = content[at - at % BLOCK..at].to_vec();
    let allocated = (content.len() - content.len() % BLOCK) as u64;
    Ok((records, Layout { content: Vec::new(), allocated, end: at as u64, tail, next_sequence }))
}

#[cfg(test)]
mod tests;

//! Settings of one shard's journal.

use super::{format::FILE_HEADER_BYTES, pipeline::Pipelining};
use crate::{disk::BLOCK, error::StorageError};
use uuid::Uuid;

/// When an append counts as durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// When it is written to the file; the sync follows in the background ([`super::Journal::sync_now`]). A
    /// power failure may lose it.
    Write,
    /// When it is synced.
    #[default]
    Sync,
}

/// Settings of one shard's journal.
#[derive(Clone, Debug)]
pub struct JournalConfig {
    /// The id for a new journal; an existing journal keeps its id. Must be unique (random).
    pub new_journal_id: Uuid,
    /// Stored in the headers, and part of a file's fingerprint. The scan does not check it.
    pub shard: u32,
    /// Size of each ring file.
    pub file_bytes: u64,
    /// An entry that exceeds `file_bytes` but fits in this size gets an oversized file.
    pub oversized_file_bytes: u64,
    /// The number of files in a new ring.
    pub initial_files: usize,
    /// The limit of the ring's growth. Opening a journal exceeds it if no file would otherwise be ready.
    pub max_files: usize,
    /// Commits are sealed at this size. A larger entry gets a commit of its own.
    pub max_commit_bytes: usize,
    /// Whether new files are zero-filled before their first use: see
    /// [`Journal::set_zero_fills`](super::Journal::set_zero_fills).
    pub zero_fills: bool,
    /// Whether large commits share [chunks](crate::disk::CHUNK_BYTES) of memory. A slow reader of one commit
    /// then pins the whole chunk.
    pub uses_chunks: bool,
    /// Whether a commit may start while the previous one is in flight.
    pub pipelining: Pipelining,
}

impl JournalConfig {
    /// The defaults: 2 to 32 files of 64 MiB, and commits of slightly over 1 MiB, so that a full 1 MiB batch
    /// fits.
    pub fn new(new_journal_id: Uuid, shard: u32) -> Self {
        Self {
            new_journal_id,
            shard,
            file_bytes: 64 << 20,
            oversized_file_bytes: 0,
            initial_files: 2,
            max_files: 32,
            max_commit_bytes: (1 << 20) + (64 << 10),
            zero_fills: true,
            uses_chunks: false,
            pipelining: Pipelining::Off,
        }
    }

    pub(super) fn validate(&self) -> Result<(), StorageError> {
        let invalid = |reason: String| Err(StorageError::InvalidConfig(reason));
        if !self.file_bytes.is_multiple_of(BLOCK as u64)
            || self.file_bytes < (FILE_HEADER_BYTES + BLOCK) as u64
        {
            return invalid(format!(
                "journal file size {} is too small or not a multiple of {BLOCK}",
                self.file_bytes
            ));
        }
        if self.file_bytes > u64::from(u32::MAX) {
            return invalid(format!("journal file size {} exceeds 4 GiB", self.file_bytes));
        }
        if self.initial_files < 2 || self.max_files < self.initial_files {
            return invalid(format!(
                "the journal needs at least 2 initial files, and no more than its maximum; got {} with a maximum of {}",
                self.initial_files, self.max_files
            ));
        }
        if self.max_commit_bytes < BLOCK {
            return invalid(format!(
                "journal commit size {} is smaller than one block",
                self.max_commit_bytes
            ));
        }
        Ok(())
    }
}

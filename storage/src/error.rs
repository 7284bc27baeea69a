//! Storage errors. All are cheap to clone, because one failed sync is reported to thousands of waiters.

use crate::types::TopicIdPartition;
use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The failed operation, as a verb for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// "sync" or "sync directory", for example. After a failed sync, it is unknown which data is durable.
    Sync(&'static str),
    /// Anything else: "open", "write".
    Other(&'static str),
}

impl From<&'static str> for DiskOperation {
    fn from(verb: &'static str) -> Self {
        Self::Other(verb)
    }
}

impl fmt::Display for DiskOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Sync(verb) | Self::Other(verb)) = self;
        f.write_str(verb)
    }
}

/// A failed disk operation and its path.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot {op} {}: {source}", path.display())]
pub struct DiskError {
    pub op: DiskOperation,
    pub path: PathBuf,
    pub source: Arc<io::Error>,
}

impl DiskError {
    pub fn new(op: impl Into<DiskOperation>, path: &Path, source: io::Error) -> Self {
        Self { op: op.into(), path: path.to_owned(), source: Arc::new(source) }
    }

    pub fn kind(&self) -> io::ErrorKind {
        self.source.kind()
    }

    pub fn is_not_found(&self) -> bool {
        self.kind() == io::ErrorKind::NotFound
    }

    /// Whether creating a hard link failed because the file system does not support it.
    pub fn is_unsupported_link(&self) -> bool {
        let codes = [libc::EPERM, libc::EOPNOTSUPP, libc::ENOSYS, libc::EXDEV].map(Some);
        matches!(self.op, DiskOperation::Other("link")) && codes.contains(&self.source.raw_os_error())
    }

    /// Whether the device could not read the data.
    pub fn is_unreadable(&self) -> bool {
        // XFS and Btrfs report a failed checksum as EBADMSG or EUCLEAN.
        let codes = [libc::EIO, libc::EBADMSG, libc::EUCLEAN].map(Some);
        matches!(self.op, DiskOperation::Other("read")) && codes.contains(&self.source.raw_os_error())
    }

    /// Whether the file system is full, which is a transient condition and not a disk failure. A failed sync
    /// always counts as a failure: a retry may succeed without persisting the data of the first attempt.
    pub fn is_out_of_space(&self) -> bool {
        let is_full = matches!(self.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        is_full && !matches!(self.op, DiskOperation::Sync(_))
    }
}

/// Why the journal rejected an append or cannot confirm it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JournalError {
    /// No ring file is ready for the entry, usually because all hold data that is not in synced segments yet.
    /// Retriable: the flusher frees space.
    #[error("the journal is full until the flusher catches up")]
    Full,
    /// The journal is writing its last commits. Retriable.
    #[error("the journal is not accepting appends")]
    ShuttingDown,
    /// A write or sync failed. This is fatal: the broker must stop, and no pending append may be
    /// acknowledged.
    #[error("the journal has failed permanently: {0}")]
    Failed(DiskError),
    /// The entry does not fit into a journal file.
    #[error("an entry of {bytes} bytes exceeds the journal's limit of {limit_bytes}")]
    TooLarge {
        /// The size of the entry's payload.
        bytes: u64,
        /// The largest payload that fits in one journal file.
        limit_bytes: u64,
    },
    /// The journal was closed before the append, or before its commit became durable.
    #[error("the journal was closed before the commit became durable")]
    Closed,
}

/// The general error type of the storage layer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// Acknowledged data in a file fails verification.
    #[error("{} is corrupt at byte {position}: {reason}", path.display())]
    Corrupt {
        path: PathBuf,
        position: u64,
        /// The check that failed.
        reason: String,
        /// The partitions known to be affected.
        partitions: Vec<TopicIdPartition>,
    },
    /// The file was written by a newer version.
    #[error("{} has format version {found}, but this broker supports up to {supported}", path.display())]
    UnsupportedFormat {
        path: PathBuf,
        found: u32,
        /// The newest supported version.
        supported: u32,
    },
    /// The file system is low on space. Appends are rejected until space is freed.
    #[error(
        "low disk space: {free_bytes} bytes are free in the data directory, below the minimum of {low_space_bytes}"
    )]
    LowSpace {
        free_bytes: u64,
        /// The minimum free space.
        low_space_bytes: u64,
    },
    /// The number of shards has changed and not all shards have taken over their partitions yet.
    #[error("partitions are being redistributed across a different number of shards")]
    Migrating,
    #[error("the store is closing")]
    Closing,
    /// The directory of a new partition belongs to another existing topic.
    #[error("{} belongs to topic id {topic_id}, which exists under another name", path.display())]
    ForeignDirectory {
        path: PathBuf,
        /// The topic that owns the directory.
        topic_id: uuid::Uuid,
    },
    #[error("invalid storage setting: {0}")]
    InvalidConfig(String),
}

impl StorageError {
    /// Whether the file system is full, which is a transient condition.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, StorageError::Disk(error) if error.is_out_of_space())
    }

    /// Whether the cause is the disk, rather than an invalid request or a limit of the process or file
    /// system.
    pub fn is_disk_failure(&self) -> bool {
        let (StorageError::Disk(error) | StorageError::Journal(JournalError::Failed(error))) = self else {
            return false;
        };
        let limits = [
            libc::EMFILE,
            libc::ENFILE,
            libc::ENOMEM,
            libc::EAGAIN,
            libc::ENOSPC,
            libc::EDQUOT,
            libc::EFBIG,
            libc::EMLINK,
        ];
        let bad_requests = [libc::ENAMETOOLONG, libc::EINVAL, libc::EEXIST, libc::ENOTEMPTY];
        error
            .source
            .raw_os_error()
            .is_some_and(|code| !limits.contains(&code) && !bad_requests.contains(&code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_space_is_transient_unless_a_sync_failed() {
        let error =
            |op: DiskOperation, kind: io::ErrorKind| DiskError::new(op, Path::new("/data"), kind.into());
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            assert!(error("write".into(), kind).is_out_of_space());
            for verb in ["sync", "sync directory", "make durable"] {
                assert!(!error(DiskOperation::Sync(verb), kind).is_out_of_space());
            }
        }
        assert!(!error("write".into(), io::ErrorKind::InvalidInput).is_out_of_space());
    }
}

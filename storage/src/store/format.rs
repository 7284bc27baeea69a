//! The format version of a store, and the guard that keeps older releases from misreading it.

use crate::{
    data_dir::FormatVersion, disk::Disk, error::StorageError, journal::CommitSeq, store::ShardStore,
};

impl<D: Disk> ShardStore<D> {
    /// The format version that the store may write.
    pub fn format_version(&self) -> FormatVersion {
        self.shared.format_version.get()
    }

    /// Switches to the data directory's new format version. Checkpoints all logs in that format, so that idle
    /// logs also get a list of their segments.
    ///
    /// # Errors
    /// The disk fails. If it is only full, the next flush writes the checkpoints.
    pub async fn set_format_version(&self, version: FormatVersion) -> Result<(), StorageError> {
        if self.format_version() == version {
            return Ok(());
        }
        // Wait for any flush in progress, which has built its checkpoints in the former format.
        let lock = self.shared.lock_maintenance().await;
        self.shared.format_version.set(version);
        for log in self.shared.logs.borrow().iter().flatten() {
            let mut state = log.state.borrow_mut();
            state.set_has_integrity_checkpoints(version >= FormatVersion::V2);
            if state.is_online() && state.has_directory {
                let commit = CommitSeq(state.last_commit);
                self.shared.mark_dirty(log.index, &mut state, commit);
            }
        }
        drop(lock);
        match self.flush().await {
            Err(error) if error.is_out_of_space() => Ok(()),
            flushed => flushed,
        }
    }

    /// Keeps release 0.1.0 from opening the store, which is about to get transactions or recycled segments.
    ///
    /// Release 0.2.0 wrote both without raising the format version, and must still be able to open the store.
    /// The checkpoints therefore get an entry that 0.1.0 rejects and 0.2.0 ignores.
    ///
    /// # Errors
    /// The checkpoints cannot be written.
    pub async fn write_downgrade_guard(&self) -> Result<(), StorageError> {
        match self.format_version() {
            FormatVersion::V1 => self.checkpoints.write_downgrade_guard().await,
            _ => Ok(()),
        }
    }
}

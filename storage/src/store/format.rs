//! The format version of a store, and what keeps older releases from misreading it.

use crate::{data_dir::FormatVersion, disk::Disk, error::StorageError, store::ShardStore};

impl<D: Disk> ShardStore<D> {
    /// The format version that the store may write.
    pub fn format_version(&self) -> FormatVersion {
        self.shared.format_version.get()
    }

    /// The data directory has this format version now.
    pub fn set_format_version(&self, version: FormatVersion) {
        if self.shared.format_version.replace(version) != version {
            for log in self.shared.logs.borrow().iter().flatten() {
                log.state.borrow_mut().format_changed(version >= FormatVersion::V2);
            }
        }
    }

    /// Keeps release 0.1.0 from opening the store, which is about to get transactions or recycled segments.
    ///
    /// Release 0.2.0 wrote both without raising the format version, and must still be able to open the store. The checkpoints therefore get an
    /// entry that 0.1.0 rejects and 0.2.0 ignores.
    ///
    /// # Errors
    /// The checkpoints cannot be written.
    pub async fn exclude_first_release(&self) -> Result<(), StorageError> {
        match self.format_version() {
            FormatVersion::V1 => self.checkpoints.write_guard().await,
            _ => Ok(()),
        }
    }
}

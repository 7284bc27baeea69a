//! An open file of the real disk.

use super::{
    BLOCK, DirectDisk, Disk, DiskFile, DiskResult, FrozenBuf, open::io_error, sys, threaded::ThreadedFile,
};
use crate::error::{DiskError, DiskOperation};
use bytes::Bytes;
use glommio::io::DmaFile;
use std::{
    io,
    os::fd::{AsRawFd, RawFd},
    path::Path,
    rc::Rc,
};

/// An open file of [`DirectDisk`].
#[derive(Clone, Debug)]
pub struct DirectFile {
    handle: Handle,
    path: Rc<Path>,
    disk: DirectDisk,
}

#[derive(Clone, Debug)]
pub(super) enum Handle {
    Dma(Rc<DmaFile>),
    Threaded(ThreadedFile),
}

impl DirectFile {
    pub(super) fn new(handle: Handle, path: &Path, disk: DirectDisk) -> Self {
        Self { handle, path: path.into(), disk }
    }

    fn error_mapper(&self, op: impl Into<DiskOperation>) -> impl FnOnce(io::Error) -> DiskError + '_ {
        let op = op.into();
        move |source| DiskError::new(op, &self.path, source)
    }

    fn descriptor(&self) -> RawFd {
        match &self.handle {
            Handle::Dma(file) => file.as_raw_fd(),
            Handle::Threaded(file) => file.as_raw_fd(),
        }
    }

    /// Returns the file's length and its number of hard links.
    fn status(&self) -> DiskResult<(u64, u64)> {
        sys::file_status(self.descriptor()).map_err(self.error_mapper("stat"))
    }
}

impl DiskFile for DirectFile {
    async fn write_at(&self, pos: u64, buf: &FrozenBuf, len: usize) -> DiskResult<()> {
        assert!(
            pos.is_multiple_of(BLOCK as u64) && len.is_multiple_of(BLOCK),
            "unaligned write of {len} at {pos}"
        );
        let written = match (&self.handle, &self.disk.ring) {
            (Handle::Threaded(file), _) => file.write_at(pos, buf.slice(..len)).await,
            (Handle::Dma(file), Some(ring)) => ring.write(Rc::clone(file), pos, buf.slice(..len)).await,
            (Handle::Dma(file), None) => {
                let (_operation, prefix) = (self.disk.observer.begin(), buf.dma_prefix(len));
                file.write_rc_at(prefix.handle(), pos).await.map_err(io_error)
            }
        };
        let written = written.map_err(self.error_mapper("write"))?;
        if written != len {
            // A full disk causes a short write, and only the next write would report ENOSPC. The rest is not
            // retried: the journal must never retry, and the flusher restarts from its own state.
            let message = format!("no space left: {written} of {len} bytes were written");
            return Err(self.error_mapper("write")(io::Error::new(io::ErrorKind::StorageFull, message)));
        }
        Ok(())
    }

    async fn read_at(&self, pos: u64, len: usize) -> DiskResult<Bytes> {
        if len == 0 {
            return Ok(Bytes::new());
        }
        let start = pos - pos % BLOCK as u64;
        let skip = (pos - start) as usize;
        let aligned = (skip + len).next_multiple_of(BLOCK);
        let mut buffer = self.disk.alloc(aligned).split_to(aligned);
        let filled = match (&self.handle, &self.disk.ring) {
            (Handle::Threaded(file), _) => file.read_at(start, buffer).await,
            (Handle::Dma(file), Some(ring)) => ring.read(Rc::clone(file), start, buffer).await,
            (Handle::Dma(file), None) => {
                let _operation = self.disk.observer.begin();
                file.read_at_aligned(start, aligned).await.map_err(io_error).map(|read| {
                    buffer[..read.len()].copy_from_slice(&read);
                    buffer.split_to(read.len())
                })
            }
        };
        let filled = filled.map_err(self.error_mapper("read"))?.into_bytes();
        let data = filled.slice(skip.min(filled.len())..filled.len().min(skip + len));
        // A short result must not pin a large buffer.
        Ok(if data.len() < aligned / 2 { Bytes::copy_from_slice(&data) } else { data })
    }

    async fn sync_data(&self) -> DiskResult<()> {
        let synced = match (&self.handle, &self.disk.ring) {
            (Handle::Threaded(file), _) => file.sync_data().await,
            (Handle::Dma(file), Some(ring)) => ring.sync_data(Rc::clone(file)).await,
            (Handle::Dma(file), None) => {
                let _operation = self.disk.observer.begin();
                file.fdatasync().await.map_err(io_error)
            }
        };
        synced.map_err(self.error_mapper(DiskOperation::Sync("sync")))
    }

    async fn preallocate(&self, len: u64) -> DiskResult<()> {
        let reserved = match &self.handle {
            Handle::Threaded(file) => file.preallocate(len).await,
            Handle::Dma(file) => {
                let _operation = self.disk.observer.begin();
                file.pre_allocate(len, false).await.map_err(io_error)
            }
        };
        match reserved {
            // fallocate(2) is unsupported on NFSv3 and on the shared folders of some virtual machines.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                sys::extend(self.descriptor(), len)
            }
            outcome => outcome,
        }
        .map_err(self.error_mapper("preallocate"))
    }

    async fn truncate(&self, len: u64) -> DiskResult<()> {
        match &self.handle {
            Handle::Threaded(file) => file.truncate(len).await,
            Handle::Dma(file) => {
                let _operation = self.disk.observer.begin();
                file.truncate(len).await.map_err(io_error)
            }
        }
        .map_err(self.error_mapper("truncate"))
    }

    async fn len(&self) -> DiskResult<u64> {
        Ok(self.status()?.0)
    }

    async fn is_hard_linked(&self) -> DiskResult<bool> {
        Ok(self.status()?.1 > 1)
    }

    async fn close(self) -> DiskResult<()> {
        match self.handle {
            Handle::Threaded(file) => file.close().await,
            Handle::Dma(file) => {
                let _operation = self.disk.observer.begin();
                file.close_rc()
                    .await
                    .map_err(|error| DiskError::new("close", &self.path, io_error(error)))?;
            }
        }
        Ok(())
    }
}

//! Open files of the simulated disk.

use super::{Change, Inode, InodeId, PendingChange, SimDisk, SimOp};
use crate::{
    disk::{BLOCK, DiskFile, DiskResult, FrozenBuf, OpenMode},
    error::{DiskError, DiskOperation},
};
use bytes::Bytes;
use std::{collections::BTreeSet, io, path::Path, rc::Rc};

/// An open file of [`SimDisk`]. Stays usable after its name is removed, as on a real disk.
#[derive(Clone, Debug)]
pub struct SimFile {
    disk: SimDisk,
    id: InodeId,
    path: Rc<Path>,
    mode: OpenMode,
}

impl SimFile {
    pub(super) fn new(disk: SimDisk, id: InodeId, path: &Path, mode: OpenMode) -> Self {
        Self { disk, id, path: path.into(), mode }
    }

    /// Returns the modification time in ms, and whether the file has another hard link.
    pub(super) fn status(&self) -> (i64, bool) {
        let state = self.disk.state.borrow();
        (state.inodes[&self.id].modified_ms, state.is_hard_linked(self.id))
    }

    fn error_mapper(&self, op: impl Into<DiskOperation>) -> impl FnOnce(io::Error) -> DiskError + '_ {
        let op = op.into();
        move |source| DiskError::new(op, &self.path, source)
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.mode.write { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EBADF)) }
    }
}

impl DiskFile for SimFile {
    async fn write_at(&self, pos: u64, buf: &FrozenBuf, len: usize) -> DiskResult<()> {
        assert!(
            pos.is_multiple_of(BLOCK as u64) && len.is_multiple_of(BLOCK),
            "unaligned write of {len} at {pos}"
        );
        let change_id = {
            let state = &mut *self.disk.state.borrow_mut();
            let change = Change::Write { pos, data: buf.slice(..len).to_vec() };
            self.check_writable()
                .and_then(|()| state.begin_mutation())
                .map_err(self.error_mapper("write"))?;
            state.inject_fault(SimOp::Write).map_err(self.error_mapper("write"))?;
            if state
                .cow_extension
                .is_some_and(|e| self.path.extension().is_some_and(|extension| extension == e))
            {
                return Err(self.error_mapper("write")(io::ErrorKind::StorageFull.into()));
            }
            // From here on the data may reach the disk, even if the machine crashes during this operation.
            state.change(self.id, change, false)
        };
        self.disk.delay(SimOp::Write).await;
        let state = &mut *self.disk.state.borrow_mut();
        state.check_alive().map_err(self.error_mapper("write"))?;
        let written_through = self.mode.dsync && !state.ignores_syncs;
        let inode = state.inode(self.id);
        for pending in inode.unsynced.iter_mut().filter(|pending| pending.id == change_id) {
            pending.completed = true;
        }
        if written_through {
            inode.mark_durable(|pending| pending.id == change_id);
        }
        Ok(())
    }

    async fn read_at(&self, pos: u64, len: usize) -> DiskResult<Bytes> {
        self.disk.delay(SimOp::Read).await;
        let state = &mut *self.disk.state.borrow_mut();
        state
            .check_alive()
            .and_then(|()| state.inject_fault(SimOp::Read))
            .map_err(self.error_mapper("read"))?;
        let Inode { current: content, unreadable, .. } = &*state.inode(self.id);
        let start = (pos as usize).min(content.len());
        let end = (start + len).min(content.len());
        if unreadable.is_some_and(|at| (start..end).contains(&at)) {
            return Err(self.error_mapper("read")(io::Error::from_raw_os_error(libc::EIO)));
        }
        Ok(Bytes::copy_from_slice(&content[start..end]))
    }

    async fn sync_data(&self) -> DiskResult<()> {
        let covered = {
            let state = &mut *self.disk.state.borrow_mut();
            state
                .begin_mutation()
                .and_then(|()| state.inject_fault(SimOp::Sync))
                .map_err(self.error_mapper(DiskOperation::Sync("sync")))?;
            state.check_alive().map_err(self.error_mapper(DiskOperation::Sync("sync")))?;
            let is_completed = |pending: &&PendingChange| pending.completed;
            state
                .inode(self.id)
                .unsynced
                .iter()
                .filter(is_completed)
                .map(|pending| pending.id)
                .collect::<BTreeSet<_>>()
        };
        self.disk.delay(SimOp::Sync).await;
        let state = &mut *self.disk.state.borrow_mut();
        state.check_alive().map_err(self.error_mapper(DiskOperation::Sync("sync")))?;
        if !state.ignores_syncs {
            state.inode(self.id).mark_durable(|pending| covered.contains(&pending.id));
        }
        Ok(())
    }

    async fn preallocate(&self, len: u64) -> DiskResult<()> {
        if self.len().await? < len { self.truncate(len).await } else { Ok(()) }
    }

    async fn truncate(&self, len: u64) -> DiskResult<()> {
        self.disk
            .meta("truncate", &self.path, |state| {
                self.check_writable()?;
                if state.is_full && len > state.inode(self.id).current.len() as u64 {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                state.change(self.id, Change::SetLen(len), true);
                Ok(())
            })
            .await
    }

    async fn len(&self) -> DiskResult<u64> {
        self.disk.delay(SimOp::Meta).await;
        let state = &mut *self.disk.state.borrow_mut();
        state.check_alive().map_err(self.error_mapper("stat"))?;
        Ok(state.inode(self.id).current.len() as u64)
    }

    async fn is_hard_linked(&self) -> DiskResult<bool> {
        Ok(self.status().1)
    }

    async fn close(self) -> DiskResult<()> {
        self.disk.delay(SimOp::Meta).await;
        Ok(())
    }
}

//! The `Disk` implementation of the simulated disk.

use super::{Inode, NameChange, SimDisk, SimFile, SimOp, State};
use crate::{
    disk::{
        BLOCK, DirEntry, DirScan, Disk, DiskFile, DiskResult, FsOperation, IoBuf, OpenMode, ScannedFile,
        block_align,
    },
    error::{DiskError, DiskOperation},
};
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

impl Disk for SimDisk {
    type File = SimFile;

    fn alloc(&self, len: usize) -> IoBuf {
        self.pool.alloc(len)
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> DiskResult<SimFile> {
        self.delay(SimOp::Meta).await;
        let state = &mut *self.state.borrow_mut();
        let id = (|| {
            state.check_alive()?;
            match state.lookup(path) {
                Ok(_) if mode.create && mode.exclusive => Err(io::ErrorKind::AlreadyExists.into()),
                Ok(id) => Ok(id),
                Err(_) if mode.create => {
                    if !path.parent().is_some_and(|parent| state.dirs.contains(parent)) {
                        return Err(io::Error::from(io::ErrorKind::NotFound));
                    }
                    state.begin_mutation()?;
                    state.inject_fault(SimOp::Meta)?;
                    state.check_alive()?;
                    let id = state.next_inode;
                    state.next_inode += 1;
                    state.inodes.insert(id, Inode::default());
                    state.change_name(NameChange::Link(path.to_owned(), id));
                    Ok(id)
                }
                Err(error) => Err(error),
            }
        })()
        .map_err(|source| DiskError::new("open", path, source))?;
        Ok(SimFile::new(self.clone(), id, path, mode))
    }

    async fn list(&self, dir: &Path) -> DiskResult<Vec<DirEntry>> {
        self.delay(SimOp::Meta).await;
        let state = self.state.borrow();
        let exists = if state.dirs.contains(dir) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) };
        state.check_alive().and(exists).map_err(|source| DiskError::new("list", dir, source))?;
        let is_child = |path: &&PathBuf| path.parent() == Some(dir);
        let name =
            |path: &PathBuf| path.file_name().expect("children have names").to_string_lossy().into_owned();
        let files =
            state.names.keys().filter(is_child).map(|path| DirEntry { name: name(path), is_dir: false });
        let dirs = state.dirs.iter().filter(is_child).map(|path| DirEntry { name: name(path), is_dir: true });
        let mut entries: Vec<_> = files.chain(dirs).collect();
        entries.sort();
        Ok(entries)
    }

    async fn scan_dirs(&self, dirs: Vec<PathBuf>, file: &'static str) -> DiskResult<Vec<DirScan>> {
        let mut listings = Vec::with_capacity(dirs.len());
        for dir in dirs {
            let mut listing = DirScan::default();
            for entry in self.list(&dir).await?.into_iter().filter(|entry| !entry.is_dir) {
                let opened = self.open(&dir.join(&entry.name), OpenMode::READ).await?;
                if entry.name == file {
                    listing.content = Some(opened.read_at(0, BLOCK).await?.to_vec());
                }
                let (name, bytes) = (entry.name, opened.len().await?);
                let (modified_ms, is_hard_linked) = opened.status();
                listing.files.push(ScannedFile { name, bytes, modified_ms, is_hard_linked });
            }
            listings.push(listing);
        }
        Ok(listings)
    }

    async fn create_dir_all(&self, dir: &Path) -> DiskResult<()> {
        self.meta("create directory", dir, |state| {
            state.dirs.extend(dir.ancestors().map(Path::to_owned));
            Ok(())
        })
        .await
    }

    async fn execute_batch(&self, steps: Vec<FsOperation>) -> DiskResult<()> {
        for step in steps {
            match step {
                FsOperation::CreateDir(dir) => {
                    self.meta("create directory", &dir, |state| {
                        if !dir.parent().is_some_and(|parent| state.dirs.contains(parent)) {
                            return Err(io::ErrorKind::NotFound.into());
                        }
                        state.dirs.insert(dir.clone());
                        Ok(())
                    })
                    .await?;
                }
                FsOperation::WriteFile(path, content) => {
                    let file = self.open(&path, OpenMode::CREATE).await?;
                    file.truncate(0).await?;
                    if !content.is_empty() {
                        let mut buffer = self.alloc(content.len());
                        buffer[..content.len()].copy_from_slice(&content);
                        file.write_at(0, &buffer.freeze(), block_align(content.len())).await?;
                    }
                    file.truncate(content.len() as u64).await?;
                }
                FsOperation::Rename { from, to } => self.rename(&from, &to).await?,
            }
        }
        Ok(())
    }

    async fn set_modified(&self, path: &Path, modified_ms: i64) -> DiskResult<()> {
        self.meta("set the modification time of", path, |state| {
            let id = state.lookup(path)?;
            state.inode(id).modified_ms = modified_ms;
            Ok(())
        })
        .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.meta("rename", from, |state| {
            if state.dirs.contains(from) {
                return rename_dir(state, from, to);
            }
            state.lookup(from)?;
            state.change_name(NameChange::Rename { from: from.to_owned(), to: to.to_owned() });
            Ok(())
        })
        .await
    }

    async fn hard_link(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.meta("link", from, |state| {
            let id = state.lookup(from)?;
            if state.lookup(to).is_ok() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            state.has_links = true;
            state.change_name(NameChange::Link(to.to_owned(), id));
            Ok(())
        })
        .await
    }

    async fn remove(&self, path: &Path) -> DiskResult<()> {
        self.meta("remove", path, |state| {
            state.lookup(path)?;
            state.change_name(NameChange::Unlink(path.to_owned()));
            Ok(())
        })
        .await
    }

    async fn remove_in_background(&self, path: &Path) -> DiskResult<()> {
        let is_dir = self.state.borrow().dirs.contains(path);
        if !is_dir {
            return self.remove(path).await;
        }
        for entry in self.list(path).await? {
            self.remove(&path.join(entry.name)).await?;
        }
        self.remove_dir(path).await
    }

    async fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.meta("remove directory", dir, |state| {
            if !state.dirs.contains(dir) {
                return Err(io::ErrorKind::NotFound.into());
            }
            let inside = |path: &PathBuf| path.parent() == Some(dir);
            if state.names.keys().any(inside) || state.dirs.iter().any(inside) {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            state.dirs.remove(dir);
            state.durable_names.retain(|path, _| !path.starts_with(dir));
            Ok(())
        })
        .await
    }

    async fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.meta(DiskOperation::Sync("sync directory"), dir, |state| {
            if !state.ignores_syncs {
                // The file system has a single journal, so a commit also persists all earlier namespace
                // changes.
                for change in std::mem::take(&mut state.unsynced_names) {
                    State::apply_name(&mut state.durable_names, &change);
                }
            }
            Ok(())
        })
        .await
    }

    async fn can_sync_all(&self, _: &Path) -> DiskResult<bool> {
        Ok(true)
    }

    async fn sync_all(&self, dir: &Path) -> DiskResult<()> {
        let op = DiskOperation::Sync("sync the file system of");
        let fail = |source| DiskError::new(op, dir, source);
        let (covered, names) = {
            let state = &mut *self.state.borrow_mut();
            let result = state
                .begin_mutation()
                .and_then(|()| state.inject_fault(SimOp::Sync))
                .and_then(|()| state.check_alive());
            result.map_err(fail)?;
            let pending = state.inodes.values().flat_map(|inode| &inode.unsynced);
            let covered: BTreeSet<_> = pending.filter(|p| p.completed).map(|p| p.id).collect();
            (covered, state.unsynced_names.len())
        };
        self.delay(SimOp::Sync).await;
        let state = &mut *self.state.borrow_mut();
        state.check_alive().map_err(fail)?;
        if !state.ignores_syncs {
            // A concurrent directory sync may have persisted some of the changes already.
            let names = names.min(state.unsynced_names.len());
            for change in state.unsynced_names.drain(..names).collect::<Vec<_>>() {
                State::apply_name(&mut state.durable_names, &change);
            }
            for inode in state.inodes.values_mut() {
                inode.mark_durable(|pending| covered.contains(&pending.id));
            }
        }
        Ok(())
    }

    fn elapsed(&self) -> std::time::Duration {
        std::time::Duration::from_micros(self.operations())
    }

    async fn free_space(&self, path: &Path) -> DiskResult<u64> {
        self.delay(SimOp::Meta).await;
        let state = self.state.borrow();
        state.check_alive().map_err(|source| DiskError::new("stat the file system of", path, source))?;
        let lengths = state.names.values().map(|id| state.inodes[id].current.len() as u64);
        Ok(state.free_space.saturating_sub(if state.counts_files { lengths.sum() } else { 0 }))
    }
}

/// Renames a directory and its contents. Like creating or removing a simulated directory, this is durable
/// immediately.
fn rename_dir(state: &mut State, from: &Path, to: &Path) -> io::Result<()> {
    if state.is_full && to.as_os_str().len() > from.as_os_str().len() {
        return Err(io::Error::from_raw_os_error(libc::ENOSPC));
    }
    let moved = |path: &Path| match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_owned(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_owned(),
    };
    state.dirs = state.dirs.iter().map(|path| moved(path)).collect();
    state.names = std::mem::take(&mut state.names).into_iter().map(|(path, id)| (moved(&path), id)).collect();
    state.durable_names =
        std::mem::take(&mut state.durable_names).into_iter().map(|(path, id)| (moved(&path), id)).collect();
    for change in &mut state.unsynced_names {
        match change {
            NameChange::Link(path, _) | NameChange::Unlink(path) => *path = moved(path),
            NameChange::Rename { from, to } => (*from, *to) = (moved(from), moved(to)),
        }
    }
    Ok(())
}

//! The FUSE interface of the disk.
//!
//! All I/O is direct, and the kernel caches no pages, directory entries or attributes. It therefore cannot
//! return data that the disk has lost in a power failure.

use crate::content::Content;
use crate::tree::{Disk, Kind, PendingSync};
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use std::ffi::OsStr;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// Disables the kernel's entry and attribute caches.
const TTL: Duration = Duration::ZERO;
const GENERATION: Generation = Generation(0);

/// The disk, shared by the FUSE handlers and the command loop.
#[derive(Clone)]
pub(crate) struct SharedDisk(Arc<Inner>);

struct Inner {
    disk: Mutex<Disk>,
    released: Condvar,
    /// Whether requests are blocked because the power is off.
    is_blocked: Mutex<bool>,
    unblocked: Condvar,
}

impl SharedDisk {
    pub(crate) fn new(disk: Disk) -> Self {
        Self(Arc::new(Inner {
            disk: Mutex::new(disk),
            released: Condvar::new(),
            is_blocked: Mutex::new(false),
            unblocked: Condvar::new(),
        }))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Disk> {
        self.0.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until requests are no longer blocked, and locks the disk.
    fn lock_for_request(&self) -> MutexGuard<'_, Disk> {
        self.wait_until_unblocked();
        self.lock()
    }

    fn wait_until_unblocked(&self) {
        let blocked = self.0.is_blocked.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.0.unblocked.wait_while(blocked, |blocked| *blocked));
    }

    fn set_blocked(&self, blocked: bool) {
        *self.0.is_blocked.lock().unwrap_or_else(PoisonError::into_inner) = blocked;
        self.0.unblocked.notify_all();
    }

    /// Cuts the power: nothing more becomes durable, and requests block.
    pub(crate) fn power_off(&self) {
        self.set_blocked(true);
        self.lock().power_off();
    }

    /// Waits up to `timeout` until no file is open, and locks the disk. Blocked requests are released first,
    /// so their process must already have been killed.
    pub(crate) fn lock_unused(&self, timeout: Duration) -> Result<MutexGuard<'_, Disk>, String> {
        self.set_blocked(false);
        let in_use = |disk: &mut Disk| disk.open_files() > 0;
        let (disk, waited) = self
            .0
            .released
            .wait_timeout_while(self.lock(), timeout, in_use)
            .unwrap_or_else(PoisonError::into_inner);
        match waited.timed_out() {
            true => Err(format!("{} files are still open", disk.open_files())),
            false => Ok(disk),
        }
    }
}

/// The handler of FUSE requests.
pub(crate) struct FuseHandler {
    disk: SharedDisk,
    pending_syncs: Sender<(Instant, PendingSync, DeferredReply)>,
    sync_latency: Duration,
}

enum DeferredReply {
    Synced(ReplyEmpty),
    Written(ReplyWrite, u32),
}

impl FuseHandler {
    /// Serves `disk`. Each sync takes effect and completes after `sync_latency`.
    pub(crate) fn new(disk: SharedDisk, sync_latency: Duration) -> Self {
        let (pending_syncs, receiver) = channel::<(Instant, PendingSync, DeferredReply)>();
        let sync_disk = disk.clone();
        thread::spawn(move || {
            for (deadline, sync, deferred) in receiver {
                thread::sleep(deadline.saturating_duration_since(Instant::now()));
                sync_disk.lock_for_request().end_sync(sync);
                match deferred {
                    DeferredReply::Synced(reply) => reply.ok(),
                    DeferredReply::Written(reply, size) => reply.written(size),
                }
            }
        });
        Self { disk, pending_syncs, sync_latency }
    }

    fn reply_after_sync(&self, sync: PendingSync, deferred: DeferredReply) {
        let deadline = Instant::now() + self.sync_latency;
        // The receiving thread lives as long as `self`, so the send cannot fail.
        let _ = self.pending_syncs.send((deadline, sync, deferred));
    }

    fn sync(&self, inode: INodeNo, reply: ReplyEmpty) {
        let sync = self.disk.lock_for_request().begin_sync(inode.0);
        match sync {
            Ok(sync) => self.reply_after_sync(sync, DeferredReply::Synced(reply)),
            Err(errno) => reply.error(errno),
        }
    }

    fn create(&self, parent: INodeNo, name: &OsStr, kind: Kind, mode: u32) -> Result<FileAttr, Errno> {
        let mut disk = self.disk.lock_for_request();
        let inode = disk.create(parent.0, name, kind, permissions(mode), SystemTime::now())?;
        attributes(&disk, inode)
    }
}

fn permissions(mode: u32) -> u16 {
    (mode & 0o7777) as u16
}

fn attributes(disk: &Disk, inode: u64) -> Result<FileAttr, Errno> {
    let node = disk.node(inode)?;
    let (kind, size) = match &node.kind {
        Kind::File(content) => (FileType::RegularFile, content.len()),
        Kind::Directory(_) => (FileType::Directory, 0),
    };
    Ok(FileAttr {
        ino: INodeNo(inode),
        size,
        blocks: node.allocated() * 8,
        atime: node.modified,
        mtime: node.modified,
        ctime: node.modified,
        crtime: node.modified,
        kind,
        perm: node.mode,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: crate::content::BLOCK as u32,
        flags: 0,
    })
}

fn reply_entry(attributes: Result<FileAttr, Errno>, reply: ReplyEntry) {
    match attributes {
        Ok(attributes) => reply.entry(&TTL, &attributes, GENERATION),
        Err(errno) => reply.error(errno),
    }
}

fn reply_empty(result: Result<(), Errno>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

impl Filesystem for FuseHandler {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // Allows concurrent direct I/O on one file, as on a real disk. Kernel support is optional.
        let _ = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO);
        let _ = config.set_max_write(1 << 20);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let disk = self.disk.lock_for_request();
        reply_entry(disk.lookup(parent.0, name).and_then(|inode| attributes(&disk, inode)), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.disk.lock_for_request(), ino.0) {
            Ok(attributes) => reply.attr(&TTL, &attributes),
            Err(errno) => reply.error(errno),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        _uid: Option<u32>,
        _gid: Option<u32>,
        size: Option<u64>,
        _atime: Option<TimeOrNow>,
        _mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        _fh: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<fuser::BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        let mut disk = self.disk.lock_for_request();
        let result = mode
            .map_or(Ok(()), |mode| disk.set_mode(ino.0, permissions(mode)))
            .and_then(|()| size.map_or(Ok(()), |size| disk.set_len(ino.0, size, SystemTime::now())));
        match result.and_then(|()| attributes(&disk, ino.0)) {
            Ok(attributes) => reply.attr(&TTL, &attributes),
            Err(errno) => reply.error(errno),
        }
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, reply: ReplyEntry) {
        let kind = Kind::Directory(crate::tree::Entries::default());
        reply_entry(self.create(parent, name, kind, mode & !umask), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.disk.lock_for_request().remove(parent.0, name, false), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.disk.lock_for_request().remove(parent.0, name, true), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        reply_empty(self.disk.lock_for_request().rename((parent.0, name), (new_parent.0, new_name)), reply);
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let mut disk = self.disk.lock_for_request();
        let mut result = disk.open(ino.0);
        if result.is_ok() && flags.0 & libc::O_TRUNC != 0 {
            result = disk.set_len(ino.0, 0, SystemTime::now());
        }
        match result {
            Ok(()) => reply.opened(FileHandle(0), open_flags()),
            Err(errno) => reply.error(errno),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        _flags: i32,
        reply: ReplyCreate,
    ) {
        match self.create(parent, name, Kind::File(Content::default()), mode & !umask) {
            Ok(attributes) => {
                // The file was just created, so this cannot fail.
                let _ = self.disk.lock_for_request().open(attributes.ino.0);
                reply.created(&TTL, &attributes, GENERATION, FileHandle(0), open_flags());
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let result =
            self.disk.lock_for_request().content(ino.0).map(|content| content.read(offset, size as usize));
        match result {
            Ok(data) => reply.data(&data),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let is_write_through = flags.0 & libc::O_DSYNC != 0;
        let mut disk = self.disk.lock_for_request();
        let result =
            disk.write(ino.0, offset, data, SystemTime::now()).and_then(|()| match is_write_through {
                true => disk.begin_sync_range(ino.0, offset, data.len()).map(Some),
                false => Ok(None),
            });
        match result {
            Ok(Some(sync)) => self.reply_after_sync(sync, DeferredReply::Written(reply, data.len() as u32)),
            Ok(None) => reply.written(data.len() as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.disk.lock_for_request().release(ino.0);
        self.disk.0.released.notify_all();
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.sync(ino, reply);
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.sync(ino, reply);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let disk = self.disk.lock_for_request();
        let names = match disk.list(ino.0) {
            Ok(names) => names,
            Err(errno) => return reply.error(errno),
        };
        for (position, (inode, name)) in names.into_iter().enumerate().skip(offset as usize) {
            let kind = match disk.node(inode).map(|node| &node.kind) {
                Ok(Kind::Directory(_)) => FileType::Directory,
                _ => FileType::RegularFile,
            };
            if reply.add(INodeNo(inode), position as u64 + 1, kind, &name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let (used, capacity) = self.disk.lock_for_request().space();
        let (free, block) = (capacity.saturating_sub(used), crate::content::BLOCK as u32);
        reply.statfs(capacity, free, free, 1 << 20, 1 << 20, block, 255, block);
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        if mode & !libc::FALLOC_FL_KEEP_SIZE != 0 {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let grow = mode & libc::FALLOC_FL_KEEP_SIZE == 0;
        reply_empty(self.disk.lock_for_request().reserve(ino.0, offset.saturating_add(length), grow), reply);
    }
}

fn open_flags() -> FopenFlags {
    FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES
}

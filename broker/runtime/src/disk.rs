//! A shard's disk. On io_uring with direct I/O, reads, writes and syncs use the shard's ring, other
//! operations use glommio, and the shard watchdog counts each operation as work in flight. Otherwise, all
//! operations run on I/O threads.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use glommio::io::DmaFile;
use storage::disk::{DirectDisk, DiskObserver, DiskResult, FileAccess, FileRing, IoBuf};

use crate::reactor::event_loop::{self, EventLoop, with_glommio};
use crate::watchdog::ProgressSignal;

/// Opens the disk for `data_dir` on this thread's executor; see [`DirectDisk::new`].
pub async fn open(
    data_dir: &Path,
    max_free_buffer_bytes: usize,
    access: FileAccess,
    progress_signal: &Arc<ProgressSignal>,
) -> DiskResult<DirectDisk> {
    if !uses_glommio(access) {
        return DirectDisk::on_threads(data_dir, max_free_buffer_bytes, access).await;
    }
    let disk = with_glommio(DirectDisk::new(data_dir, max_free_buffer_bytes)).await?;
    let shard = Rc::new(ShardDisk {
        event_loop: event_loop::current(),
        progress_signal: Arc::clone(progress_signal),
    });
    Ok(disk.with_observer(shard.clone()).with_ring(shard))
}

/// Whether this thread's files go through glommio and the ring. Otherwise they use I/O threads.
pub fn uses_glommio(access: FileAccess) -> bool {
    access == FileAccess::Direct && event_loop::current().ring.is_io_uring()
}

struct ShardDisk {
    event_loop: Rc<EventLoop>,
    progress_signal: Arc<ProgressSignal>,
}

impl ShardDisk {
    async fn track<T>(&self, operation: impl Future<Output = T>) -> T {
        let _work = self.progress_signal.begin_work();
        let outcome = operation.await;
        self.progress_signal.record_progress();
        outcome
    }
}

impl DiskObserver for ShardDisk {
    fn on_start(&self) {
        self.event_loop.glommio_operation_started();
        self.progress_signal.work_started();
    }

    fn on_finish(&self) {
        self.event_loop.glommio_operation_finished();
        self.progress_signal.record_progress();
        self.progress_signal.work_finished();
    }
}

impl FileRing for ShardDisk {
    fn read(&self, file: Rc<DmaFile>, pos: u64, buffer: IoBuf) -> LocalBoxFuture<'_, io::Result<IoBuf>> {
        self.track(self.event_loop.ring.read(file, pos, buffer)).boxed_local()
    }

    fn write(&self, file: Rc<DmaFile>, pos: u64, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<usize>> {
        self.track(self.event_loop.ring.write(file, pos, bytes)).boxed_local()
    }

    fn sync_data(&self, file: Rc<DmaFile>) -> LocalBoxFuture<'_, io::Result<()>> {
        self.track(self.event_loop.ring.sync_data(file)).map(|synced| synced.map(drop)).boxed_local()
    }
}

impl fmt::Debug for ShardDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardDisk").finish_non_exhaustive()
    }
}

//! A shard's disk. Reads, writes and syncs use the shard's ring, and other operations use glommio. The
//! liveness guard counts each operation as work in flight.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use glommio::io::DmaFile;
use storage::disk::{DirectDisk, DiskObserver, DiskResult, FileAccess, FileRing, IoBuf};

use crate::guard::Pulse;
use crate::reactor::turns::{self, Turns, with_glommio};

/// Opens the disk for `data_dir` on this thread's executor; see [`DirectDisk::new`].
pub async fn open(
    data_dir: &Path,
    max_free_buffer_bytes: usize,
    access: FileAccess,
    pulse: &Arc<Pulse>,
) -> DiskResult<DirectDisk> {
    if !uses_glommio(access) {
        return DirectDisk::on_threads(data_dir, max_free_buffer_bytes, access).await;
    }
    let disk = with_glommio(DirectDisk::new(data_dir, max_free_buffer_bytes)).await?;
    let shard = Rc::new(ShardDisk { turns: turns::current(), pulse: Arc::clone(pulse) });
    Ok(disk.observed_by(shard.clone()).with_ring(shard))
}

/// Whether this thread's files go through glommio and the ring. Otherwise they use I/O threads.
pub fn uses_glommio(access: FileAccess) -> bool {
    access == FileAccess::Direct && turns::current().ring.is_io_uring()
}

struct ShardDisk {
    turns: Rc<Turns>,
    pulse: Arc<Pulse>,
}

impl ShardDisk {
    async fn in_flight<T>(&self, operation: impl Future<Output = T>) -> T {
        let _work = self.pulse.begin();
        let outcome = operation.await;
        self.pulse.turn();
        outcome
    }
}

impl DiskObserver for ShardDisk {
    fn begun(&self) {
        self.turns.glommio_begun();
        self.pulse.begun();
    }

    fn ended(&self) {
        self.turns.glommio_ended();
        self.pulse.turn();
        self.pulse.ended();
    }
}

impl FileRing for ShardDisk {
    fn read(&self, file: Rc<DmaFile>, pos: u64, buffer: IoBuf) -> LocalBoxFuture<'_, io::Result<IoBuf>> {
        self.in_flight(self.turns.ring.read(file, pos, buffer)).boxed_local()
    }

    fn write(&self, file: Rc<DmaFile>, pos: u64, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<usize>> {
        self.in_flight(self.turns.ring.write(file, pos, bytes)).boxed_local()
    }

    fn sync_data(&self, file: Rc<DmaFile>) -> LocalBoxFuture<'_, io::Result<()>> {
        self.in_flight(self.turns.ring.sync_data(file)).map(|synced| synced.map(drop)).boxed_local()
    }
}

impl fmt::Debug for ShardDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardDisk").finish_non_exhaustive()
    }
}

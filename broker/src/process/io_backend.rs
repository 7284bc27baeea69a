//! Chooses between io_uring and epoll, and between direct and buffered files.

use std::path::Path;

use broker_config::{Config, FileIo, IoBackend};
use broker_engine::node::Error;
use broker_runtime::{EventLoopKind, uring};
use storage::disk::FileAccess;

const LOGGER: &str = "broker::process::io_backend";

/// How the shards do I/O.
#[derive(Debug)]
pub(crate) struct IoPlan {
    pub event_loop: EventLoopKind,
    pub files: FileAccess,
    /// Why a fallback was selected automatically, and how to avoid it.
    pub fallback_reasons: Vec<String>,
}

impl IoPlan {
    /// Probes the kernel. Writes nothing.
    pub(crate) fn new(config: &Config) -> Result<IoPlan, Error> {
        let (event_loop, fallback_reasons) = match config.io_backend {
            IoBackend::Epoll => (EventLoopKind::Epoll, Vec::new()),
            backend => match uring::check() {
                Ok(()) => (EventLoopKind::IoUring, Vec::new()),
                Err(reason) if backend == IoBackend::Auto => (EventLoopKind::Epoll, vec![reason.to_string()]),
                Err(reason) => return Err(Error::Other(format!("io_backend = io_uring, but {reason}"))),
            },
        };
        let files =
            if config.file_io == FileIo::Buffered { FileAccess::Buffered } else { FileAccess::Direct };
        Ok(IoPlan { event_loop, files, fallback_reasons })
    }

    /// Probes the locked data directories. Shards write to each other's directories, so direct I/O is
    /// disabled everywhere if any directory does not support it.
    pub(crate) fn probe<'d>(
        &mut self,
        config: &Config,
        mut dirs: impl Iterator<Item = &'d Path>,
    ) -> Result<(), Error> {
        if self.files == FileAccess::Direct
            && let Some(dir) = dirs.find(|dir| FileAccess::supported_in(dir) == FileAccess::Buffered)
        {
            let reason =
                format!("the file system of {} does not support direct I/O; use ext4 or XFS", dir.display());
            if config.file_io == FileIo::Direct {
                return Err(Error::Other(format!("file_io = direct, but {reason}")));
            }
            self.files = FileAccess::Buffered;
            self.fallback_reasons.push(reason);
        }
        Ok(())
    }

    pub(crate) fn log(&self) {
        let (event_loop, file_io, reason) =
            (self.event_loop.name(), self.files.name(), self.fallback_reasons.join("; "));
        if reason.is_empty() {
            broker_log::info!(event_loop, file_io, "I/O backend selected");
        } else {
            broker_log::warn!(
                event_loop,
                file_io,
                reason,
                "using the fallback I/O backend, which is slower but equally durable"
            );
        }
    }
}

//! Why the broker does not start, or stops.

use std::io;
use std::path::PathBuf;

use broker_config::{ConfigError, HostPort};

/// Each message is the paragraph that the operator reads: what happened, to what, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is refused.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The system cannot run the broker as configured.
    #[error("{0}")]
    Unsuitable(String),
    /// An address cannot be listened on.
    #[error("cannot listen on {address} ({setting}): {source}{}", hint_for_listen(.source))]
    Listen {
        /// `listen` or `admin`.
        setting: &'static str,
        /// The address as configured.
        address: HostPort,
        /// What the system said.
        source: io::Error,
    },
    /// The data directory cannot be used.
    #[error(
        "cannot use the data directory {path}: {source}; check that it exists, is writable by this user and is on a file system that supports direct I/O (not tmpfs), or choose another with --data-dir"
    )]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The disk of a data directory fails.
    #[error("{reason}")]
    DiskFailed {
        /// The [position](super::DataDirs) of the directory.
        position: usize,
        /// What has failed, with the path.
        reason: String,
    },
    /// A thread cannot be started, or another basic call failed.
    #[error("{what}: {source}{}", hint_for_system(.source))]
    System {
        /// What was tried.
        what: String,
        /// What the system said.
        source: io::Error,
    },
    /// A shard ended without being asked to.
    #[error("shard {shard} stopped: {reason}")]
    ShardStopped {
        /// Which.
        shard: usize,
        /// Why.
        reason: String,
    },
}

fn hint_for_listen(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process is using the port (see ss -ltnp): stop it or choose another address".into()
        }
        io::ErrorKind::AddrNotAvailable => {
            "; this machine does not have that address: use 0.0.0.0 to listen on all interfaces".into()
        }
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 require the CAP_NET_BIND_SERVICE capability".into()
        }
        _ => String::new(),
    }
}

fn hint_for_system(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::EAGAIN) => {
            "; thread limit reached: raise TasksMax= and LimitNPROC= in the systemd unit, --pids-limit for a container, or `ulimit -u` in the shell"
        }
        _ => "",
    }
}

impl Error {
    /// An operating system call that failed while doing `what`.
    pub fn system(what: impl Into<String>, source: io::Error) -> Self {
        Error::System { what: what.into(), source }
    }

    /// A storage operation in the data directory at `position` failed while doing `what` at startup. The next start can do without an additional
    /// directory that is broken or too full to open.
    pub fn storage(position: usize, what: &str, error: &storage::StorageError) -> Self {
        let reason = format!("{what}: {error}");
        if position > 0 && (error.is_disk_failure() || error.is_out_of_space()) {
            Error::DiskFailed { position, reason }
        } else if error.is_out_of_space() {
            Error::Unsuitable(reason + "; enlarge the disk, or free space outside the data directory")
        } else {
            Error::Unsuitable(reason)
        }
    }

    /// Listening on `address` failed.
    pub fn listen(setting: &'static str, address: &HostPort, source: io::Error) -> Self {
        Error::Listen { setting, address: address.clone(), source }
    }
}

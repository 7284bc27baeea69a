//! Fatal errors at startup and at run time.

use std::io;
use std::path::PathBuf;

use broker_config::{ConfigError, HostPort};

/// A fatal broker error. Each message is written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Any other failure, such as an environment or a data directory that does not match the configuration.
    #[error("{0}")]
    Other(String),
    /// An address cannot be bound.
    #[error("cannot listen on {address} ({setting}): {source}{}", hint_for_listen(.source))]
    Listen {
        /// The name of the setting, such as `listen` or `admin`.
        setting: &'static str,
        /// The address as configured.
        address: HostPort,
        source: io::Error,
    },
    /// The data directory cannot be used.
    #[error(
        "cannot use the data directory {path}: {source}; check that it exists and is writable by this user, or choose another with --data-dir"
    )]
    DataDir { path: PathBuf, source: io::Error },
    /// The disk of a data directory has failed, or an additional directory is too full to open.
    #[error("{reason}")]
    DiskFailed {
        /// The [position](super::DataDirs) of the directory.
        position: usize,
        /// A description of the failure, including the path.
        reason: String,
    },
    /// Spawning a thread, or another system call, failed.
    #[error("{context}: {source}{}", hint_for_system(.source))]
    System {
        /// The operation that failed.
        context: String,
        source: io::Error,
    },
    /// A shard exited unexpectedly.
    #[error("shard {shard} stopped: {reason}")]
    ShardStopped { shard: usize, reason: String },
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
    /// Wraps an error whose message needs no further context.
    pub fn other(error: impl std::error::Error) -> Error {
        Error::Other(error.to_string())
    }

    /// The error for a failed system call. `context` describes the operation.
    pub fn system(context: impl Into<String>, source: io::Error) -> Self {
        Error::System { context: context.into(), source }
    }

    /// The error for a failed storage operation at startup, in the data directory at `position`. If an
    /// additional directory is faulty or too full to open, the next start can leave it offline.
    pub fn storage(position: usize, context: &str, error: &storage::StorageError) -> Self {
        let reason = format!("{context}: {error}");
        if position > 0 && (error.is_disk_failure() || error.is_out_of_space()) {
            Error::DiskFailed { position, reason }
        } else if error.is_out_of_space() {
            Error::Other(reason + "; enlarge the disk, or free space outside the data directory")
        } else {
            Error::Other(reason)
        }
    }

    /// Listening on `address` failed.
    pub fn listen(setting: &'static str, address: &HostPort, source: io::Error) -> Self {
        Error::Listen { setting, address: address.clone(), source }
    }
}

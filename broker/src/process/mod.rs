//! Startup, supervision and shutdown of the broker process.
//!
//! - `server`: the order of startup and shutdown; `preflight`: the checks before startup; `summary`: the text
//!   printed once the broker is ready;
//! - `bootstrap_servers`: finds the controllers' ids; `initial_topics`: creates configured topics;
//! - `pending_users`: creates the users that the container image's tools have recorded;
//! - `decoy_secret`: the secret that hides which SCRAM users exist;
//! - `plan`, `cores`: how the configuration maps to this machine's cores, memory and file descriptors;
//! - `io_backend`: selects the event loop and file access; `volume`: scales defaults down to a small volume;
//! - `data_dirs`: opens the data directories, and records a disk failure;
//! - `unused_volumes`: detects a container's volume that holds no data directory;
//! - `disk_watch`: detects a disk that fails or hangs; `sequence`: detects a restore of `shards/` alone;
//! - `local_cluster`: brokers on one machine that form a cluster automatically;
//! - `ports`: the table of open ports and their security;
//! - `signals`, `systemd`, `ready_file`: communication with the service manager.

mod bootstrap_servers;
mod cores;
mod data_dirs;
mod decoy_secret;
mod disk_watch;
mod initial_topics;
mod io_backend;
pub mod local_cluster;
mod pending_users;
pub(crate) mod plan;
pub mod ports;
pub mod preflight;
mod ready_file;
mod sequence;
pub mod server;
pub mod signals;
mod summary;
mod systemd;
mod unused_volumes;
mod volume;

pub use self::plan::fit_request_limit;

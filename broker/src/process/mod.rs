//! From settings to a running process, and back to a clean stop.
//!
//! - [`server`]: the order of starting and of stopping;
//! - `plan`: what the configuration comes to on this machine;
//! - [`ports`]: the table of open ports and their security;
//! - [`signals`], [`systemd`]: who tells the process what to do, and whom it tells;
//! - `ready_file`: how others learn that it serves;
//! - [`logging`]: its log.

pub mod logging;
pub mod neighbours;
pub(crate) mod plan;
pub mod ports;
mod ready_file;
pub mod server;
pub mod signals;
pub mod systemd;

//! How the tools select a cluster and its connection settings, which `kafka-security` parses.
//!
//! - [`args`]: command-line options;
//! - [`profiles`]: saved connection profiles;
//! - [`rest`]: requests to another schema registry.

pub mod args;
pub mod profiles;
pub mod rest;

pub use args::{Cluster, ConnectArgs, exit_with_usage, parse_bootstrap};
pub use kafka_security::*;
pub use profiles::{Profile, Profiles};

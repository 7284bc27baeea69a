//! What the broker can be told: one struct, every setting with its documentation, its default and its checks.
//!
//! - [`settings`]: the struct [`Config`] itself and the table made from it;
//! - [`values`]: the types of settings, how they are written and what is allowed;
//! - [`listeners`]: where clients connect, and what is spoken there;
//! - [`voters`]: the controllers of a cluster;
//! - [`sources`]: files, variables and flags, merged in an order (flags win);
//! - [`merged`]: the values in force so far, and where each comes from;
//! - [`from_kafka`]: `server.properties`, and the variables of Kafka's container images;
//! - `environment`: variables that begin like ours and are others';
//! - `warnings`: valid settings that give less security than they appear to;
//! - [`flags`]: the command line;
//! - [`kafka_names`]: the settings that Kafka has too, under its names;
//! - [`example`]: the commented file that `--print-config` writes.

mod environment;
pub mod example;
pub mod flags;
pub mod from_kafka;
pub mod kafka_names;
pub mod listeners;
pub mod merged;
pub mod settings;
pub mod sources;
pub mod values;
pub mod voters;
mod warnings;

pub use crate::security::config::ClusterTls;
pub use flags::Flags;
pub use listeners::{CLUSTER_LISTENER, Listener, SecurityProtocol};
pub use settings::Config;
pub use sources::{ConfigError, Loaded, load, read};
pub use values::{
    Assignors, ByteSize, Cores, Durability, GroupMigration, HostPort, LogFormat, ProcessRoles,
    RebalanceProtocols, ReplicaSelector, ZeroCopy,
};
pub use voters::{QuorumVoter, QuorumVoters};

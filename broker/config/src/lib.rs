//! The broker's configuration: one struct, with documentation, a default and validation for every setting.
//!
//! - `values`, `voters`, `console`: the types of settings and their syntax;
//! - `settings`: [`Config`], the table generated from it, and the derived listener, security and ZooKeeper
//!   configuration;
//! - `identity`: `meta.properties`, the node and cluster that a data directory belongs to;
//! - `directories`: which other directories belong to a data directory, and their states;
//! - `sources`: files, environment variables, flags and Kafka's `server.properties`, merged in order of
//!   precedence;
//! - `flags`: the command line; `example`: the commented file that `--print-config` writes;
//! - `kafka_names`: settings as Kafka's broker configs;
//! - `authorizer`: the ACL settings in effect on a node; `live`: all settings in effect, including dynamic
//!   configs;
//! - `bucket_file`: the file that locates a mirror's bucket;
//! - `testing`: support for tests.

pub mod authorizer;
pub mod bucket_file;
pub mod console;
pub mod directories;
pub mod example;
mod flags;
pub mod identity;
pub mod kafka_names;
pub mod live;
pub mod settings;
pub mod sources;
pub mod testing;
pub mod values;
pub mod voters;

pub use crate::settings::security::ClusterTls;
pub use flags::Flags;
pub use settings::Config;
pub use settings::listeners::{
    CLUSTER_LISTENER, ClientListener, Listener, ListenerError, SecurityProtocol, ZOOKEEPER_LISTENER,
    host_name,
};
pub use sources::{ConfigError, LoadedConfig, load, read, read_all};
pub use values::{
    Assignors, ByteSize, CORES_MAX, Cores, Durability, FileIo, GroupMigration, HostPort, IoBackend,
    JournalBypass, LogFormat, ProcessRoles, RebalanceProtocols, ReplicaSelector, ValueError, ZeroCopy,
};
pub use voters::{QuorumVoter, QuorumVoters};

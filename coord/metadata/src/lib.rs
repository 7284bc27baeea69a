//! The cluster's metadata: an image that is a function of a log of records.
//!
//! - [`image`]: [`MetadataImage`], the current state, built by replaying records;
//! - [`partition`]: [`PartitionImage`], one partition's state, and the rules for leader and ISR changes;
//! - [`deletions`]: the ids of deleted topics; [`lineage`]: the history of active controllers;
//! - `backup`: the state of the backup and of a restore; `conflict`: the causes of replay errors;
//! - [`mirror`]: the mirrors of other clusters;
//! - [`record`]: [`MetadataRecord`], and the table of record types;
//! - [`entry`]: the binary format of log entries;
//! - [`decide`]: pure functions from (image, command) to (records, reply);
//! - `security_records`: the encoding of security records;
//! - [`heartbeats`]: broker sessions and their expiration;
//! - [`stats`]: partition and broker counts for metrics;
//! - [`snapshot`]: the shortest list of records that reproduces an image;
//! - [`health`]: the health criteria for clusters and nodes;
//! - [`placement`]: the assignment of new replicas to brokers; [`log_dirs`] and [`slots`]: to directories and
//!   shards;
//! - [`cordon`]: directories that get no new replicas;
//! - [`balance`]: rebalancing plans for existing replicas.

pub mod advertised;
mod backup;
pub mod balance;
mod conflict;
pub mod cordon;
pub mod decide;
pub mod deletions;
pub mod entry;
pub mod health;
pub mod heartbeats;
pub mod image;
pub mod lineage;
pub mod log_dirs;
pub mod mirror;
pub mod partition;
pub mod placement;
pub mod record;
mod security_records;
pub mod slots;
pub mod snapshot;
pub mod stats;

pub use backup::{ActiveRestore, Backup};
pub use conflict::Conflict;
pub use decide::{DecideContext, Decision};
pub use entry::{decode_entry, encode_entry};
pub use heartbeats::{BrokerSessions, FullDisks};
pub use image::{
    BrokerRegistration, Endpoint, MetadataImage, NodeDirectory, ReplayError, SecurityImage, TopicImage,
};
pub use log_dirs::{LogDirs, PRIMARY_DIRECTORY, ReplicaDirectory};
pub use partition::{IsrProposal, PartitionImage, ReplicaCondition, TransitionContext};
pub use record::MetadataRecord;

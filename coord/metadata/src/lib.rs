//! The cluster's metadata: an image that is a function of a log of records.
//!
//! - [`image`]: [`MetadataImage`], what is known; changed by `replay` alone;
//! - [`partition`]: [`PartitionImage`], one partition's state, and the rules by which leader and in-sync replicas change;
//! - [`deletions`]: the ids of deleted topics; [`lineage`]: the controllers that have written the records;
//! - [`record`]: [`MetadataRecord`], what can change, and the table of its kinds;
//! - [`entry`]: what the log holds, byte by byte;
//! - [`decide`]: pure functions from (image, command) to (records, reply);
//! - `security_records`: the bytes of records about security;
//! - [`heartbeats`]: which brokers have fallen silent;
//! - [`census`]: how many partitions are well, for metrics;
//! - [`snapshot`]: an image as the shortest list of records that gives it;
//! - [`health`]: what counts as a problem of a cluster or a node;
//! - [`placement`]: which brokers hold a new partition; [`log_dirs`] and [`slots`]: which of their directories and shards;
//! - [`cordon`]: directories that get no new replicas;
//! - [`balance`]: where existing replicas should move.

mod backup;
pub mod balance;
pub mod census;
pub mod cordon;
pub mod decide;
pub mod deletions;
pub mod entry;
pub mod health;
pub mod heartbeats;
pub mod image;
pub mod lineage;
pub mod log_dirs;
pub mod partition;
pub mod placement;
pub mod record;
mod security_records;
pub mod slots;
pub mod snapshot;

pub use backup::{Backup, Restoring};
pub use decide::{DecideContext, Decision};
pub use entry::{decode_entry, encode_entry};
pub use heartbeats::{BrokerSessions, FullDisks};
pub use image::{
    BrokerRegistration, Endpoint, MetadataImage, NodeDirectory, ReplayError, SecurityImage, TopicImage,
};
pub use log_dirs::{LogDirs, PRIMARY_DIRECTORY, ReplicaDirectory};
pub use partition::{InSyncProposal, PartitionImage, PartitionRules, ReplicaCondition};
pub use record::MetadataRecord;

//! Implements the engine's host traits for the shard. `lifecycle` opens and closes its logs.

mod data;
mod groups;
mod lifecycle;
mod metadata;
mod mirror;
mod mirror_bucket;
mod remote;
mod replication;
mod share;
mod transactions;
mod znodes;

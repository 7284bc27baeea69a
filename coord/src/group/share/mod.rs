//! Share groups (KIP-932) in the group coordinator.
//!
//! - `group`: members, and their records;
//! - `heartbeat`: joining, leaving and assignments; `assignor`: the assignor `simple`;
//! - `states`: the durable state of each [share partition](crate::share);
//! - `admin`: describing groups, and resetting or deleting their offsets.
//!
//! Kafka stores share partitions with a separate coordinator. Here they are in the group's own log, so that a reset or a deletion is one append, and a
//! new group needs no initialization.

mod admin;
mod assignor;
mod group;
mod heartbeat;
mod states;
#[cfg(test)]
mod tests;

pub use group::ShareGroup;
pub use states::ShareStates;

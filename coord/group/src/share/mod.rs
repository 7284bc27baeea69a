//! Share groups (KIP-932) in the group coordinator.
//!
//! - `group`: members and their records;
//! - `heartbeat`: joining, leaving and assignments; `assignor`: the `simple` assignor;
//! - [`state`], [`ranges`]: the durable state of one share partition; `states`: the store of all such states;
//! - `admin`: describing groups, and resetting or deleting their offsets.
//!
//! Kafka stores share partitions with a separate coordinator. Here they are in the group's own log, so that a
//! reset or a deletion is one append, and a new group needs no initialization.

mod admin;
mod assignor;
mod group;
mod heartbeat;
pub mod ranges;
pub mod state;
mod states;
#[cfg(test)]
mod tests;

pub use group::ShareGroup;
pub use states::ShareStates;

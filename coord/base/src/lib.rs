//! Types and utilities shared by the state machines of `coord`.
//!
//! | module | owns |
//! |---|---|
//! | [`types`], [`names`] | newtypes for identifiers; the rules for topic names |
//! | [`error`] | why a command was rejected, with Kafka's error code for each reason |
//! | [`codec`] | the primitive types of stored records and of messages between nodes |
//! | [`pattern`] | regular expressions that match names |
//! | [`config`] | topic, broker and group configs: names, types, defaults, ranges and documentation |
//! | [`security`] | access control lists, the authorizer, users and quotas |
//! | [`coordinator`] | the interface between a coordinator and its host |
//! | [`timers`] | an ordered set of deadlines |
//! | [`reserve`] | a per-principal allowance beyond the limit of a full memory pool |

pub mod codec;
pub mod config;
pub mod coordinator;
pub mod error;
pub mod names;
pub mod pattern;
pub mod reserve;
pub mod security;
pub mod timers;
pub mod types;

pub use error::CoordError;
pub use protocol::splitmix;

//! One share partition on its leader.
//!
//! - `window`: the state of each record, its timers, and the changes that have yet to be stored;
//! - `acquire`: which records a fetch gets;
//! - `acknowledge`: the acknowledgements of consumers.
//!
//! Changes apply in memory immediately and are stored by numbered writes. An acknowledgement is confirmed, a
//! record redelivered and a dead letter written only after the write with that change is durable. A failed
//! write is retried, not rolled back.

mod acknowledge;
mod acquire;
#[cfg(test)]
mod tests;
mod window;

pub use acknowledge::{AckType, Acknowledgements};
pub use acquire::{AcquiredRange, Batch, FetchBudget};
pub use window::{Event, HolderId, SharePartition};

/// The feature that enables share groups (level 1) and dead letters (level 2).
pub const SHARE_VERSION: &str = "share.version";

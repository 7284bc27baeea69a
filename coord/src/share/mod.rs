//! Share partitions (KIP-932): the delivery state of one partition's records in one share group.
//!
//! | module | owns |
//! |---|---|
//! | [`partition`] | locks, acknowledgements and retries, on the partition's leader |
//! | [`state`] | the durable part, which the [group coordinator](crate::group::share) stores |
//! | [`config`] | the group configs that apply |
//! | [`ranges`] | a value for each offset |

pub mod config;
pub mod partition;
pub mod ranges;
pub mod state;

/// The feature that enables share groups (level 1) and dead letters (level 2).
pub const SHARE_VERSION: &str = "share.version";

//! Recovery of a store at startup.
//!
//! | module | subject |
//! |---|---|
//! | `replay`, `journal_summary` | rebuilding the logs from checkpoints, segments and the journal |
//! | `layout` | the shard layout, and migration to another number of shards |
//! | `spans` | data in retained files that the store's logs cannot use directly |
//! | `moved` | leftover data of reassigned partitions |

mod journal_summary;
pub(crate) mod layout;
mod moved;
pub(super) mod replay;
mod spans;

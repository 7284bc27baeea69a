//! Recovery of a store at startup.
//!
//! | module | subject |
//! |---|---|
//! | `replay`, `journal_summary` | rebuilding the logs from checkpoints, segments and the journal |
//! | `layout` | generations of shards |
//! | `spans` | copying retained files to segments at startup |
//! | `moved` | leftover data of reassigned partitions |

mod journal_summary;
pub(crate) mod layout;
mod moved;
pub(super) mod replay;
mod spans;

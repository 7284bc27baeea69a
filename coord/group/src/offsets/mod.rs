//! Committed offsets.
//!
//! | module | owns |
//! |---|---|
//! | [`store`] | [`Offsets`]: committed offsets by group, topic and partition |
//! | `commit` | OffsetCommit, and replay of its records |
//! | `fetch` | OffsetFetch |
//! | [`pending`] | offsets of open transactions |
//! | `txn_commit` | TxnOffsetCommit, and replay of its records and of the markers that end transactions |
//! | `delete` | OffsetDelete, and cleanup of the offsets of deleted topics |
//! | `topic_ids` | the association of offsets with topic ids |
//! | `mirror` | the export of offsets for a cut, and their import by a mirror |
//! | [`expiry`] | offset expiration (KIP-211) |

mod commit;
mod delete;
pub mod expiry;
mod fetch;
mod mirror;
pub mod pending;
pub mod store;
#[cfg(test)]
mod tests;
mod topic_ids;
mod txn_commit;

pub use mirror::{ImportProgress, REMOVED_OFFSET};
pub use pending::PendingOffsets;
pub use store::{OffsetAndMetadata, Offsets};

pub(super) use delete::offset_tombstone;
pub(super) use expiry::Cleanup;

/// The maximum size of a batch of cleanup records, well below the topic's batch size limit.
const CLEANUP_BATCH_BYTES: usize = 256 << 10;

/// Limits the size of one batch of cleanup records.
#[derive(Debug, Default)]
struct BatchBudget {
    bytes: usize,
}

impl BatchBudget {
    /// Counts one tombstone against the limit, and returns whether it fits.
    fn take(&mut self, group_id: &str, topic: &str) -> bool {
        self.take_bytes(group_id.len() + topic.len())
    }

    /// Counts a record with `bytes` of content against the limit, and returns whether it fits. The first
    /// record always fits.
    fn take_bytes(&mut self, bytes: usize) -> bool {
        let is_first = self.bytes == 0;
        self.bytes += bytes + 32;
        is_first || self.bytes <= CLEANUP_BATCH_BYTES
    }
}

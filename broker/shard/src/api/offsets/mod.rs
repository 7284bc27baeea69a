//! Offset commits of consumers and transactions. `topic_ids` resolves the topics that they name.

pub(super) mod offset_commit;
pub mod rewind;
pub mod topic_ids;
pub(super) mod txn_offset_commit;

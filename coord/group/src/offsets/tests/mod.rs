//! Committed offsets: who may commit, what is kept, for how long.

mod commit;
mod expiry;
mod pending;
mod topic_ids;
mod txn_commit;

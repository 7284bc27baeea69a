//! Tests of offset validation, storage and retention.

mod commit;
mod expiry;
mod mirror;
mod pending;
mod topic_ids;
mod txn_commit;

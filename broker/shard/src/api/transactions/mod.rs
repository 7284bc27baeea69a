//! The requests that a producer sends in every transaction.

pub(super) mod add_partitions_to_txn;
pub(super) mod end_txn;

//! The requests that add partitions to a transaction and end it.

pub(super) mod add_partitions_to_txn;
pub(super) mod end_txn;

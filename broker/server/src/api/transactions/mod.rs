//! Requests about producer ids and transactions.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod describe_transactions;
pub(crate) mod init_producer_id;
pub(crate) mod list_transactions;
pub(crate) mod write_txn_markers;

//! The transaction coordinator (KIP-98, KIP-360, KIP-447, KIP-588, KIP-890): who may write under a transactional id, which partitions its transaction
//! has, and how it ends.
//!
//! | module | owns |
//! |---|---|
//! | [`api`] | what goes in and comes out: requests, answers, markers |
//! | [`config`] | Kafka's `transaction.*` configs |
//! | [`record`] | the records of `__transaction_state`, in Kafka's formats |
//! | [`state`] | one transactional id: its producer and its transaction |
//! | [`coordinator`] | [`TransactionCoordinator`]: one partition of `__transaction_state`; replay, timers, who waits |
//! | [`init_producer_id`], [`partitions`], [`end_txn`] | what is asked of it |
//! | [`markers`] | which partitions have yet to hear how a transaction ended |
//! | [`limits`] | bounds on ids, partitions and memory |
//! | `check` | invariants |
//! | [`queries`] | DescribeTransactions, ListTransactions |
//!
//! The state of an id changes when its record is appended, so there is no pending state beside it. Answers and markers leave when that record cannot be
//! lost any more. Requests that come while markers are under way wait until the transaction is complete.

pub mod api;
mod check;
pub mod config;
pub mod coordinator;
pub mod end_txn;
pub mod init_producer_id;
pub mod limits;
pub mod markers;
pub mod partitions;
pub mod queries;
pub mod record;
pub mod state;
#[cfg(test)]
mod tests;

pub use api::{Answer, Marker, Request};
pub use config::TransactionConfig;
pub use coordinator::TransactionCoordinator;
pub use limits::{Memory, MemoryUsage};
pub use record::TransactionRecord;
pub use state::{Producer, Transaction, TransactionState};

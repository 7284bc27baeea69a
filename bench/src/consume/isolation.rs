//! The isolation level of a consumer.

use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};

/// Kafka's isolation levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Isolation {
    /// Read all records, including those of aborted and open transactions
    #[value(name = "read_uncommitted", aliases = ["read-uncommitted", "uncommitted"])]
    ReadUncommitted,
    /// Read only committed records, up to the last stable offset
    #[value(name = "read_committed", aliases = ["read-committed", "committed"])]
    ReadCommitted,
}

impl Isolation {
    /// The `isolation_level` of Fetch requests.
    pub(crate) fn level(self) -> i8 {
        match self {
            Isolation::ReadUncommitted => READ_UNCOMMITTED,
            Isolation::ReadCommitted => READ_COMMITTED,
        }
    }
}

//! The requests, replies and markers of the transaction coordinator.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ErrorCode;

use super::record::TransactionRecord;
use super::state::Producer;

/// The records to append, and the replies and markers to send.
pub type Output = crate::coordinator::Output<TransactionRecord, TransactionReply, Marker>;

/// Partitions by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// A request for one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Initializes a producer (InitProducerId).
    Init {
        /// The transaction timeout.
        timeout_ms: i32,
        /// The producer's current id and epoch, if it is resuming (KIP-360).
        expected: Option<Producer>,
        /// An unused producer id, if one was allocated.
        spare_producer_id: Option<i64>,
    },
    /// Adds partitions to the transaction, starting it if necessary (AddPartitionsToTxn, AddOffsetsToTxn).
    /// With KIP-890, the partition leader sends it.
    Add {
        producer: Producer,
        partitions: Partitions,
        /// The transaction version (KIP-890): 2 if each transaction has its own epoch.
        version: i16,
    },
    /// Checks that the partitions are part of the transaction, without changing it.
    Verify { producer: Producer, partitions: Partitions },
    /// Commits or aborts the transaction (EndTxn).
    End {
        producer: Producer,
        is_commit: bool,
        /// The transaction version (KIP-890): 2 if each transaction has its own epoch.
        version: i16,
        /// As for [`Request::Init`].
        spare_producer_id: Option<i64>,
    },
}

impl Request {
    /// Adds an unused producer id, for the retry after `NeedsProducerId`.
    pub fn with_producer_id(mut self, producer_id: i64) -> Self {
        if let Request::Init { spare_producer_id, .. } | Request::End { spare_producer_id, .. } = &mut self {
            *spare_producer_id = Some(producer_id);
        }
        self
    }
}

/// The coordinator's reply to a `Request`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionReply {
    /// Success, with the producer id and epoch to use from now on.
    Done(Producer),
    Rejected(ErrorCode),
    /// The request must be retried with an unused producer id.
    NeedsProducerId,
}

/// A commit or abort marker for the partition leaders to write. The caller reports completion with
/// [`TransactionCoordinator::on_markers_written`](super::TransactionCoordinator::on_markers_written).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    pub transactional_id: String,
    /// The producer of the transaction. With version 2, the epoch is above that of its batches.
    pub producer: Producer,
    pub is_commit: bool,
    /// The transaction version (KIP-890) with which the transaction ended, or 0 if the marker has the
    /// reserved epoch (`i16::MAX`).
    pub version: i16,
    pub partitions: Partitions,
}

//! One transactional id: its producer and its transaction.

use storage::clock::WallClockMs;

use super::api::Partitions;
pub use crate::coordinator::Producer;

/// No producer id.
pub const NO_PRODUCER_ID: i64 = -1;
/// No producer epoch.
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// The last epoch that a producer is given. The one after it is reserved for markers.
pub const LAST_EPOCH: i16 = i16::MAX - 1;
/// The version of the protocol since which each transaction has its own epoch (KIP-890).
pub const EPOCH_PER_TRANSACTION: i16 = 2;

/// How far a transaction is, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionState {
    /// There was none since the producer began.
    Empty = 0,
    /// It has partitions.
    Ongoing = 1,
    /// It is committed; its partitions are told.
    PrepareCommit = 2,
    /// It is aborted; its partitions are told.
    PrepareAbort = 3,
    /// It is committed, and all partitions know.
    CompleteCommit = 4,
    /// It is aborted, and all partitions know.
    CompleteAbort = 5,
}

impl TransactionState {
    /// All of them.
    pub const ALL: [TransactionState; 6] = [
        TransactionState::Empty,
        TransactionState::Ongoing,
        TransactionState::PrepareCommit,
        TransactionState::PrepareAbort,
        TransactionState::CompleteCommit,
        TransactionState::CompleteAbort,
    ];

    /// From Kafka's number.
    pub fn from_number(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as i8 == number)
    }

    /// The name that Kafka's tools show.
    pub fn name(self) -> &'static str {
        match self {
            TransactionState::Empty => "Empty",
            TransactionState::Ongoing => "Ongoing",
            TransactionState::PrepareCommit => "PrepareCommit",
            TransactionState::PrepareAbort => "PrepareAbort",
            TransactionState::CompleteCommit => "CompleteCommit",
            TransactionState::CompleteAbort => "CompleteAbort",
        }
    }

    /// The outcome that its partitions have yet to hear; none if there is nothing to tell.
    pub fn prepared(self) -> Option<bool> {
        match self {
            TransactionState::PrepareCommit => Some(true),
            TransactionState::PrepareAbort => Some(false),
            TransactionState::Empty
            | TransactionState::Ongoing
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort => None,
        }
    }
}

/// Everything that survives of one transactional id; one record holds all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Who may write under the id. While a transaction ends, the producer of its markers.
    pub producer: Producer,
    /// The producer id before this one, whose epochs had run out; else -1.
    pub previous_producer_id: i64,
    /// The producer id that follows when the transaction that ends is complete, because epochs have run out; else -1.
    pub next_producer_id: i64,
    /// The epoch before the latest bump, if its producer was not replaced by another and may resume with InitProducerId (KIP-360, KIP-588); else -1.
    pub last_producer_epoch: i16,
    /// After so long a transaction is aborted.
    pub timeout_ms: i32,
    /// How far it is.
    pub state: TransactionState,
    /// What belongs to it.
    pub partitions: Partitions,
    /// When it began; -1 without a transaction.
    pub started_ms: WallClockMs,
    /// When anything changed last.
    pub updated_ms: WallClockMs,
    /// The protocol's version that its client speaks (KIP-890).
    pub version: i16,
}

impl Transaction {
    /// What the producer is once a transaction that ends is complete.
    pub fn successor(&self, first_epoch: i16) -> Producer {
        match self.next_producer_id {
            NO_PRODUCER_ID => self.producer,
            id => Producer { id, epoch: first_epoch },
        }
    }

    /// The producer that had [`Transaction::last_producer_epoch`].
    pub fn last_producer(&self) -> Option<Producer> {
        let epoch = self.last_producer_epoch;
        // Epochs only go back when the producer id changes.
        let id = if epoch < self.producer.epoch { self.producer.id } else { self.previous_producer_id };
        (epoch != NO_PRODUCER_EPOCH).then_some(Producer { id, epoch })
    }
}

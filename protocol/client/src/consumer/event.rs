//! The events and errors of a poll.

use protocol::records::{BatchError, Record};

use crate::{ClientError, TopicPartition};

/// Passed to the handler of [`Consumer::poll`](crate::Consumer::poll).
pub enum ConsumerEvent<'a> {
    /// The next record of a partition. The position advances only if the handler succeeds.
    Record(&'a TopicPartition, &'a Record<'a>),
    /// A position was out of range and has been reset.
    OffsetReset {
        partition: &'a TopicPartition,
        /// The offset that was out of range.
        from: i64,
        /// The new position.
        to: i64,
    },
    /// This topic was deleted and created again. Its partitions restart at their log start offsets. Requires
    /// topic ids (Kafka 2.8).
    TopicRecreated(&'a str),
    /// This poll has no more records, and may now back off. Handlers flush their output here.
    FetchesDone,
    /// Partitions have been offline for longer than a leader election takes. Reported once per outage.
    WaitingForLeader(&'a ClientError),
}

/// A failed poll. `E` is the handler's error.
#[derive(Debug, thiserror::Error)]
pub enum ConsumeError<E> {
    /// A request failed with an error that is not retriable, or until the retry timeout expired.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A record batch is corrupt.
    #[error("{partition}: invalid record batch: {source}")]
    InvalidBatch { partition: TopicPartition, source: BatchError },
    /// The handler failed.
    #[error(transparent)]
    Handler(E),
}

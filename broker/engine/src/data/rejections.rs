//! Extends a retriable rejection to the batches that an idempotent producer has in flight behind the rejected one.
//!
//! The cause of a rejection, such as a leader change, may end between two pipelined requests. The second batch would then leave a sequence gap:
//!
//! - If the log does not know the producer, it accepts any sequence number, and the first batch can never be appended. librdkafka reports that batch
//!   as delivered, because its successor was.
//! - Otherwise the error is OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka bumps its epoch, so that its retries to other partitions become duplicates.
//!
//! Only the direct successor is rejected, and only once, so a real gap is still reported on the retry.

use std::cell::{Cell, RefCell};
use std::hash::Hash;

use ahash::AHashMap;
use protocol::ErrorCode;
use protocol::records::{BatchView, sequence_after};
use storage::MonotonicMs;

use super::append::AppendFailure;

/// Under 1 MiB.
const ENTRIES_MAX: usize = 28_000;
/// Clients give up a request after 30 to 60 s by default.
const RETENTION_MS: i64 = 60_000;

/// The last rejected batch of each producer and partition, at one stage of the produce path. Batches must pass in the order of their connection.
#[derive(Debug, Default)]
pub struct Rejections {
    /// By a hash of partition, producer id and epoch, since a topic name may be of any length. A collision costs at most one retry.
    entries: RefCell<AHashMap<u64, Rejection>>,
    expires_at_ms: Cell<i64>,
}

#[derive(Debug)]
struct Rejection {
    next_sequence: i32,
    code: ErrorCode,
}

impl Rejections {
    /// Runs `stage` for a batch, unless its predecessor was rejected.
    pub fn guard<T>(
        &self,
        partition: impl Hash,
        records: &[u8],
        now: impl Fn() -> MonotonicMs,
        stage: impl FnOnce() -> Result<T, AppendFailure>,
    ) -> Result<T, AppendFailure> {
        let result = match self.take_predecessor(&partition, records, &now) {
            Some(code) => Err(AppendFailure::explained(code, "The producer's previous batch was rejected.")),
            None => stage(),
        };
        // The header of a corrupt batch cannot be trusted.
        if let Err(AppendFailure { code, .. }) = result
            && code.is_retriable()
            && code != ErrorCode::CORRUPT_MESSAGE
        {
            self.record(&partition, records, code, now());
        }
        result
    }

    fn take_predecessor(
        &self,
        partition: impl Hash,
        records: &[u8],
        now: impl Fn() -> MonotonicMs,
    ) -> Option<ErrorCode> {
        if self.entries.borrow().is_empty() {
            return None;
        }
        if now().0 >= self.expires_at_ms.get() {
            self.entries.take();
            return None;
        }
        let (key, batch) = self.identify(partition, records)?;
        let rejection = self.entries.borrow_mut().remove(&key)?;
        (rejection.next_sequence == batch.base_sequence()).then_some(rejection.code)
    }

    fn record(&self, partition: impl Hash, records: &[u8], code: ErrorCode, now: MonotonicMs) {
        let Some((key, batch)) = self.identify(partition, records) else { return };
        let mut entries = self.entries.borrow_mut();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        let next_sequence = sequence_after(batch.last_sequence(), 1);
        entries.insert(key, Rejection { next_sequence, code });
        self.expires_at_ms.set(now.0 + RETENTION_MS);
    }

    /// `None` unless the batch, which is not validated yet, is idempotent.
    fn identify<'a>(&self, partition: impl Hash, records: &'a [u8]) -> Option<(u64, BatchView<'a>)> {
        let batch = BatchView::parse(records).ok()?;
        if !batch.has_producer_id() {
            return None;
        }
        let stream = (partition, batch.producer_id(), batch.producer_epoch());
        Some((self.entries.borrow().hasher().hash_one(stream), batch))
    }
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    const NONE: ErrorCode = ErrorCode::NONE;
    const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

    #[derive(Default)]
    struct Stage {
        rejections: Rejections,
        now_ms: i64,
    }

    impl Stage {
        /// The result for a batch of two records, to which the stage itself would respond with `code`.
        fn offer(
            &self,
            partition: usize,
            producer_id: i64,
            base_sequence: i32,
            code: ErrorCode,
        ) -> ErrorCode {
            let options =
                BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            for _ in 0..2 {
                builder.append(1, None, None, &[]);
            }
            let stage = || if code.is_err() { Err(AppendFailure::new(code)) } else { Ok(()) };
            let result = self.rejections.guard(
                partition,
                &builder.build().unwrap(),
                || MonotonicMs(self.now_ms),
                stage,
            );
            result.err().map_or(NONE, |failure| failure.code)
        }
    }

    #[test]
    fn batches_in_flight_share_a_rejection_and_pass_when_they_are_retried() {
        for sequences in [[0, 2, 4], [i32::MAX - 1, 0, 2], [i32::MAX, 1, 3]] {
            let stage = Stage::default();
            stage.offer(0, 7, sequences[0], NOT_LEADER);
            assert_eq!(stage.offer(1, 7, sequences[1], NONE), NONE, "another partition");
            assert_eq!(stage.offer(0, 8, sequences[1], NONE), NONE, "another producer");
            assert_eq!(stage.offer(0, 7, sequences[1], NONE), NOT_LEADER);
            assert_eq!(stage.offer(0, 7, sequences[2], NONE), NOT_LEADER);
            assert_eq!(sequences.map(|sequence| stage.offer(0, 7, sequence, NONE)), [NONE; 3]);
        }
    }

    #[test]
    fn a_successor_is_rejected_once_and_only_after_a_retriable_error() {
        let stage = Stage::default();
        stage.offer(0, 7, 0, NOT_LEADER);
        assert_eq!([stage.offer(0, 7, 2, NONE), stage.offer(0, 7, 2, NONE)], [NOT_LEADER, NONE]);
        for code in [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::CORRUPT_MESSAGE] {
            stage.offer(0, 7, 4, code);
            assert_eq!(stage.offer(0, 7, 6, NONE), NONE);
        }
    }

    #[test]
    fn rejections_are_bounded_and_expire() {
        let mut stage = Stage::default();
        for partition in 0..=ENTRIES_MAX {
            stage.offer(partition, 7, 0, NOT_LEADER);
        }
        assert!(stage.rejections.entries.borrow().len() <= ENTRIES_MAX);
        stage.now_ms += RETENTION_MS;
        assert_eq!(stage.offer(ENTRIES_MAX, 7, 2, NONE), NONE);
        assert_eq!(stage.rejections.entries.borrow().capacity(), 0);
    }
}

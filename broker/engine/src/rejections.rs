//! Extends a retriable rejection to the batches that an idempotent producer has in flight behind the rejected
//! one.
//!
//! The cause of a rejection, such as a leader change, may end between two pipelined requests. The second
//! batch would then leave a sequence gap:
//!
//! - If the log does not know the producer, it accepts any sequence number, and the first batch can never be
//!   appended. librdkafka reports that batch as delivered, because its successor was.
//! - Otherwise the error is OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka bumps its epoch, so that its retries to
//!   other partitions become duplicates.
//!
//! A producer retries from its oldest unacknowledged batch, and this check never rejects such a retry. So a
//! real gap is still reported, and a producer whose rejected batch was accepted by another broker is delayed
//! by one retry at most.

use std::hash::Hash;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};

use ahash::{AHashMap, RandomState};
use protocol::ErrorCode;
use protocol::records::{BatchView, RecordError, sequence_after};
use storage::MonotonicMs;

/// Why a batch was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendFailure {
    /// The error code of the response.
    pub code: ErrorCode,
    /// The error message of the response.
    pub message: Option<String>,
    /// The records that caused the rejection (KIP-467).
    pub record_errors: Vec<RecordError>,
}

impl AppendFailure {
    /// A failure without further details.
    pub fn new(code: ErrorCode) -> Self {
        Self { code, message: None, record_errors: Vec::new() }
    }

    pub fn with_message(code: ErrorCode, message: impl ToString) -> Self {
        Self { message: Some(message.to_string()), ..Self::new(code) }
    }
}

/// The maximum number of entries per stripe, about 1 MiB. A full stripe keeps its newer half.
const ENTRIES_MAX: usize = 28_000;
/// How long entries are kept after the latest rejection. Clients time out a request after 30 to 60 s by
/// default.
const RETENTION_MS: i64 = 60_000;

/// The rejected batches of each producer and partition, at one stage of the produce path. Batches must reach
/// `guard` in the order in which their connection received them.
///
/// All shards share this table, because connections and replicas move between them. Without a recent
/// rejection, checking a batch takes no lock.
#[derive(Debug)]
pub struct Rejections {
    stripes: Vec<Mutex<Stripe>>,
    hasher: RandomState,
    /// When all entries expire, or 0 while there are none.
    expires_at_ms: AtomicI64,
}

#[derive(Debug, Default)]
struct Stripe {
    /// Keyed by a hash of partition, producer id and epoch, since a topic name may be of any length.
    entries: AHashMap<u64, Rejection>,
    last_serial: usize,
}

impl Default for Rejections {
    fn default() -> Self {
        Rejections::new(1)
    }
}

#[derive(Debug, Clone, Copy)]
struct Rejection {
    /// The base sequence of the most recently rejected batch.
    base_sequence: i32,
    /// The sequence after the highest rejected batch. That need not be the most recent one: the Java client
    /// retries while later batches are in flight.
    next_sequence: i32,
    code: ErrorCode,
    serial: usize,
}

/// Sequence numbers wrap to 0 after `i32::MAX`.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..i32::MAX / 2).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

impl Rejections {
    /// A table with one stripe per shard.
    pub fn new(shards: usize) -> Self {
        Rejections {
            stripes: (0..shards).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            expires_at_ms: AtomicI64::new(0),
        }
    }

    fn stripe(&self, key: u64) -> MutexGuard<'_, Stripe> {
        self.stripes[key as usize % self.stripes.len()].lock().expect("a panic ends the process")
    }

    /// Runs `stage` for a batch, unless its predecessor will be retried. Its argument is whether no earlier batch
    /// can still arrive: this one is a retry, or its predecessor was rejected for good.
    pub fn guard<T>(
        &self,
        partition: impl Hash,
        records: &[u8],
        now: impl Fn() -> MonotonicMs,
        stage: impl FnOnce(bool) -> Result<T, AppendFailure>,
    ) -> Result<T, AppendFailure> {
        let earlier = self.take(&partition, records, &now);
        let result =
            match earlier.filter(|(rejection, sequence)| !is_after(*sequence, rejection.next_sequence)) {
                Some((Rejection { code, base_sequence, .. }, sequence))
                    if code.is_retriable() && is_after(sequence, base_sequence) =>
                {
                    Err(AppendFailure::with_message(code, "The producer's previous batch was rejected."))
                }
                related => stage(related.is_some()),
            };
        // The header of a corrupt batch cannot be trusted.
        if let Err(AppendFailure { code, .. }) = result
            && code != ErrorCode::CORRUPT_MESSAGE
            && let Some((key, batch)) = self.identify(partition, records)
        {
            let next = sequence_after(batch.last_sequence(), 1);
            let higher = earlier
                .map(|(rejection, _)| rejection.next_sequence)
                .filter(|earlier| is_after(*earlier, next));
            self.insert(key, (batch.base_sequence(), higher.unwrap_or(next)), code, now());
        }
        result
    }

    /// Removes the entry of the batch's producer. Also returns the batch's base sequence.
    fn take(
        &self,
        partition: impl Hash,
        records: &[u8],
        now: impl Fn() -> MonotonicMs,
    ) -> Option<(Rejection, i32)> {
        let expires_at_ms = self.expires_at_ms.load(Ordering::Relaxed);
        if expires_at_ms == 0 {
            return None;
        }
        if now().0 >= expires_at_ms {
            // Take all locks first, so that no new entry is dropped.
            let stripes: Vec<_> = (0..self.stripes.len() as u64).map(|index| self.stripe(index)).collect();
            if self
                .expires_at_ms
                .compare_exchange(expires_at_ms, 0, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
            {
                stripes.into_iter().for_each(|mut stripe| *stripe = Stripe::default());
            }
            return None;
        }
        let (key, batch) = self.identify(partition, records)?;
        Some((self.stripe(key).entries.remove(&key)?, batch.base_sequence()))
    }

    fn insert(
        &self,
        key: u64,
        (base_sequence, next_sequence): (i32, i32),
        code: ErrorCode,
        now: MonotonicMs,
    ) {
        let Stripe { entries, last_serial } = &mut *self.stripe(key);
        *last_serial += 1;
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, older| *last_serial - older.serial <= ENTRIES_MAX / 2);
        }
        entries.insert(key, Rejection { base_sequence, next_sequence, code, serial: *last_serial });
        self.expires_at_ms.fetch_max(now.0 + RETENTION_MS, Ordering::Relaxed);
    }

    /// Returns the batch's key and header; `None` unless it is idempotent. The batch is not validated yet.
    fn identify<'a>(&self, partition: impl Hash, records: &'a [u8]) -> Option<(u64, BatchView<'a>)> {
        let batch = BatchView::parse(records).ok().filter(BatchView::has_producer_id)?;
        let stream = (partition, batch.producer_id(), batch.producer_epoch());
        Some((self.hasher.hash_one(stream), batch))
    }
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    const NONE: ErrorCode = ErrorCode::NONE;
    const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

    fn batch(producer_id: i64, base_sequence: i32) -> Vec<u8> {
        let options = BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        for _ in 0..2 {
            builder.append(1, None, None, &[]);
        }
        builder.build().unwrap().to_vec()
    }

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
            let stage = |_| if code.is_err() { Err(AppendFailure::new(code)) } else { Ok(()) };
            let result = self.rejections.guard(
                partition,
                &batch(producer_id, base_sequence),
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
    fn a_rejected_retry_does_not_release_later_batches() {
        let stage = Stage::default();
        for sequence in [0, 2, 0] {
            stage.offer(0, 7, sequence, NOT_LEADER);
        }
        assert_eq!(
            [4, 0, 2, 4].map(|sequence| stage.offer(0, 7, sequence, NONE)),
            [NOT_LEADER, NONE, NONE, NONE]
        );
    }

    #[test]
    fn only_a_retry_or_the_successor_of_a_failed_batch_has_overtaken_nothing() {
        let too_large = ErrorCode::MESSAGE_TOO_LARGE;
        for (code, sequence, expected) in [
            (NOT_LEADER, 2, true),
            (NOT_LEADER, 4, true),
            (NOT_LEADER, 100, false),
            (too_large, 6, true),
            (too_large, 8, false),
        ] {
            let stage = Stage::default();
            stage.offer(0, 7, 4, code);
            let result = stage.rejections.guard(0_usize, &batch(7, sequence), || MonotonicMs(0), Ok);
            assert_eq!(result, Ok(expected), "{sequence}");
        }
    }

    #[test]
    fn a_rejection_holds_on_another_shard() {
        let stage = Stage { rejections: Rejections::new(8), now_ms: 0 };
        std::thread::scope(|scope| drop(scope.spawn(|| stage.offer(0, 7, 0, NOT_LEADER))));
        assert_eq!(stage.offer(0, 7, 2, NONE), NOT_LEADER);
    }

    #[test]
    fn rejections_are_bounded_and_expire() {
        let mut stage = Stage::default();
        for partition in 0..=ENTRIES_MAX {
            stage.offer(partition, 7, 0, NOT_LEADER);
        }
        assert!(stage.rejections.stripe(0).entries.len() <= ENTRIES_MAX);
        assert_eq!(stage.offer(ENTRIES_MAX / 2, 7, 2, NONE), NOT_LEADER);
        stage.now_ms += RETENTION_MS;
        assert_eq!(stage.offer(ENTRIES_MAX, 7, 2, NONE), NONE);
        assert_eq!(stage.rejections.stripe(0).entries.capacity(), 0);
    }
}

//! Tracks the first sequence number of transactional producers that are unknown to a log (Kafka's
//! `VerificationStateEntry`).
//!
//! Before Produce v12, such a producer may start at any sequence number. If its first batch were rejected and
//! the next one, already in flight, were appended, the first could never be retried. The lowest sequence
//! number seen must therefore be appended first.

use std::collections::HashMap;

use coord::transaction::Producer;
use storage::TopicIdPartition;
use storage::clock::MonotonicMs;

/// The minimum lifetime of an entry after its last use, unless a generation fills up. Longer than the
/// clients' default `delivery.timeout.ms`.
const GENERATION_MS: i64 = 5 * 60_000;
const GENERATION_ENTRIES_MAX: usize = 10_000;

type Key = (TopicIdPartition, Producer);

/// The lowest sequence numbers of one shard. Entries are kept in two generations, and the older generation
/// expires as a whole.
#[derive(Debug, Default)]
pub(crate) struct LowestSequences {
    current: HashMap<Key, i32>,
    previous: HashMap<Key, i32>,
    current_since_ms: MonotonicMs,
}

impl LowestSequences {
    /// Records a batch's sequence number, and returns the sequence number that must be appended first.
    pub(crate) fn observe(&mut self, key: Key, sequence: i32, now_ms: MonotonicMs) -> i32 {
        let age_ms = now_ms - self.current_since_ms;
        if age_ms >= GENERATION_MS || self.current.len() >= GENERATION_ENTRIES_MAX {
            self.previous = std::mem::take(&mut self.current);
            self.current_since_ms = now_ms;
            if age_ms >= 2 * GENERATION_MS {
                self.previous.clear();
            }
        }
        let known = self.previous.remove(&key).unwrap_or(sequence);
        let lowest = self.current.entry(key).or_insert(known);
        if precedes(sequence, *lowest) {
            *lowest = sequence;
        }
        *lowest
    }

    /// Removes a producer once the log checks its sequence numbers.
    pub(crate) fn remove(&mut self, key: Key) {
        self.current.remove(&key);
        self.previous.remove(&key);
    }
}

/// Compares sequence numbers, which wrap from 2^31 - 1 to 0.
fn precedes(a: i32, b: i32) -> bool {
    (1..1 << 30).contains(&(b.wrapping_sub(a) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: i64) -> Key {
        (TopicIdPartition::new(uuid::Uuid::nil(), storage::PartitionId(0)), Producer { id, epoch: 0 })
    }

    #[test]
    fn the_lowest_sequence_is_kept_across_the_wrap_until_it_expires() {
        let mut sequences = LowestSequences::default();
        let mut observe = |sequence, now_ms| sequences.observe(key(1), sequence, MonotonicMs(now_ms));
        assert_eq!(observe(1, 0), 1);
        assert_eq!(observe(i32::MAX, 0), i32::MAX);
        assert_eq!(observe(0, GENERATION_MS), i32::MAX);
        assert_eq!(observe(7, 3 * GENERATION_MS), 7);
    }

    #[test]
    fn the_number_of_entries_is_bounded() {
        let mut sequences = LowestSequences::default();
        for id in 0..5 * GENERATION_ENTRIES_MAX as i64 {
            sequences.observe(key(id), 0, MonotonicMs(0));
        }
        assert_eq!(sequences.current.len() + sequences.previous.len(), 2 * GENERATION_ENTRIES_MAX);
    }
}

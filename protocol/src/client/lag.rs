//! The definition of a group's lag, for the broker's metric and responses, the console and `brokerctl`.
//!
//! The lag is the number of offsets in the log that the group has yet to process. Transaction markers,
//! aborted records and offsets that compaction has removed count too: only reading the log would tell them
//! from records.

use std::collections::BTreeSet;
use std::ops::Range;

/// The offsets that consumers can read in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
}

impl LogRange {
    /// The lag of a group whose next offset is `position`. Without one, it has the whole log to read.
    pub fn lag(self, position: Option<i64>) -> i64 {
        self.overlap(position.unwrap_or(self.start)..self.end)
    }

    /// The lag of a share group, which has also finished some disjoint ranges above its start offset.
    pub fn share_lag(self, start_offset: Option<i64>, finished: &[Range<i64>]) -> i64 {
        self.lag(start_offset) - finished.iter().map(|range| self.overlap(range.clone())).sum::<i64>()
    }

    fn overlap(self, offsets: Range<i64>) -> i64 {
        offsets.end.min(self.end).saturating_sub(offsets.start.max(self.start)).max(0)
    }
}

/// The partitions that count toward a consumer group's lag: all partitions of the topics that it subscribes
/// to or has committed offsets for, so that the lag does not drop when its members stop. A group without a
/// protocol type has never had a member. Its consumers choose their partitions, so only its commits count.
///
/// `partition_count` is 0 for a topic that does not exist.
pub fn consumed_partitions<'a>(
    protocol_type: &str,
    subscribed: impl IntoIterator<Item = &'a str>,
    committed: impl IntoIterator<Item = (&'a str, i32)>,
    partition_count: impl Fn(&str) -> usize,
) -> BTreeSet<(&'a str, i32)> {
    let mut partitions: BTreeSet<_> = committed.into_iter().collect();
    if !protocol_type.is_empty() {
        let topics: BTreeSet<&str> = partitions.iter().map(|(topic, _)| *topic).chain(subscribed).collect();
        for topic in topics {
            partitions.extend((0..partition_count(topic) as i32).map(|index| (topic, index)));
        }
    }
    partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogRange = LogRange { start: 5, end: 15 };

    #[test]
    fn only_offsets_in_the_log_count() {
        let positions = [None, Some(i64::MIN), Some(3), Some(12), Some(15), Some(i64::MAX)];
        assert_eq!(positions.map(|position| LOG.lag(position)), [10, 10, 10, 3, 0, 0]);
        assert_eq!(LOG.share_lag(Some(0), &[1..2, 4..7, 9..10, 14..20]), 6);
    }

    #[test]
    fn a_group_that_has_had_members_consumes_whole_topics() {
        let count = |topic: &str| if topic == "deleted" { 0 } else { 2 };
        let partitions = |protocol_type, subscribed: &[&'static str]| {
            Vec::from_iter(consumed_partitions(protocol_type, subscribed.iter().copied(), [("a", 1)], count))
        };
        assert_eq!(partitions("consumer", &["b", "deleted"]), [("a", 0), ("a", 1), ("b", 0), ("b", 1)]);
        assert_eq!(partitions("", &[]), [("a", 1)]);
    }
}

//! Segment file names, segment metadata and the roll policy. No I/O.

use crate::config::LogConfig;
use crate::partition::tail::TailBatch;
use crate::types::Offset;

/// Name of a segment's file with `suffix` ("log", "index", "timeindex"): the base offset in 20 digits.
pub fn file_name(base_offset: Offset, suffix: &str) -> String {
    format!("{:020}.{suffix}", base_offset.0)
}

/// The base offset and the suffix in a segment file's name; `None` for any other file.
pub fn parse_file_name(name: &str) -> Option<(Offset, &str)> {
    let (digits, suffix) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    Some((Offset(digits.parse().ok()?), suffix))
}

/// The in-memory metadata of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentMeta {
    /// The lower bound of the segment's offsets, and the name of its files.
    pub base_offset: Offset,
    /// The size of the segment's batches in bytes, including those in retained journal files.
    pub size: u64,
    /// The largest record timestamp in milliseconds, or -1 if no record has one. May be `None` after a
    /// restart, until it is loaded on demand.
    pub max_timestamp: Option<i64>,
    /// Whether `max_timestamp` comes from the time index, which has no checksum. Such a value is neither
    /// checkpointed nor a reason to delete.
    pub is_timestamp_unverified: bool,
    /// The largest timestamp of the first batch in milliseconds, if known.
    pub first_timestamp: Option<i64>,
    /// The broker's wall-clock time at the first append. After a restart, the same as `modified_ms`.
    pub created_ms: i64,
    /// The broker's wall-clock time at the last append. After a restart, the file's modification time, which
    /// is set to this value if the records have no timestamps.
    pub modified_ms: i64,
    /// Whether the file had another hard link, as from a backup or a stash, when the log was opened or
    /// restored from its stash. Such a file is never appended to.
    pub is_hard_linked: bool,
    /// Whether the segment has a transaction index, whose file is rebuilt if it is missing. The file's
    /// contents are ignored for the active segment.
    pub has_txn_index: bool,
    /// The CRC-32C of the transaction index file, if known.
    pub txn_index_crc: Option<u32>,
    /// Whether the segment file is damaged. Such a file is never appended to.
    pub is_corrupt: bool,
    /// While a swap is prepared: the size of the file after the swap, or 0 if it is merged into an earlier
    /// one.
    pub size_after_swap: Option<u64>,
    /// Distinguishes a file written by compaction or repair from the one that it replaced. 0 at startup and
    /// for the active segment.
    pub revision: u64,
}

impl SegmentMeta {
    /// An empty segment.
    pub fn new(base_offset: Offset) -> Self {
        Self {
            base_offset,
            size: 0,
            max_timestamp: Some(-1),
            is_timestamp_unverified: false,
            first_timestamp: None,
            created_ms: 0,
            modified_ms: 0,
            is_hard_linked: false,
            has_txn_index: false,
            txn_index_crc: None,
            is_corrupt: false,
            size_after_swap: None,
            revision: 0,
        }
    }

    /// Records a batch of `size` bytes that was appended at `appended_ms`.
    pub fn add_batch(&mut self, size: u32, max_timestamp: i64, appended_ms: i64) {
        if self.size == 0 {
            self.created_ms = appended_ms;
            self.first_timestamp = (max_timestamp >= 0).then_some(max_timestamp);
        }
        self.modified_ms = appended_ms;
        self.size += size as u64;
        self.max_timestamp = self.max_timestamp.map(|m| m.max(max_timestamp));
    }

    /// The largest timestamp, if it is known from the batches themselves.
    pub(crate) fn verified_max_timestamp(&self) -> Option<i64> {
        self.max_timestamp.filter(|_| !self.is_timestamp_unverified)
    }

    /// The time that determines the segment's age: its largest timestamp or, if no record has one, the time
    /// of the last append (`LogSegment.largestTimestamp`). `None` until the timestamp is loaded.
    pub fn newest_ms(&self) -> Option<i64> {
        self.max_timestamp.map(|largest| if largest >= 0 { largest } else { self.modified_ms })
    }

    /// Whether the segment's age may depend on the file's modification time after a restart.
    pub fn needs_modification_time(&self) -> bool {
        self.max_timestamp.is_none_or(|largest| largest < 0)
    }
}

/// The properties of the next batch that the roll policy needs.
#[derive(Debug, Clone, Copy)]
pub struct NextBatch {
    pub last_offset: Offset,
    /// The batch size in bytes.
    pub size: u32,
    /// The largest timestamp in milliseconds, or -1 if there is none.
    pub max_timestamp: i64,
    /// The broker's wall-clock time at the append.
    pub appended_ms: i64,
}

impl From<&TailBatch> for NextBatch {
    fn from(batch: &TailBatch) -> Self {
        Self {
            last_offset: batch.last_offset(),
            size: batch.size,
            max_timestamp: batch.max_timestamp,
            appended_ms: batch.appended_ms(),
        }
    }
}

/// Whether the active segment must be rolled before `next` is written (`LogSegment.shouldRoll`). A segment
/// shared with a backup is rolled even if it is empty, which gives it a file of its own.
///
/// `jitter_seed` spreads time-based rolls over `segment.jitter.ms`. It can be any number that is stable for
/// the partition.
pub fn should_roll(
    active: &SegmentMeta,
    index_entries: usize,
    next: NextBatch,
    config: &LogConfig,
    jitter_seed: u64,
) -> bool {
    if active.is_hard_linked {
        return true;
    }
    if active.size == 0 {
        return false;
    }
    if active.is_corrupt {
        return true;
    }
    // Positions in the index are 32 bits wide.
    let segment_bytes = config.segment_bytes.min(i32::MAX as u64);
    let jitter = match config.segment_jitter_ms {
        j if j > 0 => (jitter_seed % j as u64) as i64,
        _ => 0,
    };
    // Records must not stay in the active segment for longer than `max.compaction.lag.ms`.
    let segment_ms = match config.cleanup_compact && config.max_compaction_lag_ms > 0 {
        true => config.segment_ms.min(config.max_compaction_lag_ms),
        false => config.segment_ms,
    };
    // Fall back to the wall clock if the first batch has no timestamp (`LogSegment.timeWaitedForRoll`).
    let waited_ms = match active.first_timestamp.filter(|first| *first >= 0) {
        Some(first) => next.max_timestamp.saturating_sub(first),
        None => next.appended_ms.saturating_sub(active.created_ms),
    };
    let too_old = waited_ms > segment_ms.saturating_sub(jitter);
    let index_full =
        (index_entries as u64 + 1) * super::index::OFFSET_ENTRY_BYTES as u64 > config.segment_index_bytes;
    active.size + next.size as u64 > segment_bytes
        || too_old
        || index_full
        || next.last_offset.0 - active.base_offset.0 > i32::MAX as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_twenty_digits_and_parse_back() {
        assert_eq!(file_name(Offset(1234), "log"), "00000000000000001234.log");
        assert_eq!(parse_file_name("00000000000000001234.timeindex"), Some((Offset(1234), "timeindex")));
        for other in ["partition.metadata", "1234.log", "0000000000000000123x.log", "00000000000000001234"] {
            assert_eq!(parse_file_name(other), None, "{other}");
        }
    }

    #[test]
    fn only_a_nonempty_segment_rolls_by_size_age_index_or_offset_range() {
        let config = LogConfig {
            segment_bytes: 1000,
            segment_ms: 100,
            segment_index_bytes: 16,
            ..LogConfig::default()
        };
        let next = NextBatch { last_offset: Offset(10), size: 100, max_timestamp: 50, appended_ms: 0 };
        let mut active = SegmentMeta::new(Offset(0));
        assert!(!should_roll(&active, 0, NextBatch { size: 5000, ..next }, &config, 0));
        active.add_batch(900, 0, 0);
        assert!(!should_roll(&active, 0, next, &config, 0));
        assert!(should_roll(&active, 0, NextBatch { size: 101, ..next }, &config, 0));
        assert!(should_roll(&active, 0, NextBatch { max_timestamp: 101, ..next }, &config, 0));
        assert!(should_roll(&active, 2, next, &config, 0));
        assert!(should_roll(&active, 0, NextBatch { last_offset: Offset(1 << 31), ..next }, &config, 0));
        let jittered = LogConfig { segment_jitter_ms: 60, ..config.clone() };
        assert!(should_roll(&active, 0, next, &jittered, 59));
        let short_lag = LogConfig { cleanup_compact: true, max_compaction_lag_ms: 49, ..config };
        assert!(should_roll(&active, 0, next, &short_lag, 0));
        assert!(!should_roll(&active, 0, next, &LogConfig { cleanup_compact: false, ..short_lag }, 0));
    }

    #[test]
    fn a_segment_whose_first_batch_has_no_timestamp_rolls_by_the_wall_clock() {
        let config = LogConfig { segment_ms: 100, ..LogConfig::default() };
        let next = |max_timestamp, appended_ms| NextBatch {
            last_offset: Offset(10),
            size: 100,
            max_timestamp,
            appended_ms,
        };
        let mut active = SegmentMeta::new(Offset(0));
        active.add_batch(900, -1, 5000);
        active.add_batch(900, 7, 5050);
        assert_eq!((active.created_ms, active.modified_ms, active.newest_ms()), (5000, 5050, Some(7)));
        for max_timestamp in [-1, 1_000_000] {
            assert!(!should_roll(&active, 0, next(max_timestamp, 5100), &config, 0));
            assert!(should_roll(&active, 0, next(max_timestamp, 5101), &config, 0));
        }
        let mut timestamped = SegmentMeta::new(Offset(0));
        timestamped.add_batch(900, 50, 5000);
        assert!(!should_roll(&timestamped, 0, next(150, 9000), &config, 0), "the wall clock is ignored");
    }
}

//! The durable state of a share partition.
//!
//! A record's [`Progress`] only grows, and states merge by taking the maximum. Writes are therefore
//! idempotent and may be reordered.

use std::ops::Range;

use protocol::messages::share_log::{ShareStateValue, StateRange};

use super::ranges::Ranges;

/// The reason for archiving a record. The discriminants are persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveCause {
    /// A consumer rejected the record.
    Rejected = 3,
    /// The record reached the delivery count limit.
    Exhausted = 5,
    /// The record is older than the message TTL.
    Expired = 6,
}

/// The durable delivery state of a record. Acquisition locks are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// Available for delivery, with the number of failed deliveries.
    Available(i16),
    /// Waiting to be written to the dead letter topic, with the delivery count.
    Archiving(i16, ArchiveCause),
    /// Accepted or archived.
    Finished,
}

impl Default for Progress {
    fn default() -> Self {
        Progress::Available(0)
    }
}

impl Ranges<Progress> {
    /// Merges `other` by taking the maximum progress of each record.
    pub fn merge(&mut self, other: &Self) {
        self.advance(other.start());
        for (range, progress) in other.iter().filter(|(_, progress)| *progress != Progress::default()) {
            self.update(range, |_, current| current.max(progress));
        }
        self.skip(Progress::Finished);
    }

    /// The accepted or archived records above the start offset.
    pub fn finished(&self) -> impl Iterator<Item = Range<i64>> {
        self.iter().filter(|(_, progress)| *progress == Progress::Finished).map(|(range, _)| range)
    }

    /// Whether a record waits for its dead letter.
    pub fn has_dead_letters(&self) -> bool {
        self.iter().any(|(_, progress)| matches!(progress, Progress::Archiving(..)))
    }

    /// The start offset plus the number of accepted or archived records above it.
    pub fn finished_count(&self) -> i64 {
        self.start() + self.finished().map(|range| range.end - range.start).sum::<i64>()
    }
}

/// The full state of a share partition, or a delta to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareState {
    /// The fencing token; 0 means none. A write must carry the token of the latest load.
    pub token: i64,
    /// The epoch of the leader that loaded the state; -1 after a reset.
    pub leader_epoch: i32,
    /// The progress of the records from the start offset on.
    pub records: Ranges<Progress>,
}

impl ShareState {
    /// Converts the state to its record value.
    pub fn to_value(&self) -> ShareStateValue<'static> {
        let ranges = self.records.iter().map(|(range, progress)| {
            let (state, delivery_count) = match progress {
                Progress::Available(count) => (0, count),
                Progress::Finished => (2, 0),
                Progress::Archiving(count, cause) => (cause as i8, count),
            };
            StateRange { end_offset: range.end, state, delivery_count, ..Default::default() }
        });
        ShareStateValue {
            token: self.token,
            leader_epoch: self.leader_epoch,
            start_offset: self.records.start(),
            ranges: ranges.collect(),
            ..Default::default()
        }
    }

    /// Restores the state from its record value. Records in an unknown state are redelivered.
    pub fn from_value(value: &ShareStateValue<'_>) -> Self {
        let mut records = Ranges::new(value.start_offset.max(0));
        for range in &value.ranges {
            records.update(records.end()..range.end_offset, |_, _| match range.state {
                2 => Progress::Finished,
                3 => Progress::Archiving(range.delivery_count, ArchiveCause::Rejected),
                5 => Progress::Archiving(range.delivery_count, ArchiveCause::Exhausted),
                6 => Progress::Archiving(range.delivery_count, ArchiveCause::Expired),
                _ => Progress::Available(range.delivery_count),
            });
        }
        ShareState { token: value.token, leader_epoch: value.leader_epoch, records }
    }
}

/// A request from a partition leader to the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRequest {
    /// Returns the state with a new fencing token. If the stored state's leader epoch differs from
    /// `checked_epoch`, returns only the stored epoch, with token 0.
    Load {
        /// The leader's epoch, and the initial state to use if none is stored.
        initial: ShareState,
        /// The leader epoch that `epoch_end` refers to: the current epoch or an earlier one.
        checked_epoch: i32,
        /// The end offset of `checked_epoch` in the leader's log. An unclean election has replaced any later
        /// records, so their state is dropped.
        epoch_end: i64,
    },
    /// Merges a delta. One that ends at or below the stored start offset only validates the token.
    Write(ShareState),
}

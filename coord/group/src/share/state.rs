//! The durable state of a share partition.
//!
//! A record's [`Progress`] only grows, and states merge by taking the maximum. Writes may therefore be repeated or reordered.

use protocol::messages::share_log::{ShareStateValue, StateRange};

use super::ranges::Ranges;

/// Why a record is given up, numbered as it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// By a consumer.
    Rejected = 3,
    /// Out of deliveries.
    Exhausted = 5,
    /// Older than the TTL.
    Expired = 6,
}

/// How far a record is. Locks are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// To be delivered, after this many failed deliveries.
    Available(i16),
    /// Waits for its dead letter, after this many deliveries.
    Archiving(i16, Cause),
    /// Accepted or archived.
    Finished,
}

impl Default for Progress {
    fn default() -> Self {
        Progress::Available(0)
    }
}

impl Ranges<Progress> {
    /// Adds the progress of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.advance(other.start());
        for (range, progress) in other.iter().filter(|(_, progress)| *progress != Progress::default()) {
            self.update(range, |_, known| known.max(progress));
        }
        self.skip(Progress::Finished);
    }

    /// How many records below `offset` are not finished.
    pub fn unfinished_below(&self, offset: i64) -> i64 {
        let mut below = self.clone();
        below.truncate(offset);
        (offset - below.finished_count()).max(0)
    }

    /// The start offset plus the finished records above it. The lag is the log's end minus this.
    pub fn finished_count(&self) -> i64 {
        let finished = self.iter().filter(|(_, progress)| *progress == Progress::Finished);
        self.start() + finished.map(|(range, _)| range.end - range.start).sum::<i64>()
    }
}

/// A whole state, or changes to one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareState {
    /// Fences writers: only the last load's token is accepted. 0 is none.
    pub token: i64,
    /// The epoch of the leader that loaded it; -1 after a reset.
    pub leader_epoch: i32,
    /// From the start offset on.
    pub records: Ranges<Progress>,
}

impl ShareState {
    /// Its stored form.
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

    /// Reads the stored form. Records in an unknown state are delivered again.
    pub fn from_value(value: &ShareStateValue<'_>) -> Self {
        let mut records = Ranges::new(value.start_offset.max(0));
        for range in &value.ranges {
            records.update(records.end()..range.end_offset, |_, _| match range.state {
                2 => Progress::Finished,
                3 => Progress::Archiving(range.delivery_count, Cause::Rejected),
                5 => Progress::Archiving(range.delivery_count, Cause::Exhausted),
                6 => Progress::Archiving(range.delivery_count, Cause::Expired),
                _ => Progress::Available(range.delivery_count),
            });
        }
        ShareState { token: value.token, leader_epoch: value.leader_epoch, records }
    }
}

/// What a leader asks of the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRequest {
    /// Returns the state with a new token. If another leader epoch than `checked_epoch` has written it, returns only that epoch, with token 0.
    Load {
        /// The leader's epoch, and the state of a share partition that has none.
        initial: ShareState,
        /// An earlier leader epoch, or the leader's own.
        checked_epoch: i32,
        /// Where that epoch ends in the leader's log. An unclean election has replaced the records above it, so their state is dropped.
        epoch_end: i64,
    },
    /// Merges changes. Without any, it only checks the token.
    Write(ShareState),
}

//! What the leaders of mirrored partitions report to the active controller.

use std::collections::BTreeMap;
use std::ops::Range;

use storage::remote::codec::Document;
use storage::{LeaderEpoch, Offset, TopicIdPartition, wire_enum, wire_struct};

use super::{Divergence, FirstCopy, Fork, SourceEpoch, Truncation};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderReports {
    pub reports: Vec<LeaderReport>,
    /// The mirrors' generations in the sender's image, so that a delayed report cannot affect a later switch.
    pub generations: BTreeMap<String, i64>,
}
wire_struct!(LeaderReports: reports, generations);

impl Document for LeaderReports {
    const MAGIC: [u8; 4] = *b"MREP";
}

/// The controller ignores a report that does not fit the partition's leader epoch or state. The leader learns
/// the outcome from its metadata image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderReport {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub event: LeaderEvent,
}
wire_struct!(LeaderReport: id, leader_epoch, event);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderEvent {
    /// The next batch starts a source epoch. It replaces the entries that start at or after it.
    SourceEpoch(SourceEpoch),
    /// Copying → Diverged.
    Diverged(Divergence),
    /// Asks for the topic `NAME.diverged`.
    HasSuffix,
    /// Resyncing → Truncating.
    Saved(Truncation),
    /// Resyncing without a suffix, or Truncating → Copying.
    Resynced,
    /// Copying or Diverged → Stopped, once the markers are committed.
    Stopped(Fork),
    /// See [`MirrorPartition::caught_up_ms`](super::MirrorPartition::caught_up_ms), and `first_copy`.
    CaughtUp(i64, Option<FirstCopy>),
    /// An operator gives up these records.
    LostRecords(Range<Offset>),
    /// An operator accepts that the log may have lost its end.
    LostTail,
}
wire_enum!(LeaderEvent: 0 SourceEpoch(epoch), 1 Diverged(reason), 2 HasSuffix, 3 Saved(truncation), 4 Resynced, 5 Stopped(fork), 6 CaughtUp(time_ms, first_copy), 7 LostRecords(offsets), 8 LostTail);

//! Expiration of offsets and empty groups (KIP-211).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

use storage::clock::{ValidatedWallClockMs, WallClockMs};
use tracing::debug;

use super::BatchBudget;
use super::delete::offset_tombstone;
use super::store::{OffsetAndMetadata, OffsetKey};
use crate::api::Output;
use crate::classic::{ClassicGroup, ClassicGroupState};
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::timers::Timer;

const LOGGER: &str = "coord::group::offsets::expiry";

/// The number of offsets after which a scan finishes its current group and yields until the next tick. The
/// expiry scan also counts each group as one offset.
pub(super) const MAX_SCANNED_PER_TICK: usize = 20_000;

/// The progress of cleanup work that spans several ticks.
#[derive(Debug, Default)]
pub(crate) struct Cleanup {
    /// The group at which the expiry scan resumes.
    expiry_cursor: Option<Bound<Rc<str>>>,
    /// The group at which the topic id scan resumes.
    pub(super) topic_id_cursor: Option<Bound<Rc<str>>>,
    /// Offsets of deleted topics that remain to be removed.
    pub(super) pending_deletions: BTreeSet<OffsetKey>,
}

impl Cleanup {
    /// Dequeues an offset that has been removed or committed again.
    pub(super) fn dequeue(&mut self, group_id: &str, topic: &str, partition: i32) {
        if !self.pending_deletions.is_empty() {
            self.pending_deletions.remove(&(group_id.into(), topic.into(), partition));
        }
    }
}

/// The start of an offset's retention period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetentionStart {
    /// The time at which the group became empty.
    Empty(WallClockMs),
    /// The time at which the group became empty, or the commit time if that is later.
    EmptyOrCommit(WallClockMs),
    /// The commit time.
    Commit,
    /// The offset does not expire, because members may need it.
    Never,
}

impl RetentionStart {
    fn for_group(group: &Group) -> Self {
        match group {
            Group::Classic(group) => Self::for_classic_group(group),
            Group::Consumer(_) => RetentionStart::Commit,
            // Unlike a consumer, Streams does not commit the offset of an idle partition again.
            Group::Streams(group) => {
                group.empty_since().map_or(RetentionStart::Commit, RetentionStart::EmptyOrCommit)
            }
            Group::Share(_) => RetentionStart::Never,
        }
    }

    fn for_classic_group(group: &ClassicGroup) -> Self {
        match group.state() {
            // A simple group has no membership that would show whether an offset is in use.
            _ if group.protocol_type().is_none() => RetentionStart::Commit,
            ClassicGroupState::Empty => {
                group.state_timestamp_ms().map_or(RetentionStart::Commit, RetentionStart::Empty)
            }
            // If the subscriptions are known, offsets of unsubscribed topics expire.
            ClassicGroupState::Stable
                if group.has_consumer_protocol_type() && group.has_known_subscriptions() =>
            {
                RetentionStart::Commit
            }
            _ => RetentionStart::Never,
        }
    }

    fn is_expired(self, offset: &OffsetAndMetadata, now: ValidatedWallClockMs, retention_ms: i64) -> bool {
        let since_ms = match (self, offset.expire_timestamp_ms) {
            (RetentionStart::Never, _) => return false,
            (_, Some(expire_timestamp_ms)) => return now.0 >= expire_timestamp_ms,
            (RetentionStart::Empty(since), None) => since.0,
            (RetentionStart::EmptyOrCommit(since), None) => since.0.max(offset.commit_timestamp_ms),
            (RetentionStart::Commit, None) => offset.commit_timestamp_ms,
        };
        now.since(since_ms) >= retention_ms
    }
}

impl GroupCoordinator {
    /// Removes expired offsets, unused groups other than share groups, and the share partition state of
    /// deleted topics. A full scan may span several ticks.
    pub(crate) fn expire_offsets(&mut self) -> Output {
        let mut output = Output::default();
        let mut budget = BatchBudget::default();
        let mut scanned = 0;
        let range = (self.cleanup.expiry_cursor.take().unwrap_or(Bound::Unbounded), Bound::Unbounded);
        for (group_id, group) in self.groups.range::<Rc<str>, _>(range) {
            let offsets = self.offsets.group(group_id);
            scanned +=
                1 + offsets.into_iter().flatten().map(|(_, partitions)| partitions.len()).sum::<usize>();
            let outcome = self.expire_group_offsets(group_id, group, &mut budget, &mut output);
            if outcome == ScanOutcome::BatchFull {
                self.cleanup.expiry_cursor = Some(Bound::Included(group_id.clone()));
                break;
            }
            if scanned >= MAX_SCANNED_PER_TICK {
                self.cleanup.expiry_cursor = Some(Bound::Excluded(group_id.clone()));
                break;
            }
        }
        let delay_ms = match &self.cleanup.expiry_cursor {
            Some(_) => 0,
            None => self.config.offsets_retention_check_interval_ms.max(1),
        };
        self.timers.schedule(Timer::OffsetExpiry, self.now.monotonic + delay_ms);
        if self.cleanup.expiry_cursor.is_none() {
            self.schedule_topic_id_scan();
        }
        output
    }

    fn expire_group_offsets(
        &self,
        group_id: &str,
        group: &Group,
        budget: &mut BatchBudget,
        output: &mut Output,
    ) -> ScanOutcome {
        if let Group::Share(_) = group {
            output.records.extend(self.deleted_topic_share_tombstones(group_id));
            return ScanOutcome::Done;
        }
        let retention_start = RetentionStart::for_group(group);
        let mut has_live_offsets = self.pending_offsets.group(group_id).is_some();
        for (topic, partitions) in self.offsets.group(group_id).into_iter().flatten() {
            if group.is_subscribed_to_topic(topic) {
                has_live_offsets = true;
                continue;
            }
            for (partition, offset) in partitions {
                let is_expired = retention_start.is_expired(
                    offset,
                    self.now.validated,
                    self.config.offsets_retention_ms(),
                );
                if !is_expired || self.pending_offsets.contains(group_id, topic, *partition) {
                    has_live_offsets = true;
                } else if budget.take(group_id, topic) {
                    debug!(target: LOGGER, group = %group_id, %topic, partition, "committed offset expired");
                    output.records.push(offset_tombstone(group_id, topic, *partition));
                } else {
                    return ScanOutcome::BatchFull;
                }
            }
        }
        let has_pending_members = matches!(group, Group::Classic(group) if group.has_pending_members());
        if !has_live_offsets && group.is_empty() && !has_pending_members {
            if !budget.take(group_id, "") {
                return ScanOutcome::BatchFull;
            }
            debug!(target: LOGGER, group = %group_id, "removing group with no members and no offsets");
            self.group_tombstones(group_id, &mut output.records);
        }
        ScanOutcome::Done
    }
}

/// The result of scanning one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanOutcome {
    /// The whole group was scanned.
    Done,
    /// The batch is full, and the group may have more expired offsets.
    BatchFull,
}

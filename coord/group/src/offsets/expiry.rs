//! Expiration of offsets and empty groups (KIP-211).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

use storage::clock::{ProvenWallClockMs, WallClockMs};
use tracing::debug;

use super::BatchBudget;
use super::delete::offset_tombstone;
use super::store::{OffsetAndMetadata, OffsetKey};
use crate::api::Output;
use crate::classic::{ClassicGroup, ClassicGroupState};
use crate::coordinator::GroupCoordinator;
use crate::either::Group;
use crate::timers::Timer;

const LOGGER: &str = "coord::group::offsets::expiry";

/// The number of offsets after which a scan yields until the next tick. The expiry scan counts each group as
/// one more.
pub(super) const LOOKED_AT_PER_TICK: usize = 20_000;

/// The progress of cleanup work that spans several ticks.
#[derive(Debug, Default)]
pub(crate) struct Cleanup {
    /// The group at which the expiry scan resumes.
    next_groups: Option<Bound<Rc<str>>>,
    /// The group at which the topic id scan resumes.
    pub(super) next_topic_id_groups: Option<Bound<Rc<str>>>,
    /// Offsets of deleted topics that remain to be removed.
    pub(super) deleted: BTreeSet<OffsetKey>,
}

impl Cleanup {
    /// Dequeues an offset that has been removed or committed again.
    pub(super) fn settled(&mut self, group_id: &str, topic: &str, partition: i32) {
        if !self.deleted.is_empty() {
            self.deleted.remove(&(group_id.into(), topic.into(), partition));
        }
    }
}

/// The start of an offset's retention period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetentionSince {
    /// The time at which the group became empty.
    Empty(WallClockMs),
    /// The time at which the group became empty, or the commit time if that is later.
    EmptyOrCommit(WallClockMs),
    /// The commit time.
    Commit,
    /// The offset does not expire, because members may need it.
    Never,
}

impl RetentionSince {
    fn of(group: &Group) -> Self {
        match group {
            Group::Classic(group) => Self::of_classic(group),
            Group::Consumer(_) => RetentionSince::Commit,
            // Unlike a consumer, Streams does not commit the offset of an idle partition again.
            Group::Streams(group) => {
                group.empty_since().map_or(RetentionSince::Commit, RetentionSince::EmptyOrCommit)
            }
            Group::Share(_) => RetentionSince::Never,
        }
    }

    fn of_classic(group: &ClassicGroup) -> Self {
        match group.state() {
            // A simple group has no membership that would show whether an offset is in use.
            _ if group.protocol_type().is_none() => RetentionSince::Commit,
            ClassicGroupState::Empty => {
                group.state_timestamp_ms().map_or(RetentionSince::Commit, RetentionSince::Empty)
            }
            // If the subscriptions are known, offsets of unsubscribed topics expire.
            ClassicGroupState::Stable
                if group.uses_consumer_group_protocol() && group.knows_subscribed_topics() =>
            {
                RetentionSince::Commit
            }
            _ => RetentionSince::Never,
        }
    }

    fn is_over(self, offset: &OffsetAndMetadata, now: ProvenWallClockMs, retention_ms: i64) -> bool {
        let since_ms = match (self, offset.expire_timestamp_ms) {
            (RetentionSince::Never, _) => return false,
            (_, Some(expire_timestamp_ms)) => return now.0 >= expire_timestamp_ms,
            (RetentionSince::Empty(since), None) => since.0,
            (RetentionSince::EmptyOrCommit(since), None) => since.0.max(offset.commit_timestamp_ms),
            (RetentionSince::Commit, None) => offset.commit_timestamp_ms,
        };
        now.since(since_ms) >= retention_ms
    }
}

impl GroupCoordinator {
    /// Removes expired offsets and unused groups. A full scan may span several ticks.
    pub(crate) fn expire_offsets(&mut self) -> Output {
        let mut output = Output::default();
        let mut budget = BatchBudget::default();
        let mut looked_at = 0;
        let range = (self.cleanup.next_groups.take().unwrap_or(Bound::Unbounded), Bound::Unbounded);
        for (group_id, group) in self.groups.range::<Rc<str>, _>(range) {
            let offsets = self.offsets.group(group_id);
            looked_at +=
                1 + offsets.into_iter().flatten().map(|(_, partitions)| partitions.len()).sum::<usize>();
            let outcome = self.expire_offsets_of(group_id, group, &mut budget, &mut output);
            if outcome == Outcome::Full {
                self.cleanup.next_groups = Some(Bound::Included(group_id.clone()));
                break;
            }
            if looked_at >= LOOKED_AT_PER_TICK {
                self.cleanup.next_groups = Some(Bound::Excluded(group_id.clone()));
                break;
            }
        }
        let rest_ms = match self.cleanup.next_groups {
            Some(_) => 0,
            None => self.config.offsets_retention_check_interval_ms.max(1),
        };
        self.timers.schedule(Timer::OffsetExpiry, self.now.monotonic + rest_ms);
        if self.cleanup.next_groups.is_none() {
            self.schedule_topic_id_scan();
        }
        output
    }

    fn expire_offsets_of(
        &self,
        group_id: &str,
        group: &Group,
        budget: &mut BatchBudget,
        output: &mut Output,
    ) -> Outcome {
        if let Group::Share(_) = group {
            output.records.extend(self.obsolete_share_states(group_id));
            return Outcome::Done;
        }
        let since = RetentionSince::of(group);
        let mut keeps_some = self.pending.group(group_id).is_some();
        for (topic, partitions) in self.offsets.group(group_id).into_iter().flatten() {
            if group.is_subscribed_to_topic(topic) {
                keeps_some = true;
                continue;
            }
            for (partition, offset) in partitions {
                let is_over = since.is_over(offset, self.now.proven, self.config.offsets_retention_ms());
                if !is_over || self.pending.has(group_id, topic, *partition) {
                    keeps_some = true;
                } else if budget.take(group_id, topic) {
                    debug!(target: LOGGER, group = %group_id, %topic, partition, "committed offset expired");
                    output.records.push(offset_tombstone(group_id, topic, *partition));
                } else {
                    return Outcome::Full;
                }
            }
        }
        let has_pending = matches!(group, Group::Classic(group) if group.has_pending_members());
        if !keeps_some && group.is_empty() && !has_pending {
            if !budget.take(group_id, "") {
                return Outcome::Full;
            }
            debug!(target: LOGGER, group = %group_id, "removing group with no members and no offsets");
            self.group_tombstones(group_id, &mut output.records);
        }
        Outcome::Done
    }
}

/// The result of scanning one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The whole group was scanned.
    Done,
    /// The batch is full, and the group may have more expired offsets.
    Full,
}

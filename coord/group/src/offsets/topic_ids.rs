//! Ties committed offsets to topic ids, so that a new topic does not inherit the offsets of a deleted one
//! with the same name.
//!
//! OffsetFetch hides an offset whose topic id is not the current one. After each load and each expiry scan, a
//! separate scan removes the offsets of topics whose deletion the metadata has recorded, and adds the id to
//! offsets that were stored without one. An offset whose topic is merely unknown is kept.

use std::ops::Bound;
use std::rc::Rc;

use protocol::messages::group_log::OffsetCommitKey;
use uuid::Uuid;

use super::BatchBudget;
use super::delete::offset_tombstone;
use super::expiry::MAX_SCANNED_PER_TICK;
use super::store::OffsetAndMetadata;
use crate::api::Output;
use crate::coordinator::GroupCoordinator;
use crate::record::GroupRecord;
use crate::timers::Timer;

/// An upper bound of the size of an offset's value, without its metadata.
const VALUE_BYTES: usize = 64;

impl GroupCoordinator {
    /// Whether an offset applies to the topic `name`. `topic_id` is nil if the client has not sent one.
    pub(super) fn applies_to(&self, offset: &OffsetAndMetadata, name: &str, topic_id: Uuid) -> bool {
        let current = match topic_id.is_nil() {
            true => self.topics().topic(name).map_or(topic_id, |topic| topic.id),
            false => topic_id,
        };
        !offset.has_mismatched_topic_id(current) && !self.topics().is_deleted(offset.topic_id)
    }

    /// Schedules the scan to run as soon as possible.
    pub(crate) fn schedule_topic_id_scan(&mut self) {
        if !self.offsets.is_empty() {
            self.timers.schedule(Timer::TopicIds, self.now.monotonic);
        }
    }

    /// Scans as many groups as fit into one tick and one batch.
    pub(crate) fn scan_topic_ids(&mut self) -> Output {
        let mut output = Output::default();
        let from = self.cleanup.topic_id_cursor.take().unwrap_or(Bound::Unbounded);
        self.cleanup.topic_id_cursor = self.scan_groups(from, &mut output.records);
        if self.cleanup.topic_id_cursor.is_some() {
            self.timers.schedule(Timer::TopicIds, self.now.monotonic);
        }
        output
    }

    /// Returns the position at which to resume, or `None` if the scan is complete.
    fn scan_groups(
        &self,
        from: Bound<Rc<str>>,
        records: &mut Vec<GroupRecord<'static>>,
    ) -> Option<Bound<Rc<str>>> {
        let (mut budget, mut scanned) = (BatchBudget::default(), 0);
        for (group_id, topics) in self.offsets.groups_from(from) {
            for (topic, partitions) in topics {
                scanned += partitions.len();
                for (partition, offset) in partitions {
                    let Some(record) = self.correction_record(group_id, topic, *partition, offset) else {
                        continue;
                    };
                    if !budget.take_bytes(group_id.len() + topic.len() + offset.metadata.len() + VALUE_BYTES)
                    {
                        return Some(Bound::Included(group_id.clone()));
                    }
                    records.push(record);
                }
            }
            if scanned >= MAX_SCANNED_PER_TICK {
                return Some(Bound::Excluded(group_id.clone()));
            }
        }
        None
    }

    /// The record that removes an offset of a deleted topic, or adds a missing topic id.
    fn correction_record(
        &self,
        group_id: &Rc<str>,
        topic: &Rc<str>,
        partition: i32,
        offset: &OffsetAndMetadata,
    ) -> Option<GroupRecord<'static>> {
        let is_deleted = self.topics().is_deleted(offset.topic_id);
        // Any record would supersede the pending offset of an open transaction.
        if !(is_deleted || offset.topic_id.is_nil())
            || self.pending_offsets.contains(group_id, topic, partition)
        {
            return None;
        }
        if is_deleted
            || self.cleanup.pending_deletions.contains(&(group_id.clone(), topic.clone(), partition))
        {
            return Some(offset_tombstone(group_id, topic, partition));
        }
        let topic_id = self.topics().topic(topic)?.id;
        let value =
            OffsetAndMetadata { topic_id, ..offset.clone() }.into_value(self.topics().format_version());
        let key = OffsetCommitKey {
            group: group_id.to_string().into(),
            topic: topic.to_string().into(),
            partition,
        };
        (!value.topic_id.is_nil()).then_some(GroupRecord::OffsetCommit(key, Some(value)))
    }
}

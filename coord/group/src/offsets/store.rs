//! The in-memory store of committed offsets.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use protocol::messages::group_log::OffsetCommitValue;
use storage::data_dir::FormatVersion;
use uuid::Uuid;

use crate::memory;

/// The tagged field of `OffsetCommitValue` version 4 that holds the expiry time as an int64. This is an
/// extension: in Kafka, only version 1 has an expiry time, and only version 4 a topic id.
const EXPIRE_TIMESTAMP_TAG: u32 = 10_000;

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The next offset to consume.
    pub offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    pub leader_epoch: i32,
    /// Opaque metadata from the consumer.
    pub metadata: Box<str>,
    /// The commit time, in ms since the Unix epoch.
    pub commit_timestamp_ms: i64,
    /// The expiry time in ms since the Unix epoch, if the commit had a retention time (OffsetCommit versions
    /// 2-4).
    pub expire_timestamp_ms: Option<i64>,
    /// Id of the topic; nil if the offset was stored without one.
    pub topic_id: Uuid,
}

impl From<&OffsetCommitValue<'_>> for OffsetAndMetadata {
    fn from(value: &OffsetCommitValue<'_>) -> Self {
        let tagged =
            value.unknown_tagged_fields.get(EXPIRE_TIMESTAMP_TAG).and_then(|bytes| bytes.try_into().ok());
        let expire_timestamp = tagged.map_or(value.expire_timestamp, i64::from_be_bytes);
        OffsetAndMetadata {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: (&*value.metadata).into(),
            commit_timestamp_ms: value.commit_timestamp,
            expire_timestamp_ms: (expire_timestamp >= 0).then_some(expire_timestamp),
            topic_id: value.topic_id,
        }
    }
}

impl OffsetAndMetadata {
    /// The value of the offset's record. Before format version 3, a record with an expiry time cannot store
    /// the topic id or the leader epoch.
    pub(super) fn into_value(self, format: FormatVersion) -> OffsetCommitValue<'static> {
        let mut value = OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.into_string().into(),
            commit_timestamp: self.commit_timestamp_ms,
            topic_id: self.topic_id,
            ..OffsetCommitValue::default()
        };
        match self.expire_timestamp_ms {
            None => {}
            Some(expiry) if format >= FormatVersion::V3 => {
                value.unknown_tagged_fields.insert(EXPIRE_TIMESTAMP_TAG, expiry.to_be_bytes().to_vec());
            }
            Some(expiry) => {
                (value.expire_timestamp, value.leader_epoch, value.topic_id) = (expiry, -1, Uuid::nil())
            }
        }
        value
    }

    /// Whether the offset belongs to a different topic with the same name. False if either id is nil.
    pub fn has_mismatched_topic_id(&self, topic_id: Uuid) -> bool {
        !topic_id.is_nil() && !self.topic_id.is_nil() && topic_id != self.topic_id
    }
}

/// A value of [`OffsetTable`] whose size counts against a memory limit.
pub trait Footprint {
    /// The estimated size of the value when it is stored for this group and topic.
    fn bytes(&self, group_id: &str, topic: &str) -> usize;
}

impl Footprint for OffsetAndMetadata {
    fn bytes(&self, _group_id: &str, _topic: &str) -> usize {
        memory::offset_bytes(&self.metadata)
    }
}

/// Group id, topic and partition.
pub(super) type OffsetKey = (Rc<str>, Rc<str>, i32);

/// One group's entries by topic and partition. Inner maps are never empty.
pub type GroupOffsets<V = OffsetAndMetadata> = BTreeMap<Rc<str>, BTreeMap<i32, V>>;

/// The committed offsets of all groups.
pub type Offsets = OffsetTable<OffsetAndMetadata>;

/// A map keyed by group, topic and partition that tracks its size. Inner maps are never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetTable<V> {
    groups: BTreeMap<Rc<str>, GroupOffsets<V>>,
    count: usize,
    bytes: usize,
}

impl<V> Default for OffsetTable<V> {
    fn default() -> Self {
        OffsetTable { groups: BTreeMap::new(), count: 0, bytes: 0 }
    }
}

impl<V: Footprint> OffsetTable<V> {
    /// The estimated size of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The part of [`bytes`](Self::bytes) that belongs to one group.
    pub(crate) fn group_bytes(&self, group_id: &str) -> usize {
        let topics = self.group(group_id).into_iter().flatten();
        topics
            .map(|(topic, partitions)| {
                memory::topic_bytes(topic)
                    + partitions.values().map(|value| value.bytes(group_id, topic)).sum::<usize>()
            })
            .sum()
    }

    /// The number of entries across all groups.
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The group's entries, if any.
    pub fn group(&self, group_id: &str) -> Option<&GroupOffsets<V>> {
        self.groups.get(group_id)
    }

    pub fn get(&self, group_id: &str, topic: &str, partition: i32) -> Option<&V> {
        self.groups.get(group_id)?.get(topic)?.get(&partition)
    }

    /// All groups that have entries, ordered by id.
    pub fn groups(&self) -> impl Iterator<Item = (&Rc<str>, &GroupOffsets<V>)> {
        self.groups.iter()
    }

    /// Like `groups`, but starts at `from`.
    pub(super) fn groups_from(
        &self,
        from: Bound<Rc<str>>,
    ) -> impl Iterator<Item = (&Rc<str>, &GroupOffsets<V>)> {
        self.groups.range::<Rc<str>, _>((from, Bound::Unbounded))
    }

    pub(super) fn set(&mut self, group_id: &str, topic: &str, partition: i32, value: V) {
        let topics = entry(&mut self.groups, group_id);
        let partitions = entry(topics, topic);
        if partitions.is_empty() {
            self.bytes += memory::topic_bytes(topic);
        }
        self.bytes += value.bytes(group_id, topic);
        let previous = partitions.insert(partition, value);
        self.bytes -= previous.as_ref().map_or(0, |previous| previous.bytes(group_id, topic));
        self.count += usize::from(previous.is_none());
    }

    pub(super) fn remove(&mut self, group_id: &str, topic: &str, partition: i32) -> Option<V> {
        let topics = self.groups.get_mut(group_id)?;
        let partitions = topics.get_mut(topic)?;
        let removed = partitions.remove(&partition);
        self.count -= usize::from(removed.is_some());
        self.bytes -= removed.as_ref().map_or(0, |removed| removed.bytes(group_id, topic));
        if partitions.is_empty() {
            self.bytes -= memory::topic_bytes(topic);
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.groups.remove(group_id);
        }
        removed
    }
}

fn entry<'m, V: Default>(map: &'m mut BTreeMap<Rc<str>, V>, key: &str) -> &'m mut V {
    if !map.contains_key(key) {
        map.insert(key.into(), V::default());
    }
    map.get_mut(key).expect("just inserted")
}

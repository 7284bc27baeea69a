//! A *cut*: a state of the source in which no transaction is torn, and no group offset is newer than the
//! records. Its topic ids and producer ids are the source's.

use std::collections::BTreeMap;

use storage::remote::codec::Document;
use storage::{LeaderEpoch, Offset, ProducerId, TopicIdPartition, wire_struct};
use uuid::Uuid;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cut {
    /// By the source's clock.
    pub time_ms: i64,
    /// The ends of each topic's partitions, by index.
    pub ends: BTreeMap<Uuid, Vec<CutEnd>>,
    /// The producers whose open transactions are committed. All others are aborted.
    pub committing: Vec<ProducerId>,
    /// Includes the offsets of the committing transactions.
    pub groups: Vec<GroupOffsets>,
    /// The topics that the cut does not cover, because the source no longer had them or they were not mirrored.
    /// A failover leaves their logs whole, whereas other partitions without an end were created after the cut.
    /// Set by the mirror.
    pub absent_topics: Vec<Uuid>,
    /// Whether no earlier cut held back compaction, retention and uploads while this one was copied. They may have
    /// passed it, so it only holds them back for the next one. Set by the mirror.
    pub is_provisional: bool,
}
wire_struct!(Cut: time_ms, ends, committing, groups, absent_topics, is_provisional);

impl Document for Cut {
    const MAGIC: [u8; 4] = *b"MCUT";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CutEnd {
    pub offset: Offset,
    /// The leader's epoch. A record of a later epoch below `offset` has replaced one of the cut.
    pub leader_epoch: LeaderEpoch,
    /// Whether the log is fenced, has no open transaction, and ends here.
    pub is_final: bool,
    /// The log start offset before the cut. A mirror keeps the records from here on: Kafka Streams deletes
    /// records as soon as it has committed them, but resumes at the cut's earlier offsets.
    pub log_start: Offset,
}
wire_struct!(CutEnd: offset, leader_epoch, is_final, log_start);

impl CutEnd {
    /// The end of a partition that was unavailable. No copy reaches it, so only the mirrors without this
    /// partition can use the cut.
    pub const UNKNOWN: CutEnd = CutEnd {
        offset: Offset(i64::MAX),
        leader_epoch: LeaderEpoch::UNKNOWN,
        is_final: false,
        log_start: Offset::ZERO,
    };
}

impl Cut {
    pub fn end(&self, id: TopicIdPartition) -> Option<CutEnd> {
        self.ends.get(&id.topic_id)?.get(usize::try_from(id.partition.0).ok()?).copied()
    }
}

/// A consumer group's committed offsets, or a share group's start offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    pub group: String,
    pub is_share_group: bool,
    pub has_members: bool,
    pub offsets: Vec<CommittedOffset>,
}
wire_struct!(GroupOffsets: group, is_share_group, has_members, offsets);

impl GroupOffsets {
    /// The approximate size of `groups` in memory.
    pub fn total_bytes(groups: &[GroupOffsets]) -> usize {
        let offsets = groups.iter().flat_map(|group| &group.offsets);
        size_of_val(groups)
            + groups.iter().map(|group| group.group.len()).sum::<usize>()
            + offsets.map(|offset| size_of_val(offset) + offset.metadata.len()).sum::<usize>()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub id: TopicIdPartition,
    pub offset: Offset,
    pub metadata: String,
}
wire_struct!(CommittedOffset: id, offset, metadata);

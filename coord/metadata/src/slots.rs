//! Maps a replica to the shard of its [directory](super::log_dirs) that owns it.
//!
//! The owner depends only on the metadata and the directory's number of shards. A partition's slots never
//! change, because its latest records are in its owner's journal.

mod assign;

use coord_base::types::BrokerId;
use protocol::splitmix::finalize;
use storage::TopicIdPartition;

pub(super) use assign::SlotAssigner;

/// A replica belongs to shard `slot mod shards`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slots {
    /// The default slot, also for replicas that are added later. Replicas that share a slot have the same
    /// shard index on brokers with equally many shards, so each leader shard replicates to a single shard of
    /// each follower.
    pub shared: u32,
    /// Per-broker overrides of `shared`, for brokers that have several directories, or on which the shared
    /// slot would have left the topic unbalanced.
    pub overrides: Box<[(BrokerId, u32)]>,
}

impl Slots {
    fn for_broker(&self, broker: BrokerId) -> u32 {
        self.overrides.iter().find(|(id, _)| *id == broker).map_or(self.shared, |(_, slot)| *slot)
    }
}

/// Returns the shard that owns the partition in a directory with `shards` shards. Partitions from format
/// version 1 have no slots.
#[inline]
pub fn shard_of(id: &TopicIdPartition, slots: Option<&Slots>, broker: BrokerId, shards: usize) -> usize {
    assert!(shards > 0, "a broker has at least one shard");
    match slots {
        Some(slots) => slots.for_broker(broker) as usize % shards,
        None => hashed_shard(id, shards),
    }
}

/// The shard of a partition without slots. This hash is part of the data format and must never change.
fn hashed_shard(id: &TopicIdPartition, shards: usize) -> usize {
    let (high, low) = id.topic_id.as_u64_pair();
    let hash = finalize(finalize(high ^ finalize(low)).wrapping_add(id.partition.0 as u32 as u64));
    ((hash as u128 * shards as u128) >> 64) as usize
}

#[cfg(test)]
mod tests {
    use coord_base::types::PartitionId;
    use uuid::Uuid;

    use super::*;

    fn hashed(topic_id: u128, partition: i32, shards: usize) -> usize {
        let id = TopicIdPartition::new(Uuid::from_u128(topic_id), PartitionId(partition));
        shard_of(&id, None, BrokerId(1), shards)
    }

    #[test]
    fn the_owner_of_a_partition_without_slots_never_changes_between_releases() {
        let topic_id = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;
        let owners: Vec<usize> = (0..16).map(|partition| hashed(topic_id, partition, 8)).collect();
        assert_eq!(owners, [3, 0, 1, 4, 2, 5, 6, 5, 6, 1, 5, 7, 6, 3, 2, 3]);
    }

    #[test]
    fn an_override_applies_to_its_broker_only() {
        let id = TopicIdPartition::new(Uuid::nil(), PartitionId(0));
        let slots = Slots { shared: 11, overrides: [(BrokerId(2), 5)].into() };
        let owners = [1, 2, 3].map(|broker| shard_of(&id, Some(&slots), BrokerId(broker), 8));
        assert_eq!(owners, [3, 5, 3]);
    }
}

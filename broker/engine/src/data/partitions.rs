//! Resolves the topics and partitions of a request to their ids, leader epochs and owning shards.

use std::rc::Rc;

use broker_runtime::placement::ShardId;
use coord::metadata::{MetadataImage, TopicImage};
use protocol::ErrorCode;
use protocol::wire::Few;
use storage::{LeaderEpoch, PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::host::AppendHost;

/// A partition that this broker leads, or at least has a replica of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedPartition {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// The shard that owns the log.
    pub owner: ShardId,
}

/// A partition of which this broker has a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldPartition {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// Whether the leader is this broker.
    pub is_led: bool,
    /// The shard that owns the log.
    pub owner: ShardId,
}

impl HeldPartition {
    /// The epoch in which this broker leads the partition, if it does.
    pub fn led_in(&self) -> Option<LeaderEpoch> {
        self.is_led.then_some(self.leader_epoch)
    }
}

/// A topic as a request names it: by name, or by id in newer versions (KIP-516).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TopicName<'a> {
    Name(&'a str),
    Id(Uuid),
}

/// Finds a topic; `UNKNOWN_TOPIC_OR_PARTITION` or `UNKNOWN_TOPIC_ID` if there is none.
pub fn find_topic<'i>(image: &'i MetadataImage, name: TopicName<'_>) -> Result<&'i TopicImage, ErrorCode> {
    match name {
        TopicName::Name(name) => {
            image.topic(name).map(AsRef::as_ref).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        }
        TopicName::Id(id) => image.topic_by_id(id).map(AsRef::as_ref).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
    }
}

/// Whether the partition exists on any broker.
pub fn exists(image: &MetadataImage, topic: &str, partition: i32) -> bool {
    image.topic(topic).is_some_and(|topic| topic.partition(PartitionId(partition)).is_some())
}

/// Finds a partition of `topic` that this broker leads; `UNKNOWN_TOPIC_OR_PARTITION` or
/// `NOT_LEADER_OR_FOLLOWER` if it does not.
pub fn find_led(
    shard: &Rc<impl AppendHost>,
    topic: &TopicImage,
    partition: i32,
) -> Result<LedPartition, ErrorCode> {
    let HeldPartition { id, leader_epoch, is_led, owner } = find_held(shard, topic, partition)?;
    is_led.then_some(LedPartition { id, leader_epoch, owner }).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

/// Finds a partition of `topic` that this broker leads or follows; `UNKNOWN_TOPIC_OR_PARTITION` or
/// `NOT_LEADER_OR_FOLLOWER` if it does neither.
pub fn find_held(
    shard: &Rc<impl AppendHost>,
    topic: &TopicImage,
    partition: i32,
) -> Result<HeldPartition, ErrorCode> {
    let partition_image =
        topic.partition(PartitionId(partition)).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let me = shard.broker_id();
    let is_led = partition_image.leader == me;
    if !is_led && (shard.directory_of(partition_image).is_none() || partition_image.is_suspended(me)) {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let id = TopicIdPartition::new(topic.id, PartitionId(partition));
    Ok(HeldPartition {
        id,
        leader_epoch: partition_image.leader_epoch,
        is_led,
        owner: shard.owner(&id, partition_image),
    })
}

/// Checks the client's current leader epoch (KIP-320). -1 skips the check.
pub fn check_leader_epoch(client: i32, current: LeaderEpoch) -> Result<(), ErrorCode> {
    match client {
        -1 => Ok(()),
        epoch if epoch < current.0 => Err(ErrorCode::FENCED_LEADER_EPOCH),
        epoch if epoch > current.0 => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        _ => Ok(()),
    }
}

/// Request items grouped by shard, without empty groups.
pub type ByOwner<T> = Few<(ShardId, Few<T>)>;

/// Groups request items by their owning shard, preserving their order within each group.
pub fn by_owner<T>(items: impl IntoIterator<Item = (ShardId, T)>) -> ByOwner<T> {
    let mut groups: ByOwner<T> = Few::new();
    for (owner, item) in items {
        // A linear search suffices: there is at most one group per core, and adjacent items usually have the
        // same owner.
        match groups.iter_mut().rev().find(|(known, _)| *known == owner) {
            Some((_, group)) => group.push(item),
            None => groups.push((owner, Few::one(item))),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_is_behind_is_fenced_and_one_that_is_ahead_must_wait() {
        let current = LeaderEpoch(3);
        assert_eq!(check_leader_epoch(-1, current), Ok(()));
        assert_eq!(check_leader_epoch(3, current), Ok(()));
        assert_eq!(check_leader_epoch(2, current), Err(ErrorCode::FENCED_LEADER_EPOCH));
        assert_eq!(check_leader_epoch(4, current), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    }

    #[test]
    fn items_keep_their_order_within_their_shard() {
        let items = [(ShardId(1), 'a'), (ShardId(0), 'b'), (ShardId(1), 'c')];
        assert_eq!(by_owner(items), [(ShardId(1), vec!['a', 'c'].into()), (ShardId(0), Few::one('b'))]);
    }
}

//! Validation of offset commits and fetches for consumer groups.

use protocol::ErrorCode;
use storage::types::{PartitionId, TopicIdPartition};

use super::group::ConsumerGroup;
use super::member::Member;
use super::topics::TopicsView;

/// The first OffsetCommit version that can return STALE_MEMBER_EPOCH. Consumer protocol members must use at
/// least this version.
const FIRST_VERSION_WITH_MEMBER_EPOCH: i16 = 9;

impl ConsumerGroup {
    /// Checks that the member may commit offsets of `partitions` (topic names and indexes) at this epoch. A
    /// negative epoch identifies a non-member, such as an admin client, which may commit only while the group
    /// is empty.
    pub(crate) fn validate_offset_commit<'p>(
        &self,
        member_id: &str,
        member_epoch: i32,
        api_version: i16,
        topics: &TopicsView,
        partitions: impl Iterator<Item = (&'p str, i32)>,
    ) -> Result<(), ErrorCode> {
        if member_epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !member.uses_classic_protocol() && api_version < FIRST_VERSION_WITH_MEMBER_EPOCH {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        check_commit_epoch(member, member_epoch, topics, partitions)
    }

    /// Like `validate_offset_commit`, for a transactional commit. A producer may omit the consumer's
    /// identity.
    pub(crate) fn validate_txn_offset_commit<'p>(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
        member_epoch: i32,
        topics: &TopicsView,
        partitions: impl Iterator<Item = (&'p str, i32)>,
    ) -> Result<(), ErrorCode> {
        let is_anonymous = member_epoch == -1 && member_id.is_empty() && group_instance_id.is_none();
        if is_anonymous || (member_epoch < 0 && self.is_empty()) {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        check_commit_epoch(member, member_epoch, topics, partitions)
    }

    /// Checks that the member may fetch offsets at this epoch. A non-member (no member id and a negative
    /// epoch) is always allowed.
    pub(crate) fn validate_offset_fetch(
        &self,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        if member_id.is_none_or(str::is_empty) && member_epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member_id.unwrap_or_default()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        check_epoch(member, member_epoch)
    }
}

/// A commit may carry an older member epoch if the member has owned every partition in the commit since that
/// epoch (KIP-1251).
fn check_commit_epoch<'p>(
    member: &Member,
    epoch: i32,
    topics: &TopicsView,
    mut partitions: impl Iterator<Item = (&'p str, i32)>,
) -> Result<(), ErrorCode> {
    let is_owned_since = |(topic, index): (&str, i32)| {
        let partition = topics.topic(topic).map(|topic| TopicIdPartition::new(topic.id, PartitionId(index)));
        let assigned_at = partition.and_then(|partition| member.current.assignment_epoch(partition));
        assigned_at.is_some_and(|assigned_at| assigned_at <= epoch)
    };
    if epoch < member.current.member_epoch && partitions.all(is_owned_since) {
        return Ok(());
    }
    check_epoch(member, epoch)
}

fn check_epoch(member: &Member, epoch: i32) -> Result<(), ErrorCode> {
    match epoch == member.current.member_epoch {
        true => Ok(()),
        false if member.uses_classic_protocol() => Err(ErrorCode::ILLEGAL_GENERATION),
        false => Err(ErrorCode::STALE_MEMBER_EPOCH),
    }
}

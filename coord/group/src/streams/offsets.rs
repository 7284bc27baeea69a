//! Validation of offset commits and fetches for streams groups.

use protocol::ErrorCode;

use super::group::StreamsGroup;
use super::tasks::TaskId;

impl StreamsGroup {
    /// Checks that a member may commit offsets of `partitions`. An older epoch is accepted for active tasks
    /// that the member has owned since that epoch (KIP-1251), so that a rebalance does not abort their
    /// transactions. A negative epoch identifies an admin client, which may commit only while the group is
    /// empty. `supports_member_epochs` is false for OffsetCommit before version 9.
    pub(crate) fn validate_offset_commit<'p>(
        &self,
        member_id: &str,
        epoch: i32,
        supports_member_epochs: bool,
        mut partitions: impl Iterator<Item = (&'p str, i32)>,
    ) -> Result<(), ErrorCode> {
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let current = &self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?.current;
        if !supports_member_epochs {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let is_owned_since = |(topic, partition): (&str, i32)| {
            let task = self
                .topology
                .subtopology_by_input
                .get(topic)
                .map(|id| TaskId { subtopology: id.clone(), partition });
            task.and_then(|task| current.assignment_epochs.get(&task))
                .is_some_and(|assigned_at| *assigned_at <= epoch)
        };
        let is_valid =
            epoch == current.member_epoch || (epoch < current.member_epoch && partitions.all(is_owned_since));
        is_valid.then_some(()).ok_or(ErrorCode::STALE_MEMBER_EPOCH)
    }

    /// Checks that a member fetches with its current epoch. A client without a member id and epoch is always
    /// allowed.
    pub(crate) fn validate_offset_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let member_id = member_id.unwrap_or_default();
        if member_id.is_empty() && epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        (epoch == member.current.member_epoch).then_some(()).ok_or(ErrorCode::STALE_MEMBER_EPOCH)
    }
}

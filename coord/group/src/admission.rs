//! Checks requests against the memory limits of [`memory`] before they change anything.

use coord_base::reserve::GroupUsage;
use protocol::ErrorCode;
use protocol::messages::{JoinGroupRequest, SyncGroupRequest};

use super::api::RequestContext;
use super::classic::{ClassicGroup, ClassicGroupState};
use super::coordinator::GroupCoordinator;
use super::group::Group;
use super::memory::{self, Claimant, Growth, Pool};

/// The length in bytes up to which an existing offset's metadata may grow without a memory check. Kafka
/// Streams changes the metadata with every commit.
const SHORT_METADATA_BYTES: usize = 64;

/// The memory that the partitions of one commit have claimed so far.
#[derive(Debug, Default)]
pub(super) struct CommitClaim<'a> {
    is_transactional: bool,
    record_bytes: usize,
    offset_bytes: usize,
    /// For each pool, whether this commit has already requested memory from it.
    has_requested: [bool; Pool::ALL.len()],
    /// The topic of the latest new offset. The overhead of this topic and of the group is already claimed.
    topic: Option<&'a str>,
}

impl CommitClaim<'_> {
    pub(crate) fn new(is_transactional: bool) -> Self {
        CommitClaim { is_transactional, ..CommitClaim::default() }
    }
}

impl GroupCoordinator {
    /// Reports this coordinator's memory usage to the pools that the shard's coordinators share.
    pub(super) fn account_memory(&mut self) {
        self.memory
            .set(Pool::Offsets, self.groups.group_bytes() + self.offsets.bytes() + self.share_states.bytes);
        self.memory.set(Pool::PendingOffsets, self.pending_offsets.bytes());
        self.memory.set(Pool::Members, self.groups.member_bytes() + self.streams.bytes());
    }

    fn claimant<'a>(&'a self, group_id: &'a str) -> Claimant<'a> {
        Claimant { principal: self.principal.as_ref(), group_id, claimed_bytes: 0, is_permanent: false }
    }

    /// A group's usage of a pool. For offsets this visits each of them, so call it at most once per request.
    fn group_usage(&self, pool: Pool, group_id: &str) -> GroupUsage {
        let (bytes, pending_bytes) = match pool {
            Pool::Members => (self.groups.get(group_id).map_or(0, |group| group.member_bytes(group_id)), 0),
            Pool::PendingOffsets => (self.pending_offsets.group_bytes(group_id), 0),
            Pool::Offsets => {
                let base_bytes = self.groups.get(group_id).map_or(0, |group| group.base_bytes(group_id));
                (base_bytes + self.offsets.group_bytes(group_id), self.pending_offsets.group_bytes(group_id))
            }
        };
        GroupUsage { bytes, pending_bytes }
    }

    pub(super) fn admits(&self, pool: Pool, growth: Growth, group_id: &str) -> bool {
        let claimant = Claimant { is_permanent: pool == Pool::Offsets, ..self.claimant(group_id) };
        self.memory.shard.admits(
            pool,
            growth,
            claimant,
            || Some(self.group_usage(pool, group_id)),
            self.now.monotonic,
        )
    }

    /// Whether one more partition of a commit fits. The offsets of a transaction are released if it aborts.
    fn admits_offset(&self, claim: &mut CommitClaim<'_>, pool: Pool, growth: Growth, group_id: &str) -> bool {
        let claimed_bytes = if pool == Pool::Offsets { claim.offset_bytes } else { claim.record_bytes };
        let claimant =
            Claimant { claimed_bytes, is_permanent: !claim.is_transactional, ..self.claimant(group_id) };
        // Report the group's usage only for the first claim on each pool: later, the figure would omit the
        // memory that this request has already been granted.
        let is_first = !std::mem::replace(&mut claim.has_requested[pool as usize], true);
        let usage = || is_first.then(|| self.group_usage(pool, group_id));
        self.memory.shard.admits(pool, growth, claimant, usage, self.now.monotonic)
    }

    /// Whether there is memory for `growth` of the members, and for the group if it is new.
    pub(super) fn admits_members(&self, group_id: &str, growth: Growth) -> bool {
        let new_group = Growth::New(memory::group_bytes(group_id));
        (self.groups.contains_key(group_id) || self.admits(Pool::Offsets, new_group, group_id))
            && self.admits(Pool::Members, growth, group_id)
    }

    /// Whether a streams group's topology may grow by `bytes`. It is charged to the offsets pool, because it
    /// outlives the members.
    pub(super) fn admits_topology(&self, group_id: &str, bytes: usize) -> bool {
        self.admits(Pool::Offsets, Growth::New(bytes), group_id)
    }

    /// Whether there is memory for optional member data, which may use only the first half of the pool.
    pub(super) fn has_spare_member_memory(&self, bytes: usize) -> bool {
        self.memory.shard.used_bytes(Pool::Members) + bytes
            <= self.memory.shard.limit_bytes(Pool::Members) / 2
    }

    /// Whether a subscription of `bytes` could ever fit. Checked before the subscription is copied.
    pub(super) fn admits_subscription(&self, group_id: &str, bytes: usize) -> bool {
        bytes <= self.memory.shard.limit_bytes(Pool::Members)
            || self.admits(Pool::Members, Growth::New(bytes), group_id)
    }

    pub(super) fn admits_join(&self, context: &RequestContext<'_>, request: &JoinGroupRequest<'_>) -> bool {
        let group_id = &*request.group_id;
        let instance_id = request.group_instance_id.as_deref();
        let protocols = request.protocols.iter();
        let protocol_bytes =
            protocols.map(|protocol| memory::protocol_bytes(&protocol.name, &protocol.metadata)).sum();
        let existing = match self.groups.get(group_id) {
            // A consumer group checks its resulting size later, in `check_memory`.
            Some(Group::Consumer(group)) if !group.is_empty() => {
                return self.admits_subscription(group_id, protocol_bytes);
            }
            Some(Group::Classic(group)) => {
                let static_id = instance_id.and_then(|instance_id| group.static_member_id(instance_id));
                group.member(static_id.map_or(&*request.member_id, |member_id| &**member_id))
            }
            _ => None,
        };
        let growth = match existing {
            Some(member) => Growth::Existing(protocol_bytes.saturating_sub(member.protocol_bytes())),
            None => {
                let names = [
                    instance_id.unwrap_or_default(),
                    context.client_id,
                    context.client_host,
                    &*request.protocol_type,
                ];
                Growth::New(memory::member_bytes(names) + protocol_bytes)
            }
        };
        self.admits_members(group_id, growth)
    }

    /// Whether the assignments that a leader sends fit.
    pub(super) fn admits_assignments(&self, group: &ClassicGroup, request: &SyncGroupRequest<'_>) -> bool {
        let is_assigning = group.state() == ClassicGroupState::CompletingRebalance
            && group.leader_id() == Some(&*request.member_id);
        if !is_assigning {
            return true;
        }
        let before: usize = group.members().map(|member| member.assignment.len()).sum();
        let after: usize = request.assignments.iter().map(|member| member.assignment.len()).sum();
        self.admits_members(group.group_id(), Growth::Existing(after.saturating_sub(before)))
    }

    /// Claims memory for one partition of a commit.
    pub(super) fn claim_offset<'a>(
        &self,
        claim: &mut CommitClaim<'a>,
        group_id: &str,
        (topic, partition): (&'a str, i32),
        metadata: &str,
    ) -> Result<(), ErrorCode> {
        // Every record repeats the group id, so a request can be far smaller than its records.
        let entry_bytes = memory::pending_offset_bytes(group_id, topic, metadata);
        let record_bytes = claim.record_bytes + entry_bytes;
        if record_bytes > self.memory.shard.limit_bytes(Pool::Offsets) {
            return Err(ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
        }
        // Retriable: other transactions end soon.
        if claim.is_transactional
            && !self.admits_offset(claim, Pool::PendingOffsets, Growth::New(entry_bytes), group_id)
        {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let topic_offsets = self.offsets.group(group_id).and_then(|topics| topics.get(topic));
        let committed = topic_offsets.and_then(|partitions| partitions.get(&partition));
        let bytes = match committed {
            Some(committed) => {
                metadata.len().saturating_sub(committed.metadata.len().max(SHORT_METADATA_BYTES))
            }
            None => {
                let is_new_group = claim.topic.is_none() && !self.groups.contains_key(group_id);
                let is_new_topic = claim.topic != Some(topic) && topic_offsets.is_none();
                memory::offset_bytes(metadata)
                    + usize::from(is_new_topic) * memory::topic_bytes(topic)
                    + usize::from(is_new_group) * memory::group_bytes(group_id)
            }
        };
        let growth = if committed.is_some() { Growth::Existing(bytes) } else { Growth::New(bytes) };
        if bytes > 0 && !self.admits_offset(claim, Pool::Offsets, growth, group_id) {
            return Err(ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
        }
        (claim.record_bytes, claim.offset_bytes) = (record_bytes, claim.offset_bytes + bytes);
        if committed.is_none() {
            claim.topic = Some(topic);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use coord_base::security::Principal;

    use super::*;
    use crate::harness::{Commit, GROUP, Harness, Join};
    use crate::memory::GroupMemory;

    const SHARD_BYTES: usize = 1 << 20;
    const WEEK_AND_A_DAY_MS: i64 = 8 * 86_400_000;

    fn limited(mut harness: Harness, memory: &Rc<GroupMemory>) -> Harness {
        harness.coordinator.set_memory_limits(Rc::clone(memory));
        harness
    }

    fn start() -> (Harness, Rc<GroupMemory>) {
        let memory = Rc::new(GroupMemory::new(SHARD_BYTES));
        (limited(Harness::new(), &memory), memory)
    }

    fn used(memory: &GroupMemory) -> [usize; 3] {
        Pool::ALL.map(|pool| memory.used_bytes(pool))
    }

    /// Repeats `attempt` while it returns `accepted`, and returns the first other error code.
    fn fill(accepted: ErrorCode, attempt: impl FnMut(i32) -> ErrorCode) -> Option<ErrorCode> {
        (0..5_000).map(attempt).find(|code| *code != accepted)
    }

    #[test]
    fn a_full_offset_pool_rejects_new_groups_and_partitions_until_old_ones_expire() {
        let (mut harness, memory) = start();
        let full = ErrorCode::INVALID_COMMIT_OFFSET_SIZE;
        assert_eq!(
            fill(ErrorCode::NONE, |partition| harness.commit(&Commit { partition, ..Commit::default() })),
            Some(full)
        );
        assert!((SHARD_BYTES / 9..=SHARD_BYTES / 8).contains(&memory.used_bytes(Pool::Offsets)));
        let other = Commit { group_id: "other", ..Commit::default() };
        assert_eq!((harness.commit(&other), harness.commit_in_transaction(1, &other)), (full, full));
        let join = harness.join_now(&Join { group_id: "other", ..Join::default() });
        assert_eq!(ErrorCode(join.error_code), ErrorCode::GROUP_MAX_SIZE_REACHED);
        assert_eq!((harness.coordinator.group_count(), memory.rejections(Pool::Offsets)), (1, 4));

        let existing = Commit { offset: 43, metadata: &"m".repeat(1_000), ..Commit::default() };
        assert_eq!(harness.commit(&existing), ErrorCode::NONE);
        assert_eq!(harness.commit_in_transaction(1, &existing), ErrorCode::NONE);
        harness.end_transaction(1, true);
        let metadata = "m".repeat(4_000);
        let grow =
            |partition| harness.commit(&Commit { partition, metadata: &metadata, ..Commit::default() });
        assert_eq!(fill(ErrorCode::NONE, grow), Some(full));
        assert!(memory.used_bytes(Pool::Offsets) <= SHARD_BYTES / 4);
        harness.stable_group(2);

        harness.advance(WEEK_AND_A_DAY_MS);
        assert_eq!(used(&memory), [0; 3]);
        assert_eq!(harness.commit(&other), ErrorCode::NONE);
    }

    #[test]
    fn offsets_beyond_the_limit_load_and_can_be_committed_again() {
        let mut unlimited = Harness::new();
        assert_eq!(
            fill(ErrorCode::NONE, |partition| unlimited.commit(&Commit { partition, ..Commit::default() })),
            None
        );
        let memory = Rc::new(GroupMemory::new(SHARD_BYTES));
        let mut harness = limited(unlimited.reloaded(), &memory);
        assert!(memory.used_bytes(Pool::Offsets) > SHARD_BYTES / 4);
        let commit = Commit { partition: 4_999, offset: 77, metadata: "short", ..Commit::default() };
        assert_eq!((harness.commit(&commit), harness.fetch("topic", 4_999)), (ErrorCode::NONE, 77));

        let mut neighbour = limited(Harness::new(), &memory);
        assert_eq!(neighbour.commit(&commit), ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
        drop(harness);
        assert_eq!(neighbour.commit(&commit), ErrorCode::NONE);
    }

    #[test]
    fn offsets_of_open_transactions_are_bounded_until_the_transactions_end() {
        let (mut harness, memory) = start();
        let mut commit =
            |producer_id: i32| harness.commit_in_transaction(producer_id.into(), &Commit::default());
        assert_eq!(fill(ErrorCode::NONE, &mut commit), Some(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        assert_eq!(harness.commit(&Commit { partition: 1, ..Commit::default() }), ErrorCode::NONE);
        (0..5_000).for_each(|producer_id| harness.end_transaction(producer_id, producer_id == 7));
        assert_eq!(memory.used_bytes(Pool::PendingOffsets), 0);
        assert_eq!(harness.commit_in_transaction(1, &Commit::default()), ErrorCode::NONE);
    }

    #[test]
    fn another_principal_keeps_running_transactions_while_one_holds_the_pending_offsets() {
        let (mut harness, _) = start();
        harness.principal = Some(Principal::user("greedy"));
        let hold = |producer_id: i32| harness.commit_in_transaction(producer_id.into(), &Commit::default());
        assert_eq!(fill(ErrorCode::NONE, hold), Some(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        harness.principal = Some(Principal::user("steady"));
        let own = Commit { group_id: "own", ..Commit::default() };
        for _ in 0..100 {
            assert_eq!(harness.commit_in_transaction(9_000, &own), ErrorCode::NONE);
            harness.end_transaction(9_000, true);
        }
        harness.principal = Some(Principal::user("greedy"));
        let more = harness.commit_in_transaction(9_001, &Commit::default());
        assert_eq!(more, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }

    #[test]
    fn aborted_offsets_do_not_exhaust_the_reserve_of_a_principal() {
        let memory = Rc::new(GroupMemory::new(4 * SHARD_BYTES));
        let mut harness = limited(Harness::new(), &memory);
        harness.principal = Some(Principal::user("greedy"));
        let commit = |partition| harness.commit(&Commit { partition, ..Commit::default() });
        assert_eq!(fill(ErrorCode::NONE, commit), Some(ErrorCode::INVALID_COMMIT_OFFSET_SIZE));
        harness.principal = Some(Principal::user("steady"));
        for _ in 0..100 {
            let own = Commit { group_id: "own", ..Commit::default() };
            assert_eq!(harness.commit_in_transaction(1, &own), ErrorCode::NONE);
            harness.end_transaction(1, false);
        }
    }

    #[test]
    fn a_full_member_pool_rejects_new_members_while_existing_ones_rejoin() {
        let (mut harness, memory) = start();
        let members = harness.stable_group(2);
        let pending = harness.join_now(&Join::default()).member_id;
        let full = ErrorCode::GROUP_MAX_SIZE_REACHED;
        let new_member = Join { group_id: "other", ..Join::default() };
        assert_eq!(
            fill(ErrorCode::MEMBER_ID_REQUIRED, |_| ErrorCode(harness.join_now(&new_member).error_code)),
            Some(full)
        );
        assert!(memory.used_bytes(Pool::Members) <= SHARD_BYTES / 16);
        assert_eq!(
            ErrorCode(harness.join_now(&Join { member_id: &pending, ..Join::default() }).error_code),
            full
        );
        assert!(!harness.classic(GROUP).has_pending_members(), "no rebalance waits for it");

        let rejoin = |member_id, bytes| Join {
            member_id,
            protocols: vec![("range", vec![1; bytes])],
            ..Join::default()
        };
        assert_eq!(ErrorCode(harness.join_now(&rejoin(&members[0], SHARD_BYTES / 8)).error_code), full);
        let tokens = [harness.join(&rejoin(&members[0], 5_000)), harness.join(&rejoin(&members[1], 5_000))];
        assert_eq!(tokens.map(|token| harness.join_response(token).generation_id), [2, 2]);
        let huge = harness.sync(&members[0], &[(&members[0], &"a".repeat(SHARD_BYTES / 8))]);
        assert_eq!(ErrorCode(harness.sync_response(huge).error_code), full);
        harness.sync(&members[0], &[(&members[0], "small")]);
        assert_eq!(harness.state(), ClassicGroupState::Stable);

        harness.advance(WEEK_AND_A_DAY_MS);
        assert_eq!(used(&memory), [0; 3]);
    }
}

//! The group coordinator of one `__consumer_offsets` partition: its state, record replay and timers.

use std::convert::Infallible;
use std::rc::Rc;

use coord_base::config::group::GroupCoordinatorConfig;
use coord_base::coordinator::{Coordinator, handle_due_timers};
use coord_base::names::GROUP_METADATA_TOPIC;
use coord_base::security::Principal;
use coord_base::timers::Timers;
use protocol::ErrorCode;
use storage::clock::MonotonicMs;

use super::api::{GroupReply, Now, Output, RequestContext};
use super::classic::record::group_metadata_tombstone;
use super::classic::{ClassicGroup, ClassicGroupState, ClassicOperation};
use super::consumer::ConsumerContext;
use super::group::Group;
use super::ids::IdGenerator;
use super::memory::{CoordinatorMemory, GroupMemory};
use super::offsets::{Cleanup, Offsets, PendingOffsets};
use super::record::GroupRecord;
use super::share::ShareStates;
use super::streams::TransientTable;
use super::table::GroupTable;
use super::timers::Timer;

/// The backoff of background cleanup after its records could not be appended.
const CLEANUP_RETRY_BACKOFF_MS: i64 = 10_000;

/// All groups, and their offsets, of one partition of `__consumer_offsets`.
///
/// Request handlers change transient state immediately and return an [`Output`]. Persistent state changes
/// only in [`Coordinator::replay`] and its variants for transactional records and markers. Before the next
/// call, the caller must either append and replay the output's records, or report the failure with
/// [`Coordinator::on_append_rejected`].
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) config: Rc<GroupCoordinatorConfig>,
    pub(super) groups: GroupTable,
    pub(super) memory: CoordinatorMemory,
    pub(super) offsets: Offsets,
    pub(super) pending_offsets: PendingOffsets,
    pub(super) cleanup: Cleanup,
    pub(super) consumer: ConsumerContext,
    pub(super) share_states: ShareStates,
    pub(super) streams: TransientTable,
    pub(super) timers: Timers<Timer>,
    pub(super) ids: IdGenerator,
    /// The time of the latest call.
    pub(super) now: Now,
    /// The sender of the current request, if ACLs are enforced.
    pub(super) principal: Option<Principal>,
    /// Whether the partition has been loaded. Session timers start only then.
    pub(super) is_loaded: bool,
}

impl GroupCoordinator {
    /// Creates an empty coordinator. Member ids are generated from `seed`, which should be random.
    pub fn new(config: Rc<GroupCoordinatorConfig>, seed: u64) -> Self {
        GroupCoordinator {
            config,
            groups: GroupTable::default(),
            memory: CoordinatorMemory::default(),
            offsets: Offsets::default(),
            pending_offsets: PendingOffsets::default(),
            cleanup: Cleanup::default(),
            consumer: ConsumerContext::default(),
            share_states: ShareStates::default(),
            streams: TransientTable::default(),
            timers: Timers::default(),
            ids: IdGenerator::new(seed),
            now: Now::default(),
            principal: None,
            is_loaded: false,
        }
    }

    /// Charges this coordinator's state to the shard's shared memory pools. Without this call, memory is
    /// unlimited.
    pub fn set_memory_limits(&mut self, memory: Rc<GroupMemory>) {
        self.memory = CoordinatorMemory::new(memory);
        self.account_memory();
    }

    /// Replaces the config. Running timers keep their deadlines.
    pub fn set_config(&mut self, config: Rc<GroupCoordinatorConfig>) {
        self.config = config;
    }

    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// The number of committed offsets.
    pub fn offset_count(&self) -> usize {
        self.offsets.len()
    }

    /// The committed offsets.
    pub fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// The groups, ordered by id.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&str, &Group)> {
        self.groups.iter().map(|(group_id, group)| (&**group_id, group))
    }

    pub fn group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    fn on_timer(&mut self, timer: Timer) -> Output {
        match timer {
            Timer::OffsetExpiry => self.expire_offsets(),
            Timer::DeletedTopics => self.purge_deleted_topic_offsets(),
            Timer::TopicIds => self.scan_topic_ids(),
            Timer::ClassicSession(group_id, member_id) => {
                let output = self
                    .classic_operation(&group_id, |operation, _| operation.on_session_timeout(&member_id));
                self.remove_group_if_unused(&group_id);
                output
            }
            Timer::ClassicJoin(group_id) => {
                self.classic_operation(&group_id, |operation, _| operation.on_join_timeout())
            }
            Timer::ClassicSync(group_id) => {
                self.classic_operation(&group_id, |operation, _| operation.on_sync_timeout())
            }
            Timer::ShareSession(group_id, member_id) => {
                self.remove_share_member(&group_id, &member_id, "session timed out")
            }
            Timer::StreamsSession(group_id, member_id) => {
                self.on_streams_session_timeout(&group_id, &member_id)
            }
            Timer::StreamsRebalance(group_id, member_id) => {
                self.on_streams_rebalance_timeout(&group_id, &member_id)
            }
            Timer::AssignmentInterval(_) => Output::default(),
            timer => self.on_consumer_timer(timer),
        }
    }

    pub(super) fn advance_clock(&mut self, now: Now) {
        debug_assert!(now.monotonic >= self.now.monotonic, "the monotonic clock went backwards");
        self.now = now;
        self.principal = None;
    }

    /// Advances the clock, and records the request's principal for memory admission.
    pub(super) fn begin_request(&mut self, context: &RequestContext<'_>) {
        self.advance_clock(context.now);
        self.principal = context.rights.map(|rights| rights.requester.principal.clone());
    }

    /// Runs an operation on a classic group. Does nothing if no classic group has this id.
    pub(super) fn classic_operation(
        &mut self,
        group_id: &str,
        operation: impl FnOnce(&mut ClassicOperation<'_>, &mut IdGenerator),
    ) -> Output {
        let output = self.groups.update(group_id, |group| {
            let Group::Classic(group) = group else { return Output::default() };
            let mut context = ClassicOperation {
                group,
                timers: &mut self.timers,
                config: &self.config,
                now: self.now,
                output: Output::default(),
            };
            operation(&mut context, &mut self.ids);
            context.output
        });
        self.account_memory();
        output.unwrap_or_default()
    }

    /// Removes a classic group and its timers. The group must have no pending requests.
    pub(super) fn remove_classic_group(&mut self, group_id: &str) {
        let _ = self.classic_operation(group_id, |operation, _| operation.cancel_timers());
        self.groups.remove(group_id);
        self.account_memory();
    }

    /// Removes a simple group that has neither committed nor pending offsets, unless it is replacing another
    /// group. It has no record, so it needs no tombstone.
    pub(super) fn remove_group_if_unused(&mut self, group_id: &str) {
        if let Some(Group::Classic(group)) = self.groups.get(group_id)
            && group.is_simple()
            && group.replaces.is_none()
            && self.offsets.group(group_id).is_none()
            && self.pending_offsets.group(group_id).is_none()
        {
            self.remove_classic_group(group_id);
        }
    }

    /// Replaces an empty consumer or streams group with an empty classic group, and adds the old group's
    /// tombstones to `records`.
    pub(super) fn replace_empty_group(
        &mut self,
        group_id: &Rc<str>,
        records: &mut Vec<GroupRecord<'static>>,
    ) {
        self.group_tombstones(group_id, records);
        if let Some((_, group)) = self.groups.remove(group_id) {
            let mut classic = ClassicGroup::new(group_id.clone());
            classic.replaces = Some(group);
            self.groups.insert(group_id.clone(), Group::Classic(Box::new(classic)));
        }
    }

    /// Restores a replaced group whose tombstones could not be appended, and fails the pending requests of
    /// its replacement.
    fn restore_replaced_group(&mut self, record: &GroupRecord<'_>, code: ErrorCode) -> Output {
        let group_id = match record {
            GroupRecord::ConsumerGroupMetadata(key, None) => &*key.group_id,
            GroupRecord::StreamsGroupMetadata(key, None) => &*key.group_id,
            _ => return Output::default(),
        };
        let mut replaced = None;
        let output = self.classic_operation(group_id, |operation, _| {
            replaced = operation.group.replaces.take();
            if replaced.is_some() {
                operation.fail_waiting_joins(code);
                operation.fail_waiting_syncs(code);
            }
        });
        if let Some(replaced) = replaced {
            let group_id: Rc<str> = group_id.into();
            self.remove_classic_group(&group_id);
            self.groups.insert(group_id, replaced);
            self.account_memory();
        }
        output
    }

    /// Adds the tombstones of an empty group to `records`, excluding those of its offsets.
    pub(super) fn group_tombstones(&self, group_id: &str, records: &mut Vec<GroupRecord<'static>>) {
        match self.groups.get(group_id) {
            Some(Group::Classic(_)) => records.push(group_metadata_tombstone(group_id)),
            Some(Group::Consumer(group)) => group.tombstones(group_id, records),
            Some(Group::Share(_)) => self.share_group_tombstones(group_id, records),
            Some(Group::Streams(group)) => group.tombstones(group_id, records),
            None => {}
        }
    }
}

impl Coordinator for GroupCoordinator {
    const TOPIC: &'static str = GROUP_METADATA_TOPIC;
    type Record<'a> = GroupRecord<'a>;
    type Reply = GroupReply;
    type Message = Infallible;

    fn replay(&mut self, record: &GroupRecord<'_>) {
        match record {
            GroupRecord::OffsetCommit(key, value) => self.replay_offset_commit(key, value.as_ref()),
            GroupRecord::GroupMetadata(key, Some(value)) => {
                let group = match self.groups.remove(&key.group) {
                    Some((group_id, Group::Classic(group))) => (group_id, group),
                    // A group of another type was converted to a classic group.
                    Some((group_id, _)) => (group_id.clone(), Box::new(ClassicGroup::new(group_id))),
                    None => {
                        let group_id: Rc<str> = (&*key.group).into();
                        (group_id.clone(), Box::new(ClassicGroup::new(group_id)))
                    }
                };
                let (group_id, mut group) = group;
                let changed = group.replay(value);
                self.groups.insert(group_id.clone(), Group::Classic(group));
                if self.is_loaded {
                    let _ = self.classic_operation(&group_id, |operation, _| {
                        changed.left.iter().for_each(|member_id| operation.cancel_session(member_id));
                        changed.joined.iter().for_each(|member_id| operation.restart_session(member_id));
                    });
                }
            }
            GroupRecord::GroupMetadata(key, None) => {
                if let Some(Group::Classic(_)) = self.groups.get(&*key.group) {
                    self.remove_classic_group(&key.group);
                }
            }
            GroupRecord::Unknown { .. } => {}
            GroupRecord::ConsumerGroupMetadata(..)
            | GroupRecord::ConsumerGroupPartitionMetadata(..)
            | GroupRecord::ConsumerGroupMemberMetadata(..)
            | GroupRecord::ConsumerGroupTargetAssignmentMetadata(..)
            | GroupRecord::ConsumerGroupTargetAssignmentMember(..)
            | GroupRecord::ConsumerGroupCurrentMemberAssignment(..)
            | GroupRecord::ConsumerGroupRegularExpression(..) => self.replay_consumer_group(record),
            GroupRecord::ShareGroupMetadata(..)
            | GroupRecord::ShareGroupMemberMetadata(..)
            | GroupRecord::ShareGroupCurrentMemberAssignment(..) => self.replay_share_group(record),
            GroupRecord::ShareSnapshot(key, value) => self.share_states.replay_snapshot(key, value.as_ref()),
            GroupRecord::ShareUpdate(key, value) => self.share_states.replay_update(key, value.as_ref()),
            GroupRecord::StreamsGroupMetadata(..)
            | GroupRecord::StreamsGroupMemberMetadata(..)
            | GroupRecord::StreamsGroupTargetAssignmentMetadata(..)
            | GroupRecord::StreamsGroupTargetAssignmentMember(..)
            | GroupRecord::StreamsGroupCurrentMemberAssignment(..)
            | GroupRecord::StreamsGroupTopology(..) => self.replay_streams_group(record),
        }
        self.account_memory();
    }

    fn replay_in_transaction(&mut self, record: &GroupRecord<'_>, producer_id: i64) {
        self.replay_pending_offset(record, producer_id);
        self.account_memory();
    }

    fn replay_marker(&mut self, producer_id: i64, is_commit: bool) {
        self.complete_pending_offsets(producer_id, is_commit);
        self.account_memory();
    }

    fn on_loaded(&mut self, now: Now) -> Output {
        self.advance_clock(now);
        self.is_loaded = true;
        let mut output = Output::default();
        for group_id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.remove_group_if_unused(&group_id);
            self.start_share_sessions(&group_id);
            self.start_streams_timers(&group_id);
            if let Some(Group::Classic(group)) = self.groups.get(&group_id) {
                let member_ids: Vec<Rc<str>> =
                    group.members().map(|member| member.member_id.clone()).collect();
                let max_size = usize::try_from(self.config.group_max_size).unwrap_or(0);
                output.extend(self.classic_operation(&group_id, |operation, _| {
                    member_ids.iter().for_each(|member_id| operation.restart_session(member_id));
                    if member_ids.len() > max_size {
                        operation.prepare_rebalance("group exceeds group.max.size");
                    } else if !member_ids.is_empty() && operation.group.leader_id().is_none() {
                        operation.prepare_rebalance("group was downgraded to a classic group");
                    }
                }));
            }
        }
        output.extend(self.on_consumer_groups_loaded());
        self.schedule_topic_id_scan();
        self.timers
            .schedule(Timer::OffsetExpiry, now.monotonic + self.config.offsets_retention_check_interval_ms);
        output
    }

    fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        self.timers.next_ms()
    }

    fn tick(&mut self, now: Now) -> Output {
        self.advance_clock(now);
        handle_due_timers(self, now.monotonic, |this| &mut this.timers, Self::on_timer)
    }

    /// Fails the output's replies, and rolls back transient state so that the affected groups can make
    /// progress.
    fn on_append_rejected(&mut self, output: Output, code: ErrorCode, now: Now) -> Output {
        self.advance_clock(now);
        self.on_streams_append_rejected(&output);
        let replies =
            output.replies.into_iter().map(|(token, reply)| (token, reply.into_error(code))).collect();
        let mut failure_output = Output { replies, ..Output::default() };
        for record in &output.records {
            if let GroupRecord::GroupMetadata(key, Some(_)) = record {
                failure_output.extend(self.classic_operation(&key.group, |operation, _| {
                    operation.group.cancel_replacement();
                    if operation.group.state() == ClassicGroupState::CompletingRebalance {
                        operation.fail_waiting_syncs(code);
                        operation.prepare_rebalance("failed to store the assignment");
                    }
                }));
            }
            failure_output.extend(self.restore_replaced_group(record, code));
            self.on_share_append_rejected(record);
        }
        for timer in [Timer::OffsetExpiry, Timer::DeletedTopics, Timer::TopicIds] {
            if self.timers.deadline_ms(&timer).is_some_and(|due_ms| due_ms <= now.monotonic) {
                self.timers.schedule(timer, now.monotonic + CLEANUP_RETRY_BACKOFF_MS);
            }
        }
        self.on_consumer_append_rejected(&output.records);
        failure_output
    }
}

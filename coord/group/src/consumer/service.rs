//! The coordinator's entry points for consumer groups: ConsumerGroupHeartbeat, ConsumerGroupDescribe, replay,
//! timers and failed appends.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coord_base::config::group::GroupOverrides;
use coord_base::coordinator::CoordinatorRecord;
use protocol::ErrorCode;
use protocol::messages::consumer_group_describe::DescribedGroup;
use protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tracing::info;

use super::draft::{Draft, Environment, GroupSize};
use super::error::GroupError;
use super::group::ConsumerGroup;
use super::heartbeat::{self, HeartbeatResult};
use super::member::{LEAVE_GROUP_STATIC_MEMBER_EPOCH, Member, MemberState};
use super::migration;
use super::topics::TopicsView;
use crate::api::{GroupReply, Now, Output, RequestContext};
use crate::classic::ClassicGroup;
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::memory::{self, Growth};
use crate::record::GroupRecord;
use crate::timers::Timer;

const LOGGER: &str = "coord::group::consumer::service";

/// State shared by all consumer groups of a coordinator. None of it is persisted. Other group types also use
/// `topics` and `overrides`.
#[derive(Debug, Default)]
pub(crate) struct ConsumerContext {
    topics: Rc<TopicsView>,
    /// The version of the latest view that added topics.
    version_with_new_topics: i64,
    /// The groups whose metadata hash has been checked since topics last changed.
    checked_groups: BTreeSet<Rc<str>>,
    /// Per-group config overrides, by group id.
    overrides: Rc<BTreeMap<String, GroupOverrides>>,
}

impl GroupCoordinator {
    /// Updates the coordinator's view of topics. Must be called before the first request and after each
    /// change.
    pub fn on_metadata_update(&mut self, topics: &Rc<TopicsView>, now: Now) -> Output {
        self.advance_clock(now);
        let context = &mut self.consumer;
        let changed = topics.changed_since(&context.topics);
        if changed.iter().any(|name| context.topics.topic(name).is_none()) {
            context.version_with_new_topics = topics.version();
        }
        if !changed.is_empty() {
            // Each group rechecks its metadata hash on its next heartbeat. Most are unaffected.
            context.checked_groups.clear();
        }
        context.topics = topics.clone();
        Output::default()
    }

    /// The latest view of the cluster's topics.
    pub fn topics(&self) -> &Rc<TopicsView> {
        &self.consumer.topics
    }

    /// Replaces all per-group config overrides, which are keyed by group id.
    pub fn set_group_overrides(&mut self, overrides: Rc<BTreeMap<String, GroupOverrides>>) {
        self.consumer.overrides = overrides;
    }

    /// Replaces the defaults and ranges of the bounded group configs, which dynamic broker configs can
    /// change.
    pub fn set_group_defaults(&mut self, defaults: &[coord_base::config::group::bounded::BoundedConfig]) {
        if self.config.bounded != defaults {
            Rc::make_mut(&mut self.config).bounded.copy_from_slice(defaults);
        }
    }

    /// Handles ConsumerGroupHeartbeat, versions 0-1.
    pub fn consumer_group_heartbeat(
        &mut self,
        context: &RequestContext<'_>,
        request: &ConsumerGroupHeartbeatRequest<'_>,
    ) -> Output {
        self.begin_request(context);
        let result = match heartbeat::validate(&self.environment(), context.api_version, request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch < 0 => self.handle_consumer_leave(request),
            Ok(()) => self.handle_consumer_heartbeat(context, request),
        };
        let (mut output, reply) = result.unwrap_or_else(|error| {
            let reply = ConsumerGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message.into()),
                ..ConsumerGroupHeartbeatResponse::default()
            };
            (Output::default(), reply)
        });
        output.replies.push((context.token, GroupReply::ConsumerGroupHeartbeat(reply)));
        output
    }

    /// Handles ConsumerGroupDescribe, versions 0-1. Returns one entry per group id.
    pub fn consumer_group_describe(&self, group_ids: &[Cow<'_, str>]) -> Vec<DescribedGroup<'static>> {
        let not_found = |group_id: &str, message: String| DescribedGroup {
            group_id: group_id.to_owned().into(),
            error_code: ErrorCode::GROUP_ID_NOT_FOUND.code(),
            error_message: Some(message.into()),
            ..DescribedGroup::default()
        };
        let describe = |group_id: &Cow<'_, str>| match self.groups.get(group_id.as_ref()) {
            Some(Group::Consumer(group)) => group.describe(&self.environment(), group_id),
            Some(_) => not_found(group_id, format!("Group {group_id} is not a consumer group.")),
            None => not_found(group_id, format!("Group {group_id} not found.")),
        };
        group_ids.iter().map(describe).collect()
    }

    /// The inputs of a decision, without authorization restrictions.
    pub(super) fn environment(&self) -> Environment<'_> {
        Environment {
            config: &self.config,
            topics: &self.consumer.topics,
            version_with_new_topics: self.consumer.version_with_new_topics,
            now: self.now.wall,
            rights: None,
        }
    }

    pub(super) fn consumer_group(&self, group_id: &str) -> Result<&ConsumerGroup, GroupError> {
        let message = match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => return Ok(group),
            Some(_) => format!("Group {group_id} is not a consumer group."),
            None => format!("Consumer group {group_id} not found."),
        };
        Err(GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message))
    }

    /// Whether topics may have changed since the group's metadata hash was last checked.
    pub(super) fn needs_topic_check(&self, group_id: &str) -> bool {
        !self.consumer.checked_groups.contains(group_id)
    }

    pub(super) fn mark_topics_checked(&mut self, group_id: &str) {
        if self.needs_topic_check(group_id) {
            self.consumer.checked_groups.insert(group_id.into());
        }
    }

    /// Handles a heartbeat from a joining or existing member.
    fn handle_consumer_heartbeat(
        &mut self,
        context: &RequestContext<'_>,
        request: &ConsumerGroupHeartbeatRequest<'_>,
    ) -> Result<(Output, ConsumerGroupHeartbeatResponse<'static>), GroupError> {
        let group_id = request.group_id.as_ref();
        let subscription_bytes = memory::subscription_bytes(request.subscribed_topic_names.iter().flatten());
        if !self.admits_subscription(group_id, subscription_bytes) {
            return Err(GroupError::out_of_memory());
        }
        let member_id: Rc<str> = match request.member_id.as_ref() {
            "" => self.ids.uuid().hyphenated().to_string().into(),
            id => id.into(),
        };
        let check_topics = self.needs_topic_check(group_id);
        let env = Environment { rights: context.rights, ..self.environment() };
        let (mut records, group) = self.group_for_heartbeat(&env, group_id, request.member_epoch == 0)?;
        let is_upgrade = !records.is_empty() && !group.is_empty();
        let mut migrated_sessions = Vec::new();
        if is_upgrade {
            migrated_sessions.extend(
                group.members.iter().filter_map(|(id, member)| {
                    Some((id.clone(), member.classic.as_ref()?.session_timeout_ms))
                }),
            );
        }
        let draft = Draft::new(&env, group_id, group);
        let client = (context.client_id, context.client_host);
        let delay_ms = self.assignment_delay_ms(group_id).filter(|_| !is_upgrade);
        let heartbeat = heartbeat::decide(draft, &member_id, client, request, check_topics, delay_ms)?;
        self.check_memory(group_id, heartbeat.size)?;
        self.cancel_replaced_member_timers(group_id, request.instance_id.as_deref(), &member_id);

        let overrides = self.group_overrides(group_id);
        let reply = heartbeat::response(
            &member_id,
            request,
            &heartbeat,
            overrides.heartbeat_interval_ms(&self.config),
        );
        let mut output = Output::default();
        if is_upgrade {
            // Members that are waiting for the classic rebalance must rejoin, now as members of the consumer
            // group.
            output.extend(self.classic_operation(group_id, |operation, _| {
                operation.fail_waiting_joins(ErrorCode::REBALANCE_IN_PROGRESS);
                operation.fail_waiting_syncs(ErrorCode::REBALANCE_IN_PROGRESS);
            }));
            for (id, timeout_ms) in migrated_sessions {
                self.schedule_consumer_timer(Timer::ConsumerSession(group_id.into(), id), timeout_ms);
            }
        }
        self.mark_topics_checked(group_id);
        if heartbeat.has_new_target {
            self.start_assignment_interval(group_id, "consumer.assignment.interval.ms");
        }
        self.schedule_after_heartbeat(group_id, &member_id, &heartbeat);
        records.extend(heartbeat.records);
        output.records.append(&mut records);
        Ok((output, reply))
    }

    /// Rejects a decision that makes the group larger than the memory limits allow.
    pub(super) fn check_memory(&self, group_id: &str, after: Option<GroupSize>) -> Result<(), GroupError> {
        let Some(after) = after else { return Ok(()) };
        let group = self.groups.get(group_id);
        let bytes = after.member_bytes.saturating_sub(group.map_or(0, |group| group.member_bytes(group_id)));
        let growth = match group {
            Some(Group::Consumer(group)) if after.members <= group.members.len() => Growth::Existing(bytes),
            _ => Growth::New(bytes),
        };
        if self.admits_members(group_id, growth) { Ok(()) } else { Err(GroupError::out_of_memory()) }
    }

    /// If `member_id` is about to take over another member's instance id, cancels that member's timers.
    pub(super) fn cancel_replaced_member_timers(
        &mut self,
        group_id: &str,
        instance_id: Option<&str>,
        member_id: &str,
    ) {
        let Some((Group::Consumer(group), instance_id)) = self.groups.get(group_id).zip(instance_id) else {
            return;
        };
        let owner = group.static_members.get(instance_id).filter(|owner| ***owner != *member_id).cloned();
        if let Some(replaced) = owner {
            self.cancel_consumer_timers(&group_id.into(), &replaced);
        }
    }

    /// Returns the conversion records, if any, and the group that a heartbeat applies to. A join creates a
    /// missing group or converts a classic one.
    fn group_for_heartbeat<'a>(
        &'a self,
        env: &Environment<'_>,
        group_id: &str,
        is_joining: bool,
    ) -> Result<(Vec<GroupRecord<'static>>, Cow<'a, ConsumerGroup>), GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => Ok((Vec::new(), Cow::Borrowed(group))),
            None if is_joining => Ok((Vec::new(), Cow::Owned(ConsumerGroup::default()))),
            Some(Group::Classic(classic)) if is_joining && can_be_replaced(classic) => {
                let tombstone = crate::classic::record::group_metadata_tombstone(group_id);
                let records = if classic.is_simple() { Vec::new() } else { vec![tombstone] };
                Ok((records, Cow::Owned(ConsumerGroup::default())))
            }
            Some(Group::Classic(classic)) if is_joining => {
                let (records, group) = migration::upgrade(env, group_id, classic)?;
                Ok((records, Cow::Owned(group)))
            }
            _ => self.consumer_group(group_id).map(|group| (Vec::new(), Cow::Borrowed(group))),
        }
    }

    fn schedule_after_heartbeat(&mut self, group_id: &str, member_id: &Rc<str>, heartbeat: &HeartbeatResult) {
        let group_id: Rc<str> = group_id.into();
        let session_timeout_ms = self.group_overrides(&group_id).session_timeout_ms(&self.config);
        self.schedule_consumer_timer(
            Timer::ConsumerSession(group_id.clone(), member_id.clone()),
            session_timeout_ms,
        );
        let timer = Timer::ConsumerRebalance(group_id, member_id.clone());
        if heartbeat.current.state != MemberState::UnrevokedPartitions {
            self.timers.cancel(&timer);
        } else if heartbeat.current_assignment_changed {
            self.schedule_consumer_timer(timer, heartbeat.rebalance_timeout_ms);
        }
    }

    pub(super) fn schedule_consumer_timer(&mut self, timer: Timer, delay_ms: i32) {
        self.timers.schedule(timer, self.now.monotonic + i64::from(delay_ms.max(0)));
    }

    pub(crate) fn group_overrides(&self, group_id: &str) -> GroupOverrides {
        self.consumer.overrides.get(group_id).cloned().unwrap_or_default()
    }

    /// Handles a heartbeat with which a member leaves, permanently or, if it is static, temporarily.
    fn handle_consumer_leave(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest<'_>,
    ) -> Result<(Output, ConsumerGroupHeartbeatResponse<'static>), GroupError> {
        let group_id = request.group_id.as_ref();
        let group = self.consumer_group(group_id)?;
        let member_id = group.leaving_member(group_id, &request.member_id, request.instance_id.as_deref())?;
        if request.instance_id.is_some() && member_id.as_ref() != request.member_id {
            return Err(GroupError::unknown_member(group_id, &request.member_id));
        }
        let output = if request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            info!(target: LOGGER, group = group_id, member = %member_id, "static member left temporarily");
            let env = self.environment();
            let mut draft = Draft::new(&env, group_id, Cow::Borrowed(group));
            draft.leave_temporarily(&member_id);
            Output { records: draft.into_records(), ..Output::default() }
        } else {
            info!(target: LOGGER, group = group_id, member = %member_id, "member left the consumer group");
            self.remove_consumer_members(group_id, &[member_id])
        };
        let reply = ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id.to_string().into()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        };
        Ok((output, reply))
    }

    /// Removes members. Downgrades the group if they include its last consumer protocol member, classic
    /// members remain, and the config allows it.
    pub(super) fn remove_consumer_members(&mut self, group_id: &str, member_ids: &[Rc<str>]) -> Output {
        let Ok(group) = self.consumer_group(group_id) else { return Output::default() };
        if member_ids.is_empty() {
            return Output::default();
        }
        let env = self.environment();
        let is_downgrade = migration::should_downgrade(&env, group, member_ids, false);
        let mut draft = Draft::new(&env, group_id, Cow::Borrowed(group));
        match is_downgrade {
            true => migration::downgrade(&mut draft, member_ids, true),
            false => draft.remove_members(member_ids),
        }
        let records = draft.into_records();
        let group_id: Rc<str> = group_id.into();
        for member_id in member_ids {
            self.cancel_consumer_timers(&group_id, member_id);
        }
        if is_downgrade {
            self.schedule_consumer_timer(Timer::ConsumerDowngraded(group_id), 0);
        }
        Output { records, ..Output::default() }
    }

    fn cancel_consumer_timers(&mut self, group_id: &Rc<str>, member_id: &Rc<str>) {
        for timer in
            [Timer::ConsumerSession, Timer::ConsumerRebalance, Timer::ConsumerJoin, Timer::ConsumerSync]
        {
            self.timers.cancel(&timer(group_id.clone(), member_id.clone()));
        }
    }

    /// Applies a consumer group record. If the id belongs to a classic group that is not simple, or that is
    /// replacing another group, the record is ignored, except that the group tombstone clears
    /// [`ClassicGroup::replaces`](crate::classic::ClassicGroup).
    pub(crate) fn replay_consumer_group(&mut self, record: &GroupRecord<'_>) {
        let Some(group_id) = group_id(record) else { return };
        if let Some(Group::Classic(classic)) = self.groups.get(group_id) {
            // A simple group, which only holds offsets, is replaced.
            if !classic.is_simple() || classic.replaces.is_some() || record.is_tombstone() {
                if matches!(record, GroupRecord::ConsumerGroupMetadata(_, None)) {
                    let _ = self.classic_operation(group_id, |operation, _| operation.group.replaces = None);
                }
                return;
            }
            self.remove_classic_group(group_id);
        }
        if matches!(self.groups.get(group_id), Some(Group::Streams(_) | Group::Share(_)))
            && !record.is_tombstone()
        {
            // Compaction has removed the old group's tombstone.
            self.groups.remove(group_id);
        }
        let still_exists = self.groups.update(group_id, |group| match group {
            Group::Consumer(group) => group.replay(record),
            _ => true,
        });
        match still_exists {
            Some(true) => {}
            Some(false) => {
                self.remove_consumer_group(group_id);
                self.ensure_group_for_offsets(group_id);
            }
            None if record.is_tombstone() => {}
            None => {
                let mut group = ConsumerGroup::default();
                group.replay(record);
                self.groups.insert(group_id.into(), Group::Consumer(Box::new(group)));
            }
        }
    }

    fn remove_consumer_group(&mut self, group_id: &str) {
        let Some((group_id, Group::Consumer(group))) = self.groups.remove(group_id) else { return };
        self.consumer.checked_groups.remove(&group_id);
        for member_id in group.members.keys() {
            self.cancel_consumer_timers(&group_id, member_id);
        }
    }

    /// Starts the sessions of the members of all consumer groups after a load.
    pub(crate) fn on_consumer_groups_loaded(&mut self) -> Output {
        for group_id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.start_missing_timers(&group_id);
        }
        Output::default()
    }

    /// Starts any session and rebalance timers that the group's members lack.
    fn start_missing_timers(&mut self, group_id: &Rc<str>) {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        let session_timeout_ms = self.group_overrides(group_id).session_timeout_ms(&self.config);
        let member_timers = |(id, member): (&Rc<str>, &Member)| {
            let classic = member.classic.as_ref().map(|classic| classic.session_timeout_ms);
            let session = Timer::ConsumerSession(group_id.clone(), id.clone());
            let must_revoke = member.current.state == MemberState::UnrevokedPartitions && classic.is_none();
            let rebalance = Timer::ConsumerRebalance(group_id.clone(), id.clone());
            let rebalance = must_revoke.then_some((rebalance, member.rebalance_timeout_ms));
            [Some((session, classic.unwrap_or(session_timeout_ms))), rebalance]
        };
        let timers: Vec<_> = group.members.iter().flat_map(member_timers).flatten().collect();
        for (timer, delay_ms) in timers {
            if self.timers.deadline_ms(&timer).is_none() {
                self.schedule_consumer_timer(timer, delay_ms);
            }
        }
    }

    /// Handles an expired consumer group timer.
    pub(crate) fn on_consumer_timer(&mut self, timer: Timer) -> Output {
        let (group_id, member_id, reason) = match timer {
            Timer::ConsumerDowngraded(group_id) => {
                return self.classic_operation(&group_id, |operation, _| {
                    if operation.group.state() == crate::classic::ClassicGroupState::Stable {
                        operation.prepare_rebalance("group was downgraded to a classic group");
                    }
                });
            }
            Timer::ConsumerSession(group_id, member_id) => (group_id, member_id, "session timed out"),
            Timer::ConsumerJoin(group_id, member_id) => {
                (group_id, member_id, "did not send JoinGroup in time")
            }
            Timer::ConsumerSync(group_id, member_id) => {
                (group_id, member_id, "did not send SyncGroup in time")
            }
            Timer::ConsumerRebalance(group_id, member_id) => {
                let member =
                    self.consumer_group(&group_id).ok().and_then(|group| group.members.get(&member_id));
                if member.is_none_or(|member| member.current.state != MemberState::UnrevokedPartitions) {
                    return Output::default();
                }
                (group_id, member_id, "did not revoke its partitions in time")
            }
            _ => return Output::default(),
        };
        if !self.consumer_group(&group_id).is_ok_and(|group| group.members.contains_key(&member_id)) {
            return Output::default();
        }
        info!(target: LOGGER, group = %group_id, member = %member_id, reason, "removing member from consumer group");
        self.remove_consumer_members(&group_id, &[member_id])
    }

    /// Restores timers and forces a topic check after a failed append. The caller has already failed the
    /// replies.
    pub(crate) fn on_consumer_append_rejected(&mut self, records: &[GroupRecord<'static>]) {
        let groups: BTreeSet<Rc<str>> = records.iter().filter_map(group_id).map(Rc::from).collect();
        for group_id in groups {
            self.consumer.checked_groups.remove(&group_id);
            self.timers.cancel(&Timer::ConsumerDowngraded(group_id.clone()));
            self.start_missing_timers(&group_id);
        }
    }
}

/// Whether a consumer group can replace the classic group without migrating members.
fn can_be_replaced(classic: &ClassicGroup) -> bool {
    classic.is_empty()
}

/// The group id of a consumer group record; `None` for other records.
fn group_id<'a>(record: &'a GroupRecord<'_>) -> Option<&'a str> {
    Some(match record {
        GroupRecord::ConsumerGroupMetadata(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupPartitionMetadata(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupMemberMetadata(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupTargetAssignmentMetadata(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupTargetAssignmentMember(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupCurrentMemberAssignment(key, _) => &key.group_id,
        GroupRecord::ConsumerGroupRegularExpression(key, _) => &key.group_id,
        _ => return None,
    })
}

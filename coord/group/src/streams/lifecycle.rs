//! Replay, timeouts and failed appends of streams groups.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use coord_base::coordinator::CoordinatorRecord;
use protocol::ErrorCode;
use tracing::info;

use super::draft::Draft;
use super::group::StreamsGroup;
use super::member::{Member, MemberState};
use super::records::group_id_of;
use crate::api::{GroupReply, Output};
use crate::consumer::error::GroupError;
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::record::GroupRecord;
use crate::timers::Timer;

const LOGGER: &str = "coord::group::streams::lifecycle";

/// The minimum delay before retrying a member removal that could not be appended.
const REMOVAL_BACKOFF_MS: i32 = 1_000;

impl GroupCoordinator {
    pub(super) fn streams_group(&self, group_id: &str) -> Result<&StreamsGroup, GroupError> {
        let message = match self.groups.get(group_id) {
            Some(Group::Streams(group)) => return Ok(group),
            Some(group) => {
                format!("The group is a {} group, not a streams group.", group.group_type().name())
            }
            None => "The group does not exist.".to_owned(),
        };
        Err(GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message))
    }

    /// Applies a record of a streams group. A record with a value replaces a group of another type, because
    /// in a compacted log, offsets can come first and create a classic group. A tombstone never removes a
    /// group of another type.
    pub(crate) fn replay_streams_group(&mut self, record: &GroupRecord<'_>) {
        let Some(group_id) = group_id_of(record) else { return };
        let exists = matches!(self.groups.get(group_id), Some(Group::Streams(_)));
        match record {
            GroupRecord::StreamsGroupMetadata(_, None) => {
                self.streams.remove(group_id);
                let _ = self.classic_operation(group_id, |operation, _| operation.group.replaces = None);
                if exists {
                    self.groups.remove(group_id);
                }
                self.ensure_group_for_offsets(group_id);
            }
            GroupRecord::StreamsGroupMemberMetadata(key, None) => {
                self.clear_streams_member_state(group_id, &key.member_id)
            }
            _ if !exists && !record.is_tombstone() => {
                self.remove_classic_group(group_id);
                self.groups.insert(group_id.into(), Group::Streams(Box::default()));
            }
            _ => {}
        }
        self.groups.update(group_id, |group| {
            if let Group::Streams(group) = group {
                group.replay(record);
            }
        });
    }

    fn clear_streams_member_state(&mut self, group_id: &str, member_id: &str) {
        self.streams.set_offsets(group_id, member_id, None);
        for timer in [Timer::StreamsSession, Timer::StreamsRebalance] {
            self.timers.cancel(&timer(group_id.into(), member_id.into()));
        }
    }

    fn streams_session_timeout_ms(&self, group_id: &str) -> i32 {
        self.group_overrides(group_id).bounded_value("streams.session.timeout.ms", &self.config)
    }

    /// Extends the session after a heartbeat. The rebalance timeout runs from the heartbeat that began a
    /// revocation.
    pub(super) fn restart_streams_timers(
        &mut self,
        group_id: &str,
        member_id: &str,
        member: &Member,
        current_assignment_changed: bool,
    ) {
        let now = self.now.monotonic;
        let session_deadline = now + i64::from(self.streams_session_timeout_ms(group_id));
        self.timers.schedule(Timer::StreamsSession(group_id.into(), member_id.into()), session_deadline);
        if current_assignment_changed {
            let timer = Timer::StreamsRebalance(group_id.into(), member_id.into());
            match member.current.state {
                MemberState::UnrevokedTasks => {
                    self.timers.schedule(timer, now + i64::from(member.metadata.rebalance_timeout_ms.max(0)))
                }
                MemberState::Stable | MemberState::UnreleasedTasks => self.timers.cancel(&timer),
            }
        }
    }

    /// Starts the timers that the members of a streams group lack, after a load or a failed append.
    pub(crate) fn start_streams_timers(&mut self, group_id: &Rc<str>) {
        let Some(Group::Streams(group)) = self.groups.get(group_id) else { return };
        let session_timeout_ms = self.streams_session_timeout_ms(group_id);
        let mut start = |timer, timeout_ms: i32| {
            if self.timers.deadline_ms(&timer).is_none() {
                self.timers.schedule(timer, self.now.monotonic + i64::from(timeout_ms));
            }
        };
        for (member_id, member) in &group.members {
            start(Timer::StreamsSession(group_id.clone(), member_id.clone()), session_timeout_ms);
            if member.current.state == MemberState::UnrevokedTasks {
                let timeout_ms = member.metadata.rebalance_timeout_ms.max(REMOVAL_BACKOFF_MS);
                start(Timer::StreamsRebalance(group_id.clone(), member_id.clone()), timeout_ms);
            }
        }
    }

    pub(crate) fn on_streams_session_timeout(&self, group_id: &str, member_id: &str) -> Output {
        self.fence_streams_member(group_id, member_id, "session timed out", |_| true)
    }

    pub(crate) fn on_streams_rebalance_timeout(&self, group_id: &str, member_id: &str) -> Output {
        let is_revoking = |member: &Member| member.current.state == MemberState::UnrevokedTasks;
        self.fence_streams_member(group_id, member_id, "did not revoke its tasks in time", is_revoking)
    }

    fn fence_streams_member(
        &self,
        group_id: &str,
        member_id: &str,
        reason: &str,
        should_fence: fn(&Member) -> bool,
    ) -> Output {
        let group = self
            .streams_group(group_id)
            .ok()
            .filter(|group| group.members.get(member_id).is_some_and(should_fence));
        let Some(group) = group else { return Output::default() };
        info!(target: LOGGER, group = group_id, member = member_id, reason, "removing member from streams group");
        let mut draft = Draft::new(group_id, Cow::Borrowed(group));
        draft.remove_member(member_id, self.now.wall);
        Output { records: draft.records, ..Output::default() }
    }

    /// After a failed append, drops the timers and task offsets of members that were not stored and the
    /// transient state of empty or missing groups, and starts the missing timers of the remaining members.
    /// An error response creates no internal topics, so an attempt that the output began is cancelled.
    pub(crate) fn on_streams_append_rejected(&mut self, output: &Output) {
        let began_topic_creation = output.replies.iter().any(
            |(_, reply)| matches!(reply, GroupReply::StreamsGroupHeartbeat(_, topics) if !topics.is_empty()),
        );
        for record in &output.records {
            if let GroupRecord::StreamsGroupMemberMetadata(key, Some(_)) = record
                && !self
                    .streams_group(&key.group_id)
                    .is_ok_and(|group| group.members.contains_key(&*key.member_id))
            {
                self.clear_streams_member_state(&key.group_id, &key.member_id);
            }
        }
        for group_id in output.records.iter().filter_map(group_id_of).collect::<BTreeSet<_>>() {
            if self.streams_group(group_id).is_ok_and(|group| !group.is_empty()) {
                self.start_streams_timers(&group_id.into());
                if began_topic_creation {
                    self.streams.get_or_insert(group_id).next_creation_at = None;
                }
            } else {
                self.streams.remove(group_id);
            }
        }
        self.account_memory();
    }
}

//! The SyncGroup handler, which stores and distributes the leader's assignment.

use std::collections::HashMap;

use protocol::ErrorCode;
use protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use tracing::{info, warn};

use super::member::Waiter;
use super::operation::{ClassicOperation, owned};
use super::state::ClassicGroupState;
use crate::api::{GroupReply, Output, RequestContext};
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::timers::Timer;

const LOGGER: &str = "coord::group::classic::sync";

impl GroupCoordinator {
    /// Handles SyncGroup, versions 0-5.
    pub fn sync_group(&mut self, context: &RequestContext<'_>, request: &SyncGroupRequest<'_>) -> Output {
        self.begin_request(context);
        let waiter = Waiter { token: context.token, api_version: context.api_version };
        match self.groups.get(&*request.group_id) {
            _ if request.group_id.is_empty() => sync_error(waiter, ErrorCode::INVALID_GROUP_ID),
            Some(Group::Classic(group)) if !self.admits_assignments(group, request) => {
                sync_error(waiter, ErrorCode::GROUP_MAX_SIZE_REACHED)
            }
            Some(Group::Classic(group)) if !group.is_empty() => {
                let group_id = group.group_id.clone();
                self.classic_operation(&group_id, |operation, _| operation.sync(waiter, request))
            }
            Some(Group::Consumer(group)) if !group.is_empty() => self.sync_consumer_group(context, request),
            _ => sync_error(waiter, ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }
}

fn sync_error(waiter: Waiter, code: ErrorCode) -> Output {
    let reply = SyncGroupResponse { error_code: code.code(), ..SyncGroupResponse::default() };
    Output::reply(waiter.token, GroupReply::SyncGroup(reply))
}

impl ClassicOperation<'_> {
    fn sync(&mut self, waiter: Waiter, request: &SyncGroupRequest<'_>) {
        if let Err(code) = self.validate_sync(request) {
            return self.fail_sync(waiter, code);
        }
        let member_id = &*request.member_id;
        match self.group.state {
            ClassicGroupState::PreparingRebalance => {
                self.fail_sync(waiter, ErrorCode::REBALANCE_IN_PROGRESS);
            }
            ClassicGroupState::CompletingRebalance => {
                let member = self.group.members.get_mut(member_id).expect("validate_sync found the member");
                if let Some(previous) = member.awaiting_sync.replace(waiter) {
                    // The client has abandoned its earlier request.
                    self.fail_sync(previous, ErrorCode::REBALANCE_IN_PROGRESS);
                }
                self.mark_synced(member_id);
                if self.group.is_leader(member_id) {
                    self.record_assignment(request);
                }
            }
            ClassicGroupState::Stable => {
                self.mark_synced(member_id);
                self.reply_with_assignment(waiter, &self.group.members[member_id].assignment.clone());
            }
            ClassicGroupState::Empty | ClassicGroupState::Dead => {
                self.fail_sync(waiter, ErrorCode::UNKNOWN_MEMBER_ID);
            }
        }
    }

    fn validate_sync(&self, request: &SyncGroupRequest<'_>) -> Result<(), ErrorCode> {
        let group = &*self.group;
        group.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != group.generation_id {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        let differs = |requested: Option<&str>, actual: Option<&str>| {
            requested.is_some() && actual.is_some() && requested != actual
        };
        if differs(request.protocol_type.as_deref(), group.protocol_type.as_deref())
            || differs(request.protocol_name.as_deref(), group.protocol_name.as_deref())
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        Ok(())
    }

    /// Emits the record of the leader's assignment and responds to all pending SyncGroup requests. The group
    /// becomes stable when the record is replayed.
    fn record_assignment(&mut self, request: &SyncGroupRequest<'_>) {
        let entries = request.assignments.iter();
        let assignments: HashMap<&str, &[u8]> =
            entries.map(|assignment| (&*assignment.member_id, &*assignment.assignment)).collect();
        let group = &*self.group;
        let unassigned_count = group.members.keys().filter(|id| !assignments.contains_key(&***id)).count();
        if unassigned_count > 0 {
            warn!(target: LOGGER, group = %group.group_id, members = unassigned_count, "group leader provided no assignment for some members");
        }
        info!(target: LOGGER,
            group = %group.group_id,
            generation = group.generation_id,
            members = group.members.len(),
            "received assignment from group leader"
        );
        let assignment_of =
            |member_id: &str| assignments.get(member_id).copied().unwrap_or_default().to_vec();
        let record =
            group.metadata_record(self.now.wall, None, |member| assignment_of(&member.member_id).into());
        self.output.records.push(record);
        for member_id in self.group.members.keys().cloned().collect::<Vec<_>>() {
            let member = self.group.members.get_mut(&member_id).expect("no member is removed in this loop");
            if let Some(waiter) = member.awaiting_sync.take() {
                self.reply_with_assignment(waiter, &assignment_of(&member_id));
                self.restart_session(&member_id);
            }
        }
    }

    fn reply_with_assignment(&mut self, waiter: Waiter, assignment: &[u8]) {
        let reply = SyncGroupResponse {
            protocol_type: self.group.protocol_type.as_deref().map(owned),
            protocol_name: self.group.protocol_name.as_deref().map(owned),
            assignment: assignment.to_vec().into(),
            ..SyncGroupResponse::default()
        };
        self.output.replies.push((waiter.token, GroupReply::SyncGroup(reply)));
    }

    pub(super) fn fail_sync(&mut self, waiter: Waiter, code: ErrorCode) {
        self.output.replies.extend(sync_error(waiter, code).replies);
    }

    fn mark_synced(&mut self, member_id: &str) {
        self.group.pending_sync_members.remove(member_id);
        if self.group.pending_sync_members.is_empty() {
            self.timers.cancel(&Timer::ClassicSync(self.group.group_id.clone()));
        }
    }
}

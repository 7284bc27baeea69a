//! ShareGroupHeartbeat, and the sessions of members.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use tracing::info;

use super::assignor::assign;
use super::group::{self, Member, ShareGroup, Target, assignment_record, group_record, subscription_record};
use crate::consumer::error::GroupError;
use crate::consumer::partitions::Partitions;
use crate::memory::{self, Growth};
use crate::timers::Timer;
use crate::{Group, GroupCoordinator, GroupRecord, GroupReply, Output, RequestContext};

const LOGGER: &str = "coord::group::share::heartbeat";

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

type Decision = (Vec<GroupRecord<'static>>, ShareGroupHeartbeatResponse<'static>);

fn validate(request: &ShareGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    let message = match request.member_epoch {
        _ if request.member_id.trim().is_empty() => "MemberId can't be empty.",
        _ if request.group_id.trim().is_empty() => "GroupId can't be empty.",
        _ if request.rack_id.as_deref().is_some_and(|rack| rack.trim().is_empty()) => {
            "RackId can't be empty."
        }
        JOIN_EPOCH if request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) => {
            "SubscribedTopicNames must be set in first request."
        }
        epoch if epoch < LEAVE_EPOCH => "MemberEpoch is invalid.",
        _ => return Ok(()),
    };
    Err(GroupError::new(ErrorCode::INVALID_REQUEST, message))
}

impl GroupCoordinator {
    /// Handles ShareGroupHeartbeat, version 1.
    pub fn share_group_heartbeat(
        &mut self,
        context: &RequestContext<'_>,
        request: &ShareGroupHeartbeatRequest<'_>,
    ) -> Output {
        self.begin_request(context);
        let decision = validate(request).and_then(|()| self.check_share_member(request)).and_then(|()| {
            match request.member_epoch {
                LEAVE_EPOCH => Ok((
                    self.remove_share_member(&request.group_id, &request.member_id, "left").records,
                    ShareGroupHeartbeatResponse { member_epoch: LEAVE_EPOCH, ..Default::default() },
                )),
                _ => self.update_share_member(context, request),
            }
        });
        let (records, response) = match decision {
            Ok((records, response)) => (
                records,
                ShareGroupHeartbeatResponse {
                    member_id: Some(request.member_id.to_string().into()),
                    ..response
                },
            ),
            Err(GroupError { code, message }) => (
                Vec::new(),
                ShareGroupHeartbeatResponse {
                    error_code: code.code(),
                    error_message: Some(message.into()),
                    ..Default::default()
                },
            ),
        };
        Output { records, ..Output::reply(context.token, GroupReply::ShareGroupHeartbeat(response)) }
    }

    fn check_share_member(&self, request: &ShareGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
        let (group_id, member_id, epoch) = (&*request.group_id, &*request.member_id, request.member_epoch);
        if !self.admits_subscription(
            group_id,
            memory::subscription_bytes(request.subscribed_topic_names.iter().flatten()),
        ) {
            return Err(GroupError::out_of_memory());
        }
        if epoch == JOIN_EPOCH && self.find_share_group(group_id)?.is_none() {
            return Ok(());
        }
        let (group, max_size) = (self.share_group(group_id)?, self.config.group_share_max_size);
        match group.members.get(member_id) {
            None if epoch != JOIN_EPOCH => Err(GroupError::unknown_member(group_id, member_id)),
            None if group.members.len() >= max_size as usize => Err(GroupError::new(
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                format!("The share group has reached group.share.max.size, {max_size} members."),
            )),
            Some(member)
                if ![JOIN_EPOCH, LEAVE_EPOCH, member.epoch, member.previous_epoch].contains(&epoch) =>
            {
                Err(GroupError::new(
                    ErrorCode::FENCED_MEMBER_EPOCH,
                    format!("The member has epoch {}, not {epoch}, and must rejoin.", member.epoch),
                ))
            }
            _ => Ok(()),
        }
    }

    fn update_share_member(
        &mut self,
        context: &RequestContext<'_>,
        request: &ShareGroupHeartbeatRequest<'_>,
    ) -> Result<Decision, GroupError> {
        let (group_id, member_id, new_group) =
            (&*request.group_id, &*request.member_id, ShareGroup::default());
        let group = self.find_share_group(group_id)?.unwrap_or(&new_group);
        let before = group.members.get(member_id);
        let mut member = before.cloned().unwrap_or_default();
        let subscription = &mut member.subscription;
        (subscription.client_id, subscription.client_host) =
            (context.client_id.into(), context.client_host.into());
        if let Some(rack_id) = &request.rack_id {
            subscription.rack_id = Some(rack_id.to_string());
        }
        if let Some(names) = &request.subscribed_topic_names {
            subscription.topics = Rc::new(names.iter().map(|name| name.to_string()).collect());
        }
        let mut records = Vec::new();
        if before.is_none_or(|before| before.subscription != member.subscription) {
            records.push(subscription_record(group_id, member_id, Some(&member.subscription)));
        }

        let (target, heartbeat_interval_ms) =
            self.update_share_target_assignment(group_id, group, (member_id, &member), &mut records);
        let is_subscribed = |topic_id| {
            self.topics().name(topic_id).is_some_and(|name| member.subscription.topics.contains(&**name))
        };
        let assigned = target.members.get(member_id).map_or_else(Partitions::default, |member_target| {
            member_target.filter(|partition| is_subscribed(partition.topic_id))
        });
        if (target.epoch, &assigned) != (member.epoch, &member.assigned) {
            // The member still has the request's epoch if this response is lost.
            member = Member { previous_epoch: request.member_epoch, epoch: target.epoch, assigned, ..member };
            records.push(assignment_record(group_id, member_id, Some(&member)));
        }
        let bytes = member.bytes(group_id, member_id);
        let growth = before.map_or(Growth::New(bytes), |before| {
            Growth::Existing(bytes.saturating_sub(before.bytes(group_id, member_id)))
        });
        if !records.is_empty() && !self.admits_members(group_id, growth) {
            return Err(GroupError::out_of_memory());
        }

        let is_unchanged = request.subscribed_topic_names.is_none()
            && before.is_some_and(|before| {
                (before.epoch, &before.assigned) == (request.member_epoch, &member.assigned)
            });
        let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
        let assignment = (!is_unchanged).then(|| Assignment {
            topic_partitions: member.assigned.by_topic().into_iter().map(topic).collect(),
            ..Default::default()
        });
        if !self.groups.contains_key(group_id) {
            self.groups.insert(group_id.into(), Group::Share(Box::default()));
        }
        let version = self.topics().version();
        self.update_share_group(group_id, |group| {
            (group.target, group.topics_version) = (Some(target), Some(version))
        });
        self.restart_share_session(group_id.into(), member_id.into());
        Ok((
            records,
            ShareGroupHeartbeatResponse {
                member_epoch: member.epoch,
                heartbeat_interval_ms,
                assignment,
                ..Default::default()
            },
        ))
    }

    /// Bumps the group epoch if the group has no target assignment, the member is new, or its subscription or
    /// the topics have changed. Returns the target assignment and the member's next heartbeat interval in ms.
    fn update_share_target_assignment(
        &self,
        group_id: &str,
        group: &ShareGroup,
        sender: (&str, &Member),
        records: &mut Vec<GroupRecord<'static>>,
    ) -> (Rc<Target>, i32) {
        let members = || {
            group
                .members
                .iter()
                .map(|(id, member)| (&**id, member))
                .chain([sender])
                .collect::<BTreeMap<_, _>>()
        };
        let has_changed = group.target.is_none()
            || group
                .members
                .get(sender.0)
                .is_none_or(|before| before.subscription.topics != sender.1.subscription.topics);
        let mut epoch = group.epoch;
        if has_changed || group.topics_version != Some(self.topics().version()) {
            let hash = self.topics().metadata_hash(
                members()
                    .into_values()
                    .flat_map(|member| member.subscription.topics.iter().map(String::as_str)),
            );
            if has_changed || hash != group.metadata_hash {
                epoch = group.next_epoch();
                records.push(group_record(group_id, Some((epoch, hash))));
            }
        }
        let config_value = |name| self.group_overrides(group_id).bounded_value(name, &self.config);
        let (heartbeat_ms, now) = (config_value("share.heartbeat.interval.ms"), self.now.monotonic);
        if let Some(target) = &group.target {
            let wait_ms = target.computed_at + i64::from(config_value("share.assignment.interval.ms")) - now;
            if target.epoch == epoch {
                return (Rc::clone(target), heartbeat_ms);
            } else if wait_ms > 0 {
                return (Rc::clone(target), heartbeat_ms.min(wait_ms as i32));
            }
        }
        let members = members();
        let previous = |id: &str| group.target.as_ref().and_then(|target| target.members.get(id));
        let inputs: Vec<_> = members
            .iter()
            .map(|(id, member)| (&*member.subscription.topics, previous(id).unwrap_or(&member.assigned)))
            .collect();
        let members = members.keys().map(|id| Rc::from(*id)).zip(assign(&inputs, self.topics())).collect();
        (Rc::new(Target { epoch, computed_at: now, members }), heartbeat_ms)
    }

    pub(crate) fn remove_share_member(&mut self, group_id: &str, member_id: &str, reason: &str) -> Output {
        self.timers.cancel(&Timer::ShareSession(group_id.into(), member_id.into()));
        let Some(group) =
            self.share_group(group_id).ok().filter(|group| group.members.contains_key(member_id))
        else {
            return Output::default();
        };
        info!(target: LOGGER, group = group_id, member = member_id, reason, "removing member from share group");
        let records = vec![
            assignment_record(group_id, member_id, None),
            subscription_record(group_id, member_id, None),
            group_record(group_id, Some((group.next_epoch(), group.metadata_hash))),
        ];
        Output { records, ..Output::default() }
    }

    fn restart_share_session(&mut self, group_id: Rc<str>, member_id: Rc<str>) {
        let timeout_ms =
            self.group_overrides(&group_id).bounded_value("share.session.timeout.ms", &self.config);
        self.timers
            .schedule(Timer::ShareSession(group_id, member_id), self.now.monotonic + i64::from(timeout_ms));
    }

    /// Starts a session timer for each member that has none.
    pub(crate) fn start_share_sessions(&mut self, group_id: &Rc<str>) {
        let Some(Group::Share(group)) = self.groups.get(group_id) else { return };
        for member_id in group.members.keys().cloned().collect::<Vec<_>>() {
            if self.timers.deadline_ms(&Timer::ShareSession(group_id.clone(), member_id.clone())).is_none() {
                self.restart_share_session(group_id.clone(), member_id);
            }
        }
    }

    /// After a failed append, removes a group that was never stored, or else discards the group's target
    /// assignment and starts its missing session timers.
    pub(crate) fn on_share_append_rejected(&mut self, record: &GroupRecord<'_>) {
        let Some(group_id) = group::group_id(record) else { return };
        if self.share_group(group_id).is_ok_and(|group| group.epoch == 0) {
            self.groups.remove(group_id);
        }
        self.update_share_group(group_id, |group| group.target = None);
        self.start_share_sessions(&group_id.into());
    }
}

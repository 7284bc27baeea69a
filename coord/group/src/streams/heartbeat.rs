//! The StreamsGroupHeartbeat handler, which adds, reconciles and removes members. A rejected heartbeat
//! changes no state.

use std::borrow::Cow;
use std::rc::Rc;

use coord_base::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskIds,
};
use tracing::info;

use super::draft::Draft;
use super::group::StreamsGroup;
use super::internal_topics::begin_topic_creation;
use super::layout::Layout;
use super::member::{CurrentAssignment, Member};
use super::response::HeartbeatOutcome;
use super::tasks::{TaskSet, Tasks, tasks_of};
use super::topology::Topology;
use super::transient::{TaskOffsets, TransientState};
use super::{reconcile, records, validate};
use crate::api::{GroupReply, Output, RequestContext};
use crate::classic::record::group_metadata_tombstone;
use crate::consumer::error::GroupError;
use crate::consumer::member::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::memory::Growth;

const LOGGER: &str = "coord::group::streams::heartbeat";

/// The output of an accepted heartbeat, and its changes to transient state.
struct Decision {
    output: Output,
    transient: TransientState,
    offsets: TaskOffsets,
    member: Member,
    current_assignment_changed: bool,
    has_new_target: bool,
}

impl GroupCoordinator {
    /// Handles StreamsGroupHeartbeat, versions 0-1.
    pub fn streams_group_heartbeat(
        &mut self,
        context: &RequestContext<'_>,
        request: &StreamsGroupHeartbeatRequest<'_>,
    ) -> Output {
        self.begin_request(context);
        let result = validate::validate(request).and_then(|()| {
            if request.member_epoch < 0 {
                return self.leave_streams_group(context, request);
            }
            let decision = self.decide_streams_heartbeat(context, request)?;
            Ok(self.apply_streams_heartbeat(&request.group_id, &request.member_id, decision))
        });
        result.unwrap_or_else(|error| {
            let response = StreamsGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message.into()),
                ..Default::default()
            };
            Output::reply(context.token, GroupReply::StreamsGroupHeartbeat(response, Vec::new()))
        })
    }

    fn decide_streams_heartbeat(
        &self,
        context: &RequestContext<'_>,
        request: &StreamsGroupHeartbeatRequest<'_>,
    ) -> Result<Decision, GroupError> {
        let (group_id, member_id) = (&*request.group_id, &*request.member_id);
        let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        let overrides = self.group_overrides(group_id);
        let config = |name| overrides.bounded_value(name, &self.config);
        let owned = owned_tasks(request);

        let mut draft = self.streams_draft(group_id, is_joining)?;
        let mut transient = if draft.group.is_empty() {
            let delay_ms = i64::from(config("streams.initial.rebalance.delay.ms"));
            TransientState {
                first_assignment_at: Some(self.now.monotonic + delay_ms),
                ..TransientState::default()
            }
        } else {
            self.streams.get(group_id).cloned().unwrap_or_default()
        };
        if let Some(topology) = &request.topology {
            draft.admit(request, self.config.group_streams_max_size)?;
            draft.accept_topology(topology)?;
        } else {
            check_epoch(&draft.sender(request)?.current, request.member_epoch, owned.as_ref())?;
        }
        let members_changed = draft.update_member(context, request);
        let before = draft.group.members[member_id].current.clone();
        let topology = draft.group.topology.clone();
        let cached =
            transient.layout.take().filter(|layout| layout.topics_version == self.topics().version());
        let layout = cached.unwrap_or_else(|| Rc::new(Layout::new(&topology, self.topics())));
        transient.layout = Some(layout.clone());
        check_owned(owned.as_ref(), &before, &layout)?;
        let offsets = self
            .streams
            .offsets(group_id, member_id)
            .cloned()
            .unwrap_or_default()
            .updated(request, &topology);
        if request.shutdown_application {
            transient.shutdown_requested_by.get_or_insert_with(|| member_id.into());
        }

        draft.update_epoch(
            members_changed,
            &layout,
            usize::try_from(config("streams.num.standby.replicas")).unwrap_or(0),
        );
        let delay_ms =
            self.streams_delay_ms(group_id, &transient, &layout).filter(|_| draft.group.needs_assignment());
        let should_assign = draft.group.needs_assignment() && delay_ms.is_none();
        if should_assign {
            draft.assign(&layout, |id| {
                if id == member_id { Some(&offsets) } else { self.streams.offsets(group_id, id) }
            });
        }
        let next = reconcile::next_assignment(&draft.group, member_id, owned.as_ref(), self.config.planted);
        if let Some(next) = &next {
            draft.set_current(member_id, next);
        }

        let member = draft.group.members[member_id].clone();
        let assigned = &member.current.assigned;
        let outcome = HeartbeatOutcome {
            group: &draft.group,
            member: &member,
            layout: &layout,
            transient: &transient,
            delay_ms,
            heartbeat_interval_ms: config("streams.heartbeat.interval.ms"),
            task_offset_interval_ms: config("streams.task.offset.interval.ms"),
            acceptable_recovery_lag: overrides.streams_acceptable_recovery_lag,
            required_tags: overrides.streams_rack_aware_tags.as_deref().unwrap_or_default(),
            // A member whose reported tasks differ from its assignment may have missed a response.
            include_tasks: is_joining
                || next.is_some_and(|next| next.assigned != before.assigned)
                || owned.is_some_and(|owned| owned != *assigned),
        };
        let response = outcome.response(context.api_version, request);
        if is_joining || !layout.is_ready() || response.partitions_by_user_endpoint.is_some() {
            authorize_describe(context, &topology)?;
        }
        self.check_streams_memory(group_id, &draft.group)?;
        let reply = GroupReply::StreamsGroupHeartbeat(
            response,
            begin_topic_creation(&mut transient, &topology, &layout, self.now.monotonic),
        );
        Ok(Decision {
            output: Output { records: draft.records, ..Output::reply(context.token, reply) },
            current_assignment_changed: !Rc::ptr_eq(&member.current, &before),
            has_new_target: should_assign && layout.is_ready(),
            transient,
            offsets,
            member,
        })
    }

    fn apply_streams_heartbeat(&mut self, group_id: &str, member_id: &str, decision: Decision) -> Output {
        *self.streams.get_or_insert(group_id) = decision.transient;
        let previous_bytes = self.streams.offsets(group_id, member_id).map_or(0, TaskOffsets::bytes);
        let growth = decision.offsets.bytes().saturating_sub(previous_bytes);
        let fits = growth == 0 || self.has_spare_member_memory(growth);
        self.streams.set_offsets(group_id, member_id, fits.then_some(decision.offsets));
        self.account_memory();
        if decision.has_new_target {
            self.start_assignment_interval(group_id, "streams.assignment.interval.ms");
        }
        self.restart_streams_timers(
            group_id,
            member_id,
            &decision.member,
            decision.current_assignment_changed,
        );
        decision.output
    }

    fn leave_streams_group(
        &mut self,
        context: &RequestContext<'_>,
        request: &StreamsGroupHeartbeatRequest<'_>,
    ) -> Result<Output, GroupError> {
        let (group_id, member_id) = (&*request.group_id, &*request.member_id);
        let mut draft = self.streams_draft(group_id, false)?;
        draft.sender(request)?;
        if request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            info!(target: LOGGER, group = group_id, member = member_id, "static member left temporarily");
            draft.leave_temporarily(member_id);
        } else {
            info!(target: LOGGER, group = group_id, member = member_id, "member left the streams group");
            draft.remove_member(member_id, self.now.wall);
        }
        let response = StreamsGroupHeartbeatResponse {
            member_id: records::owned(member_id),
            member_epoch: request.member_epoch,
            ..Default::default()
        };
        let output = Output {
            records: draft.records,
            ..Output::reply(context.token, GroupReply::StreamsGroupHeartbeat(response, Vec::new()))
        };
        if request.shutdown_application {
            self.streams
                .get_or_insert(group_id)
                .shutdown_requested_by
                .get_or_insert_with(|| member_id.into());
        }
        Ok(output)
    }

    /// Returns the group's working copy. A join creates the group, or converts an empty classic group.
    fn streams_draft<'a>(&'a self, group_id: &'a str, is_joining: bool) -> Result<Draft<'a>, GroupError> {
        match self.groups.get(group_id) {
            None if is_joining => Ok(Draft::new(group_id, Cow::default())),
            Some(Group::Classic(classic)) if is_joining && classic.is_empty() => {
                let mut draft = Draft::new(group_id, Cow::default());
                draft.records.extend((!classic.is_simple()).then(|| group_metadata_tombstone(group_id)));
                Ok(draft)
            }
            _ => Ok(Draft::new(group_id, Cow::Borrowed(self.streams_group(group_id)?))),
        }
    }

    /// The time until the next assignment is allowed. The assignment interval does not apply while the topics
    /// are not ready, so that tasks of deleted topics are revoked immediately.
    fn streams_delay_ms(&self, group_id: &str, transient: &TransientState, layout: &Layout) -> Option<i32> {
        let initial = transient
            .first_assignment_at
            .and_then(|deadline| i32::try_from(deadline - self.now.monotonic).ok());
        initial
            .filter(|delay_ms| *delay_ms > 0)
            .or_else(|| self.assignment_delay_ms(group_id).filter(|_| layout.is_ready()))
    }

    fn check_streams_memory(&self, group_id: &str, after: &StreamsGroup) -> Result<(), GroupError> {
        let before = self.streams_group(group_id).ok();
        let topology_bytes =
            after.topology_bytes().saturating_sub(before.map_or(0, StreamsGroup::topology_bytes));
        let bytes = after
            .member_bytes(group_id)
            .saturating_sub(before.map_or(0, |group| group.member_bytes(group_id)));
        let is_new = before.is_none_or(|group| group.members.len() < after.members.len());
        let growth = if is_new { Growth::New(bytes) } else { Growth::Existing(bytes) };
        if (topology_bytes == 0 || self.admits_topology(group_id, topology_bytes))
            && (bytes == 0 || self.admits_members(group_id, growth))
        {
            return Ok(());
        }
        Err(GroupError::out_of_memory())
    }
}

fn owned_tasks(request: &StreamsGroupHeartbeatRequest<'_>) -> Option<Tasks> {
    let set = |entries: &Option<Vec<TaskIds<'_>>>| -> Option<TaskSet> {
        Some(
            entries
                .as_ref()?
                .iter()
                .flat_map(|entry| tasks_of(&entry.subtopology_id, &entry.partitions))
                .collect(),
        )
    };
    Some(Tasks {
        active: set(&request.active_tasks)?,
        standby: &set(&request.standby_tasks)? | &set(&request.warmup_tasks)?,
    })
}

/// Fences a request with the wrong member epoch. The previous epoch is accepted if the current assignment
/// covers the owned tasks, because the last response, possibly a standby promotion, may have been lost.
fn check_epoch(current: &CurrentAssignment, epoch: i32, owned: Option<&Tasks>) -> Result<(), GroupError> {
    if epoch == current.member_epoch
        || (epoch == current.previous_member_epoch
            && owned.is_some_and(|owned| owned.is_covered_by(&current.assigned)))
    {
        return Ok(());
    }
    let message = format!(
        "The member epoch is {}, got {epoch}. The member must abandon its tasks and rejoin.",
        current.member_epoch
    );
    Err(GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// Rejects owned tasks that do not exist, unless they are still in the member's current assignment or the
/// topics are not ready.
fn check_owned(
    owned: Option<&Tasks>,
    current: &CurrentAssignment,
    layout: &Layout,
) -> Result<(), GroupError> {
    let mut tasks = owned.filter(|_| layout.is_ready()).into_iter().flat_map(Tasks::iter);
    match tasks.find(|task| {
        !layout.has_task(task)
            && !current.assigned.contains(task)
            && !current.pending_revocation.contains(task)
    }) {
        Some(task) => Err(GroupError::invalid_request(format!(
            "The topology has no task {}_{}.",
            task.subtopology, task.partition
        ))),
        None => Ok(()),
    }
}

/// Requires Describe permission on all topics of the group's topology. Responses reveal their names, and the
/// client may have sent a different topology.
fn authorize_describe(context: &RequestContext<'_>, topology: &Topology) -> Result<(), GroupError> {
    if context.rights.is_none_or(|rights| {
        topology.topics().all(|topic| rights.allows(Operation::Describe, ResourceType::Topic, topic))
    }) {
        return Ok(());
    }
    Err(GroupError::new(
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        "The group has topics that the client is not authorized to describe.",
    ))
}

//! The working copy of a streams group while a heartbeat or timeout is handled. Each step adds records and
//! replays them into the copy, which the next step reads. The group is copied only for the first record.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::streams_group_heartbeat::{self, StreamsGroupHeartbeatRequest};
use storage::clock::WallClockMs;

use super::assignor::{self, AssignableMember};
use super::group::{GroupMetadata, NOT_VALIDATED, StreamsGroup};
use super::layout::{self, Layout};
use super::member::{CurrentAssignment, Member, MemberState};
use super::records;
use super::tasks::{TaskId, Tasks};
use super::topology::Topology;
use super::transient::TaskOffsets;
use crate::api::RequestContext;
use crate::consumer::error::GroupError;
use crate::consumer::member::LEAVE_GROUP_STATIC_MEMBER_EPOCH;
use crate::record::GroupRecord;

pub(super) struct Draft<'a> {
    group_id: &'a str,
    pub group: Cow<'a, StreamsGroup>,
    pub records: Vec<GroupRecord<'static>>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(group_id: &'a str, group: Cow<'a, StreamsGroup>) -> Self {
        Draft { group_id, group, records: Vec::new() }
    }

    fn push(&mut self, record: GroupRecord<'static>) {
        self.group.to_mut().replay(&record);
        self.records.push(record);
    }

    pub(crate) fn set_current(&mut self, member_id: &str, current: &CurrentAssignment) {
        self.push(records::current(self.group_id, member_id, Some(current)));
    }

    /// Looks up the member that sent the heartbeat, and validates its instance id.
    pub(crate) fn sender(&self, request: &StreamsGroupHeartbeatRequest<'_>) -> Result<&Member, GroupError> {
        let member_id = &*request.member_id;
        match (self.group.members.get(member_id), request.instance_id.as_deref()) {
            (Some(member), instance_id)
                if instance_id.is_none() || instance_id == member.metadata.instance_id.as_deref() =>
            {
                Ok(member)
            }
            (_, None) => Err(GroupError::unknown_member(self.group_id, member_id)),
            (_, Some(instance_id)) => Err(match self.group.static_member(instance_id) {
                Some((owner, _)) => GroupError::fenced_instance(member_id, instance_id, owner),
                None => GroupError::unknown_instance(instance_id),
            }),
        }
    }

    /// Validates a joining member's topology. An empty group adopts the topology. A non-empty group accepts
    /// only its current topology or one with an older epoch.
    pub(crate) fn accept_topology(
        &mut self,
        topology: &streams_group_heartbeat::Topology<'_>,
    ) -> Result<(), GroupError> {
        let value = records::topology_value(topology);
        let topology = Topology::from_value(&value);
        if topology == *self.group.topology {
            return Ok(());
        }
        if self.group.is_empty() {
            layout::check_resolvable(&topology)?;
            self.push(records::topology(self.group_id, Some(value)));
        } else if topology.epoch >= self.group.topology.epoch {
            return Err(GroupError::invalid_request(
                "The topology differs from that of the group's members. Stop all instances before changing it.",
            ));
        }
        Ok(())
    }

    /// Checks that a member may join. A returning static member takes over the tasks of its predecessor.
    pub(crate) fn admit(
        &mut self,
        request: &StreamsGroupHeartbeatRequest<'_>,
        max_size: i32,
    ) -> Result<(), GroupError> {
        let member_id = &*request.member_id;
        let predecessor =
            request.instance_id.as_deref().and_then(|instance_id| self.group.static_member(instance_id));
        match predecessor.map(|(id, member)| (id.clone(), member.clone())) {
            Some((id, _)) if *id == *member_id => {}
            Some((id, member)) if member.current.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH => {
                if self.group.members.contains_key(member_id) {
                    return Err(GroupError::invalid_request(format!(
                        "MemberId {member_id} belongs to another instance."
                    )));
                }
                let target = self.group.target(&id);
                records::member_tombstones(self.group_id, &id)
                    .into_iter()
                    .for_each(|record| self.push(record));
                self.push(records::member(self.group_id, member_id, Some(&member.metadata)));
                self.push(records::target(self.group_id, member_id, Some(&target)));
                self.set_current(member_id, &member.current);
            }
            Some((id, _)) => {
                return Err(GroupError::new(
                    ErrorCode::UNRELEASED_INSTANCE_ID,
                    format!("The instance id is still in use by member {id}."),
                ));
            }
            None if self.group.members.len() >= usize::try_from(max_size).unwrap_or(0)
                && !self.group.members.contains_key(member_id) =>
            {
                let message = format!("The group has reached group.streams.max.size ({max_size}).");
                return Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
            }
            None => {}
        }
        Ok(())
    }

    /// Adds the sender or updates its metadata. Returns whether a new assignment is required.
    pub(crate) fn update_member(
        &mut self,
        context: &RequestContext<'_>,
        request: &StreamsGroupHeartbeatRequest<'_>,
    ) -> bool {
        let member_id = &*request.member_id;
        let before = self.group.members.get(member_id).map(|member| member.metadata.clone());
        let after = before.clone().unwrap_or_default().updated(context, request);
        if before.as_deref() != Some(&after) {
            self.push(records::member(self.group_id, member_id, Some(&after)));
        }
        let Some(before) = before else { return true };
        let process_changed = before.process_id != after.process_id;
        if process_changed && request.topology.is_some() {
            // The member's new process may already hold some of its tasks, so they must be reconciled again.
            self.set_current(member_id, &CurrentAssignment::default());
        }
        process_changed
    }

    pub(crate) fn remove_member(&mut self, member_id: &str, now: WallClockMs) {
        records::member_tombstones(self.group_id, member_id).into_iter().for_each(|record| self.push(record));
        self.bump_epoch(GroupMetadata {
            empty_since: self.group.is_empty().then_some(now),
            ..self.group.metadata
        });
        if self.group.is_empty() {
            self.push(records::assignment_epoch(self.group_id, Some(self.group.metadata.epoch)));
        }
    }

    /// Marks a static member as temporarily departed. It keeps its tasks until it rejoins or its session
    /// expires.
    pub(crate) fn leave_temporarily(&mut self, member_id: &str) {
        let assigned = self.group.members[member_id].current.assigned.clone();
        let current = CurrentAssignment {
            member_epoch: LEAVE_GROUP_STATIC_MEMBER_EPOCH,
            previous_member_epoch: 0,
            state: MemberState::Stable,
            assignment_epochs: assigned.active.iter().map(|task| (task.clone(), 0)).collect(),
            assigned,
            pending_revocation: Tasks::default(),
        };
        self.set_current(member_id, &current);
    }

    /// Bumps the group epoch if members, topics or configs have changed.
    pub(crate) fn update_epoch(&mut self, members_changed: bool, layout: &Layout, standby_replicas: usize) {
        let metadata = GroupMetadata {
            epoch: self.group.metadata.epoch,
            metadata_hash: layout.metadata_hash,
            validated_topology_epoch: if layout.is_ready() {
                self.group.topology.epoch
            } else {
                NOT_VALIDATED
            },
            standby_replicas,
            empty_since: None,
        };
        if members_changed || metadata != self.group.metadata {
            self.bump_epoch(metadata);
        }
    }

    fn bump_epoch(&mut self, metadata: GroupMetadata) {
        self.push(records::group(
            self.group_id,
            Some(GroupMetadata { epoch: metadata.epoch + 1, ..metadata }),
        ));
    }

    /// Computes the target assignment, which is empty until all topics are ready.
    pub(crate) fn assign<'o>(
        &mut self,
        layout: &Layout,
        offsets_of: impl Fn(&str) -> Option<&'o TaskOffsets>,
    ) {
        let group = &*self.group;
        let mut tasks = BTreeMap::new();
        for (id, count) in layout.task_counts.iter().filter(|_| layout.is_ready()) {
            let is_stateful = group
                .topology
                .subtopologies
                .get(id)
                .is_some_and(|subtopology| !subtopology.changelogs.is_empty());
            let standbys = if is_stateful { group.metadata.standby_replicas } else { 0 };
            tasks.extend(
                (0..*count as i32).map(|partition| (TaskId { subtopology: id.clone(), partition }, standbys)),
            );
        }
        let members = group.members.iter().map(|(id, member)| AssignableMember {
            process_id: &member.metadata.process_id,
            previous: group.target(id),
            offsets: offsets_of(id).map_or(&[], |reported| &reported.offsets),
        });
        let targets = assignor::assign(&members.collect::<Vec<_>>(), tasks);
        let member_ids: Vec<Rc<str>> = group.members.keys().cloned().collect();
        for (member_id, target) in member_ids.iter().zip(targets) {
            if *self.group.target(member_id) != target {
                self.push(records::target(self.group_id, member_id, Some(&target)));
            }
        }
        self.push(records::assignment_epoch(self.group_id, Some(self.group.metadata.epoch)));
    }
}

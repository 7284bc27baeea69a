//! A member of a streams group: its metadata and its current assignment.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use protocol::messages::StreamsGroupHeartbeatRequest;
use protocol::messages::streams_log::{
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue, TaskIds,
};

use super::tasks::{TaskId, Tasks, tasks_of};
use crate::api::RequestContext;
use crate::memory;

/// A stream thread. Clones share their contents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub metadata: Rc<MemberMetadata>,
    pub current: Rc<CurrentAssignment>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    pub process_id: String,
    /// Host and port for interactive queries.
    pub endpoint: Option<(String, u16)>,
    pub client_tags: BTreeMap<String, String>,
}

/// The reconciliation state of a member. The discriminants are persisted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member owns the target assignment of its epoch.
    #[default]
    Stable = 1,
    /// The member must revoke tasks before it advances to the next epoch.
    UnrevokedTasks = 2,
    /// The member waits for other members to release tasks.
    UnreleasedTasks = 3,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CurrentAssignment {
    pub member_epoch: i32,
    /// The epoch that the member sends if it has missed the last response.
    pub previous_member_epoch: i32,
    pub state: MemberState,
    pub assigned: Tasks,
    pub pending_revocation: Tasks,
    /// For each active task, assigned or pending revocation, the member epoch at which the member got it
    /// (KIP-1251). It is reset to 0 when a static member leaves temporarily.
    pub assignment_epochs: BTreeMap<TaskId, i32>,
}

impl Member {
    pub(crate) fn bytes(&self, member_id: &str) -> usize {
        let Member { metadata, current } = self;
        let names = [&metadata.client_id, &metadata.client_host, &metadata.process_id]
            .into_iter()
            .chain(&metadata.instance_id)
            .chain(&metadata.rack_id)
            .chain(metadata.endpoint.iter().map(|(host, _)| host));
        memory::member_bytes(names.map(String::as_str).chain([member_id]))
            + memory::subscription_bytes(metadata.client_tags.iter().flat_map(|(key, value)| [key, value]))
            + current.assigned.bytes()
            + current.pending_revocation.bytes()
    }

    /// A hash of the member's endpoint and assigned tasks; 0 without an endpoint.
    pub(crate) fn endpoint_hash(&self) -> u64 {
        let Some(endpoint) = &self.metadata.endpoint else { return 0 };
        let mut hasher = DefaultHasher::new();
        (endpoint, &self.current.assigned).hash(&mut hasher);
        hasher.finish()
    }
}

impl MemberMetadata {
    pub(crate) fn from_value(value: &StreamsGroupMemberMetadataValue<'_>) -> Self {
        MemberMetadata {
            instance_id: value.instance_id.as_deref().map(str::to_owned),
            rack_id: value.rack_id.as_deref().map(str::to_owned),
            client_id: value.client_id.to_string(),
            client_host: value.client_host.to_string(),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            topology_epoch: value.topology_epoch,
            process_id: value.process_id.to_string(),
            endpoint: value.user_endpoint.as_ref().map(|endpoint| (endpoint.host.to_string(), endpoint.port)),
            client_tags: value
                .client_tags
                .iter()
                .map(|tag| (tag.key.to_string(), tag.value.to_string()))
                .collect(),
        }
    }

    /// Returns the metadata updated from a heartbeat. Omitted fields keep their values.
    pub(crate) fn updated(
        &self,
        context: &RequestContext<'_>,
        request: &StreamsGroupHeartbeatRequest<'_>,
    ) -> Self {
        let endpoint =
            request.user_endpoint.as_ref().map(|endpoint| (endpoint.host.to_string(), endpoint.port));
        MemberMetadata {
            instance_id: request.instance_id.as_deref().or(self.instance_id.as_deref()).map(str::to_owned),
            rack_id: request.rack_id.as_deref().or(self.rack_id.as_deref()).map(str::to_owned),
            client_id: context.client_id.to_owned(),
            client_host: context.client_host.to_owned(),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => self.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            topology_epoch: request.topology.as_ref().map_or(self.topology_epoch, |topology| topology.epoch),
            process_id: request.process_id.as_deref().unwrap_or(&self.process_id).to_owned(),
            // In a join, null clears the endpoint.
            endpoint: endpoint.or_else(|| self.endpoint.clone().filter(|_| request.topology.is_none())),
            client_tags: match &request.client_tags {
                Some(tags) => tags.iter().map(|tag| (tag.key.to_string(), tag.value.to_string())).collect(),
                None => self.client_tags.clone(),
            },
        }
    }
}

impl CurrentAssignment {
    pub(crate) fn from_value(value: &StreamsGroupCurrentMemberAssignmentValue<'_>) -> Self {
        let set = |entries: &[TaskIds<'_>]| {
            entries.iter().flat_map(|entry| tasks_of(&entry.subtopology_id, &entry.partitions)).collect()
        };
        let assignment_epochs =
            value.active_tasks.iter().chain(&value.active_tasks_pending_revocation).flat_map(|entry| {
                let epochs = entry
                    .assignment_epochs
                    .iter()
                    .flatten()
                    .copied()
                    .chain(std::iter::repeat(value.member_epoch.max(0)));
                tasks_of(&entry.subtopology_id, &entry.partitions).zip(epochs)
            });
        CurrentAssignment {
            member_epoch: value.member_epoch,
            previous_member_epoch: value.previous_member_epoch,
            state: match value.state {
                1 => MemberState::Stable,
                3 => MemberState::UnreleasedTasks,
                // This is also the safe fallback for an unknown state.
                _ => MemberState::UnrevokedTasks,
            },
            assigned: Tasks { active: set(&value.active_tasks), standby: set(&value.standby_tasks) },
            pending_revocation: Tasks {
                active: set(&value.active_tasks_pending_revocation),
                standby: set(&value.standby_tasks_pending_revocation),
            },
            assignment_epochs: assignment_epochs.collect(),
        }
    }

    pub(crate) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.member_epoch == assignment_epoch
    }
}

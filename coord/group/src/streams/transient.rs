//! The state of streams groups that is not stored. It is lost when the coordinator moves.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::messages::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, TaskOffset};
use storage::clock::MonotonicMs;

use super::layout::Layout;
use super::tasks::{MAX_TASKS, TASK_BYTES, TaskId};
use super::topology::Topology;

/// The maximum memory for one group's task offsets. Each assignment reads every member's offsets.
const MAX_OFFSET_BYTES: usize = 10 * MAX_TASKS * TASK_BYTES;

/// The unpersisted state of one group. It is cheap to clone, so a heartbeat modifies a copy that is discarded
/// on rejection.
#[derive(Debug, Clone, Default)]
pub(super) struct TransientState {
    pub layout: Option<Rc<Layout>>,
    /// The end of the initial rebalance delay.
    pub first_assignment_at: Option<MonotonicMs>,
    /// The member that requested the application's shutdown.
    pub shutdown_requested_by: Option<Rc<str>>,
    /// No internal topics are created before this time.
    pub next_creation_at: Option<MonotonicMs>,
    /// The error of the last attempt to create internal topics.
    pub creation_error: Option<Rc<str>>,
}

/// The offsets that a member has reported for its local state.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskOffsets {
    pub offsets: Rc<[(TaskId, i64)]>,
    pub end_offsets: Rc<[(TaskId, i64)]>,
}

impl TaskOffsets {
    /// Returns the offsets updated from a heartbeat. Entries of unknown subtopologies, left over from an
    /// earlier topology, are ignored.
    pub(crate) fn updated(&self, request: &StreamsGroupHeartbeatRequest<'_>, topology: &Topology) -> Self {
        let entry = |entry: &TaskOffset<'_>| {
            let (subtopology, _) = topology.subtopologies.get_key_value(&*entry.subtopology_id)?;
            Some((TaskId { subtopology: subtopology.clone(), partition: entry.partition }, entry.offset))
        };
        let list = |reported: &Option<Vec<TaskOffset<'_>>>, previous: &Rc<[(TaskId, i64)]>| match reported {
            Some(entries) => entries.iter().filter_map(entry).collect(),
            None => previous.clone(),
        };
        TaskOffsets {
            offsets: list(&request.task_offsets, &self.offsets),
            end_offsets: list(&request.task_end_offsets, &self.end_offsets),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        TASK_BYTES * (self.offsets.len() + self.end_offsets.len())
    }
}

#[derive(Debug, Default)]
struct Entry {
    transient: TransientState,
    offsets: BTreeMap<Rc<str>, TaskOffsets>,
    offset_bytes: usize,
}

/// The transient state of a coordinator's streams groups.
#[derive(Debug, Default)]
pub(crate) struct TransientTable {
    groups: BTreeMap<Rc<str>, Entry>,
    offset_bytes: usize,
}

impl TransientTable {
    /// The estimated size of all task offsets. The rest is included in the size of groups and topologies.
    pub(crate) fn bytes(&self) -> usize {
        self.offset_bytes
    }

    pub(crate) fn remove(&mut self, group_id: &str) {
        self.offset_bytes -= self.groups.remove(group_id).map_or(0, |entry| entry.offset_bytes);
    }

    pub(super) fn get(&self, group_id: &str) -> Option<&TransientState> {
        self.groups.get(group_id).map(|entry| &entry.transient)
    }

    pub(super) fn get_or_insert(&mut self, group_id: &str) -> &mut TransientState {
        &mut self.groups.entry(group_id.into()).or_default().transient
    }

    pub(super) fn offsets(&self, group_id: &str, member_id: &str) -> Option<&TaskOffsets> {
        self.groups.get(group_id)?.offsets.get(member_id)
    }

    /// Replaces or removes a member's offsets. They are only hints, so those over the limit are dropped.
    pub(super) fn set_offsets(&mut self, group_id: &str, member_id: &str, offsets: Option<TaskOffsets>) {
        let Some(entry) = self.groups.get_mut(group_id) else { return };
        self.offset_bytes -= entry.offset_bytes;
        entry.offset_bytes -= entry.offsets.remove(member_id).map_or(0, |previous| previous.bytes());
        if let Some(offsets) =
            offsets.filter(|offsets| (1..=MAX_OFFSET_BYTES - entry.offset_bytes).contains(&offsets.bytes()))
        {
            entry.offset_bytes += offsets.bytes();
            entry.offsets.insert(member_id.into(), offsets);
        }
        self.offset_bytes += entry.offset_bytes;
    }
}

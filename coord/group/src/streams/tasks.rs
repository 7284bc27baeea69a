//! Task ids and task sets.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The maximum number of tasks in a group. It bounds the assignment time and the size of the resulting batch.
pub(super) const MAX_TASKS: usize = 20_000;
/// The estimated size of a task in a set or map.
pub(super) const TASK_BYTES: usize = 96;

/// The work of one subtopology on one partition of each of its inputs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TaskId {
    pub subtopology: Rc<str>,
    pub partition: i32,
}

pub(super) type TaskSet = BTreeSet<TaskId>;

/// Tasks by role. Warm-up tasks are never assigned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Tasks {
    pub active: TaskSet,
    pub standby: TaskSet,
}

impl Tasks {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &TaskId> {
        self.active.iter().chain(&self.standby)
    }

    /// Whether the task is present in either role.
    pub(crate) fn contains(&self, task: &TaskId) -> bool {
        self.active.contains(task) || self.standby.contains(task)
    }

    /// Whether every task of `self` is in `other`, in the same role or promoted to active.
    pub(crate) fn is_covered_by(&self, other: &Tasks) -> bool {
        self.active.is_subset(&other.active) && self.standby.iter().all(|task| other.contains(task))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|task| TASK_BYTES + task.subtopology.len()).sum()
    }
}

/// The tasks of one entry of a message or record.
pub(super) fn tasks_of<'a>(
    subtopology: &str,
    partitions: &'a [i32],
) -> impl Iterator<Item = TaskId> + use<'a> {
    let subtopology: Rc<str> = subtopology.into();
    partitions.iter().map(move |&partition| TaskId { subtopology: subtopology.clone(), partition })
}

/// The entries of a message or record, one for each subtopology.
pub(super) fn by_subtopology<T>(tasks: &TaskSet, entry: impl Fn(Cow<'static, str>, Vec<i32>) -> T) -> Vec<T> {
    let tasks: Vec<&TaskId> = tasks.iter().collect();
    tasks
        .chunk_by(|a, b| a.subtopology == b.subtopology)
        .map(|chunk| {
            entry(chunk[0].subtopology.to_string().into(), chunk.iter().map(|task| task.partition).collect())
        })
        .collect()
}

//! The simulated streams application, and the invariants of its task assignment.

use std::collections::{BTreeMap, BTreeSet};

/// The application id.
pub(crate) const GROUP: &str = "streams";
/// Each subtopology reads one of these topics, is named after it, and uses it as its changelog, like a source
/// table.
pub(crate) const TOPICS: [&str; 2] = ["t0", "t1"];
/// The process of each member.
pub(crate) const PROCESSES: [&str; 3] = ["p0", "p0", "p1"];

/// Subtopology and partition.
pub(crate) type Task = (String, i32);

/// The tasks of one member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tasks {
    /// The tasks that the member processes.
    pub active: BTreeSet<Task>,
    /// The tasks whose state the member replicates.
    pub standby: BTreeSet<Task>,
}

/// The tasks that each member runs. Exclusive ownership of an active task is checked through its partition.
#[derive(Debug, Default)]
pub(crate) struct RunningTasks(BTreeMap<usize, Tasks>);

impl RunningTasks {
    /// Replaces a member's tasks. Returns a task that its process then runs twice, which is a violation.
    pub(crate) fn set(&mut self, member: usize, tasks: Tasks) -> Option<Task> {
        self.0.insert(member, tasks);
        let siblings = self.0.iter().filter(|(other, _)| PROCESSES[**other] == PROCESSES[member]);
        let mut seen = BTreeSet::new();
        siblings
            .flat_map(|(_, tasks)| tasks.active.iter().chain(&tasks.standby))
            .find(|task| !seen.insert(*task))
            .cloned()
    }

    /// How many tasks have a standby.
    pub(crate) fn standby_count(&self) -> usize {
        self.0.values().flat_map(|tasks| &tasks.standby).collect::<BTreeSet<_>>().len()
    }
}

//! The sticky task assignor.
//!
//! Active task counts differ by at most one between members. Within that quota a task goes to its previous
//! owner, else to a previous standby, else to a process that has its state on disk, else to the least loaded
//! process. No process gets a task twice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::tasks::{TaskId, Tasks};

pub(super) struct AssignableMember<'a> {
    pub process_id: &'a str,
    pub previous: Rc<Tasks>,
    /// The changelog offsets of the member's local state.
    pub offsets: &'a [(TaskId, i64)],
}

/// A member's affinity to a task, strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Active,
    Standby,
    LocalState(Reverse<i64>),
}

/// The placement of one task during an assignment. Members and processes are identified by index.
struct Slot {
    task: TaskId,
    /// The number of copies to place: the active task plus its standbys.
    copies: usize,
    claims: Vec<(Claim, usize)>,
    /// The assigned members. The first runs the active task.
    holders: Vec<usize>,
}

/// Returns the target assignments in the order of `members`. `tasks` maps each task to its requested number
/// of standbys.
pub(super) fn assign(members: &[AssignableMember<'_>], tasks: BTreeMap<TaskId, usize>) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut loads = Loads::new(members);
    let slot = |(task, standbys): (TaskId, usize)| Slot {
        task,
        copies: (1 + standbys).min(loads.processes.len()),
        claims: Vec::new(),
        holders: Vec::new(),
    };
    let mut slots: Vec<Slot> = tasks.into_iter().map(slot).collect();
    for (index, member) in members.iter().enumerate() {
        let active = member.previous.active.iter().map(|task| (task, Claim::Active));
        let standby = member.previous.standby.iter().map(|task| (task, Claim::Standby));
        let local = member.offsets.iter().map(|(task, offset)| (task, Claim::LocalState(Reverse(*offset))));
        for (task, claim) in active.chain(standby).chain(local) {
            if let Ok(at) = slots.binary_search_by(|slot| slot.task.cmp(task)) {
                slots[at].claims.push((claim, index));
            }
        }
    }
    slots.iter_mut().for_each(|slot| slot.claims.sort_unstable());
    assign_active(&mut slots, &mut loads);
    assign_standbys(&mut slots, &mut loads);
    while balance_standbys(&mut slots, &mut loads) {}
    let mut targets = vec![Tasks::default(); members.len()];
    for Slot { task, holders, .. } in slots {
        for &member in &holders[1..] {
            targets[member].standby.insert(task.clone());
        }
        targets[holders[0]].active.insert(task);
    }
    targets
}

fn assign_active(slots: &mut [Slot], loads: &mut Loads) {
    let quota = slots.len() / loads.tasks.len();
    // The number of members that get one extra task.
    let mut remainder = slots.len() % loads.tasks.len();
    // Sort by partition, so that a member over its quota keeps a part of every subtopology.
    let mut by_partition: Vec<&mut Slot> = slots.iter_mut().collect();
    by_partition.sort_by_key(|slot| slot.task.partition);
    for pass in [Some(Claim::Active), Some(Claim::Standby), None] {
        for slot in by_partition.iter_mut().filter(|slot| slot.holders.is_empty()) {
            let mut candidates = slot.claims.iter().filter_map(|&(claim, member)| match pass {
                Some(wanted) => (claim == wanted).then_some(member),
                None => Some(loads.least_loaded_of(loads.process_of[member])),
            });
            if let Some(member) = candidates.find(|member| loads.tasks[*member] < quota + remainder.min(1)) {
                remainder -= usize::from(loads.tasks[member] == quota);
                loads.give(slot, member);
            }
        }
    }
    for slot in slots.iter_mut().filter(|slot| slot.holders.is_empty()) {
        loads.give(slot, loads.least_loaded_for(slot));
    }
}

fn assign_standbys(slots: &mut [Slot], loads: &mut Loads) {
    let quota = slots.iter().map(|slot| slot.copies).sum::<usize>().div_ceil(loads.tasks.len());
    for slot in slots.iter_mut() {
        for (_, claimant) in std::mem::take(&mut slot.claims) {
            let process = loads.process_of[claimant];
            if slot.holders.len() < slot.copies
                && !loads.holds(process, slot)
                && let Some(member) = [claimant, loads.least_loaded_of(process)]
                    .into_iter()
                    .find(|member| loads.tasks[*member] < quota)
            {
                loads.give(slot, member);
            }
        }
    }
    for slot in slots {
        while slot.holders.len() < slot.copies {
            loads.give(slot, loads.least_loaded_for(slot));
        }
    }
}

/// Moves standbys to members with at least two tasks fewer. Returns whether any moved.
fn balance_standbys(slots: &mut [Slot], loads: &mut Loads) -> bool {
    let mut has_moved = false;
    for slot in slots {
        for _ in 1..slot.copies {
            let former = slot.holders.remove(1);
            loads.add(former, -1);
            let least = loads.least_loaded_for(slot);
            let moves = loads.tasks[least] < loads.tasks[former];
            loads.give(slot, if moves { least } else { former });
            has_moved |= moves;
        }
    }
    has_moved
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// Task count and index of each member.
    members: BTreeSet<(usize, usize)>,
}

/// The task count of a process's least loaded member, and the process's tasks per 1,000 members.
type Rank = (usize, usize);

impl Process {
    fn least_loaded(&self) -> (usize, usize) {
        *self.members.first().expect("a process has a member")
    }

    fn rank(&self) -> Rank {
        (self.least_loaded().0, 1_000 * self.tasks / self.members.len())
    }
}

/// Task counts, ordered so that placing a task takes logarithmic time.
struct Loads {
    /// The task count of each member.
    tasks: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    ranking: BTreeSet<(Rank, usize)>,
}

impl Loads {
    fn new(members: &[AssignableMember<'_>]) -> Self {
        let mut by_id: BTreeMap<&str, Process> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            by_id.entry(member.process_id).or_default().members.insert((0, index));
        }
        let processes: Vec<Process> = by_id.into_values().collect();
        let mut process_of = vec![0; members.len()];
        for (index, process) in processes.iter().enumerate() {
            process.members.iter().for_each(|(_, member)| process_of[*member] = index);
        }
        let ranking = processes.iter().map(Process::rank).zip(0..).collect();
        Loads { tasks: vec![0; members.len()], process_of, processes, ranking }
    }

    fn holds(&self, process: usize, slot: &Slot) -> bool {
        slot.holders.iter().any(|member| self.process_of[*member] == process)
    }

    fn least_loaded_of(&self, process: usize) -> usize {
        self.processes[process].least_loaded().1
    }

    /// The least loaded member whose process does not have the task.
    fn least_loaded_for(&self, slot: &Slot) -> usize {
        let found = self.ranking.iter().find(|(_, process)| !self.holds(*process, slot));
        self.least_loaded_of(found.expect("a task has no more copies than there are processes").1)
    }

    fn give(&mut self, slot: &mut Slot, member: usize) {
        slot.holders.push(member);
        self.add(member, 1);
    }

    fn add(&mut self, member: usize, tasks: isize) {
        let index = self.process_of[member];
        let process = &mut self.processes[index];
        self.ranking.remove(&(process.rank(), index));
        process.members.remove(&(self.tasks[member], member));
        self.tasks[member] = self.tasks[member].strict_add_signed(tasks);
        process.tasks = process.tasks.strict_add_signed(tasks);
        process.members.insert((self.tasks[member], member));
        self.ranking.insert((process.rank(), index));
    }
}

//! Reconciles a member with its target assignment. The member first revokes tasks, and then receives new
//! tasks as other members release them.
//!
//! A task that changes its role on the same member stays assigned throughout, so the client keeps its state
//! stores open.

use storage::planted::{Planted, PlantedBug};

use super::group::StreamsGroup;
use super::member::{CurrentAssignment, MemberState};
use super::tasks::{TaskId, Tasks};

/// Returns the member's next assignment, if it changes. `owned` holds the tasks that the heartbeat reports,
/// if any.
pub(super) fn next_assignment(
    group: &StreamsGroup,
    member_id: &str,
    owned: Option<&Tasks>,
    planted: Planted,
) -> Option<CurrentAssignment> {
    let current = &*group.members[member_id].current;
    if current.is_reconciled_to(group.assignment_epoch)
        || may_still_own(owned, &current.pending_revocation, &current.assigned)
    {
        return None;
    }
    let (held, target) = (&current.assigned, group.target(member_id));
    let revoked = Tasks {
        active: &held.active - &target.active,
        standby: held.standby.iter().filter(|task| !target.contains(task)).cloned().collect(),
    };
    let demoted = &revoked.active & &target.standby;
    let mut assigned = Tasks {
        active: &held.active & &target.active,
        standby: &(&held.standby - &revoked.standby) | &demoted,
    };
    let (member_epoch, state, pending_revocation) = if may_still_own(owned, &revoked, &assigned) {
        // Keep the epoch, so that the member can commit offsets of the tasks that it revokes.
        (current.member_epoch, MemberState::UnrevokedTasks, revoked)
    } else {
        let missing =
            Tasks { active: &target.active - &assigned.active, standby: &target.standby - &assigned.standby };
        let granted = available_tasks(group, member_id, missing, planted);
        assigned.standby.retain(|task| !granted.active.contains(task));
        assigned.active.extend(granted.active);
        assigned.standby.extend(granted.standby);
        let state = if assigned == *target { MemberState::Stable } else { MemberState::UnreleasedTasks };
        (group.assignment_epoch, state, Tasks::default())
    };
    if (member_epoch, state, &assigned) == (current.member_epoch, current.state, held) {
        return None;
    }
    let with_epoch = |task: &TaskId| {
        let kept = current.assignment_epochs.get(task).filter(|_| held.active.contains(task));
        (task.clone(), kept.copied().unwrap_or(member_epoch))
    };
    Some(CurrentAssignment {
        assignment_epochs: assigned.active.iter().chain(&pending_revocation.active).map(with_epoch).collect(),
        member_epoch,
        previous_member_epoch: current.member_epoch,
        state,
        assigned,
        pending_revocation,
    })
}

/// Whether the member has yet to acknowledge a revocation. A task that was demoted to a standby in `kept` may
/// still be reported as a standby.
fn may_still_own(owned: Option<&Tasks>, revoked: &Tasks, kept: &Tasks) -> bool {
    revoked.iter().any(|task| {
        owned.is_none_or(|owned| {
            owned.active.contains(task) || (owned.standby.contains(task) && !kept.standby.contains(task))
        })
    })
}

/// Returns the `candidates` that can be granted. A task is excluded if another member of the same process
/// holds it, or if it would be active on two members.
fn available_tasks(group: &StreamsGroup, member_id: &str, mut candidates: Tasks, planted: Planted) -> Tasks {
    if candidates == Tasks::default() {
        return candidates;
    }
    let process_id = &group.members[member_id].metadata.process_id;
    for (_, other) in group.members.iter().filter(|(id, _)| ***id != *member_id) {
        let shares_state =
            other.metadata.process_id == *process_id && !planted.has(PlantedBug::TaskTwiceInProcess);
        let revoking = Some(&other.current.pending_revocation)
            .filter(|_| !planted.has(PlantedBug::TaskGrantedBeforeRevoked));
        for held in revoking.into_iter().chain([&other.current.assigned]) {
            if shares_state {
                for task in held.iter() {
                    candidates.active.remove(task);
                    candidates.standby.remove(task);
                }
            } else {
                for task in &held.active {
                    candidates.active.remove(task);
                }
            }
        }
    }
    candidates
}

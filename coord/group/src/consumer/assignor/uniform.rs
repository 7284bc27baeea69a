//! The uniform assignor for homogeneous subscriptions: partition counts differ by at most one, with the
//! minimum number of moves.

use super::{GroupSpec, NOBODY, Owners};

/// Each member keeps its previous partitions up to its quota. The rest are assigned round-robin to members
/// below their quota.
pub(super) fn assign(group: &GroupSpec<'_>) -> Owners {
    let mut owners = Owners::nobody(&group.topics);
    let quotas = quotas(group, &mut owners);
    let mut rooms = trim(&mut owners, quotas);
    fill(&mut owners, &mut rooms);
    owners
}

/// Restores the previous owners of existing partitions, and returns each member's quota. To minimize moves,
/// members that already exceed the base quota get the extra partitions first.
fn quotas(group: &GroupSpec<'_>, owners: &mut Owners) -> Vec<usize> {
    let mut kept = vec![0; group.members.len()];
    for (index, member) in group.members.iter().enumerate() {
        for partition in member.target.iter() {
            if let Some((position, _)) = owners.position(&group.topics, partition)
                && owners.owners[position] == NOBODY
            {
                owners.owners[position] = index as u32;
                kept[index] += 1;
            }
        }
    }
    let smaller = owners.len() / group.members.len();
    let mut larger_left = owners.len() % group.members.len();
    let mut quotas = vec![smaller; group.members.len()];
    let has_more = |member: &usize| kept[*member] > smaller;
    let has_not = |member: &usize| kept[*member] <= smaller;
    let members = 0..group.members.len();
    for member in members.clone().filter(has_more).chain(members.filter(has_not)) {
        if larger_left == 0 {
            break;
        }
        quotas[member] += 1;
        larger_left -= 1;
    }
    quotas
}

/// Unassigns each member's partitions beyond its quota, last ones first. Returns each member's remaining
/// capacity.
fn trim(owners: &mut Owners, mut rooms: Vec<usize>) -> Vec<usize> {
    for owner in owners.owners.iter_mut().filter(|owner| **owner != NOBODY) {
        let room = &mut rooms[*owner as usize];
        match room.checked_sub(1) {
            Some(left) => *room = left,
            None => *owner = NOBODY,
        }
    }
    rooms
}

/// Assigns the remaining partitions round-robin to members with capacity, which spreads each topic across
/// members.
fn fill(owners: &mut Owners, rooms: &mut [usize]) {
    let mut turn: std::collections::VecDeque<u32> =
        (0..rooms.len() as u32).filter(|member| rooms[*member as usize] > 0).collect();
    for owner in owners.owners.iter_mut().filter(|owner| **owner == NOBODY) {
        let member = turn.pop_front().expect("the quotas add up to the number of partitions");
        *owner = member;
        rooms[member as usize] -= 1;
        if rooms[member as usize] > 0 {
            turn.push_back(member);
        }
    }
}

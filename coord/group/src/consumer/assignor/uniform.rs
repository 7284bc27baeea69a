//! The uniform assignor for homogeneous subscriptions: partition counts differ by at most one, with the
//! minimum number of moves.

use super::{GroupSpec, Owners, UNASSIGNED};

/// Each member keeps its previous partitions up to its quota. The rest are assigned round-robin to members
/// below their quota.
pub(super) fn assign(group: &GroupSpec<'_>) -> Owners {
    let mut owners = Owners::unassigned(&group.topics);
    let quotas = quotas(group, &mut owners);
    let mut capacities = trim(&mut owners, quotas);
    assign_remaining(&mut owners, &mut capacities);
    owners
}

/// Restores the previous owners of existing partitions, and returns each member's quota. To minimize moves,
/// members that already exceed the base quota get the extra partitions first.
fn quotas(group: &GroupSpec<'_>, owners: &mut Owners) -> Vec<usize> {
    let mut kept = vec![0; group.members.len()];
    for (index, member) in group.members.iter().enumerate() {
        for partition in member.target.iter() {
            if let Some((position, _)) = owners.position(&group.topics, partition)
                && owners.owners[position] == UNASSIGNED
            {
                owners.owners[position] = index as u32;
                kept[index] += 1;
            }
        }
    }
    let base_quota = owners.len() / group.members.len();
    let mut remainder = owners.len() % group.members.len();
    let mut quotas = vec![base_quota; group.members.len()];
    let exceeds_quota = |member: &usize| kept[*member] > base_quota;
    let within_quota = |member: &usize| kept[*member] <= base_quota;
    let members = 0..group.members.len();
    for member in members.clone().filter(exceeds_quota).chain(members.filter(within_quota)) {
        if remainder == 0 {
            break;
        }
        quotas[member] += 1;
        remainder -= 1;
    }
    quotas
}

/// Unassigns each member's partitions beyond its quota, last ones first. Returns each member's remaining
/// capacity.
fn trim(owners: &mut Owners, mut capacities: Vec<usize>) -> Vec<usize> {
    for owner in owners.owners.iter_mut().filter(|owner| **owner != UNASSIGNED) {
        let capacity = &mut capacities[*owner as usize];
        match capacity.checked_sub(1) {
            Some(remaining) => *capacity = remaining,
            None => *owner = UNASSIGNED,
        }
    }
    capacities
}

/// Assigns the remaining partitions round-robin to members with capacity, which spreads each topic across
/// members.
fn assign_remaining(owners: &mut Owners, capacities: &mut [usize]) {
    let mut queue: std::collections::VecDeque<u32> =
        (0..capacities.len() as u32).filter(|member| capacities[*member as usize] > 0).collect();
    for owner in owners.owners.iter_mut().filter(|owner| **owner == UNASSIGNED) {
        let member = queue.pop_front().expect("the quotas add up to the number of partitions");
        *owner = member;
        capacities[member as usize] -= 1;
        if capacities[member as usize] > 0 {
            queue.push_back(member);
        }
    }
}

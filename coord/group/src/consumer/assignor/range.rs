//! The range assignor, which assigns consecutive partitions of each topic. Members have a fixed order (static
//! members by instance id, then the others by member id), so with equal subscriptions a member gets the same
//! partitions of all topics of the same size.

use super::{GroupSpec, Owners};

/// Splits each topic into ranges. If the partitions do not divide evenly, the first members get one extra.
pub(super) fn assign(group: &GroupSpec<'_>) -> Owners {
    let mut owners = Owners::unassigned(&group.topics);
    let mut order: Vec<u32> = (0..group.members.len() as u32).collect();
    order.sort_by_key(|member| {
        let member = &group.members[*member as usize];
        (member.instance_id.is_none(), member.instance_id, member.member_id)
    });
    let mut rank = vec![0; order.len()];
    order.iter().enumerate().for_each(|(index, member)| rank[*member as usize] = index);

    let subscribers = group.subscribers();
    for topic in 0..group.topics.len() {
        let range = owners.starts[topic]..owners.starts[topic + 1];
        match &subscribers {
            None => assign_ranges(&mut owners.owners[range], &order),
            Some(subscribers) => {
                let mut members = subscribers[topic].clone();
                members.sort_by_key(|member| rank[*member as usize]);
                assign_ranges(&mut owners.owners[range], &members);
            }
        }
    }
    owners
}

fn assign_ranges(partitions: &mut [u32], members: &[u32]) {
    if members.is_empty() {
        return;
    }
    let (quota, remainder) = (partitions.len() / members.len(), partitions.len() % members.len());
    let mut rest = partitions;
    for (index, member) in members.iter().enumerate() {
        let (range, tail) = rest.split_at_mut(quota + usize::from(index < remainder));
        range.fill(*member);
        rest = tail;
    }
}

//! The `simple` assignor. It is sticky, and assigns each partition to ceil(members / partitions) members.

use std::collections::{BTreeMap, BTreeSet};

use storage::{PartitionId, TopicIdPartition};

use crate::consumer::TopicsView;
use crate::consumer::partitions::Partitions;

/// The partitions of each member, given its subscription and its previous partitions.
pub(super) fn assign(members: &[(&BTreeSet<String>, &Partitions)], topics: &TopicsView) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (member, (names, _)) in members.iter().enumerate() {
        for topic in names.iter().filter_map(|name| topics.topic(name)) {
            subscribers.entry((topic.id, topic.partition_count as i32)).or_default().push(member);
        }
    }
    // Topics with the same subscribers are balanced together. Their partitions are sorted.
    let mut classes: BTreeMap<Vec<usize>, Vec<TopicIdPartition>> = BTreeMap::new();
    for ((id, count), class) in subscribers {
        classes
            .entry(class)
            .or_default()
            .extend((0..count).map(|index| TopicIdPartition::new(id, PartitionId(index))));
    }
    let mut owners: BTreeMap<TopicIdPartition, Vec<usize>> = BTreeMap::new();
    for (member, (_, previous)) in members.iter().enumerate() {
        previous.iter().for_each(|partition| owners.entry(partition).or_default().push(member));
    }
    let mut assigned = vec![Vec::new(); members.len()];
    for (class, partitions) in classes {
        let previous = partitions.iter().map(|partition| {
            owners
                .get(partition)
                .into_iter()
                .flatten()
                .filter_map(|member| class.binary_search(member).ok())
                .collect()
        });
        for (partition, sharers) in partitions.iter().zip(balance(previous.collect(), class.len())) {
            sharers.into_iter().for_each(|member| assigned[class[member]].push(*partition));
        }
    }
    assigned.into_iter().map(Partitions::new).collect()
}

/// Computes the new members of each partition from its previous members.
fn balance(mut sharers: Vec<Vec<usize>>, members: usize) -> Vec<Vec<usize>> {
    let each = members.div_ceil(sharers.len().max(1));
    let (quota, mut extras) = (each * sharers.len() / members, each * sharers.len() % members);
    let mut loads = vec![0; members];
    for kept in &mut sharers {
        kept.truncate(each);
        kept.retain(|member| {
            let is_extra = loads[*member] == quota && extras > 0;
            let stays = loads[*member] < quota || is_extra;
            extras -= usize::from(is_extra);
            loads[*member] += usize::from(stays);
            stays
        });
    }
    let mut by_load: BTreeSet<(usize, usize)> = loads.into_iter().zip(0..).collect();
    for kept in &mut sharers {
        let least: Vec<_> = by_load
            .iter()
            .filter(|(_, member)| !kept.contains(member))
            .take(each - kept.len())
            .copied()
            .collect();
        for (load, member) in least {
            by_load.remove(&(load, member));
            by_load.insert((load + 1, member));
            kept.push(member);
        }
    }
    sharers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_group_stays_balanced_and_an_unchanged_one_keeps_its_partitions() {
        for partitions in 1..20 {
            let mut sharers = vec![Vec::new(); partitions];
            for members in 1..40usize {
                sharers = balance(sharers, members);
                assert!(
                    sharers.iter().all(|one| BTreeSet::from_iter(one).len() == members.div_ceil(partitions))
                );
                let loads =
                    (0..members).map(|member| sharers.iter().filter(|one| one.contains(&member)).count());
                let (least, most) = (loads.clone().min().unwrap(), loads.max().unwrap());
                assert!(least >= 1 && most - least <= 1, "{sharers:?}");
                assert_eq!(balance(sharers.clone(), members), sharers);
            }
        }
    }
}

//! Replica placement for a decommission, without I/O.
//!
//! Each replica is replaced, at the same position in the replica list, by a broker that does not have the
//! partition yet. Brokers in a rack without another replica are preferred. Among those, the least loaded one
//! is chosen: by preferred leaderships for the first replica, and by replica count otherwise. The load
//! includes the earlier moves of the plan.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::{ClusterBroker, Topic, TopicPartition};
use crate::ctl::partition::moves::Moves;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct BrokerLoad {
    /// The number of partitions for which the broker is the preferred leader.
    leader_count: usize,
    replica_count: usize,
}

/// Moves everything off `leaving`. Partitions that are being moved count by the replicas that they will have.
///
/// # Errors
/// Returns the first partition for which no broker is eligible.
pub(crate) fn plan(
    topics: &[Topic],
    brokers: &[ClusterBroker],
    leaving: i32,
) -> Result<Moves, TopicPartition> {
    let candidates: Vec<&ClusterBroker> =
        brokers.iter().filter(|broker| broker.id != leaving && !broker.is_fenced).collect();
    let racks: BTreeMap<i32, Option<&str>> =
        brokers.iter().map(|broker| (broker.id, broker.rack.as_deref())).collect();
    let mut loads: BTreeMap<i32, BrokerLoad> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for (position, broker) in partition.replicas.iter().enumerate() {
            let load = loads.entry(*broker).or_default();
            load.leader_count += usize::from(position == 0);
            load.replica_count += 1;
        }
    }
    let mut moves = Moves::new();
    for topic in topics {
        for partition in &topic.partitions {
            let Some(position) = partition.replicas.iter().position(|broker| *broker == leaving) else {
                continue;
            };
            let id = TopicPartition::new(&topic.name, partition.index);
            let others: Vec<i32> =
                partition.replicas.iter().copied().filter(|broker| *broker != leaving).collect();
            let used_racks: BTreeSet<&str> =
                others.iter().filter_map(|broker| racks.get(broker).copied().flatten()).collect();
            let eligible = candidates.iter().filter(|broker| !others.contains(&broker.id));
            let best = eligible.min_by_key(|broker| {
                let BrokerLoad { leader_count, replica_count } =
                    loads.get(&broker.id).copied().unwrap_or_default();
                let shares_rack = broker.rack.as_deref().is_some_and(|rack| used_racks.contains(rack));
                (shares_rack, if position == 0 { leader_count } else { 0 }, replica_count, broker.id)
            });
            let Some(target) = best.map(|broker| broker.id) else { return Err(id) };
            let target_load = loads.entry(target).or_default();
            target_load.leader_count += usize::from(position == 0);
            target_load.replica_count += 1;
            let mut replicas = partition.replicas.clone();
            replicas[position] = target;
            moves.insert(id, replicas);
        }
    }
    Ok(moves)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Partition;

    fn broker(id: i32, rack: Option<&str>) -> ClusterBroker {
        ClusterBroker { id, address: String::new(), rack: rack.map(str::to_owned), is_fenced: false }
    }

    fn topic(name: &str, partitions: &[&[i32]]) -> Topic {
        let partition = |(index, replicas): (usize, &&[i32])| Partition {
            index: index as i32,
            leader: replicas[0],
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            in_sync_replicas: replicas.to_vec(),
        };
        let partitions = partitions.iter().enumerate().map(partition).collect();
        Topic { name: name.to_owned(), partitions, ..Topic::default() }
    }

    #[test]
    fn leaders_and_replicas_are_spread_and_other_replicas_stay() {
        let brokers: Vec<ClusterBroker> = (1..=4).map(|id| broker(id, None)).collect();
        let assignments: Vec<&[i32]> =
            vec![&[1, 2], &[1, 3], &[1, 4], &[2, 1], &[3, 1], &[4, 1], &[2, 3], &[3, 4], &[4, 2]];
        let moves = plan(&[topic("t", &assignments)], &brokers, 1).expect("eligible brokers exist");
        assert_eq!(moves.len(), 6, "only the broker's partitions move: {moves:?}");
        let mut leader_count: BTreeMap<i32, usize> = BTreeMap::new();
        let mut replica_count: BTreeMap<i32, usize> = BTreeMap::new();
        for (index, before) in assignments.iter().enumerate() {
            let after = moves.get(&TopicPartition::new("t", index as i32)).map_or(*before, |after| after);
            assert!(!after.contains(&1) && after[0] != after[1], "{after:?}");
            let position = before.iter().position(|broker| *broker == 1);
            assert!((0..2).all(|i| Some(i) == position || after[i] == before[i]), "{before:?} → {after:?}");
            *leader_count.entry(after[0]).or_default() += 1;
            after.iter().for_each(|broker| *replica_count.entry(*broker).or_default() += 1);
        }
        // Placement is greedy, so the result may be slightly uneven.
        for counts in [leader_count, replica_count] {
            let (max, min) = (counts.values().max(), counts.values().min());
            assert!(counts.len() == 3 && max <= min.map(|min| min + 2).as_ref(), "{counts:?}");
        }
    }

    #[test]
    fn an_unused_rack_takes_priority_over_a_lower_load() {
        let brokers =
            [broker(1, Some("a")), broker(2, Some("b")), broker(3, Some("b")), broker(4, Some("a"))];
        // Broker 4 has the highest load, but is the only candidate in the rack that the partition would lose.
        let topics = [topic("busy", &[&[4], &[4], &[4]]), topic("t", &[&[1, 2]])];
        let moves = plan(&topics, &brokers, 1).expect("eligible brokers exist");
        assert_eq!(moves, Moves::from([(TopicPartition::new("t", 0), vec![4, 2])]));
    }

    #[test]
    fn fenced_brokers_are_skipped_and_an_unplaceable_partition_is_reported() {
        let mut brokers = vec![broker(1, None), broker(2, None), broker(3, None)];
        brokers[2].is_fenced = true;
        assert_eq!(plan(&[topic("t", &[&[2], &[1, 2]])], &brokers, 1), Err(TopicPartition::new("t", 1)));
        assert_eq!(plan(&[topic("t", &[&[1]])], &brokers, 1).map(|moves| moves.len()), Ok(1));
    }
}

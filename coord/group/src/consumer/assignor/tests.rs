//! Property tests and examples for the assignors.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn topics(partition_counts: &[usize]) -> Vec<AssignableTopic> {
    let ids = (1..).map(Uuid::from_u128);
    ids.zip(partition_counts).map(|(id, &partition_count)| AssignableTopic { id, partition_count }).collect()
}

fn set(partitions: &[(u128, i32)]) -> Partitions {
    let to_partition = |&(topic, partition): &(u128, i32)| {
        TopicIdPartition::new(Uuid::from_u128(topic), PartitionId(partition))
    };
    partitions.iter().map(to_partition).collect()
}

/// Runs the assignor on sequentially named members whose previous assignments are `targets`.
fn assign(
    assignor: Assignor,
    topics: &[AssignableTopic],
    targets: &[Partitions],
    subscriptions: Option<&[Vec<usize>]>,
) -> Vec<Partitions> {
    let names: Vec<_> = (0..targets.len()).map(|index| format!("member-{index:04}")).collect();
    let members = names.iter().zip(targets);
    assignor.assign(&GroupSpec {
        topics: topics.to_vec(),
        members: members
            .map(|(name, target)| AssignableMember { member_id: name, instance_id: None, target })
            .collect(),
        subscriptions: subscriptions.map_or(Subscriptions::Homogeneous, |subscriptions| {
            Subscriptions::Heterogeneous(subscriptions.to_vec())
        }),
    })
}

fn empty_targets(members: usize) -> Vec<Partitions> {
    vec![Partitions::default(); members]
}

/// Checks that every partition of a subscribed topic is assigned to exactly one of its subscribers.
fn check_complete(
    topics: &[AssignableTopic],
    subscriptions: &[Vec<usize>],
    assigned: &[Partitions],
) -> Result<(), TestCaseError> {
    let mut seen = BTreeSet::new();
    for (member, partitions) in assigned.iter().enumerate() {
        for partition in partitions.iter() {
            prop_assert!(seen.insert(partition), "{} has two owners", partition);
            let topic = topics.iter().position(|topic| topic.id == partition.topic_id);
            prop_assert!(
                topic.is_some_and(|topic| subscriptions[member].contains(&topic)),
                "{} is assigned to a non-subscriber",
                partition
            );
        }
    }
    let subscribed: BTreeSet<usize> = subscriptions.iter().flatten().copied().collect();
    let expected: usize = subscribed.iter().map(|topic| topics[*topic].partition_count).sum();
    prop_assert_eq!(seen.len(), expected);
    Ok(())
}

fn move_count(before: &[Partitions], after: &[Partitions]) -> usize {
    before.iter().zip(after).map(|(before, after)| before.difference(after).len()).sum()
}

/// Generates partition counts, subscriptions, and an optional previous owner for each partition, which need
/// not be a subscriber.
fn groups() -> impl Strategy<Value = (Vec<usize>, Vec<Vec<usize>>, Vec<Option<prop::sample::Index>>)> {
    (prop::collection::vec(0usize..12, 1..6), 1usize..12).prop_flat_map(|(counts, members)| {
        let total: usize = counts.iter().sum::<usize>() + 3;
        let topic_count = counts.len();
        let subscriptions =
            prop::collection::vec(prop::collection::btree_set(0..topic_count, 0..=topic_count), members)
                .prop_map(|subscriptions| {
                    subscriptions.into_iter().map(|topics| topics.into_iter().collect()).collect()
                });
        let owners = prop::collection::vec(prop::option::weighted(0.8, any::<prop::sample::Index>()), total);
        (Just(counts), subscriptions, owners)
    })
}

/// Builds previous target assignments. The last three entries of `owners` are for partitions that no longer
/// exist.
fn previous_targets(
    topics: &[AssignableTopic],
    owners: &[Option<prop::sample::Index>],
    members: usize,
) -> Vec<Partitions> {
    let existing = topics.iter().flat_map(|topic| {
        (0..topic.partition_count)
            .map(|partition| TopicIdPartition::new(topic.id, PartitionId(partition as i32)))
    });
    let deleted = [(99, 0), (99, 1), (1, 1000)]
        .map(|(id, index)| TopicIdPartition::new(Uuid::from_u128(id), PartitionId(index)));
    let mut targets = vec![Vec::new(); members];
    for (partition, owner) in existing.chain(deleted).zip(owners) {
        if let Some(owner) = owner {
            targets[owner.index(members)].push(partition);
        }
    }
    targets.into_iter().map(Partitions::new).collect()
}

proptest! {
    #[test]
    fn uniform_balances_homogeneous_subscriptions_with_minimal_moves((counts, subscriptions, owners) in groups()) {
        let (topics, members) = (topics(&counts), subscriptions.len());
        let before = previous_targets(&topics, &owners, members);
        let after = assign(Assignor::Uniform, &topics, &before, None);
        check_complete(&topics, &vec![(0..topics.len()).collect(); members], &after)?;
        let sizes: Vec<_> = after.iter().map(Partitions::len).collect();
        let (min_size, max_size) = (*sizes.iter().min().unwrap(), *sizes.iter().max().unwrap());
        prop_assert!(max_size - min_size <= 1, "partition counts {:?}", sizes);
        // The minimum number of moves: all partitions above the base quota, less one for each member that may
        // keep an extra.
        let exists = |partition: TopicIdPartition| topics.iter().any(|topic| {
            topic.id == partition.topic_id && (partition.partition.0 as usize) < topic.partition_count
        });
        let kept: Vec<_> = before.iter().map(|target| target.filter(exists)).collect();
        let total: usize = counts.iter().sum();
        let (base_quota, remainder) = (total / members, total % members);
        let excess: Vec<_> = kept.iter().map(|target| target.len().saturating_sub(base_quota)).collect();
        let min_moves = excess.iter().sum::<usize>() - excess.iter().filter(|excess| **excess > 0).count().min(remainder);
        prop_assert_eq!(move_count(&kept, &after), min_moves);
        prop_assert_eq!(assign(Assignor::Uniform, &topics, &after, None), after);
    }

    #[test]
    fn uniform_balances_heterogeneous_subscriptions_until_no_single_move_helps((counts, subscriptions, owners) in groups()) {
        let (topics, members) = (topics(&counts), subscriptions.len());
        let before = previous_targets(&topics, &owners, members);
        let after = assign(Assignor::Uniform, &topics, &before, Some(&subscriptions));
        check_complete(&topics, &subscriptions, &after)?;
        for (donor, partitions) in after.iter().enumerate() {
            for partition in partitions.iter() {
                let topic = topics.iter().position(|topic| topic.id == partition.topic_id).unwrap();
                for recipient in (0..members).filter(|member| subscriptions[*member].contains(&topic)) {
                    prop_assert!(
                        partitions.len() <= after[recipient].len() + 1,
                        "{} could move from member {} with {} to member {} with {}",
                        partition, donor, partitions.len(), recipient, after[recipient].len()
                    );
                }
            }
        }
        prop_assert_eq!(assign(Assignor::Uniform, &topics, &after, Some(&subscriptions)), after, "a balanced assignment is stable");
    }

    #[test]
    fn range_gives_each_subscriber_consecutive_partitions((counts, subscriptions, _) in groups()) {
        let (topics, members) = (topics(&counts), subscriptions.len());
        let assigned = assign(Assignor::Range, &topics, &empty_targets(members), Some(&subscriptions));
        check_complete(&topics, &subscriptions, &assigned)?;
        for partitions in &assigned {
            for (_, partitions) in partitions.by_topic() {
                prop_assert!(partitions.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{:?}", partitions);
            }
        }
    }
}

#[test]
fn a_member_that_joins_takes_its_share_and_nothing_else_moves() {
    let topics = topics(&[200]);
    let mut targets = empty_targets(99);
    targets = assign(Assignor::Uniform, &topics, &targets, None);
    targets.push(Partitions::default());
    let after = assign(Assignor::Uniform, &topics, &targets, None);
    assert_eq!(after[99].len(), 2);
    assert_eq!(move_count(&targets, &after), 2);
}

#[test]
fn uniform_spreads_each_topic_over_all_members() {
    let assigned = assign(Assignor::Uniform, &topics(&[4, 4]), &empty_targets(2), None);
    assert!(
        assigned
            .iter()
            .all(|partitions| partitions.by_topic().iter().all(|(_, partitions)| partitions.len() == 2))
    );
}

#[test]
fn range_copartitions_topics_of_the_same_size() {
    let assigned = assign(Assignor::Range, &topics(&[3, 3]), &empty_targets(2), None);
    assert_eq!(assigned, [set(&[(1, 0), (1, 1), (2, 0), (2, 1)]), set(&[(1, 2), (2, 2)])]);
}

#[test]
fn range_orders_static_members_first_by_instance_id() {
    let (topics, empty) = (topics(&[3]), Partitions::default());
    let member = |member_id, instance_id| AssignableMember { member_id, instance_id, target: &empty };
    let members = vec![member("a", None), member("b", Some("2")), member("c", Some("1"))];
    let assigned =
        Assignor::Range.assign(&GroupSpec { topics, members, subscriptions: Subscriptions::Homogeneous });
    assert_eq!(assigned, [set(&[(1, 2)]), set(&[(1, 1)]), set(&[(1, 0)])]);
}

#[test]
fn a_sole_subscriber_gets_the_whole_topic_and_other_topics_balance_the_load() {
    // Member 0 subscribes to both topics, member 1 only to the first.
    let assigned =
        assign(Assignor::Uniform, &topics(&[4, 2]), &empty_targets(2), Some(&[vec![0, 1], vec![0]]));
    assert_eq!(assigned.iter().map(Partitions::len).collect::<Vec<_>>(), [3, 3]);
    assert!(set(&[(2, 0), (2, 1)]).is_subset(&assigned[0]));
}

#[test]
fn groups_without_members_or_topics_get_empty_assignments() {
    assert!(assign(Assignor::Uniform, &topics(&[3]), &[], None).is_empty());
    assert_eq!(assign(Assignor::Range, &[], &empty_targets(2), None), empty_targets(2));
    assert_eq!(assign(Assignor::Uniform, &[], &empty_targets(2), Some(&[vec![], vec![]])), empty_targets(2));
}

//! The uniform assignor for heterogeneous subscriptions. Among a topic's subscribers, total partition counts
//! differ by at most one, as far as moving single partitions can achieve that. Members start with their
//! previous partitions, and a partition moves only to improve balance. The number of moves may not be
//! minimal.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{GroupSpec, Owners, UNASSIGNED};

/// The maximum number of balancing rounds. Moves in one topic can unbalance another, but each round only
/// improves balance and few are normally needed. The limit bounds the time spent on a pathological group.
const MAX_ROUNDS: usize = 16;

/// Retains previous assignments, gives the remaining partitions to the least loaded members, and then moves
/// partitions from the most to the least loaded.
pub(super) fn assign(group: &GroupSpec<'_>, topics_by_member: &[Vec<usize>]) -> Owners {
    let subscribers = group.subscribers().unwrap_or_default();
    let mut assignment =
        Assignment { owners: Owners::unassigned(&group.topics), loads: vec![0; group.members.len()] };
    assignment.retain_previous(group, topics_by_member);

    // Topics with the most partitions per subscriber go first, because they are the hardest to place.
    let mut topics: Vec<usize> =
        (0..group.topics.len()).filter(|topic| !subscribers[*topic].is_empty()).collect();
    topics.sort_by(|a, b| {
        let cross_product =
            |first: usize, second: usize| group.topics[first].partition_count * subscribers[second].len();
        let ratio = cross_product(*b, *a).cmp(&cross_product(*a, *b));
        ratio.then(subscribers[*a].len().cmp(&subscribers[*b].len())).then(a.cmp(b))
    });
    for topic in &topics {
        assignment.assign_remaining(*topic, &subscribers[*topic]);
    }
    for _ in 0..MAX_ROUNDS {
        let moved: usize = topics.iter().map(|topic| assignment.balance(*topic, &subscribers[*topic])).sum();
        if moved == 0 {
            break;
        }
    }
    assignment.owners
}

struct Assignment {
    owners: Owners,
    /// The number of partitions that each member has.
    loads: Vec<usize>,
}

impl Assignment {
    /// Retains each member's previous partitions of the topics that it still subscribes to.
    fn retain_previous(&mut self, group: &GroupSpec<'_>, topics_by_member: &[Vec<usize>]) {
        for (index, member) in group.members.iter().enumerate() {
            for partition in member.target.iter() {
                if let Some((position, topic)) = self.owners.position(&group.topics, partition)
                    && self.owners.owners[position] == UNASSIGNED
                    && topics_by_member[index].binary_search(&topic).is_ok()
                {
                    self.owners.owners[position] = index as u32;
                    self.loads[index] += 1;
                }
            }
        }
    }

    /// Gives the topic's unassigned partitions to its least loaded subscribers.
    fn assign_remaining(&mut self, topic: usize, subscribers: &[u32]) {
        let positions = self.owners.starts[topic]..self.owners.starts[topic + 1];
        let mut free = positions.filter(|position| self.owners.owners[*position] == UNASSIGNED).peekable();
        if free.peek().is_none() {
            return;
        }
        let free: Vec<usize> = free.collect();
        let by_load = subscribers.iter().map(|member| Reverse((self.loads[*member as usize], *member)));
        let mut least_loaded: BinaryHeap<_> = by_load.collect();
        for position in free {
            let mut lowest = least_loaded.peek_mut().expect("the topic has subscribers");
            let Reverse((load, member)) = &mut *lowest;
            *load += 1;
            self.loads[*member as usize] += 1;
            self.owners.owners[position] = *member;
        }
    }

    /// Moves the topic's partitions from its most loaded owners to its least loaded subscribers while their
    /// loads differ by more than one. Returns the number of moves.
    fn balance(&mut self, topic: usize, subscribers: &[u32]) -> usize {
        let load = |member: &u32| self.loads[*member as usize];
        let min_load = subscribers.iter().map(load).min().unwrap_or(0);
        let max_load = self.owners.for_topic(topic).iter().map(load).max().unwrap_or(0);
        if max_load <= min_load + 1 {
            return 0;
        }
        // The topic's partitions by owner.
        let mut owned: ahash::AHashMap<u32, Vec<usize>> = ahash::AHashMap::new();
        for position in self.owners.starts[topic]..self.owners.starts[topic + 1] {
            owned.entry(self.owners.owners[position]).or_default().push(position);
        }
        #[expect(clippy::disallowed_methods, reason = "distinct elements pop in a deterministic order")]
        let mut donors: BinaryHeap<(usize, u32)> =
            owned.keys().map(|member| (load(member), *member)).collect();
        let mut recipients: BinaryHeap<Reverse<(usize, u32)>> =
            subscribers.iter().map(|member| Reverse((load(member), *member))).collect();
        let mut moves = 0;
        while let (Some((max_load, donor)), Some(Reverse((min_load, recipient)))) =
            (donors.pop(), recipients.pop())
        {
            if max_load <= min_load + 1 {
                break;
            }
            // No member both gives and receives a partition: until the loop ends, a donor's load never falls
            // below a recipient's.
            let Some(position) = owned.get_mut(&donor).and_then(Vec::pop) else {
                recipients.push(Reverse((min_load, recipient)));
                continue;
            };
            self.owners.owners[position] = recipient;
            self.loads[donor as usize] -= 1;
            self.loads[recipient as usize] += 1;
            donors.push((max_load - 1, donor));
            recipients.push(Reverse((min_load + 1, recipient)));
            moves += 1;
        }
        moves
    }
}

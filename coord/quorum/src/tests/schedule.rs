//! Random schedules with lost, duplicated and reordered messages, crashes that lose unsynced writes, and
//! snapshots at any time.

use coord_base::types::BrokerId;

use super::cluster::Cluster;

pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = coord_base::splitmix::mix(self.0);
        (self.0 % limit.max(1) as u64) as usize
    }
}

pub(super) fn run(seed: u64) -> Cluster {
    let mut random = Random(seed);
    let nodes = [1, 3, 3, 5][random.below(4)];
    let mut cluster = Cluster::new(nodes as i32, seed);
    let steps_per_fault = 8 << random.below(4);
    for step in 0..600u64 {
        let id = BrokerId(random.below(nodes) as i32);
        if random.below(steps_per_fault) == 0 {
            inject_fault(&mut cluster, id, &mut random);
            continue;
        }
        match random.below(16) {
            0..=6 if !cluster.network.is_empty() => {
                let index = random.below(cluster.network.len().min(8));
                let duplicate = random.below(20) == 0;
                cluster.deliver(index, duplicate);
            }
            0..=9 => cluster.tick(id),
            10..=13 => cluster.sync(id),
            _ => {
                let leader = cluster
                    .ids()
                    .into_iter()
                    .find(|id| cluster.is_up(*id) && cluster.node(*id).is_active_leader());
                if let Some(leader) = leader {
                    // The node may have been deposed without knowing it.
                    let _ = cluster.propose(leader, step);
                }
            }
        }
    }
    heal(&mut cluster);
    cluster
}

fn inject_fault(cluster: &mut Cluster, id: BrokerId, random: &mut Random) {
    match random.below(8) {
        0..=1 if cluster.is_up(id) => cluster.crash(id, random.below(4)),
        0..=2 if !cluster.is_up(id) => cluster.restart(id),
        3 => cluster.snapshot(id),
        4 => cluster.isolated = if cluster.isolated.is_some() { None } else { Some(id) },
        5..=6 if !cluster.network.is_empty() => {
            let index = random.below(cluster.network.len());
            cluster.network.remove(index);
        }
        _ => cluster.network.clear(),
    }
}

fn heal(cluster: &mut Cluster) {
    cluster.isolated = None;
    for id in cluster.ids() {
        if !cluster.is_up(id) {
            cluster.restart(id);
        }
    }
    cluster.settle(60);
    let leader = cluster.elect();
    let position = cluster.propose(leader, u64::MAX).expect("the node is the leader");
    cluster.settle(20);
    for id in cluster.ids() {
        assert!(cluster.applied(id) >= position.index, "node {id} has not caught up");
        assert_eq!(cluster.image(id), cluster.image(leader));
    }
}

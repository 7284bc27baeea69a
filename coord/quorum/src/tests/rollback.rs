//! Random histories in which one voter is rolled back to a backup while another is behind.

use coord_base::types::BrokerId;

use super::cluster::Cluster;
use super::schedule::Random;

const SEEDS: u64 = 300;

/// A quorum in which some committed entries survive only on `intact`.
struct RollbackScenario {
    cluster: Cluster,
    random: Random,
    intact: BrokerId,
    others: [BrokerId; 2],
    /// The values that `intact` has committed.
    acknowledged: Vec<u64>,
    proposals: u64,
}

impl RollbackScenario {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let first = random.below(3) as i32;
        let [intact, restored, lagging] = [0, 1, 2].map(|step| BrokerId((first + step) % 3));
        let (cluster, others) = (Cluster::new(3, seed), [restored, lagging]);
        let mut scenario =
            RollbackScenario { cluster, random, intact, others, acknowledged: Vec::new(), proposals: 0 };
        scenario.run_workload(&[intact, restored, lagging]);
        let backup = scenario.cluster.back_up(restored);
        scenario.cluster.crash(lagging, 0);
        scenario.commit();
        scenario.run_workload(&[intact, restored]);
        scenario.acknowledged = scenario.cluster.image(intact).to_vec();
        scenario.cluster.may_diverge = true;
        scenario.cluster.restore(restored, backup);
        scenario.cluster.restart(lagging);
        scenario
    }

    fn commit(&mut self) {
        self.cluster.settle(50);
        let leader = self.cluster.elect();
        self.proposals += 1;
        self.cluster.propose(leader, self.proposals).unwrap();
        self.cluster.settle(3);
    }

    /// Commits entries and restarts the `running` nodes, in random order.
    fn run_workload(&mut self, running: &[BrokerId]) {
        self.cluster.elect();
        for _ in 0..self.random.below(5) {
            match self.random.below(2) {
                0 => self.commit(),
                _ => {
                    running.iter().for_each(|id| self.cluster.crash(*id, 0));
                    running.iter().for_each(|id| self.cluster.restart(*id));
                    self.cluster.elect();
                }
            }
        }
    }
}

#[test]
fn nothing_is_lost_while_the_intact_voter_is_reachable() {
    for seed in storage::sweep::seeds(0..SEEDS) {
        let RollbackScenario { mut cluster, mut random, intact, acknowledged, .. } =
            RollbackScenario::new(seed);
        if random.below(2) == 0 {
            cluster.crash(intact, 0);
            cluster.restart(intact);
        }
        cluster.settle(100);
        assert_eq!(cluster.image(intact), acknowledged, "seed {seed}");
        for id in cluster.ids() {
            assert!(!cluster.node(id).has_diverged(), "seed {seed}");
            assert!(acknowledged.starts_with(cluster.image(id)), "seed {seed}");
        }
        let leader = cluster.elect();
        assert_eq!(cluster.image(leader), acknowledged, "seed {seed}");
    }
}

#[test]
fn no_node_loses_a_committed_entry_and_every_divergence_is_reported() {
    let (seeds, mut reported) = (storage::sweep::seeds(0..SEEDS).end, 0);
    for seed in 0..seeds {
        let mut scenario = RollbackScenario::new(seed);
        let (intact, others) = (scenario.intact, scenario.others);
        scenario.cluster.crash(intact, 0);
        scenario.cluster.network.clear();
        scenario.run_workload(&others);
        let committed = others.map(|id| scenario.cluster.image(id).to_vec());
        let cluster = &mut scenario.cluster;
        cluster.restart(intact);
        cluster.settle(100);

        for (id, before) in others.iter().zip(&committed).chain([(&intact, &scenario.acknowledged)]) {
            assert!(cluster.image(*id).starts_with(before), "seed {seed}: node {id} has lost entries");
        }
        let following: Vec<_> =
            cluster.ids().into_iter().filter(|id| !cluster.node(*id).has_diverged()).collect();
        for id in &following {
            assert_eq!(cluster.image(*id), cluster.image(following[0]), "seed {seed}");
        }
        if following.len() == 2 {
            let leader = cluster.elect();
            let members = cluster.node(leader).member_status();
            assert!(
                members.iter().all(|member| member.has_diverged != following.contains(&member.id)),
                "seed {seed}"
            );
            reported += 1;
        }
    }
    assert!(reported > seeds / 2, "{reported}");
}

#[test]
fn a_frozen_leader_does_not_stop_a_majority_that_has_the_same_term() {
    let mut equal_terms = 0;
    for seed in storage::sweep::seeds(0..SEEDS) {
        let mut scenario = RollbackScenario::new(seed);
        let (intact, others) = (scenario.intact, scenario.others);
        scenario.cluster.network.clear();
        scenario.cluster.frozen = Some(intact);
        scenario.run_workload(&others);
        scenario.commit();
        let leader = scenario.cluster.elect();
        let cluster = &mut scenario.cluster;
        if cluster.node(intact).is_active_leader()
            && cluster.node(intact).term() == cluster.node(leader).term()
        {
            equal_terms += 1;
            cluster.frozen = None;
            cluster.propose(intact, u64::MAX).unwrap();
            cluster.settle(100);
            let diverged: Vec<_> =
                cluster.ids().into_iter().filter(|id| cluster.node(*id).has_diverged()).collect();
            assert_eq!(diverged, [intact], "seed {seed}");
        }
    }
    assert!(equal_terms > 0);
}

//! `auto_replica_rebalance_enable`: the active controller replaces the replicas of dead brokers and balances
//! replicas across the live ones. Runs on shard 0 of every node, and acts while the node is the active
//! controller.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use coord::metadata::MetadataImage;
use coord::metadata::balance::{DiskBudget, PartitionPlacement, Plan, Racks};
use coord::metadata::decide::{
    Move, cancel_moves, is_settled, placement, racks, replace_replicas, start_moves,
};
use coord::types::BrokerId;
use storage::MonotonicMs;

use super::sizes::{self, PartitionSizes};
use crate::controller::{AutoRebalance, Controller, ControllerHost, millis};

const LOGGER: &str = "broker::repair::balance";

/// The maximum interval between attempts to start new moves.
const TICK: Duration = Duration::from_secs(1);
/// The number of planner steps between yields to the shard's other tasks.
const STEPS_PER_YIELD: usize = 8;
const PLANNING_PAUSE: Duration = Duration::from_millis(1);
/// The epoch of a broker that was unregistered before this controller observed it.
const UNKNOWN_BROKER_EPOCH: i64 = -1;

/// The rebalancing state of the active controller, which is reset in each term.
#[derive(Default)]
struct Balancer {
    /// The time at which each broker was first observed to be down, by broker id and epoch.
    down_since: BTreeMap<(BrokerId, i64), MonotonicMs>,
    usage: Option<(PartitionSizes, DiskBudget)>,
    planned: VecDeque<Move>,
    next_plan_ms: MonotonicMs,
}

/// Runs until the shard closes.
pub(super) async fn run<H: ControllerHost>(shard: Rc<H>, settings: AutoRebalance) {
    let (mut term, mut balancer) = (None, Balancer::default());
    while !shard.is_closing() {
        shard.sleep(TICK.min(settings.interval)).await;
        let Some(controller) = shard.metadata().controller.get() else { continue };
        if term != controller.term() {
            term = controller.term();
            balancer =
                Balancer { next_plan_ms: shard.now_ms() + millis(settings.interval), ..Balancer::default() };
        }
        balancer.tick(&shard, controller, settings).await;
    }
}

impl Balancer {
    /// Updates `down_since`. A broker is down if it is fenced, or is unregistered but still has replicas.
    fn track_down_brokers(&mut self, image: &MetadataImage, now_ms: MonotonicMs) {
        let is_unregistered = |id: BrokerId| image.broker(id).is_none();
        let mut epochs: BTreeMap<BrokerId, i64> =
            self.down_since.keys().copied().filter(|(id, _)| is_unregistered(*id)).collect();
        // Visiting every partition is expensive, so it waits until a plan is due.
        if now_ms >= self.next_plan_ms {
            let partitions = image.topics().flat_map(|topic| &topic.partitions);
            let replicas = partitions.flat_map(|partition| partition.replicas.iter().copied());
            let with_epoch = |id: BrokerId| (id, epochs.get(&id).copied().unwrap_or(UNKNOWN_BROKER_EPOCH));
            epochs = replicas.filter(|id| is_unregistered(*id)).map(with_epoch).collect();
        }
        let fenced = image.brokers().filter(|broker| broker.fenced);
        epochs.extend(fenced.map(|broker| (broker.id, broker.broker_epoch)));
        let since = |key| (key, self.down_since.get(&key).copied().unwrap_or(now_ms));
        self.down_since = epochs.into_iter().map(since).collect();
    }

    /// Plans and starts moves. Returns `None` if the node is not the active controller or cannot plan yet.
    async fn tick<H: ControllerHost>(
        &mut self,
        shard: &Rc<H>,
        controller: &Controller<H>,
        settings: AutoRebalance,
    ) -> Option<()> {
        let now_ms = shard.now_ms();
        let full_brokers: BTreeSet<BrokerId> = controller.inspect(|image, sessions| {
            self.track_down_brokers(image, now_ms);
            sessions.full_disks().brokers()
        })?;
        let dead =
            self.down_since.iter().filter(|(_, since)| now_ms - **since >= millis(settings.replace_after));
        let dead: BTreeSet<BrokerId> = dead.map(|((id, _), _)| *id).collect();
        if !(full_brokers.is_empty() && dead.is_empty())
            && let (partitions @ 1.., _) =
                controller.commit_with_view(|view| Ok(cancel_moves(view, &full_brokers))).await.ok()?
        {
            broker_log::warn!(partitions, "canceled reassignments to brokers that are full or unregistered");
        }
        // Sizes are normally measured while no move is in progress. The sizes of new moves are then deducted
        // from the free space.
        let is_due = self.planned.is_empty() && now_ms >= self.next_plan_ms;
        let racks = controller.inspect(|image, _| (is_due && is_settled(image)).then(|| racks(image)))?;
        // A new controller has no sizes yet. If a broker is dead, measure them without waiting for running
        // moves.
        let is_urgent = is_due && self.usage.is_none() && !dead.is_empty();
        if racks.is_some() || is_urgent {
            self.next_plan_ms = now_ms + millis(settings.interval);
            let unfenced: Vec<BrokerId> = controller.inspect(|image, _| {
                image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect()
            })?;
            self.usage = sizes::collect(shard, &unfenced, settings.reserve_bytes).await;
        }
        let (sizes, disk_budget) = self.usage.as_mut()?;
        let cordoned: Vec<BrokerId> = controller.inspect(|image, _| {
            image.brokers().map(|broker| broker.id).filter(|id| image.is_cordoned(*id)).collect()
        })?;
        full_brokers.iter().chain(&cordoned).for_each(|id| disk_budget.set(id.0, 0, 0, 0));
        if !dead.is_empty() {
            let size = |topic: &str, partition| sizes.get(topic, partition);
            let replaced = controller.commit_with_view(|view| {
                Ok(replace_replicas(view, &dead, disk_budget, size, settings.moves_max))
            });
            if let (partitions @ 1.., _) = replaced.await.ok()? {
                let brokers: Vec<i32> = dead.iter().map(|id| id.0).collect();
                broker_log::warn!(
                    ?brokers,
                    partitions,
                    "replacing replicas of brokers that have been down for auto_replica_replace_after_ms"
                );
                self.planned.clear();
                return Some(());
            }
            let is_on_dead = |partition: &PartitionPlacement| {
                partition.replicas.iter().any(|id| dead.contains(&BrokerId(*id)))
            };
            if racks.is_some()
                && let partitions @ 1.. =
                    controller.inspect(|image, _| placement(image).into_iter().filter(is_on_dead).count())?
            {
                broker_log::warn!(
                    partitions,
                    "cannot replace replicas of dead brokers: there is no leader, or no other broker with free space"
                );
            }
        }
        // Do not rebalance while a broker is full, or is down but not yet dead: it may only be restarting,
        // and should keep its replicas.
        if dead.len() < self.down_since.len() || !full_brokers.is_empty() {
            self.planned.clear();
            return None;
        }
        if let Some(racks) = &racks {
            let mut placements = controller.inspect(|image, _| placement(image))?;
            placements.retain(|entry| entry.replicas.iter().all(|id| racks.contains_key(id)));
            placements.iter_mut().for_each(|entry| entry.bytes = sizes.get(&entry.topic, entry.partition));
            self.planned = plan(&**shard, placements, racks, disk_budget).await;
        }
        if !self.planned.is_empty() {
            let started = controller
                .commit_with_view(|view| Ok(start_moves(view, &mut self.planned, settings.moves_max)));
            started.await.ok()?;
        }
        Some(())
    }
}

async fn plan(
    shard: &impl ControllerHost,
    before: Vec<PartitionPlacement>,
    racks: &Racks,
    disk_budget: &mut DiskBudget,
) -> VecDeque<Move> {
    let mut plan = Plan::new(&before, racks, disk_budget.clone());
    while (0..STEPS_PER_YIELD).all(|_| plan.step()) {
        shard.sleep(PLANNING_PAUSE).await;
    }
    let after;
    (after, *disk_budget) = plan.finish();
    let changes = before.into_iter().zip(after).filter(|(from, to)| from != to);
    let moves: VecDeque<Move> = changes.map(|(from, to)| Move { from, to: to.replicas }).collect();
    if !moves.is_empty() {
        broker_log::info!(partitions = moves.len(), "rebalancing replicas");
    }
    moves
}

#[cfg(test)]
mod tests {
    use coord::metadata::DecideContext;
    use coord::metadata::decide::{
        CreateTopicsOptions, NewTopic, RegisterBroker, TieringRules, create_topics, register_broker,
        set_fencing, unregister_broker,
    };

    use super::*;

    const WITH_REPLICA: BrokerId = BrokerId(1);
    const WITHOUT_REPLICA: BrokerId = BrokerId(2);

    fn image_with_fenced_brokers() -> MetadataImage {
        let mut image = MetadataImage::new();
        for id in [WITH_REPLICA, WITHOUT_REPLICA] {
            let command = RegisterBroker {
                id,
                incarnation_id: uuid::Uuid::from_u128(1),
                rack: None,
                endpoints: Vec::new(),
                fenced: false,
                shards: 1,
                log_dirs: Default::default(),
            };
            let records = register_broker(&image, command, true).unwrap().records;
            image.replay_all(&records).unwrap();
        }
        let topic = NewTopic {
            name: "orders".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, vec![WITH_REPLICA])],
            configs: Vec::new(),
        };
        let options = CreateTopicsOptions {
            tiering: TieringRules::ALLOWED,
            validate_only: false,
            default_partitions: 1,
            default_replication_factor: 1,
        };
        let mut random = || 1u64 << 40;
        let mut context = DecideContext { random: &mut random };
        let records = create_topics(&image, &[topic], options, &mut context).unwrap().records;
        image.replay_all(&records).unwrap();
        for id in [WITH_REPLICA, WITHOUT_REPLICA] {
            let epoch = image.broker(id).unwrap().broker_epoch;
            let records = set_fencing(&image, id, epoch, true).unwrap().records;
            image.replay_all(&records).unwrap();
        }
        image
    }

    fn down_since(balancer: &mut Balancer, image: &MetadataImage, now_ms: i64) -> Vec<(BrokerId, i64)> {
        balancer.track_down_brokers(image, MonotonicMs(now_ms));
        balancer.down_since.iter().map(|((id, _), since_ms)| (*id, since_ms.0)).collect()
    }

    #[test]
    fn an_unregistered_broker_is_down_for_as_long_as_it_has_replicas() {
        let mut image = image_with_fenced_brokers();
        let mut balancer = Balancer { next_plan_ms: MonotonicMs(30), ..Balancer::default() };
        let both = [(WITH_REPLICA, 10), (WITHOUT_REPLICA, 10)];
        assert_eq!(down_since(&mut balancer, &image, 10), both);
        for id in [WITH_REPLICA, WITHOUT_REPLICA] {
            let records = unregister_broker(&image, id).unwrap().records;
            image.replay_all(&records).unwrap();
        }
        assert_eq!(down_since(&mut balancer, &image, 20), both, "no plan is due");
        assert_eq!(down_since(&mut balancer, &image, 30), [(WITH_REPLICA, 10)]);
        assert_eq!(down_since(&mut Balancer::default(), &image, 40), [(WITH_REPLICA, 40)], "a new term");
    }
}

//! `auto_replica_rebalance_enable`: the active controller replaces the replicas of dead brokers and keeps the others balanced. Runs on
//! shard 0 of every node, and acts while the node is the active controller.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use coord::metadata::balance::{Placed, Plan};
use coord::metadata::decide::{Move, is_settled, placement, racks, replace_replicas, start_moves};
use coord::types::BrokerId;
use storage::MonotonicMs;

use super::sizes;
use crate::controller::{AutoRebalance, Controller, ControllerHost, millis};

const LOGGER: &str = "broker::repair::balance";

/// How often finished moves are followed by new ones, at most.
const TICK: Duration = Duration::from_secs(1);
/// The planner lets the shard's other tasks run after this many steps.
const STEPS_AT_ONCE: usize = 8;
const PLANNING_PAUSE: Duration = Duration::from_millis(1);

/// What the active controller of one term remembers.
#[derive(Default)]
struct Balancer {
    /// When each fenced broker was first seen so, with its epoch.
    fenced_since: BTreeMap<(BrokerId, i64), MonotonicMs>,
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
    /// `None` if the node is not the active controller, or cannot plan now.
    async fn tick<H: ControllerHost>(
        &mut self,
        shard: &Rc<H>,
        controller: &Controller<H>,
        settings: AutoRebalance,
    ) -> Option<()> {
        let (fenced, full): (Vec<_>, _) = controller.look(|image, sessions| {
            let fenced = image.brokers().filter(|broker| broker.fenced);
            (fenced.map(|broker| (broker.id, broker.broker_epoch)).collect(), sessions.full().clone())
        })?;
        let now_ms = shard.now_ms();
        let since = |key| (key, self.fenced_since.get(&key).copied().unwrap_or(now_ms));
        self.fenced_since = fenced.into_iter().map(since).collect();
        let dead =
            self.fenced_since.iter().filter(|(_, since)| now_ms - **since >= millis(settings.replace_after));
        let dead: BTreeSet<BrokerId> = dead.map(|((id, _), _)| *id).collect();
        if !dead.is_empty() {
            let replaced =
                controller.commit_view(|view| Ok(replace_replicas(view, &dead, &full, settings.moves_max)));
            if let (partitions @ 1.., _) = replaced.await.ok()? {
                broker_log::warn!(brokers = ?dead.iter().map(|id| id.0).collect::<Vec<_>>(), partitions, "replacing replicas of brokers that have been down for auto_replica_replace_after_ms");
            }
        }
        // A broker that restarts keeps its replicas, and one with a full disk can take none.
        if dead.len() < self.fenced_since.len() || !full.is_empty() {
            self.planned.clear();
            return None;
        }
        if self.planned.is_empty() && now_ms >= self.next_plan_ms {
            self.next_plan_ms = now_ms + millis(settings.interval);
            self.planned = plan(shard, controller).await?;
        }
        if !self.planned.is_empty() {
            let started =
                controller.commit_view(|view| Ok(start_moves(view, &mut self.planned, settings.moves_max)));
            started.await.ok()?;
        }
        Some(())
    }
}

async fn plan<H: ControllerHost>(shard: &Rc<H>, controller: &Controller<H>) -> Option<VecDeque<Move>> {
    let racks = controller.look(|image, _| is_settled(image).then(|| racks(image)))??;
    let sizes = sizes::collect(shard, &racks.keys().copied().map(BrokerId).collect::<Vec<_>>()).await?;
    let mut before = controller.look(|image, _| placement(image))?;
    before.retain(|placed| placed.replicas.iter().all(|id| racks.contains_key(id)));
    for placed in &mut before {
        let size = sizes.get(&*placed.topic).and_then(|topic| topic.get(&placed.partition));
        placed.bytes = size.copied().unwrap_or_default();
    }
    let mut plan = Plan::new(&before, &racks);
    while (0..STEPS_AT_ONCE).all(|_| plan.step()) {
        shard.sleep(PLANNING_PAUSE).await;
    }
    let changes = before.into_iter().zip(plan.finish()).filter(|(from, to)| from != to);
    let moves: VecDeque<Move> =
        changes.map(|(from, Placed { replicas: to, .. })| Move { from, to }).collect();
    if !moves.is_empty() {
        broker_log::info!(partitions = moves.len(), "rebalancing replicas");
    }
    Some(moves)
}

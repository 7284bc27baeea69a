//! Random schedules: the seeded choice of steps and faults.

use std::collections::BTreeMap;

use coord_base::types::BrokerId;
use storage::planted::Planted;

use super::invariants::Violation;
use super::world::{CheckResult, World};

const STEPS: u64 = 500;
const NODES: u64 = 3;

/// SplitMix64, which yields unrelated sequences for adjacent seeds.
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Random(seed.wrapping_mul(coord_base::splitmix::GAMMA) ^ 0x5851_f42d_4c95_7f2d)
    }

    pub(super) fn bits(&mut self) -> u64 {
        coord_base::splitmix::next(&mut self.0)
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.bits() % limit.max(1)
    }

    fn one_in(&mut self, chances: u64) -> bool {
        self.below(chances) == 0
    }
}

pub(super) type Outcome = Result<BTreeMap<&'static str, u64>, Violation>;

/// Runs one seed. Returns the event counts or the first violated invariant, and the trace if `with_trace` is
/// set.
pub(super) fn run(seed: u64, planted: Planted, with_trace: bool) -> (Outcome, Vec<String>) {
    let mut random = Random::new(seed);
    let min_insync_replicas = if random.one_in(4) { 1 } else { 2 };
    let mut world = World::new(NODES as i32, min_insync_replicas, planted);
    world.trace = with_trace.then(Vec::new);
    let outcome = drive(&mut world, &mut random, min_insync_replicas);
    (outcome.map(|()| std::mem::take(&mut world.counts)), world.trace.unwrap_or_default())
}

fn drive(world: &mut World, random: &mut Random, min_insync_replicas: usize) -> CheckResult {
    // The fault rate varies by seed, because little is committed under constant faults.
    let steps_per_fault = 8 << random.below(4);
    for _ in 0..STEPS {
        match random.one_in(steps_per_fault) {
            true => inject_fault(world, random, min_insync_replicas)?,
            false => normal_step(world, random)?,
        }
        world.check()?;
    }
    world.heal()
}

fn normal_step(world: &mut World, random: &mut Random) -> CheckResult {
    let node = random.below(NODES) as usize;
    match random.below(20) {
        0..=7 if !world.network.is_empty() => {
            let index = random.below(world.network.len() as u64) as usize;
            let duplicate = random.one_in(12);
            world.deliver(index, duplicate)
        }
        0..=9 => {
            let ready: Vec<BrokerId> = world.nodes[node].ready.iter().copied().collect();
            let peer = BrokerId(random.below(NODES) as i32);
            let to = if ready.is_empty() { peer } else { ready[random.below(ready.len() as u64) as usize] };
            let max_batches = random.below(4) as usize;
            world.send(node, to, max_batches);
            Ok(())
        }
        10..=11 => world.produce(node, 1 + random.below(3) as i64),
        12..=13 => {
            world.begin_sync(node);
            Ok(())
        }
        14..=15 => world.end_sync(node),
        16..=17 => world.apply_next_state(node),
        18 => {
            world.now_ms += random.below(8) as i64;
            world.tick(node)
        }
        _ => {
            world.heartbeat(node);
            Ok(())
        }
    }
}

fn inject_fault(world: &mut World, random: &mut Random, min_insync_replicas: usize) -> CheckResult {
    let node = random.below(NODES) as usize;
    let kind = random.below(24);
    world.add_trace(|| format!("fault {kind} on {node}"));
    match kind {
        0..=3 if world.is_up(node) => world.crash(node, random.bits()),
        0..=5 => {
            if !world.is_up(node) && min_insync_replicas > 1 && random.one_in(3) {
                world.wipe(node);
            }
            let applied = world.nodes[node].metadata_index as u64;
            let rewind = random.below(6);
            world.restart(node, applied.saturating_sub(rewind) as usize);
        }
        6..=8 => world.fence(node),
        9 => world.elect_preferred(),
        10 => return world.apply_retention(node),
        11 => world.now_ms += random.below(120) as i64,
        12..=15 => return world.open_channel(node, BrokerId(random.below(NODES) as i32)),
        16..=22 if !world.network.is_empty() => {
            let index = random.below(world.network.len() as u64) as usize;
            world.network.swap_remove(index);
        }
        _ => world.network.clear(),
    }
    Ok(())
}

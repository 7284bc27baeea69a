//! Scripted schedules. Each finds a planted bug that random schedules reach too rarely, and passes without
//! it.

use coord_base::types::BrokerId;
use storage::planted::{Planted, PlantedBug};

use super::world::{CheckResult, Message, World};

/// The bugs that have a schedule here.
pub(super) const COVERED_BUGS: [PlantedBug; 2] =
    [PlantedBug::RejectedIsrChangeDiscarded, PlantedBug::RestartForgetsEpoch];

/// Three nodes that have applied the initial state: node 0 leads and all are in sync.
fn world(planted: Planted) -> World {
    let mut world = World::new(3, 2, planted);
    (0..3).for_each(|node| world.apply_next_state(node).expect("the initial state is valid"));
    world.network.clear();
    world
}

fn catch_up_metadata(world: &mut World, node: usize) -> CheckResult {
    while world.nodes[node].metadata_index < world.controller.history.len() {
        world.apply_next_state(node)?;
    }
    Ok(())
}

/// Delivers the first matching message in `network`. With `duplicate`, a copy stays in flight.
fn deliver(world: &mut World, is_match: impl Fn(&Message) -> bool, duplicate: bool) -> CheckResult {
    let index = world.network.iter().position(is_match).expect("a matching message is in flight");
    world.deliver(index, duplicate)
}

fn sync(world: &mut World, node: usize) -> CheckResult {
    world.begin_sync(node);
    world.end_sync(node)
}

/// Replicates the whole log of `leader` to `follower`, which syncs it.
fn replicate(world: &mut World, leader: usize, follower: usize) -> CheckResult {
    let (from, to) = (BrokerId(leader as i32), BrokerId(follower as i32));
    for _ in 0..4 {
        world.send(leader, to, 10);
        let is_between = |message: &Message| match message {
            Message::Append { to: receiver, .. } => *receiver == to,
            Message::Reply { from: sender, to: receiver, .. } => (*sender, *receiver) == (to, from),
            _ => false,
        };
        while world.network.iter().any(is_between) {
            deliver(world, is_between, false)?;
        }
        sync(world, follower)?;
    }
    Ok(())
}

fn is_alter(message: &Message) -> bool {
    matches!(message, Message::Alter { .. })
}

fn a_duplicate_of_a_rejected_proposal_is_accepted_later(world: &mut World) -> CheckResult {
    world.fence(2);
    catch_up_metadata(world, 0)?;
    catch_up_metadata(world, 1)?;
    catch_up_metadata(world, 2)?;
    world.heartbeat(2);
    catch_up_metadata(world, 0)?;
    replicate(world, 0, 2)?;
    assert!(world.network.iter().any(is_alter), "the leader proposes to add node 2");
    world.fence(2);
    deliver(world, is_alter, true)?;
    deliver(world, |message| matches!(message, Message::AlterRejected { .. }), false)?;
    world.heartbeat(2);
    world.produce(0, 1)?;
    sync(world, 0)?;
    replicate(world, 0, 1)?;
    deliver(world, is_alter, false)?;
    assert_eq!(world.controller.partition.in_sync_replicas.len(), 3);
    world.check()
}

fn a_restarted_follower_replays_the_state_of_a_deposed_leader(world: &mut World) -> CheckResult {
    world.produce(0, 1)?;
    world.fence(0);
    catch_up_metadata(world, 1)?;
    catch_up_metadata(world, 2)?;
    world.produce(1, 1)?;
    sync(world, 1)?;
    replicate(world, 1, 2)?;
    assert_eq!(world.oracle.committed_batch_count(), 1);
    world.crash(2, 0);
    world.restart(2, 0);
    world.apply_next_state(2)?;
    replicate(world, 0, 2)?;
    world.check()
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "planted bugs need debug assertions")]
fn directed_schedules_fail_only_with_their_planted_bug() {
    type Schedule = fn(&mut World) -> CheckResult;
    let schedules: [Schedule; 2] = [
        a_duplicate_of_a_rejected_proposal_is_accepted_later,
        a_restarted_follower_replays_the_state_of_a_deposed_leader,
    ];
    for (bug, schedule) in COVERED_BUGS.into_iter().zip(schedules) {
        let mut correct = world(Planted::default());
        schedule(&mut correct).unwrap_or_else(|problem| panic!("{bug:?} is not planted, but {}", problem.0));
        correct.heal().expect("the replicas converge");
        let mut broken = world(Planted::bug(bug));
        assert!(schedule(&mut broken).is_err(), "{bug:?} is not found");
    }
}

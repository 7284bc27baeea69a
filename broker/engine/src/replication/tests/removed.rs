//! Tests of a follower that is removed and restarted on the same log, as after a canceled move between
//! directories.

use futures::channel::oneshot;

use super::*;

const FOLLOWER: usize = 2;

fn follower(cluster: &Cluster) -> Rc<TestHost> {
    cluster.nodes[FOLLOWER].process.as_ref().unwrap().host.clone()
}

/// Returns a cluster whose follower has received a batch and is blocked on journal space. Dropping the
/// returned sender unblocks it.
fn cluster_with_stalled_follower() -> (Cluster, oneshot::Sender<()>) {
    let mut cluster = Cluster::new(1, "1");
    cluster.settle();
    let host = follower(&cluster);
    let other = specs(Uuid::from_u128(99)).remove(0);
    let process = cluster.nodes[FOLLOWER].process.as_mut().unwrap();
    let other = process.pool.run_until(host.store.create_partition(other)).unwrap();
    let (stall, resumed) = oneshot::channel();
    let resumed = resumed.map(drop).shared();
    host.store.disk().set_latency(move |_| resumed.clone().boxed_local());
    let context = AppendContext {
        leader_epoch: LeaderEpoch(0),
        now_ms: WallClockMs(NOW_MS),
        origin: Origin::Client,
        transaction_version: 0,
    };
    for sequence in (0..).take_while(|_| host.store.wait_for_capacity().now_or_never().is_some()) {
        let filler = batch(9, sequence, 4000);
        let validated = validate(&filler, &ValidationLimits::default(), NOW_MS).unwrap();
        other.append(&filler, &validated, context).unwrap();
        process.pool.run_until_stalled();
    }
    drop(cluster.append(0, 0, &batch(7, 0, 100)).unwrap());
    cluster.transfer_frame(0, FOLLOWER, false);
    assert!(host.replicas.get(&cluster.id(0)).unwrap().is_busy.get());
    (cluster, stall)
}

#[test]
fn a_successor_starts_once_the_removed_replica_can_no_longer_change_the_log() {
    let (mut cluster, stall) = cluster_with_stalled_follower();
    follower(&cluster).replicas.remove(&cluster.id(0));
    cluster.publish();
    assert!(follower(&cluster).replicas.get(&cluster.id(0)).is_none());
    assert!(
        follower(&cluster).replicas.partitions().contains(&cluster.id(0)),
        "the pending replica receives later changes"
    );
    cluster.open_link(BrokerId(0), BrokerId(2));
    drop(stall);
    cluster.settle();
    let content = cluster.content(FOLLOWER, 0);
    assert_eq!(iter_batches(&content).count(), 1);
    assert_eq!(content, cluster.content(0, 0));
}

#[test]
fn a_successor_that_is_removed_while_it_waits_never_starts() {
    let (mut cluster, stall) = cluster_with_stalled_follower();
    let (host, id) = (follower(&cluster), cluster.id(0));
    host.replicas.remove(&id);
    cluster.publish();
    host.replicas.remove(&id);
    drop(stall);
    cluster.nodes[FOLLOWER].process.as_mut().unwrap().pool.run_until_stalled();
    assert!(host.replicas.get(&id).is_none());
    assert_eq!(host.store.partition(&id).unwrap().offsets().log_end_offset.0, 0);
}

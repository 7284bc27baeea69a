//! Retention on a follower, which moves its log start without the leader.

use coord::metadata::decide::{ElectionType, elect_replica_leader};
use storage::ProvenWallClockMs;

use super::*;

/// Deletes a node's closed segments. The replica is not told, as when it is busy or the pass has further partitions to do.
fn delete_closed_segments(cluster: &mut Cluster, node: usize) -> Offset {
    let (topic_id, id) = (cluster.topic_id, cluster.id(0));
    let life = cluster.nodes[node].life.as_mut().unwrap();
    let store = &life.host.store;
    store.update_config(topic_id, &Rc::new(LogConfig { retention_bytes: 1, ..(*log_config()).clone() }));
    life.pool.run_until(store.flush()).unwrap();
    life.pool.run_until(store.enforce_retention(ProvenWallClockMs(NOW_MS))).unwrap();
    store.partition(&id).unwrap().first_batch_offset()
}

fn append_batches(cluster: &mut Cluster, leader: usize, producer_id: i64, count: i32) {
    for sequence in 0..count {
        cluster.append(leader, 0, &batch(producer_id, sequence, 1000)).map(drop).unwrap();
        for follower in 0..NODES as usize {
            cluster.carry(leader, follower, false);
        }
        cluster.grant(false);
    }
}

#[test]
fn a_follower_survives_a_divergence_below_a_log_start_that_retention_has_just_moved() {
    let mut cluster = Cluster::new(1, "1");
    append_batches(&mut cluster, 0, 1, 5);
    cluster.settle();
    cluster.crash(2, Survival::Everything, 1);
    append_batches(&mut cluster, 0, 2, 60);

    // Node 1 keeps running while it is fenced, and node 2 is elected with the first five records.
    cluster.crash(0, Survival::Everything, 1);
    let epoch = cluster.image.broker(BrokerId(1)).unwrap().broker_epoch;
    cluster.replay(fence_broker(cluster.view(), BrokerId(1), epoch).unwrap().records);
    cluster.start(2);
    cluster
        .replay(elect_replica_leader(cluster.view(), cluster.id(0), ElectionType::Unclean).unwrap().records);
    cluster.replay(unfence_broker(cluster.view(), BrokerId(1), epoch).unwrap().records);
    cluster.publish();
    assert_eq!(cluster.leader(0), Some(2));

    let start = delete_closed_segments(&mut cluster, 1);
    assert!(start > Offset(5), "{start}");
    append_batches(&mut cluster, 2, 3, 70);
    cluster.settle();
    let (follower, leader) = (cluster.content(1, 0), cluster.content(2, 0));
    assert!(!follower.is_empty() && leader.ends_with(&follower));
}

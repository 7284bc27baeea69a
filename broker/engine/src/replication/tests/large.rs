//! Tests that an oversized or corrupt batch stalls only its own partition.

use broker_transport::cluster::Limits;

use super::*;

/// Both partitions are led by node 1, and node 2 follows in both.
const LEADER: usize = 1;
const FOLLOWER: usize = 2;

fn with_one_leader(seed: u64, sizes: FrameSizes) -> Cluster {
    let mut cluster = Cluster::with_sizes(seed, "1", sizes);
    cluster.crash(0, Survival::Everything, 1);
    cluster.settle();
    assert_eq!([cluster.leader(0), cluster.leader(1)], [Some(LEADER); 2]);
    cluster
}

/// Opens a new link on which the follower accepts frames of up to `max_frame_bytes`.
fn link_taking(cluster: &mut Cluster, there: usize) {
    let host = &cluster.nodes[LEADER].life.as_ref().unwrap().host;
    let outbox = host.replicas.outbox(BrokerId(FOLLOWER as i32)).unwrap();
    outbox.update_limit(|limit| limit.link_opened(Limits { here: usize::MAX, there, is_said: true }));
    cluster.open_link(BrokerId(LEADER as i32), BrokerId(FOLLOWER as i32));
}

fn ends(cluster: &Cluster) -> [i64; 2] {
    let host = &cluster.nodes[FOLLOWER].life.as_ref().unwrap().host;
    [0, 1].map(|p| host.store.partition(&cluster.id(p)).unwrap().offsets().log_end_offset.0)
}

/// Asserts that all nodes have identical logs, with `batches` batches per partition.
fn check_all_have(cluster: &mut Cluster, batches: usize) {
    for partition in 0..PARTITIONS {
        let first = cluster.content(0, partition);
        assert_eq!(iter_batches(&first).count(), batches);
        assert!((1..NODES as usize).all(|at| cluster.content(at, partition) == first));
    }
}

#[test]
fn a_batch_that_a_follower_does_not_take_holds_up_its_partition_alone() {
    let mut cluster = with_one_leader(20, FrameSizes::default());
    link_taking(&mut cluster, 4_000);
    for round in 0..3 {
        let sizes = [if round == 1 { 8_000 } else { 100 }, 3_000];
        for (partition, size) in sizes.into_iter().enumerate() {
            drop(cluster.append(LEADER, partition as i32, &batch(7, round, size)).unwrap());
        }
        cluster.settle();
    }
    assert_eq!(ends(&cluster), [1, 3]);
    link_taking(&mut cluster, 10_000);
    cluster.settle();
    assert_eq!(ends(&cluster), [3, 3]);
    check_all_have(&mut cluster, 3);
}

#[test]
fn a_damaged_batch_of_a_leader_costs_its_partition_and_not_the_link() {
    let mut cluster = with_one_leader(21, FrameSizes::default());
    for partition in 0..PARTITIONS {
        drop(cluster.append(LEADER, partition, &batch(7, 0, 500)).unwrap());
    }
    while ends(&cluster)[1] == 0 {
        let Some(frame) = cluster.next_frame(LEADER, FOLLOWER) else { continue };
        let mut damaged = frame.to_vec();
        let of_first = decode_appends(frame.clone()).unwrap().into_iter().find(|a| a.id == cluster.id(0));
        if let Some(found) = of_first.filter(|found| !found.batches.is_empty()) {
            let end = found.batches.as_ptr_range().end as usize - frame.as_ptr() as usize;
            damaged[end - 1] ^= 1;
        }
        cluster.arrive(LEADER, FOLLOWER, damaged.into());
    }
    assert_eq!(ends(&cluster), [0, 1]);
    let host = &cluster.nodes[FOLLOWER].life.as_ref().unwrap().host;
    assert!(!host.wishes.borrow().iter().any(|wish| matches!(wish, Wish::Break(_))));
    // The leader resends the batch on a new link.
    link_taking(&mut cluster, usize::MAX);
    cluster.settle();
    check_all_have(&mut cluster, 1);
}

#[test]
fn a_large_batch_does_not_wait_until_a_busy_partition_has_nothing_more_to_say() {
    let sizes = FrameSizes { frame: 4_000, partition: 1_000, ..FrameSizes::default() };
    let mut cluster = with_one_leader(22, sizes);
    for sequence in 0..20 {
        drop(cluster.append(LEADER, 0, &batch(7, sequence, 500)).unwrap());
    }
    drop(cluster.append(LEADER, 1, &batch(8, 0, 3_000)).unwrap());
    for _ in 0..3 {
        cluster.carry(LEADER, FOLLOWER, false);
    }
    let [of_busy, of_large] = ends(&cluster);
    assert!(of_busy < 20 && of_large == 1, "{of_busy} and {of_large}");
    cluster.settle();
    assert_eq!(ends(&cluster), [20, 1]);
}

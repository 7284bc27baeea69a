//! Tests that an oversized or corrupt batch stalls only its own partition.

use broker_transport::cluster::FrameLimits;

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
fn reconnect_with_limit(cluster: &mut Cluster, max_frame_bytes: usize) {
    let host = &cluster.nodes[LEADER].process.as_ref().unwrap().host;
    let outbox = host.replicas.outbox(BrokerId(FOLLOWER as i32)).unwrap();
    outbox.update_limit(|limit| {
        limit.on_link_opened(FrameLimits { local: usize::MAX, peer: max_frame_bytes, is_advertised: true })
    });
    cluster.open_link(BrokerId(LEADER as i32), BrokerId(FOLLOWER as i32));
}

fn follower_log_ends(cluster: &Cluster) -> [i64; 2] {
    let host = &cluster.nodes[FOLLOWER].process.as_ref().unwrap().host;
    [0, 1].map(|p| host.store.partition(&cluster.id(p)).unwrap().offsets().log_end_offset.0)
}

/// Asserts that all nodes have identical logs, with `batches` batches per partition.
fn assert_replicated(cluster: &mut Cluster, batches: usize) {
    for partition in 0..PARTITIONS {
        let first = cluster.content(0, partition);
        assert_eq!(iter_batches(&first).count(), batches);
        assert!((1..NODES as usize).all(|node| cluster.content(node, partition) == first));
    }
}

#[test]
fn an_oversized_batch_stalls_only_its_partition() {
    let mut cluster = with_one_leader(20, FrameSizes::default());
    reconnect_with_limit(&mut cluster, 4_000);
    for round in 0..3 {
        let sizes = [if round == 1 { 8_000 } else { 100 }, 3_000];
        for (partition, size) in sizes.into_iter().enumerate() {
            drop(cluster.append(LEADER, partition as i32, &batch(7, round, size)).unwrap());
        }
        cluster.settle();
    }
    assert_eq!(follower_log_ends(&cluster), [1, 3]);
    reconnect_with_limit(&mut cluster, 10_000);
    cluster.settle();
    assert_eq!(follower_log_ends(&cluster), [3, 3]);
    assert_replicated(&mut cluster, 3);
}

#[test]
fn a_corrupt_batch_stalls_its_partition_but_not_the_link() {
    let mut cluster = with_one_leader(21, FrameSizes::default());
    for partition in 0..PARTITIONS {
        drop(cluster.append(LEADER, partition, &batch(7, 0, 500)).unwrap());
    }
    while follower_log_ends(&cluster)[1] == 0 {
        let Some(frame) = cluster.next_frame(LEADER, FOLLOWER) else { continue };
        let mut damaged = frame.to_vec();
        let first_partition =
            decode_appends(frame.clone()).unwrap().into_iter().find(|a| a.id == cluster.id(0));
        if let Some(appends) = first_partition.filter(|appends| !appends.batches.is_empty()) {
            let end = appends.batches.as_ptr_range().end as usize - frame.as_ptr() as usize;
            damaged[end - 1] ^= 1;
        }
        cluster.receive_frame(LEADER, FOLLOWER, damaged.into());
    }
    assert_eq!(follower_log_ends(&cluster), [0, 1]);
    let host = &cluster.nodes[FOLLOWER].process.as_ref().unwrap().host;
    assert!(!host.actions.borrow().iter().any(|action| matches!(action, Action::CloseLink(_))));
    // The leader resends the batch on a new link.
    reconnect_with_limit(&mut cluster, usize::MAX);
    cluster.settle();
    assert_replicated(&mut cluster, 1);
}

#[test]
fn a_busy_partition_does_not_starve_a_large_batch() {
    let sizes = FrameSizes { frame_bytes: 4_000, partition_bytes: 1_000, ..FrameSizes::default() };
    let mut cluster = with_one_leader(22, sizes);
    for sequence in 0..20 {
        drop(cluster.append(LEADER, 0, &batch(7, sequence, 500)).unwrap());
    }
    drop(cluster.append(LEADER, 1, &batch(8, 0, 3_000)).unwrap());
    for _ in 0..3 {
        cluster.transfer_frame(LEADER, FOLLOWER, false);
    }
    let [busy_end, large_end] = follower_log_ends(&cluster);
    assert!(busy_end < 20 && large_end == 1, "{busy_end} and {large_end}");
    cluster.settle();
    assert_eq!(follower_log_ends(&cluster), [20, 1]);
}

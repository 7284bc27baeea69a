//! Tests of a follower whose free disk space is below `low_space_bytes`.

use storage::clock::ValidatedWallClockMs;

use super::*;

fn set_free_space(cluster: &mut Cluster, index: usize, bytes: u64) {
    let node = &mut cluster.nodes[index];
    node.disk.set_free_space(bytes);
    let process = node.process.as_mut().unwrap();
    process
        .pool
        .run_until(process.host.store.tick(MonotonicMs(NOW_MS), ValidatedWallClockMs(NOW_MS)))
        .unwrap();
}

#[test]
fn a_follower_low_on_space_keeps_its_link_pauses_and_catches_up_later() {
    let mut cluster = Cluster::new(1, "2");
    cluster.settle();
    let link = (BrokerId(0), BrokerId(2));
    let first_link = cluster.links[&link];
    set_free_space(&mut cluster, 2, store_config().low_space_bytes - 1);
    for sequence in 0..2 {
        drop(cluster.append(0, 0, &batch(7, sequence, 100)).unwrap());
        cluster.settle();
    }
    drop(cluster.append(0, 0, &batch(7, 2, 100)).unwrap());
    assert_eq!(cluster.next_frame(0, 2), None);
    assert_eq!(cluster.links[&link], first_link);
    assert!(cluster.content(2, 0).is_empty());

    set_free_space(&mut cluster, 2, 1 << 40);
    cluster.settle();
    let content = cluster.content(2, 0);
    assert_eq!(iter_batches(&content).count(), 3);
    assert_eq!(content, cluster.content(0, 0));
}

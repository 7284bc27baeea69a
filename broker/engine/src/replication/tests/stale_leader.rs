//! Tests of stale leader detection.

use super::*;
use crate::replication::stale_leader;

fn host(cluster: &Cluster, node: usize) -> Rc<TestHost> {
    Rc::clone(&cluster.nodes[node].process.as_ref().unwrap().host)
}

/// Node 0, which leads partition 0.
fn leader(cluster: &Cluster) -> Rc<TestHost> {
    host(cluster, 0)
}

#[test]
fn a_leader_isolated_from_the_controller_and_an_isr_member_rejects_clients_until_reconnected() {
    let mut cluster = Cluster::new(7, "2");
    let (host, id) = (leader(&cluster), cluster.id(0));
    let waiting = cluster.append(0, 0, &batch(1, 0, 10)).unwrap();
    let log = host.store.partition(&id).unwrap();
    let signal = WakeSignal::new();
    log.subscribe(&signal);

    stale_leader::set_unreachable(&host, BTreeSet::from([BrokerId(2)]));
    assert_eq!(waiting.now_or_never(), Some(CommitOutcome::NotLeader));
    assert_eq!(signal.wait().now_or_never(), Some(()), "readers are woken");
    assert_eq!(host.roles.borrow()[&id], Role::Leaderless, "coordinators are notified");
    for acks_all in [true, false] {
        let result = host.replicas.get(&id).unwrap().check_append(acks_all);
        assert_eq!(result, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }

    stale_leader::set_unreachable(&host, BTreeSet::new());
    assert!(matches!(host.roles.borrow()[&id], Role::Leader { .. }));
    let mut producer = Producer::default();
    producer.run(&mut cluster, 0, 10);
    cluster.settle();
    producer.run(&mut cluster, 0, 10);
    assert!(producer.acknowledged > 0, "the leader acknowledges batches again");
}

#[test]
fn an_unreachable_out_of_sync_replica_does_not_make_the_leader_stale() {
    let mut cluster = Cluster::new(8, "2");
    let host = leader(&cluster);
    let epoch = cluster.image.broker(BrokerId(2)).unwrap().broker_epoch;
    let fenced = fence_broker(cluster.view(), BrokerId(2), epoch).unwrap();
    cluster.replay(fenced.records);
    cluster.publish();
    stale_leader::set_unreachable(&host, BTreeSet::from([BrokerId(2)]));
    assert!(cluster.append(0, 0, &batch(1, 0, 10)).is_ok());
}

#[test]
fn a_leader_that_sees_a_later_epoch_is_stale_until_the_metadata_names_the_new_leader() {
    let mut cluster = Cluster::new(9, "1");
    let (host, id) = (leader(&cluster), cluster.id(0));
    let waiting = cluster.append(0, 0, &batch(1, 0, 10)).unwrap();
    let hosted = host.replicas.get(&id).unwrap();
    let later = LeaderEpoch(hosted.leader_epoch().0 + 1);
    stale_leader::on_later_epoch(&host, &hosted, later);
    assert_eq!(waiting.now_or_never(), Some(CommitOutcome::NotLeader));
    assert_eq!(hosted.role(), Role::Leaderless);

    let epoch = cluster.image.broker(BrokerId(0)).unwrap().broker_epoch;
    let fenced = fence_broker(cluster.view(), BrokerId(0), epoch).unwrap();
    cluster.replay(fenced.records);
    cluster.publish();
    assert_eq!(hosted.leader_epoch(), later);
    assert_eq!(
        hosted.role(),
        Role::Follower { leader: cluster.image.topic("orders").unwrap().partitions[0].leader }
    );
}

#[test]
fn a_former_leader_with_a_full_disk_truncates_its_log_once_there_is_space() {
    let mut cluster = Cluster::new(10, "1");
    // This batch is never replicated.
    let waiting = cluster.append(0, 0, &batch(1, 0, 10)).unwrap();
    cluster.advance_time(10);
    cluster.nodes[0].disk.fill_up();
    let epoch = cluster.image.broker(BrokerId(0)).unwrap().broker_epoch;
    let fenced = fence_broker(cluster.view(), BrokerId(0), epoch).unwrap();
    cluster.replay(fenced.records);
    cluster.publish();
    assert_eq!(waiting.now_or_never(), Some(CommitOutcome::NotLeader));
    let leader = cluster.leader(0).unwrap();
    cluster.append(leader, 0, &batch(2, 0, 10)).map(drop).unwrap();
    let id = cluster.id(0);
    let log = host(&cluster, 0).store.partition(&id).unwrap();
    for _ in 0..20 {
        cluster.transfer_frame(leader, 0, false);
        cluster.advance_time(1_000);
    }
    assert_eq!(log.offsets().high_watermark, Offset(0), "the divergent batch is not truncated yet");

    cluster.nodes[0].disk.clear_disk_full();
    cluster.settle();
    assert_eq!(log.offsets().high_watermark, Offset(1));
    assert_eq!(cluster.content(0, 0), cluster.content(leader, 0));
}

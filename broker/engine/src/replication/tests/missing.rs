//! Tests of a replica that has lost its files, and must truncate its log.

use std::ops::Range;

use protocol::records::{EndTxnMarker, end_txn_marker};
use storage::partition::{RecordSource, RepairFetch};

use super::*;

const COMMON_END: i64 = 52;
const DIVERGENT_END: i64 = 72;

struct NoPeers;

impl RecordSource for NoPeers {
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch {
        RepairFetch::Unavailable { until: offsets.end }
    }

    async fn fetch_from_leader(&self, offsets: Range<Offset>) -> Option<RepairFetch> {
        Some(self.fetch(offsets).await)
    }
}

fn append(cluster: &mut Cluster, leader: usize) {
    cluster.append(leader, 0, &batch(-1, -1, 1000)).map(drop).unwrap();
    cluster.advance_time(1);
}

fn delete_records(cluster: &mut Cluster, leader: usize, start: i64) {
    let id = cluster.id(0);
    let process = cluster.nodes[leader].process.as_mut().unwrap();
    let log = process.host.store.partition(&id).unwrap();
    process.pool.run_until(log.delete_records(Offset(start))).unwrap();
    append(cluster, leader);
}

/// Runs one attempt of node 0's repair task.
fn repair(cluster: &mut Cluster) {
    let id = cluster.id(0);
    let process = cluster.nodes[0].process.as_mut().unwrap();
    let log = process.host.store.partition(&id).unwrap();
    process.pool.run_until(process.host.store.repair(&log, &NoPeers)).unwrap();
    cluster.settle();
}

/// Node 0's log start and end offsets.
fn offsets(cluster: &Cluster) -> Range<i64> {
    let log = cluster.nodes[0].process.as_ref().unwrap().host.store.partition(&cluster.id(0)).unwrap();
    log.offsets().log_start_offset.0..log.offsets().log_end_offset.0
}

/// Appends a transaction and its abort marker to node 0.
fn abort_transaction(cluster: &mut Cluster) {
    let options = BatchOptions { producer_id: 1, producer_epoch: 0, base_sequence: 0, ..Default::default() };
    let mut builder = BatchBuilder::new(BatchOptions { is_transactional: true, ..options });
    builder.append(NOW_MS, None, None, &[]);
    cluster.append(0, 0, &builder.build().unwrap()).map(drop).unwrap();
    let marker = end_txn_marker(1, 0, EndTxnMarker { committed: false, coordinator_epoch: 0 }, NOW_MS);
    let origin = Origin::Coordinator;
    let validated = validate(&marker, &ValidationLimits { origin, ..Default::default() }, NOW_MS).unwrap();
    let (leader_epoch, now_ms) = (LeaderEpoch(0), WallClockMs(NOW_MS));
    let context = AppendContext { leader_epoch, now_ms, origin, transaction_version: 0 };
    let host = &cluster.nodes[0].process.as_ref().unwrap().host;
    let hosted = host.replicas.get(&cluster.id(0)).unwrap();
    replicas::append(host, &hosted, &marker, &validated, context, true).unwrap();
}

/// Returns a cluster in which node 0 cannot truncate, and the leader. The last kept segment has lost its
/// transaction index, and a rebuild needs all earlier records.
fn block_truncation() -> (Cluster, usize) {
    let mut cluster = Cluster::new(1, "1");
    (0..COMMON_END - 2).for_each(|_| append(&mut cluster, 0));
    abort_transaction(&mut cluster);
    cluster.settle();
    (COMMON_END..DIVERGENT_END).for_each(|_| append(&mut cluster, 0));
    let process = cluster.nodes[0].process.as_mut().unwrap();
    process.pool.run_until(process.host.store.flush()).unwrap();
    cluster.crash(0, Survival::Everything, 1);
    let disk = cluster.nodes[0].disk.clone();
    for path in disk.files().iter().filter(|path| path.starts_with("/data/topics/orders-0")) {
        futures::executor::block_on(disk.remove(path)).unwrap();
    }
    let leader = cluster.leader(0).unwrap();
    cluster.exchange_frames(10);
    delete_records(&mut cluster, leader, 20);

    cluster.start(0);
    repair(&mut cluster);
    assert_eq!(offsets(&cluster), 20..DIVERGENT_END);
    (cluster, leader)
}

/// Lets node 0 learn that the leader has deleted the records that the truncation needs.
fn delete_needed_records(cluster: &mut Cluster, leader: usize) {
    delete_records(cluster, leader, COMMON_END);
    cluster.open_link(BrokerId(leader as i32), BrokerId(0));
    cluster.settle();
}

#[test]
fn a_truncation_does_not_wait_for_records_that_the_leader_has_deleted() {
    let (mut cluster, leader) = block_truncation();
    delete_needed_records(&mut cluster, leader);
    repair(&mut cluster);
    assert_eq!(offsets(&cluster), COMMON_END..COMMON_END + 2);
    assert_eq!(cluster.content(0, 0), cluster.content(leader, 0));
}

/// Fills node 0's disk, and then its journal with the log start offsets of another partition.
fn fill_journal(cluster: &mut Cluster) {
    const RECORDS: i64 = 200;
    cluster.nodes[0].disk.fill_up_for_writes("log");
    let (id, leader) = (cluster.id(1), cluster.leader(1).unwrap());
    (0..RECORDS).for_each(|_| cluster.append(leader, 1, &batch(-1, -1, 10)).map(drop).unwrap());
    cluster.settle();
    let process = cluster.nodes[0].process.as_mut().unwrap();
    let log = process.host.store.partition(&id).unwrap();
    let is_rejected = |start| {
        process.pool.run_until_stalled();
        log.advance_log_start(Offset(start)).is_err()
    };
    assert!((1..RECORDS).any(is_rejected), "{:?}", log.offsets());
}

#[test]
fn a_truncation_waits_while_the_journal_has_no_room_for_the_leaders_log_start() {
    let (mut cluster, leader) = block_truncation();
    fill_journal(&mut cluster);
    delete_needed_records(&mut cluster, leader);
    assert_eq!(offsets(&cluster), 20..DIVERGENT_END);

    cluster.nodes[0].disk.clear_disk_full();
    let Process { pool, host } = cluster.nodes[0].process.as_mut().unwrap();
    pool.run_until(host.store.flush()).unwrap();
    pool.run_until(host.store.tick(host.now_ms(), storage::ValidatedWallClockMs(NOW_MS))).unwrap();
    cluster.settle();
    repair(&mut cluster);
    assert_eq!(offsets(&cluster), COMMON_END..COMMON_END + 2);
}

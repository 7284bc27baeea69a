//! Tests of an unclean election while a re-added replica copies its compacted partition.

use coord::metadata::decide::{ElectionType, elect_partition_leader};

use super::*;

const ADDED: usize = 1;
const OTHER: usize = 2;
const BATCHES: usize = 60;

fn log_end(cluster: &Cluster, node: usize) -> Offset {
    log(cluster, node).offsets().log_end_offset
}

fn log(cluster: &Cluster, node: usize) -> storage::PartitionLog<SimDisk> {
    cluster.nodes[node].process.as_ref().unwrap().host.store.partition(&cluster.id(0)).unwrap()
}

fn append(cluster: &mut Cluster, leader: usize, key: usize) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW_MS, Some(&key.to_be_bytes()), Some(&[7; 1000]), &[]);
    cluster.append(leader, 0, &builder.build().unwrap()).map(drop).unwrap();
    cluster.advance_time(1);
}

/// Returns a cluster in which `ADDED` has replaced its log with a partial copy, and the former log's
/// contents.
fn cluster_during_copy() -> (Cluster, Vec<u8>) {
    cluster_during_copy_from(Offset::ZERO)
}

/// Like `cluster_during_copy`, after the leader has deleted the records below `start`.
fn cluster_during_copy_from(start: Offset) -> (Cluster, Vec<u8>) {
    let sizes = FrameSizes { partition_bytes: 4 << 10, ..FrameSizes::default() };
    let mut cluster = Cluster::with_sizes(1, "1", sizes);
    (0..BATCHES).for_each(|key| append(&mut cluster, 0, key));
    cluster.settle();
    let former = cluster.content(ADDED, 0);
    for node in [ADDED, 2, 0] {
        cluster.crash(node, Survival::Everything, 1);
    }
    cluster.start(0);
    append(&mut cluster, 0, BATCHES);
    let leader_log = log(&cluster, 0);
    cluster.nodes[0].process.as_mut().unwrap().pool.run_until(leader_log.delete_records(start)).unwrap();
    cluster.adding_compacted = Some(BrokerId(ADDED as i32));
    cluster.start(ADDED);
    for _ in 0..3 {
        cluster.transfer_frame(0, ADDED, false);
        cluster.apply_actions(false);
    }
    assert!((1..BATCHES as i64).contains(&log_end(&cluster, ADDED).0), "the copy must be incomplete");
    (cluster, former)
}

fn elect_uncleanly(cluster: &mut Cluster) {
    if cluster.nodes[0].process.is_some() {
        cluster.crash(0, Survival::Everything, 1);
    }
    let elected = elect_partition_leader(cluster.view(), cluster.id(0), ElectionType::Unclean).unwrap();
    cluster.replay(elected.records);
}

#[test]
fn the_former_log_is_restored_despite_a_power_failure_at_any_point() {
    for operations in 1.. {
        let (mut cluster, former) = cluster_during_copy();
        elect_uncleanly(&mut cluster);
        let disk = cluster.nodes[ADDED].disk.clone();
        let host = cluster.nodes[ADDED].process.as_ref().unwrap().host.clone();
        host.may_fail.set(true);
        disk.crash_at(disk.operations() + operations);
        cluster.publish();
        let was_interrupted = disk.has_stopped();
        drop(host);
        cluster.crash(ADDED, Survival::AnySubset, operations);
        cluster.start(ADDED);
        cluster.settle();
        assert_eq!(cluster.leader(0), Some(ADDED));
        for node in 0..NODES as usize {
            assert!(cluster.content(node, 0) == former, "node {node}, {operations} operations");
        }
        assert_eq!(log(&cluster, ADDED).stash(), None);
        if !was_interrupted {
            return assert!(operations > 10, "the restore must be interrupted at many points");
        }
    }
}

#[test]
fn a_restart_during_the_copy_keeps_the_longer_log() {
    let (mut cluster, former) = cluster_during_copy();
    cluster.crash(ADDED, Survival::AnySubset, 1);
    cluster.start(ADDED);
    for _ in 0..3 {
        cluster.transfer_frame(0, ADDED, false);
        cluster.apply_actions(false);
    }
    elect_uncleanly(&mut cluster);
    cluster.publish();
    assert!(cluster.content(ADDED, 0) == former);
}

#[test]
fn records_that_arrive_during_a_shutdown_do_not_delete_the_former_log() {
    let (mut cluster, _) = cluster_during_copy();
    let host = cluster.nodes[ADDED].process.as_ref().unwrap().host.clone();
    host.may_fail.set(true);
    let mut shutdown = host.store.shutdown().boxed_local();
    assert!(shutdown.as_mut().now_or_never().is_none());
    for _ in 0..3 {
        cluster.transfer_frame(0, ADDED, false);
        cluster.apply_actions(false);
    }
    assert!(log(&cluster, ADDED).stash().is_some());
}

#[test]
fn the_former_log_is_deleted_when_the_copy_is_complete() {
    let (mut cluster, _) = cluster_during_copy();
    let files = |cluster: &mut Cluster| {
        let node = &mut cluster.nodes[ADDED];
        let listed =
            node.process.as_mut().unwrap().pool.run_until(node.disk.list(Path::new("/data/topics/orders-0")));
        listed.unwrap().iter().filter(|entry| entry.name.contains("aside")).count()
    };
    assert!(files(&mut cluster) > 1);
    cluster.settle();
    assert!(cluster.content(ADDED, 0) == cluster.content(0, 0));
    assert_eq!(files(&mut cluster), 0);
}

#[test]
fn the_former_log_keeps_its_log_start_offset_and_high_watermark() {
    let (mut cluster, _) = cluster_during_copy_from(Offset(40));
    let (id, process) = (cluster.id(0), cluster.nodes[ADDED].process.as_mut().unwrap());
    process.pool.run_until(process.host.store.restore_stash(&id)).unwrap();
    let offsets = log(&cluster, ADDED).offsets();
    assert_eq!(offsets.log_start_offset, Offset(40));
    assert!(offsets.high_watermark > Offset(40), "{offsets:?}");
}

#[test]
fn records_that_an_older_release_has_written_since_the_election_are_kept() {
    let (mut cluster, _) = cluster_during_copy();
    elect_uncleanly(&mut cluster);
    let leader_epoch = cluster.image.topic("orders").unwrap().partitions[0].leader_epoch;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW_MS, Some(b"key"), Some(b"value"), &[]);
    let batch = builder.build().unwrap();
    let validated = validate(&batch, &ValidationLimits::default(), NOW_MS).unwrap();
    let context = AppendContext {
        leader_epoch,
        now_ms: WallClockMs(NOW_MS),
        origin: Origin::Client,
        transaction_version: 0,
    };
    let end = log(&cluster, ADDED).append(&batch, &validated, context).unwrap().last_offset.next();
    cluster.nodes[ADDED].process.as_mut().unwrap().run(false);
    cluster.crash(ADDED, Survival::Everything, 1);
    cluster.start(ADDED);
    assert_eq!((log_end(&cluster, ADDED), log(&cluster, ADDED).stash()), (end, None));
}

/// Elects `OTHER` uncleanly while `ADDED` is down.
fn elect_the_other_uncleanly(cluster: &mut Cluster) {
    cluster.crash(ADDED, Survival::Everything, 1);
    cluster.start(OTHER);
    elect_uncleanly(cluster);
    cluster.start(ADDED);
    assert_eq!(cluster.leader(0), Some(OTHER));
}

#[test]
fn the_former_log_outlasts_the_unclean_election_of_another_replica() {
    let (mut cluster, former) = cluster_during_copy();
    elect_the_other_uncleanly(&mut cluster);
    cluster.crash(OTHER, Survival::Everything, 1);
    elect_uncleanly(&mut cluster);
    cluster.publish();
    assert!(cluster.content(ADDED, 0) == former);
}

#[test]
fn the_former_log_is_deleted_before_the_copy_joins_the_isr_of_a_leader_with_a_shorter_log() {
    let (mut cluster, _) = cluster_during_copy();
    let id = cluster.id(0);
    cluster.start(OTHER);
    let process = cluster.nodes[OTHER].process.as_mut().unwrap();
    process.pool.run_until(process.host.store.truncate_to(&id, Offset(30))).unwrap();
    cluster.crash(OTHER, Survival::Everything, 1);
    elect_the_other_uncleanly(&mut cluster);
    while log_end(&cluster, ADDED) < Offset(30) {
        assert!(log(&cluster, ADDED).stash().is_some());
        cluster.transfer_frame(OTHER, ADDED, false);
        cluster.apply_actions(false);
    }
    assert_eq!(log(&cluster, ADDED).stash(), None);
}

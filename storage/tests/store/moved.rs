//! Tests of partitions that were reassigned while this broker was down.

use crate::harness::*;
use std::rc::Rc;
use storage::{
    Offset, PartitionSpec,
    disk::{SimDisk, sim::Survival},
};

pub(crate) fn assigned(partitions: &[i32]) -> Vec<PartitionSpec> {
    partitions.iter().map(|partition| spec(*partition, &Rc::new(small_log_config()))).collect()
}

fn is_assigned(partitions: &[i32]) -> impl Fn(&str) -> bool {
    let names: Vec<String> = partitions.iter().map(|partition| format!("orders-{partition}")).collect();
    move |name| names.iter().any(|candidate| candidate == name)
}

/// The disk of a crashed store with batches of partitions 0 and 1. If `is_flushed`, they are in segments, and
/// the journal has one more of partition 0.
pub(crate) fn with_two_partitions(is_flushed: bool) -> SimDisk {
    let disk = SimDisk::new(1);
    let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[0, 1])).unwrap();
    for partition in assigned(&[0, 1]) {
        let log = run.store.partition(&partition.id()).unwrap();
        for value in 0..4 {
            append(&log, &batch(Default::default(), value, 2, 100, NOW)).unwrap();
        }
    }
    run.pool.run_until(run.store.all_durable()).unwrap();
    if is_flushed {
        run.pool.run_until(run.store.flush()).unwrap();
        let log = run.store.partition(&assigned(&[0])[0].id()).unwrap();
        append(&log, &batch(Default::default(), 9, 1, 100, NOW)).unwrap();
        run.pool.run_until(run.store.all_durable()).unwrap();
    }
    drop(run);
    disk.crash(Survival::Nothing, 2)
}

#[test]
fn a_reassigned_partition_does_not_block_startup_and_is_removed_completely() {
    for is_flushed in [false, true] {
        let disk = with_two_partitions(is_flushed);
        let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[1])).unwrap();
        assert!(run.report.dropped_entries > 0);
        let moved =
            run.pool.run_until(run.store.remove_reassigned_partitions(is_assigned(&[1]), |_| true)).unwrap();
        assert_eq!(moved, [assigned(&[0])[0].id()]);
        let remaining = run.store.partition(&assigned(&[1])[0].id()).unwrap();
        assert_eq!(remaining.offsets().log_end_offset, Offset(8));
        assert!(!disk.files().iter().any(|path| path.to_string_lossy().contains("/orders-0/")));

        // When the partition is assigned here again it starts empty, and its former records do not reappear
        // after a crash.
        let returning = assigned(&[0]).remove(0);
        let id = returning.id();
        let log = run.pool.run_until(run.store.create_partition(returning)).unwrap();
        let first = batch(Default::default(), 77, 3, 100, NOW);
        append(&log, &first).unwrap();
        run.pool.run_until(run.store.all_durable()).unwrap();
        drop((run, log, remaining));
        let disk = disk.crash(Survival::Nothing, 3);
        let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[0, 1])).unwrap();
        assert_eq!(run.report.offline, []);
        let log = run.store.partition(&id).unwrap();
        assert_eq!(log.offsets().log_end_offset, Offset(3));
        let read = run.pool.run_until(log.read(Offset(0), Offset(3), 10_000, true)).unwrap();
        assert_eq!(read.slices.concat(), stored(&first, Offset(0)));
        assert_eq!(
            run.pool
                .run_until(run.store.remove_reassigned_partitions(is_assigned(&[0, 1]), |_| true))
                .unwrap(),
            []
        );
    }
}

#[test]
fn an_unfinished_change_of_shards_writes_no_commit_for_a_moved_partition() {
    let disk = with_two_partitions(true);
    let mut run = Run::open(&disk, small_store_config(0, 2), assigned(&[1])).unwrap();
    let moved =
        run.pool.run_until(run.store.remove_reassigned_partitions(is_assigned(&[1]), |_| true)).unwrap();
    assert_eq!(moved, [assigned(&[0])[0].id()]);
    drop(run);
    let disk = disk.crash(Survival::Nothing, 3);
    let run = Run::open(&disk, small_store_config(0, 1), assigned(&[1])).unwrap();
    assert_eq!(run.log(&assigned(&[1])[0]).offsets().log_end_offset, Offset(8));
    assert!(!disk.files().iter().any(|path| path.starts_with("/data/shards/1")), "the change is abandoned");
}

#[test]
fn a_directory_that_belongs_to_another_shard_is_not_removed() {
    let disk = with_two_partitions(true);
    let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[0, 1])).unwrap();
    run.pool.run_until(run.store.flush()).unwrap();
    run.pool.run_until(run.store.shutdown()).unwrap();
    drop(run);
    let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[1])).unwrap();
    let moved =
        run.pool.run_until(run.store.remove_reassigned_partitions(is_assigned(&[1]), |_| false)).unwrap();
    assert_eq!(moved, []);
    assert!(disk.files().iter().any(|path| path.to_string_lossy().contains("/orders-0/")));
}

#[test]
fn a_leftover_with_a_corrupt_metadata_file_stops_neither_the_start_nor_its_partition() {
    let disk = with_two_partitions(true);
    disk.corrupt(
        disk.files().iter().find(|path| path.ends_with("orders-0/partition.metadata")).unwrap(),
        0,
        1,
    );
    let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[1])).unwrap();
    run.pool.run_until(run.store.remove_reassigned_partitions(is_assigned(&[1]), |_| true)).unwrap();

    let log = run.pool.run_until(run.store.create_partition(assigned(&[0]).remove(0))).unwrap();
    assert!(
        disk.files().iter().any(|path| path.ends_with("strays/1/orders-0/00000000000000000000.log")),
        "its former records are kept"
    );
    append(&log, &batch(Default::default(), 77, 3, 100, NOW)).unwrap();
    run.pool.run_until(run.store.all_durable()).unwrap();
    let run =
        Run::open(&disk.crash(Survival::Nothing, 3), small_store_config(0, 1), assigned(&[0, 1])).unwrap();
    assert_eq!(run.log(&assigned(&[0])[0]).offsets().log_end_offset, Offset(3));
}

#[test]
fn a_tiered_partition_keeps_its_segments_and_journaled_batches_until_they_are_released() {
    for is_flushed in [false, true] {
        let mut config = small_store_config(0, 1);
        config.topic_status = Rc::new(|_| storage::store::TopicStatus::Tiered);
        let disk = with_two_partitions(is_flushed);
        let mut run = Run::open(&disk, config.clone(), assigned(&[1])).unwrap();
        run.pool.run_until(run.store.remove_reassigned_partitions(is_assigned(&[1]), |_| true)).unwrap();

        let disk = disk.crash(Survival::Nothing, 3);
        let mut run = Run::open(&disk, config, assigned(&[1])).unwrap();
        let kept = || disk.files().into_iter().filter(|path| path.starts_with("/data/reassigned"));
        let last = stored(&batch(Default::default(), 3, 2, 100, NOW), Offset(6));
        let has_last = |content: Vec<u8>| content.windows(last.len()).any(|bytes| bytes == last);
        assert!(kept().any(|path| disk.content(&path).is_some_and(has_last)));
        for replica in run.pool.run_until(run.store.reassigned_replicas()).unwrap() {
            assert_eq!(replica.id, assigned(&[0])[0].id());
            run.pool.run_until(run.store.delete_reassigned(&replica)).unwrap();
        }
        assert_eq!(kept().count(), 0);
    }
}

//! Tests of stray partitions, which are unknown to the metadata and must keep all their records.

use crate::{
    harness::*,
    moved::{assigned, with_two_partitions},
};
use std::rc::Rc;
use storage::{
    PartitionSpec, StoreConfig,
    disk::{Disk, DiskFile, OpenMode, SimDisk, sim::Survival},
    store::TopicStatus,
};
use uuid::Uuid;

/// The records that [`with_two_partitions`] appends to each partition.
const RECORDS: i32 = 8;

fn unknown() -> StoreConfig {
    StoreConfig { topic_status: Rc::new(|_| TopicStatus::Unknown), ..small_store_config(0, 1) }
}

fn stray_records(disk: &SimDisk) -> i32 {
    let files = disk.files().into_iter().filter(|path| path.starts_with("/data/strays"));
    let count = |path: std::path::PathBuf| {
        let read = async { disk.open(&path, OpenMode::READ).await?.read_at(0, 1 << 20).await };
        let bytes = futures::executor::block_on(read).unwrap();
        let batches = protocol::records::iter_batches(&bytes).map_while(Result::ok);
        batches.map(|batch| (batch.next_offset() - batch.base_offset()) as i32).sum::<i32>()
    };
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).map(count).sum()
}

#[test]
fn journaled_records_are_set_aside_at_startup() {
    let disk = with_two_partitions(false);
    let mut run = Run::open(&disk, unknown(), assigned(&[1])).unwrap();
    assert_eq!(run.pool.run_until(run.store.remove_reassigned_partitions(|_| false, |_| true)).unwrap(), []);
    assert_eq!(stray_records(&disk), RECORDS);
    run.pool.run_until(run.store.count_strays()).unwrap();
    assert_eq!(run.store.stray_partitions(), 1);
}

#[test]
fn records_are_dropped_if_only_the_journal_records_their_deletion() {
    let disk = with_two_partitions(false);
    let mut run = Run::open(&disk, small_store_config(0, 1), assigned(&[0, 1])).unwrap();
    run.pool.run_until(run.store.delete_partition(&assigned(&[0])[0].id())).unwrap();
    drop(run);
    let disk = disk.crash(Survival::Nothing, 1);
    let run = Run::open(&disk, unknown(), assigned(&[1])).unwrap();
    assert!(run.report.dropped_entries > 0);
    assert_eq!(stray_records(&disk), 0);
}

#[test]
fn an_open_log_is_set_aside_with_its_unflushed_records() {
    let disk = with_two_partitions(false);
    let mut run = Run::open(&disk, unknown(), assigned(&[0, 1])).unwrap();
    run.pool.run_until(run.store.set_aside_partition(&assigned(&[0])[0].id())).unwrap();
    assert_eq!(run.store.partitions(), [assigned(&[1])[0].id()]);
    drop(run);
    let disk = disk.crash(Survival::Nothing, 1);
    Run::open(&disk, unknown(), assigned(&[1])).unwrap();
    assert_eq!(stray_records(&disk), RECORDS);
}

#[test]
fn a_new_topic_does_not_delete_the_unknown_one_whose_name_it_takes() {
    for is_assigned_at_start in [false, true] {
        let disk = with_two_partitions(true);
        Run::open(&disk, small_store_config(0, 1), assigned(&[0, 1])).unwrap().shutdown();
        let new = PartitionSpec { topic_id: Uuid::from_u128(8), ..assigned(&[0]).remove(0) };
        let mut run =
            Run::open(&disk, unknown(), Vec::from_iter(is_assigned_at_start.then(|| new.clone()))).unwrap();
        let log = run.pool.run_until(run.store.create_partition(new)).unwrap();
        assert_eq!((log.offline_reason(), log.offsets().log_end_offset.0), (None, 0));
        assert_eq!(stray_records(&disk), RECORDS + 1, "one was appended after the flush");
    }
}

#[test]
#[should_panic(expected = "was neither deleted nor reassigned")]
fn deleting_an_unknown_partition_is_a_bug() {
    let mut run = Run::open(&with_two_partitions(false), unknown(), assigned(&[0, 1])).unwrap();
    let _ = run.pool.run_until(run.store.delete_partition(&assigned(&[0])[0].id()));
}

//! Tests of stray partitions, which are unknown to the metadata and must keep all their records.

use crate::{
    harness::*,
    moved::{wanted, with_both},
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
    files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).map(count).sum()
}

#[test]
fn records_in_the_journal_are_set_aside_at_a_start() {
    let disk = with_both(false);
    let mut run = Run::open(&disk, unknown(), wanted(&[1])).unwrap();
    assert_eq!(run.pool.run_until(run.store.remove_moved(|_| false, |_| true)).unwrap(), []);
    assert_eq!(stray_records(&disk), RECORDS);
    run.pool.run_until(run.store.count_strays()).unwrap();
    assert_eq!(run.store.stray_partitions(), 1);
}

#[test]
fn records_of_a_deletion_that_only_the_journal_remembers_are_dropped() {
    let disk = with_both(false);
    let mut run = Run::open(&disk, small_store_config(0, 1), wanted(&[0, 1])).unwrap();
    run.pool.run_until(run.store.delete_partition(&wanted(&[0])[0].id())).unwrap();
    drop(run);
    let disk = disk.crash(Survival::Nothing, 1);
    let run = Run::open(&disk, unknown(), wanted(&[1])).unwrap();
    assert!(run.report.dropped_entries > 0);
    assert_eq!(stray_records(&disk), 0);
}

#[test]
fn an_open_log_is_set_aside_with_its_unflushed_records() {
    let disk = with_both(false);
    let mut run = Run::open(&disk, unknown(), wanted(&[0, 1])).unwrap();
    run.pool.run_until(run.store.set_aside_partition(&wanted(&[0])[0].id())).unwrap();
    assert_eq!(run.store.partitions(), [wanted(&[1])[0].id()]);
    drop(run);
    let disk = disk.crash(Survival::Nothing, 1);
    Run::open(&disk, unknown(), wanted(&[1])).unwrap();
    assert_eq!(stray_records(&disk), RECORDS);
}

#[test]
fn a_new_topic_does_not_delete_the_unknown_one_whose_name_it_takes() {
    for is_wanted_at_start in [false, true] {
        let disk = with_both(true);
        Run::open(&disk, small_store_config(0, 1), wanted(&[0, 1])).unwrap().shutdown();
        let new = PartitionSpec { topic_id: Uuid::from_u128(8), ..wanted(&[0]).remove(0) };
        let mut run =
            Run::open(&disk, unknown(), Vec::from_iter(is_wanted_at_start.then(|| new.clone()))).unwrap();
        let log = run.pool.run_until(run.store.create_partition(new)).unwrap();
        assert_eq!((log.offline_reason(), log.offsets().log_end_offset.0), (None, 0));
        assert_eq!(stray_records(&disk), RECORDS + 1, "one more follows the flush");
    }
}

#[test]
#[should_panic(expected = "was neither deleted nor reassigned")]
fn deleting_an_unknown_partition_is_a_bug() {
    let mut run = Run::open(&with_both(false), unknown(), wanted(&[0, 1])).unwrap();
    let _ = run.pool.run_until(run.store.delete_partition(&wanted(&[0])[0].id()));
}

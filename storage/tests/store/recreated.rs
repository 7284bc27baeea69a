//! Tests of partitions that are deleted and created again under the same id, as when a replica is reassigned
//! away and back.

use crate::harness::*;
use protocol::records::BatchOptions;
use std::rc::Rc;
use storage::{
    LogConfig, Offset, PartitionSpec, StoreConfig,
    disk::{SimDisk, sim::Survival},
    journal::Durability,
};

/// The journal is large enough to retain the deletion until the end of a test.
fn config() -> StoreConfig {
    let mut config =
        StoreConfig { large_batch_bytes: 4000, cache_bytes: 4 << 20, ..small_store_config(0, 1) };
    config.journal.file_bytes = 1 << 20;
    config
}

fn partition() -> PartitionSpec {
    spec(0, &Rc::new(LogConfig { segment_bytes: 64 << 10, ..small_log_config() }))
}

fn open(disk: &SimDisk) -> Run {
    Run::open(disk, config(), vec![partition()]).unwrap()
}

/// Appends `count` records, and returns their stored bytes.
fn fill(run: &mut Run, first_value: u64, count: u64, value_bytes: usize) -> Vec<u8> {
    let log = run.log(&partition());
    let append = |value| {
        let bytes = batch(BatchOptions::default(), value, 1, value_bytes, NOW);
        // A large batch takes the direct path once its segment is prepared.
        run.settle();
        stored(&bytes, run.append_durably(&log, &bytes).base_offset)
    };
    (first_value..first_value + count).flat_map(append).collect()
}

/// A store whose partition has records in a segment and in the journal. Also returns all their bytes.
fn with_old_log(disk: &SimDisk) -> (Run, Vec<u8>) {
    let mut run = open(disk);
    let mut content = fill(&mut run, 0, 30, 100);
    run.pool.run_until(run.store.flush()).unwrap();
    content.extend(fill(&mut run, 30, 10, 100));
    (run, content)
}

fn content(run: &mut Run, context: &str) -> Vec<u8> {
    assert_eq!(run.report.offline, [], "{context}");
    let log = run.log(&partition());
    run.read_all(&log, Offset(0), 1 << 20)
}

#[test]
fn a_deletion_and_its_recovery_may_both_be_interrupted_anywhere() {
    for deletion_step in 1.. {
        let mut is_deleted = false;
        for recovery_step in 1.. {
            let context = format!("operation {deletion_step} of the deletion, {recovery_step} of recovery");
            let disk = SimDisk::new(1);
            let (mut run, old) = with_old_log(&disk);
            disk.crash_at(disk.operations() + deletion_step);
            is_deleted = run.pool.run_until(run.store.delete_partition(&partition().id())).is_ok();
            drop(run);
            let disk = disk.crash(Survival::AnySubset, deletion_step);
            disk.crash_at(disk.operations() + recovery_step);
            let is_recovered = Run::open(&disk, config(), vec![partition()]).is_ok();
            let disk = disk.crash(Survival::AnySubset, recovery_step);
            let found = content(&mut open(&disk), &context);
            assert!(found.is_empty() || !is_deleted && found == old, "{context}");
            if is_recovered {
                break;
            }
        }
        if is_deleted {
            assert!(deletion_step > 3, "a deletion takes several disk operations");
            break;
        }
    }
}

#[test]
fn replaying_a_deletion_keeps_the_records_that_were_appended_after_it() {
    // Small batches are in the journal. Large ones are only in the new segments.
    for (value_bytes, count) in [(100, 5), (5000, 40)] {
        let disk = SimDisk::new(2);
        let (mut run, _) = with_old_log(&disk);
        run.pool.run_until(run.store.delete_partition(&partition().id())).unwrap();
        run.pool.run_until(run.store.create_partition(partition())).unwrap();
        let mut expected = fill(&mut run, 1000, count, value_bytes);
        assert_eq!(run.store.stats().direct_bytes > 0, value_bytes == 5000);
        drop(run);
        let mut disk = disk;
        for restart in 0..3 {
            disk = disk.crash(Survival::Nothing, restart);
            let mut run = open(&disk);
            let context = format!("{count} records of {value_bytes} B, restart {restart}");
            assert!(content(&mut run, &context) == expected, "{context}");
            expected.extend(fill(&mut run, 2000, count, value_bytes));
        }
    }
}

#[test]
fn a_deletion_survives_a_power_failure_whatever_the_durability_setting() {
    let disk = SimDisk::new(3);
    let config = StoreConfig { durability: Durability::Write, ..config() };
    let synced = spec(0, &Rc::new(LogConfig { flush_messages: 1, ..small_log_config() }));
    let mut run = Run::open(&disk, config, vec![synced]).unwrap();
    fill(&mut run, 0, 3, 100);
    run.pool.run_until(run.store.delete_partition(&partition().id())).unwrap();
    drop(run);
    assert_eq!(content(&mut open(&disk.crash(Survival::Nothing, 1)), "after the deletion"), []);
}

//! Tests of restoring only `shards/` from a backup, while the segments stay as they are.

use crate::harness::*;
use futures::executor::block_on;
use protocol::records::BatchOptions;
use std::{path::PathBuf, rc::Rc};
use storage::{
    Offset, PartitionSpec,
    clock::{ValidatedWallClockMs, WallClockMs},
    disk::{Disk, SimDisk, sim::Survival},
};

fn open(disk: &SimDisk) -> (Run, PartitionSpec) {
    let config = Rc::new(small_log_config());
    let specs = vec![spec(0, &config), spec(1, &config)];
    (Run::open(disk, small_store_config(0, 1), specs.clone()).unwrap(), specs[0].clone())
}

/// Returns the stored batches, which have one record each.
fn produce(run: &mut Run, spec: &PartitionSpec, batches: u64, bytes: usize) -> Vec<Vec<u8>> {
    let log = run.log(spec);
    let append = |value| {
        let batch = batch(BatchOptions::default(), value, 1, bytes, NOW);
        stored(&batch, run.append_durably(&log, &batch).base_offset)
    };
    (0..batches).map(append).collect()
}

fn files_below(disk: &SimDisk, directory: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = disk.files().into_iter().filter(|path| path.starts_with(directory));
    paths.map(|path| (path.clone(), disk.content(&path).unwrap())).collect()
}

fn restore(disk: &SimDisk, backup: &[(PathBuf, Vec<u8>)]) {
    files_below(disk, "/data/shards").iter().for_each(|(path, _)| block_on(disk.remove(path)).unwrap());
    backup.iter().for_each(|(path, content)| write(disk, path, content));
}

/// Takes a backup with `early` batches, appends 100 more, deletes the first 60 and restores `shards/`.
/// Returns the disk and the batches that were not deleted.
fn restore_after_a_deletion(early: u64, is_clean: bool) -> (SimDisk, Vec<Vec<u8>>) {
    let disk = SimDisk::new(1);
    let (mut run, spec) = open(&disk);
    let mut batches = produce(&mut run, &spec, early, 900);
    if is_clean {
        run.shutdown();
    }
    let disk = disk.crash(Survival::Everything, 1);
    let backup = files_below(&disk, "/data/shards");
    let (mut run, spec) = open(&disk);
    batches.extend(produce(&mut run, &spec, 100, 900));
    let log = run.log(&spec);
    run.pool.run_until(log.delete_records(Offset(60))).unwrap();
    run.pool.run_until(run.store.flush()).unwrap();
    run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW))).unwrap();
    run.shutdown();
    assert!(disk.content("/data/topics/orders-0/00000000000000000000.log".as_ref()).is_none());
    restore(&disk, &backup);
    (disk, batches.split_off(60))
}

#[test]
fn newer_records_are_kept_and_reported() {
    // Within the last block, within the segment, and in further segments.
    for (count, bytes) in [(1, 10), (2, 2100), (60, 900)] {
        let disk = SimDisk::new(1);
        let (mut run, spec) = open(&disk);
        let mut batches = produce(&mut run, &spec, 20, 900);
        run.shutdown();
        let backup = files_below(&disk, "/data/shards");
        let (mut run, spec) = open(&disk);
        batches.extend(produce(&mut run, &spec, count, bytes));
        run.shutdown();
        restore(&disk, &backup);

        let (mut run, spec) = open(&disk);
        let log = run.log(&spec);
        assert!(log.damage().is_incomplete, "{count} batches");
        run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
        assert!(run.read_all(&log, Offset(0), 4000) == batches.concat(), "{count} batches");
    }
}

#[test]
fn the_only_replica_serves_the_records_after_a_gap() {
    for early in [0, 5] {
        let (disk, batches) = restore_after_a_deletion(early, true);
        let (mut run, spec) = open(&disk);
        let log = run.log(&spec);
        assert!(log.damage().is_incomplete);
        run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
        assert!(run.read_all(&log, Offset(60), 4000) == batches.concat(), "{early} batches");
        run.shutdown();
        let (mut run, spec) = open(&disk);
        assert!(run.read_all(&run.log(&spec), Offset(60), 4000) == batches.concat(), "{early} batches");
    }
}

#[test]
fn the_records_after_a_gap_are_served_with_another_number_of_shards() {
    let (disk, batches) = restore_after_a_deletion(5, true);
    let spec = spec(0, &Rc::new(small_log_config()));
    let mut run = Run::open(&disk, small_store_config(0, 2), vec![spec.clone()]).unwrap();
    run.pool.run_until(run.store.finish_migration()).unwrap();
    let log = run.log(&spec);
    run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
    assert!(run.read_all(&log, Offset(60), 4000) == batches.concat());
}

#[test]
fn a_backup_of_a_running_broker_deletes_no_segment_that_its_journal_does_not_reach() {
    for early in [0, 5] {
        let (disk, _) = restore_after_a_deletion(early, false);
        let mut segments = files_below(&disk, "/data/topics/orders-0");
        segments.retain(|(path, _)| path.extension() == Some("log".as_ref()));
        let (run, spec) = open(&disk);
        let log = run.log(&spec);
        let kept = files_below(&disk, "/data/topics/orders-0");
        for (path, content) in &segments {
            assert!(kept.iter().any(|(_, kept)| kept == content), "{early} batches: {}", path.display());
        }
        assert_eq!((log.damage().is_incomplete, log.offsets().log_end_offset), (true, Offset(early as i64)));
    }
}

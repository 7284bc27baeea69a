//! Tests of reused commit numbers: a truncation excludes earlier commits from replay by their numbers, which
//! the journal can reuse.

use crate::harness::*;
use protocol::records::BatchOptions;
use std::{path::Path, rc::Rc};
use storage::{
    Offset, PartitionSpec, StoreConfig,
    disk::{Disk, SimDisk, sim::Survival},
    journal::Durability,
};

fn partition() -> PartitionSpec {
    spec(0, &Rc::new(small_log_config()))
}

fn append_records(run: &mut Run, count: u64) {
    let log = run.log(&partition());
    for value in 0..count {
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 100, NOW));
    }
}

/// A disk after a power failure, with a log that was truncated to offset 3 after the tenth commit.
fn truncated(durability: Durability) -> SimDisk {
    let disk = SimDisk::new(1);
    let config = StoreConfig { durability, ..small_store_config(0, 1) };
    let mut run = Run::open(&disk, config, vec![partition()]).unwrap();
    append_records(&mut run, 10);
    run.pool.run_until(run.store.truncate_to(&partition().id(), Offset(3))).unwrap();
    drop(run);
    disk.crash(Survival::Nothing, 1)
}

fn check_that_synced_appends_survive(disk: &SimDisk, shards: u32) {
    let open = |disk: &SimDisk| Run::open(disk, small_store_config(0, shards), vec![partition()]).unwrap();
    append_records(&mut open(disk), 2);
    let run = open(&disk.crash(Survival::Nothing, 2));
    assert_eq!(run.report.offline, []);
    assert_eq!(run.log(&partition()).offsets().log_end_offset, Offset(5));
}

#[test]
fn commits_that_replace_lost_unsynced_ones_are_replayed() {
    check_that_synced_appends_survive(&truncated(Durability::Write), 1);
}

#[test]
fn a_log_that_was_offline_while_the_shard_count_changed_replays_the_new_journal() {
    let disk = truncated(Durability::Sync);
    let directory = Path::new(DATA).join("topics/orders-0");
    let (segment, renamed) = (directory.join("00000000000000000000.log"), directory.join("aside"));
    futures::executor::block_on(disk.rename(&segment, &renamed)).unwrap();
    let config = storage::StoreConfig {
        format_version: storage::data_dir::FormatVersion::V1,
        ..small_store_config(0, 2)
    };
    let mut run = Run::open(&disk, config, vec![partition()]).unwrap();
    assert_eq!(run.report.offline.len(), 1);
    run.pool.run_until(run.store.finish_migration()).unwrap();
    drop(run);
    futures::executor::block_on(disk.rename(&renamed, &segment)).unwrap();
    check_that_synced_appends_survive(&disk.crash(Survival::Everything, 3), 2);
}

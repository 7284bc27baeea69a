//! Tests of restarts with a different number of shards.

use crate::harness::*;
use futures::executor::block_on;
use protocol::records::BatchOptions;
use std::rc::Rc;
use storage::{
    Offset, PartitionSpec, StoreConfig,
    disk::{
        Disk, SimDisk,
        sim::{SimOp, Survival},
    },
};

const PARTITIONS: usize = 4;

/// Opens all shards, each with its partitions. `finish` commits the migration.
fn open_all(disk: &SimDisk, shards: u32, specs: &[PartitionSpec], finish: bool) -> Vec<Run> {
    let mut runs: Vec<Run> = (0..shards)
        .map(|shard| {
            let own = specs.iter().filter(|s| s.partition.0 as u32 % shards == shard).cloned().collect();
            Run::open(disk, small_store_config(shard, shards), own).unwrap()
        })
        .collect();
    if finish {
        for run in &mut runs {
            run.pool.run_until(run.store.finish_migration()).unwrap();
        }
    }
    runs
}

#[test]
fn partitions_keep_all_records_when_the_number_of_shards_changes() {
    let config = Rc::new(small_log_config());
    let specs: Vec<_> = (0..PARTITIONS as i32).map(|p| spec(p, &config)).collect();
    let mut disk = SimDisk::new(1);
    let mut expected = vec![Vec::new(); PARTITIONS];
    for (round, shards) in [1, 2, 3, 1, 1, 2].into_iter().enumerate() {
        if round % 2 == 1 {
            // The power fails after all shards are open but before the migration is committed, so the next
            // start repeats it.
            drop(open_all(&disk, shards, &specs, false));
            disk = disk.crash(Survival::AnySubset, round as u64);
        }
        let mut runs = open_all(&disk, shards, &specs, true);
        for (p, spec) in specs.iter().enumerate() {
            let run = &mut runs[p % shards as usize];
            let log = run.log(spec);
            assert_eq!(run.read_all(&log, Offset(0), 3000), expected[p], "round {round}, partition {p}");
            for i in 0..10 + round as u64 * 7 {
                let options = BatchOptions {
                    producer_id: 5,
                    producer_epoch: round as i16,
                    base_sequence: i as i32,
                    ..BatchOptions::default()
                };
                let batch = batch(options, i, 1, 300, NOW);
                let outcome = run.append_durably(&log, &batch);
                expected[p].extend_from_slice(&stored(&batch, outcome.base_offset));
            }
        }
        match round {
            2 | 4 => runs.into_iter().for_each(Run::shutdown),
            _ => drop(runs),
        }
        disk = disk.crash(Survival::AnySubset, 77 + round as u64);
    }
    let generations: std::collections::BTreeSet<_> = disk
        .files()
        .iter()
        .filter_map(|f| f.strip_prefix("/data/shards").ok()?.iter().next().map(|c| c.to_owned()))
        .collect();
    assert_eq!(generations.len(), 1, "old generations are removed");
}

#[test]
fn appends_are_rejected_until_the_migration_is_committed() {
    let config = Rc::new(small_log_config());
    let spec = spec(0, &config);
    let disk = SimDisk::new(2);
    Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap().shutdown();
    let mut run = Run::open(&disk, small_store_config(0, 2), vec![spec.clone()]).unwrap();
    assert!(run.report.is_migrating);
    let log = run.log(&spec);
    let batch = batch(BatchOptions::default(), 1, 1, 10, NOW);
    assert!(append(&log, &batch).is_err());
    run.pool.run_until(run.store.finish_migration()).unwrap();
    run.append_durably(&log, &batch);
}

#[test]
fn a_migration_removes_the_shards_of_an_interrupted_one() {
    let (disk, specs) = (SimDisk::new(1), [spec(0, &Rc::new(small_log_config()))]);
    for (shards, finish) in [(1, true), (3, false), (2, true)] {
        drop(open_all(&disk, shards, &specs, finish));
    }
    let has_files = |shard: &str| disk.files().iter().any(|path| path.starts_with(shard));
    assert!(has_files("/data/shards/1/1") && !has_files("/data/shards/1/2"));
}

#[test]
fn a_start_finishes_the_removal_of_a_replaced_generation_and_keeps_any_other() {
    let specs = [spec(0, &Rc::new(small_log_config()))];
    let generations = |disk: &SimDisk| -> Vec<_> {
        block_on(disk.list("/data/shards".as_ref())).unwrap().into_iter().map(|entry| entry.name).collect()
    };
    let interrupt = |successes| {
        let disk = SimDisk::new(1);
        drop(open_all(&disk, 1, &specs, true));
        let mut runs = open_all(&disk, 2, &specs, false);
        disk.fail_after(SimOp::Meta, successes);
        let Run { pool, store, .. } = &mut runs[0];
        assert!(pool.run_until(store.finish_migration()).is_err());
        disk.crash(Survival::Everything, 1)
    };
    let disk = (0..).map(interrupt).find(|disk| generations(disk) == ["0.deleted", "1"]).unwrap();
    block_on(disk.create_dir_all("/data/shards/0".as_ref())).unwrap();
    drop(open_all(&disk, 2, &specs, true));
    assert_eq!(generations(&disk), ["0", "1"]);
}

#[test]
fn a_segment_that_was_never_checkpointed_survives_a_migration() {
    let (disk, spec) = (SimDisk::new(1), spec(0, &Rc::new(small_log_config())));
    let mut config =
        StoreConfig { large_batch_bytes: 4000, cache_bytes: 8 << 20, ..small_store_config(0, 1) };
    config.journal.file_bytes = 1 << 20;
    let mut run = Run::open(&disk, config, vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    for value in 0..12 {
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 5000, NOW));
        run.settle();
    }
    assert_eq!(run.store.stats().flush_rounds, 0);
    let content = run.read_all(&log, Offset(0), 3000);
    let disk = disk.crash(Survival::Everything, 1);
    assert!(disk.files().iter().any(|path| path.extension().is_some_and(|extension| extension == "log")));
    let mut run = open_all(&disk, 2, std::slice::from_ref(&spec), true).remove(0);
    let log = run.log(&spec);
    assert!(!log.is_damaged() && run.read_all(&log, Offset(0), 3000) == content);
}

#[test]
fn the_number_of_shards_changes_although_the_old_journals_are_lost() {
    let (disk, specs) = (SimDisk::new(1), [spec(0, &Rc::new(small_log_config()))]);
    let mut run = open_all(&disk, 1, &specs, true).remove(0);
    run.append_durably(&run.log(&specs[0]), &batch(BatchOptions::default(), 0, 1, 300, NOW));
    run.shutdown();
    block_on(disk.rename("/data/shards".as_ref(), "/data/elsewhere".as_ref())).unwrap();
    let log = open_all(&disk, 2, &specs, true)[0].log(&specs[0]);
    assert_eq!((log.damage().is_incomplete, log.offsets().log_end_offset), (true, Offset(1)));
}

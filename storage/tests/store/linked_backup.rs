//! Tests of a hard-linked backup of a stopped store (`cp -al`): it shares the store's files, and must not
//! change.

use crate::{harness::*, keyed::*};
use protocol::records::BatchOptions;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};
use storage::{
    LogConfig, Offset, PartitionSpec, StoreConfig, ValidatedWallClockMs,
    disk::{Disk, SimDisk, sim::Survival},
};

const BACKUP: &str = "/backup";

/// Hard-links all files of the data directory into the backup. Returns their paths and contents.
fn back_up(disk: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = disk.files().into_iter().filter(|file| file.starts_with(DATA));
    files
        .map(|file| {
            let copy = Path::new(BACKUP).join(file.strip_prefix(DATA).unwrap());
            futures::executor::block_on(disk.create_dir_all(copy.parent().unwrap())).unwrap();
            disk.link(&file, &copy);
            let content = disk.content(&copy).unwrap();
            (copy, content)
        })
        .collect()
}

fn specs() -> Vec<PartitionSpec> {
    let plain = Rc::new(LogConfig { segment_bytes: 8 << 10, retention_bytes: 30_000, ..small_log_config() });
    let emptied = Rc::new(LogConfig { retention_ms: 0, ..small_log_config() });
    vec![spec(0, &plain), spec(1, &plain), spec(2, &Rc::new(compacted())), spec(3, &emptied), spec(4, &plain)]
}

fn open(disk: &SimDisk, data_dir: &str) -> Run {
    let config = StoreConfig { data_dir: data_dir.into(), ..small_store_config(0, 1) };
    Run::open(disk, config, specs()).unwrap()
}

/// Appends to all logs.
fn fill(run: &mut Run, seed: u64, count: u64) {
    let mut random = Random(seed);
    for value in 0..count {
        for (partition, spec) in specs().iter().enumerate() {
            let log = run.log(spec);
            if partition == 2 {
                let mut builder = protocol::records::BatchBuilder::new(BatchOptions::default());
                builder.append(NOW, Some(&random.below(5).to_be_bytes()), Some(&[value as u8; 300]), &[]);
                run.append_durably(&log, &builder.build().unwrap());
            } else {
                let bytes = 8 + random.below(900) as usize;
                run.append_durably(&log, &batch(BatchOptions::default(), value, 1, bytes, NOW));
            }
        }
    }
}

fn contents(run: &mut Run) -> Vec<(Offset, Offset, Vec<u8>)> {
    let mut all = Vec::new();
    for spec in specs() {
        let log = run.log(&spec);
        let offsets = log.offsets();
        let bytes = run.read_all(&log, offsets.log_start_offset, 5000);
        all.push((offsets.log_start_offset, offsets.log_end_offset, bytes));
    }
    all
}

#[test]
fn a_hard_linked_backup_stays_unchanged_and_can_be_opened() {
    for is_crashed in [false, true] {
        let mut disk = SimDisk::new(1);
        let mut run = open(&disk, DATA);
        fill(&mut run, 1, 30);
        run.pool.run_until(run.store.flush()).unwrap();
        run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 1))).unwrap();
        fill(&mut run, 2, if is_crashed { 3 } else { 0 });
        let expected = contents(&mut run);
        match is_crashed {
            true => {
                drop(run);
                disk = disk.crash(Survival::Everything, 2);
            }
            false => run.shutdown(),
        }
        let backup = back_up(&disk);

        // Two runs in which every kind of file is written, truncated, replaced and removed.
        for round in 0..2 {
            let mut run = open(&disk, DATA);
            assert_eq!(run.report.offline, []);
            let logs = specs();
            let log_end = run.log(&logs[1]).offsets().log_end_offset;
            run.pool.run_until(run.store.truncate_to(&logs[1].id(), Offset(log_end.0 - 5))).unwrap();
            fill(&mut run, 3 + round, 40);
            run.clean(NOW).unwrap();
            run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW + 1))).unwrap();
            run.pool.run_until(run.store.delete_partition(&logs[4].id())).unwrap();
            run.pool.run_until(run.store.create_partition(logs[4].clone())).unwrap();
            fill(&mut run, 5 + round, 5);
            run.shutdown();
        }
        for (file, content) in &backup {
            let current = disk.content(file).unwrap();
            // Recovery may have trimmed the zeros that a crash left after a segment's batches.
            let is_same = current == *content
                || is_crashed
                    && content.starts_with(&current)
                    && content[current.len()..].iter().all(|byte| *byte == 0);
            assert!(is_same, "{} has changed, crashed: {is_crashed}", file.display());
        }
        let mut run = open(&disk, BACKUP);
        assert_eq!(run.report.offline, []);
        assert!(contents(&mut run) == expected, "crashed: {is_crashed}");
        fill(&mut run, 9, 5);
    }
}

//! Tests of missing segments, corrupt indexes and disk failures. Damage is reported, and affects only its own
//! partition.

use crate::harness::*;
use protocol::records::BatchOptions;
use std::{path::Path, rc::Rc};
use storage::{AppendError, Offset, PartitionSpec, ReadError, disk::SimDisk};

/// Two partitions with data in several segments, closed cleanly.
fn two_partitions(disk: &SimDisk) -> (Vec<PartitionSpec>, Vec<Vec<u8>>) {
    let config = Rc::new(small_log_config());
    let specs = vec![spec(0, &config), spec(1, &config)];
    let mut run = Run::open(disk, small_store_config(0, 1), specs.clone()).unwrap();
    let mut bytes = vec![Vec::new(); 2];
    for i in 0..60 {
        for (p, spec) in specs.iter().enumerate() {
            let log = run.log(spec);
            let batch = batch(BatchOptions::default(), i, 1, 900, NOW);
            let outcome = run.append_durably(&log, &batch);
            bytes[p].extend_from_slice(&stored(&batch, outcome.base_offset));
        }
    }
    run.shutdown();
    (specs, bytes)
}

fn segments(disk: &SimDisk, partition: i32, suffix: &str) -> Vec<std::path::PathBuf> {
    let dir = Path::new(DATA).join(format!("topics/orders-{partition}"));
    disk.files()
        .into_iter()
        .filter(|f| f.starts_with(&dir) && f.extension().is_some_and(|e| e == suffix))
        .collect()
}

#[test]
fn in_format_1_a_partition_without_its_active_segment_goes_offline_and_the_other_works() {
    let disk = SimDisk::new(1);
    let (specs, bytes) = two_partitions(&disk);
    let active = segments(&disk, 0, "log").pop().unwrap();
    futures::executor::block_on(storage::disk::Disk::remove(&disk, &active)).unwrap();
    for _ in 0..2 {
        let config = storage::StoreConfig {
            format_version: storage::data_dir::FormatVersion::V1,
            ..small_store_config(0, 1)
        };
        let mut run = Run::open(&disk, config, specs.clone()).unwrap();
        assert_eq!(run.report.offline.len(), 1);
        assert!(run.report.offline[0].1.contains("is missing"), "{:?}", run.report.offline);
        let damaged = run.log(&specs[0]);
        let batch = batch(BatchOptions::default(), 1, 1, 10, NOW);
        assert!(matches!(append(&damaged, &batch), Err(AppendError::Offline(_))));
        let read = run.pool.run_until(damaged.read(Offset(0), Offset(1), 1, true));
        assert!(matches!(read, Err(ReadError::Offline(_))));
        let healthy = run.log(&specs[1]);
        assert_eq!(run.read_all(&healthy, Offset(0), 4000), bytes[1]);
        run.shutdown();
    }
}

#[test]
fn index_files_that_are_missing_or_wrong_are_rebuilt() {
    let disk = SimDisk::new(2);
    let (specs, bytes) = two_partitions(&disk);
    let indexes = segments(&disk, 0, "index");
    assert!(indexes.len() >= 3, "{indexes:?}");
    futures::executor::block_on(storage::disk::Disk::remove(&disk, &indexes[0])).unwrap();
    disk.corrupt(&indexes[1], 3, 0x40);
    disk.corrupt(&indexes[2], 7, 0x01);
    let mut run = Run::open(&disk, small_store_config(0, 1), specs.clone()).unwrap();
    let log = run.log(&specs[0]);
    for from in (0..60).rev() {
        let outcome = run.pool.run_until(log.read(Offset(from), Offset(60), 100, true)).unwrap();
        let batch_bytes = bytes[0].len() / 60;
        assert_eq!(
            outcome.slices.concat(),
            bytes[0][from as usize * batch_bytes..][..batch_bytes],
            "offset {from}"
        );
    }
}

#[test]
fn a_failed_journal_write_stops_the_store_permanently() {
    let disk = SimDisk::new(3);
    let config = Rc::new(small_log_config());
    let spec = spec(0, &config);
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    disk.fail_after(storage::disk::sim::SimOp::Write, 0);
    let outcome = append(&log, &batch(BatchOptions::default(), 1, 1, 10, NOW)).unwrap();
    assert!(run.pool.run_until(run.store.durable(outcome.commit)).is_err());
    run.settle();
    assert!(run.store.writable().is_err());
    assert_eq!(run.loop_results.borrow().len(), 4, "the loops end");
    assert!(run.loop_results.borrow().iter().all(Result::is_err));
}

#[test]
fn a_log_that_went_offline_without_a_checkpoint_keeps_its_segments_across_restarts() {
    let (disk, config) = (SimDisk::new(1), small_store_config(0, 1));
    let specs = [spec(0, &Rc::new(small_log_config()))];
    let (run, _) = Run::open_cold(&disk, &config, &specs, 40);
    run.shutdown();
    for path in disk.files().iter().filter(|path| path.starts_with("/data/shards")) {
        crate::repair::remove(&disk, path);
    }
    let files = crate::repair::segments(&disk);
    let flip_base_offset = || disk.corrupt(&files[1], 6, 1);
    flip_base_offset();
    for _ in 0..2 {
        let run = Run::open(&disk, config.clone(), specs.to_vec()).unwrap();
        assert_eq!(run.report.offline.len(), 1);
        run.shutdown();
        assert_eq!(crate::repair::segments(&disk), files);
    }
    flip_base_offset();
    let run = Run::open(&disk, config, specs.to_vec()).unwrap();
    let log = run.log(&specs[0]);
    assert_eq!((log.offsets().log_end_offset.0, log.damage().is_incomplete), (40, true));
}

//! Tests of cold reads and compaction that run concurrently with a truncation.

use crate::{harness::*, keyed::*};
use futures::{
    FutureExt,
    channel::oneshot,
    future::{join, ready},
    poll,
};
use protocol::records::{BatchBuilder, BatchOptions};
use std::{cell::RefCell, pin::pin, rc::Rc};
use storage::clock::ValidatedWallClockMs;
use storage::{LogConfig, Offset, ReadError, disk::SimDisk};

const TRUNCATION_OFFSET: Offset = Offset(20);

/// Reads from `from` during a truncation, appends batches of `value_bytes`, and checks a cold read of them
/// from `reread_from`.
fn read_during_truncation(seed: u64, from: Offset, value_bytes: usize, reread_from: Offset) {
    let config = Rc::new(LogConfig { segment_bytes: 1 << 20, ..small_log_config() });
    let disk = SimDisk::new(seed);
    let specs = [spec(0, &config), spec(1, &config)];
    let mut store_config = small_store_config(0, 1);
    store_config.read_ahead_bytes = 4 << 20;
    let (mut run, log) = Run::open_cold(&disk, &store_config, &specs, 30);
    let read = async {
        for _ in 0..seed % 40 {
            yield_now().await;
        }
        // The read may or may not return the truncated records.
        let _ = log.read(from, log.offsets().high_watermark, 8000, true).await;
    };
    let (_, truncated) =
        run.pool.run_until(join(read, run.store.truncate_to(&specs[0].id(), TRUNCATION_OFFSET)));
    truncated.unwrap();
    let mut expected = Vec::new();
    for value in 0..20 {
        let bytes = batch(BatchOptions::default(), 1000 + value, 1, value_bytes, NOW);
        let outcome = run.append_durably(&log, &bytes);
        if outcome.base_offset >= reread_from {
            expected.extend(stored(&bytes, outcome.base_offset));
        }
    }
    // Evict the new batches from the tail cache.
    let other = run.log(&specs[1]);
    for value in 0..100 {
        run.append_durably(&other, &batch(BatchOptions::default(), value, 1, 4000, NOW));
    }
    run.pool.run_until(run.store.flush()).unwrap();
    let found = run.try_read_all(&log, reread_from, 5000);
    assert!(found.is_ok_and(|found| found == expected), "seed {seed}: not what was appended");
}

#[test]
fn data_read_during_a_truncation_is_not_cached_for_later_readers() {
    for seed in storage::sweep::seeds(0..150) {
        read_during_truncation(seed, Offset(10), 2000, TRUNCATION_OFFSET);
    }
}

#[test]
fn a_read_of_truncated_records_leaves_no_stale_cursor() {
    for seed in storage::sweep::seeds(0..150) {
        // The concurrent read covers three batches, so its cursor would be at offset 21.
        read_during_truncation(seed, Offset(18), 1500, Offset(21));
    }
}

#[test]
fn a_log_that_is_restarted_during_a_read_does_not_write_to_its_old_file() {
    let config = Rc::new(LogConfig { segment_bytes: 1 << 20, ..small_log_config() });
    for seed in storage::sweep::seeds(0..60) {
        let disk = SimDisk::new(seed);
        let specs = [spec(0, &config)];
        let mut store_config = small_store_config(0, 1);
        store_config.group_sync_min_logs = 1;
        let (mut run, log) = Run::open_cold(&disk, &store_config, &specs, 10);
        let read = async {
            let _ = log.read(Offset(3), log.offsets().high_watermark, 4000, true).await;
        };
        let (_, restarted) = run.pool.run_until(join(read, run.store.restart_at(&specs[0].id(), Offset(0))));
        restarted.unwrap();
        let bytes = batch(BatchOptions::default(), 1000, 1, 2000, NOW);
        let outcome = run.append_durably(&log, &bytes);
        drop(log);
        run.shutdown();

        let mut run = Run::open(&disk, store_config, specs.to_vec()).unwrap();
        let log = run.log(&specs[0]);
        let found = run.try_read_all(&log, Offset(0), 5000);
        let expected = stored(&bytes, outcome.base_offset);
        assert!(found.is_ok_and(|found| found == expected), "seed {seed}: acknowledged data is lost");
    }
}

#[test]
fn a_reader_of_a_deleted_partition_gets_no_data_of_a_new_one_with_the_same_name() {
    let config = Rc::new(small_log_config());
    let disk = SimDisk::new(1);
    let specs = [spec(0, &config)];
    let (mut run, log) = Run::open_cold(&disk, &small_store_config(0, 1), &specs, 10);
    let store = &run.store;
    run.pool.run_until(async {
        let mut read = pin!(log.read(Offset(3), log.offsets().high_watermark, 4000, true));
        // Delay the reader's open until the file name belongs to the new partition.
        let (resume_tx, resume_rx) = oneshot::channel::<()>();
        let held = RefCell::new(Some(resume_rx));
        disk.set_latency(move |_| {
            held.take().map_or(ready(()).boxed_local(), |held| held.map(drop).boxed_local())
        });
        assert!(poll!(&mut read).is_pending());
        store.delete_partition(&specs[0].id()).await.unwrap();
        let new = store.create_partition(specs[0].clone()).await.unwrap();
        for value in 1000..1010 {
            let outcome = append(&new, &batch(BatchOptions::default(), value, 1, 2000, NOW)).unwrap();
            store.durable(outcome.commit).await.unwrap();
        }
        store.flush().await.unwrap();
        resume_tx.send(()).unwrap();
        assert!(matches!(read.await, Err(ReadError::Deleted)));
    });
}

/// A fixed-size batch of one record with this key.
fn keyed_batch(key: u64, value: u8) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW, Some(&key.to_be_bytes()), Some(&[value; 400]), &[]);
    builder.build().unwrap().to_vec()
}

#[test]
fn compacted_output_of_truncated_records_does_not_replace_newer_records() {
    for seed in storage::sweep::seeds(0..60) {
        let disk = SimDisk::new(seed);
        let mut run = open_compacted(&disk, compacted());
        let log = only_log(&run);
        // Each key appears twice, so that compaction changes every segment.
        for n in 0..40 {
            run.append_durably(&log, &keyed_batch(n / 2, 1));
        }
        run.pool.run_until(run.store.flush()).unwrap();
        let store = &run.store;
        let config = cleaner_config();
        let truncate_and_append = async {
            for _ in 0..seed {
                yield_now().await;
            }
            store.truncate_to(&store.partitions()[0], Offset(2)).await.unwrap();
            for n in 2..40 {
                store.wait_for_capacity().await;
                let outcome = append(&log, &keyed_batch(n, 2)).unwrap();
                store.durable(outcome.commit).await.unwrap();
            }
            store.flush().await.unwrap();
        };
        let cleaning = store.clean_next(&InlineHost, &config, ValidatedWallClockMs(NOW));
        let (cleaned, ()) = run.pool.run_until(join(cleaning, truncate_and_append));
        cleaned.unwrap();
        let rows = run.rows(&log);
        let is_missing =
            |n: &i64| !rows.iter().any(|r| r.offset == *n && r.value.as_deref() == Some(&[2; 400]));
        let missing: Vec<i64> = (2..40).filter(is_missing).collect();
        assert!(missing.is_empty(), "seed {seed}: {missing:?} are not what was appended last");
    }
}

#[test]
fn a_truncation_can_be_checked_during_appends() {
    for seed in 0..20 {
        let (disk, spec) = (SimDisk::new(seed), spec(0, &Rc::new(small_log_config())));
        let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let (log, bytes) = (run.log(&spec), batch(BatchOptions::default(), 0, 1, 50, NOW));
        for _ in 0..3 {
            run.append_durably(&log, &bytes);
        }
        disk.set_latency(|_| yield_now().boxed_local());
        let appends = async {
            for _ in 0..30 {
                append(&log, &bytes).unwrap();
                for _ in 0..=seed % 4 {
                    yield_now().await;
                }
            }
        };
        let (checked, ()) =
            run.pool.run_until(join(run.store.check_truncation(&spec.id(), Offset(2)), appends));
        checked.unwrap();
        assert_eq!(log.offsets().log_end_offset, Offset(33));
    }
}

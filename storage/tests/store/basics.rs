//! Tests of appends, reads, flushes, segment rolls and restarts.

use crate::harness::*;
use protocol::records::BatchOptions;
use std::{path::Path, rc::Rc};
use storage::{
    Offset,
    disk::{Disk, SimDisk, sim::Survival},
    journal::JournalConfig,
};

#[test]
fn appended_batches_are_read_back_from_the_cache_and_from_segments() {
    let disk = SimDisk::new(1);
    let config = Rc::new(small_log_config());
    let spec = spec(0, &config);
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    let mut expected = Vec::new();
    let mut random = Random(3);
    for i in 0..200 {
        let batch = batch(
            BatchOptions::default(),
            i,
            1 + random.below(5) as usize,
            8 + random.below(900) as usize,
            NOW,
        );
        let outcome = run.append_durably(&log, &batch);
        expected.extend_from_slice(&stored(&batch, outcome.base_offset));
        if i % 50 == 0 {
            assert_eq!(run.read_all(&log, Offset(0), 3000), expected);
        }
    }
    run.settle();
    let stats = run.store.stats();
    assert!(stats.flush_rounds > 0 && stats.cold_reads > 0 && stats.cache_reads > 0, "{stats:?}");
    assert!(stats.open_files <= 4 && stats.cache_bytes <= 128 << 10, "{stats:?}");
    for max_bytes in [1, 500, 5_000, 1 << 20] {
        assert_eq!(run.read_all(&log, Offset(0), max_bytes), expected, "{max_bytes}");
    }
    assert_eq!(log.size_bytes(), expected.len() as u64);
    run.shutdown();

    let mut reopened = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    assert!(reopened.report.was_clean, "{:?}", reopened.report);
    assert_eq!(reopened.report.replayed_batches, 0);
    let log = reopened.log(&spec);
    assert_eq!(reopened.read_all(&log, Offset(0), 4096), expected);
    let next_batch = batch(BatchOptions::default(), 999, 1, 100, NOW);
    let outcome = reopened.append_durably(&log, &next_batch);
    expected.extend_from_slice(&stored(&next_batch, outcome.base_offset));
    assert_eq!(reopened.read_all(&log, Offset(0), 1 << 20), expected);
}

fn directory_count(run: &mut Run, disk: &SimDisk) -> usize {
    run.pool.run_until(disk.list(Path::new("/data/topics"))).unwrap().len()
}

#[test]
fn replayed_batches_are_served_immediately_and_flushed_later() {
    let log_config = Rc::new(small_log_config());
    let specs: Vec<_> = (0..20).map(|p| spec(p, &log_config)).collect();
    let mut disk = SimDisk::new(2);
    let mut expected = vec![Vec::new(); specs.len()];
    // The journal and the cache are large enough that the flusher never runs.
    let mut config = small_store_config(0, 1);
    config.journal = JournalConfig { file_bytes: 1 << 20, initial_files: 8, max_files: 16, ..config.journal };
    config.cache_bytes = 4 << 20;
    for restart in 0..3 {
        let mut run = Run::open(&disk, config.clone(), specs.clone()).unwrap();
        assert_eq!(run.report.replayed_batches, restart * specs.len() as u64);
        assert_eq!(directory_count(&mut run, &disk), 0, "recovery writes no segments");
        for (spec, expected) in specs.iter().zip(&mut expected) {
            let log = run.log(spec);
            assert_eq!(run.read_all(&log, Offset(0), 4096), *expected);
            let batch = batch(BatchOptions::default(), restart, 2, 50, NOW);
            let outcome = run.append_durably(&log, &batch);
            expected.extend_from_slice(&stored(&batch, outcome.base_offset));
            assert_eq!(run.read_all(&log, Offset(0), 4096), *expected);
        }
        drop(run);
        disk = disk.crash(Survival::Nothing, restart);
    }
    let mut run = Run::open(&disk, config.clone(), specs.clone()).unwrap();
    run.pool.run_until(run.store.flush()).unwrap();
    assert_eq!(directory_count(&mut run, &disk), specs.len());
    drop(run);
    let disk = disk.crash(Survival::Nothing, 9);
    let mut run = Run::open(&disk, config.clone(), specs.clone()).unwrap();
    for (spec, expected) in specs.iter().zip(&expected) {
        let log = run.log(spec);
        assert_eq!(run.read_all(&log, Offset(0), 4096), *expected);
    }
    assert_eq!(run.report.replayed_batches, 0, "flushed batches are not replayed");
}

#[test]
fn a_crash_loop_does_not_grow_the_journal() {
    let config = Rc::new(small_log_config());
    let spec = spec(0, &config);
    let mut disk = SimDisk::new(3);
    let journal = Path::new("/data/shards/0/0/journal");
    for restart in 0..30 {
        let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        assert_eq!(log.offsets().log_end_offset, Offset(restart as i64));
        let batch = batch(BatchOptions::default(), restart, 1, 50, NOW);
        run.pool.run_until(run.store.wait_for_capacity());
        let outcome = append(&log, &batch).unwrap();
        run.pool.run_until(run.store.durable(outcome.commit)).unwrap();
        let files = run.pool.run_until(disk.list(journal)).unwrap().len();
        assert!(
            files <= small_store_config(0, 1).journal.max_files + 1,
            "{files} files after restart {restart}"
        );
        drop(run);
        disk = disk.crash(Survival::Everything, restart);
    }
}

#[test]
fn the_cache_shrinks_by_external_memory_down_to_a_quarter() {
    const CACHE_BYTES: usize = 1 << 20;
    let spec = spec(0, &Rc::new(small_log_config()));
    let mut config = small_store_config(0, 1);
    config.cache_bytes = CACHE_BYTES;
    let mut run = Run::open(&SimDisk::new(1), config, vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    for number in 0..400 {
        run.append_durably(&log, &batch(BatchOptions::default(), number, 4, 900, NOW));
    }
    run.settle();
    let cached_with = |external_bytes| {
        run.store.set_external_bytes(external_bytes);
        run.store.stats().cache_bytes
    };
    assert!(cached_with(0) > CACHE_BYTES / 2);
    assert!((CACHE_BYTES / 4..=CACHE_BYTES / 2).contains(&cached_with(CACHE_BYTES / 2)));
    assert_eq!(run.store.excess_state_bytes(), 0);
    assert!((1..=CACHE_BYTES / 4).contains(&cached_with(10 * CACHE_BYTES)));
    assert_eq!(run.store.excess_state_bytes(), 9 * CACHE_BYTES + CACHE_BYTES / 4);
}

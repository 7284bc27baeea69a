//! Crash tests at every write and sync: every acknowledged batch survives, byte for byte and in order, and no
//! other data appears.

use crate::harness::*;
use protocol::records::{BatchOptions, BatchView, iter_batches};
use std::{collections::BTreeMap, rc::Rc};
use storage::clock::ValidatedWallClockMs;
use storage::{
    AppendError, Offset, PartitionLog, PartitionSpec, StoreConfig,
    disk::{SimDisk, sim::Survival},
    store::JournalBypass,
};

const PARTITIONS: i32 = 3;
const PRODUCERS: i64 = 2;

/// The expected state of one partition.
#[derive(Default, Clone)]
struct Model {
    /// Every batch that was appended, as stored, acknowledged or not.
    appended: Vec<(Offset, Vec<u8>)>,
    /// The offset below which all records were acknowledged.
    acknowledged_end: Offset,
    /// The lower and upper bounds of the log start offset.
    log_start: (Offset, Offset),
    next_sequence: BTreeMap<i64, i32>,
}

impl Model {
    fn end(&self) -> Offset {
        self.appended
            .last()
            .map_or(self.log_start.0, |(_, b)| Offset(BatchView::parse(b).unwrap().next_offset()))
    }

    /// Checks a recovered log against the model, and resets the model to the log's content.
    fn check(&mut self, run: &mut Run, disk: &SimDisk, log: &PartitionLog<SimDisk>, context: &str) {
        let offsets = log.offsets();
        assert!(log.offline_reason().is_none(), "{context}: {:?}", log.offline_reason());
        assert!(
            offsets.log_end_offset >= self.acknowledged_end,
            "{context}: {offsets:?} lost acknowledged data"
        );
        assert_eq!(offsets.high_watermark, offsets.log_end_offset, "{context}");
        let (min, max) = self.log_start;
        let log_start = offsets.log_start_offset;
        assert!(log_start >= min && log_start <= max, "{context}: {log_start} is not within {min}..={max}");
        let last = |b: &[u8]| Offset(BatchView::parse(b).unwrap().last_offset());
        let bytes = match run.try_read_all(log, log_start, 2000) {
            // The power failed during the check, which is repeated after the next restart.
            Err(_) if disk.has_stopped() => return,
            read => read.unwrap(),
        };
        let expected: Vec<u8> = self
            .appended
            .iter()
            .filter(|(base, b)| last(b) >= log_start && *base < offsets.log_end_offset)
            .flat_map(|(_, b)| b.clone())
            .collect();
        assert_eq!(bytes.len(), expected.len(), "{context}");
        assert!(bytes == expected, "{context}: the bytes differ from those appended");
        iter_batches(&bytes).for_each(|b| b.unwrap().check_crc().unwrap());
        self.appended.retain(|(base, _)| *base < offsets.log_end_offset);
        self.acknowledged_end = offsets.log_end_offset;
        self.log_start = (log_start, log_start);
        self.check_producers(log, context);
    }

    /// Checks that the log's producer state matches a scan of all appended batches.
    fn check_producers(&mut self, log: &PartitionLog<SimDisk>, context: &str) {
        let mut expected = BTreeMap::new();
        for (_, bytes) in &self.appended {
            let b = BatchView::parse(bytes).unwrap();
            if b.has_producer_id() {
                expected.insert(b.producer_id(), (b.producer_epoch(), b.last_sequence(), b.last_offset()));
            }
        }
        let actual: BTreeMap<_, _> = log
            .producers()
            .iter()
            .map(|p| (p.producer_id.0, (p.producer_epoch, p.last_sequence, p.last_offset.0)))
            .collect();
        assert_eq!(actual, expected, "{context}");
        self.next_sequence = expected.iter().map(|(id, (_, last, _))| (*id, last + 1)).collect();
    }
}

/// Performs `steps` random operations, stopping early if the store fails.
fn run_workload(
    run: &mut Run,
    specs: &[PartitionSpec],
    models: &mut [Model],
    random: &mut Random,
    steps: usize,
) {
    for _ in 0..steps {
        let p = random.below(PARTITIONS as u64) as usize;
        let log = run.log(&specs[p]);
        let model = &mut models[p];
        match random.below(20) {
            0 => {
                let _ = run.pool.run_until(run.store.flush());
            }
            1 => {
                let before = Offset(random.below(log.offsets().high_watermark.0 as u64 + 1) as i64);
                model.log_start.1 = model.log_start.1.max(before);
                if let Ok(log_start) = run.pool.run_until(log.delete_records(before)) {
                    model.log_start.0 = model.log_start.0.max(log_start);
                }
            }
            2 => {
                let _ = run.pool.run_until(run.store.enforce_retention(ValidatedWallClockMs(NOW)));
            }
            3 => run.settle_and_drain(),
            4 => {
                // Retry the last batch, like a producer that got no response.
                let has_producer = |b: &&(Offset, Vec<u8>)| BatchView::parse(&b.1).unwrap().has_producer_id();
                if let Some((offset, stored)) = model.appended.iter().rev().find(has_producer).cloned() {
                    let mut retry = stored;
                    retry[..8].fill(0);
                    let outcome = append(&log, &retry);
                    if let Ok(outcome) = outcome {
                        assert!(outcome.duplicate && outcome.base_offset == offset);
                    }
                }
            }
            _ => append_some(run, &log, model, random),
        }
        if !run.loop_results.borrow().is_empty() {
            break;
        }
    }
}

fn append_some(run: &mut Run, log: &PartitionLog<SimDisk>, model: &mut Model, random: &mut Random) {
    let mut last = None;
    for _ in 0..1 + random.below(4) {
        let records = 1 + random.below(4) as usize;
        let max = if random.below(8) == 0 { 3500 } else { 400 };
        let size = 8 + random.below(max) as usize;
        let producer = random.below(PRODUCERS as u64 + 1) as i64 - 1;
        let mut options = BatchOptions::default();
        if producer >= 0 {
            options.producer_id = producer;
            options.producer_epoch = 0;
            options.base_sequence = *model.next_sequence.entry(producer).or_default();
        }
        let bytes = batch(options, model.end().0 as u64, records, size, NOW);
        match append(log, &bytes) {
            Ok(outcome) => {
                assert!(!outcome.duplicate);
                assert_eq!(outcome.base_offset, model.end());
                model.appended.push((outcome.base_offset, stored(&bytes, outcome.base_offset)));
                if producer >= 0 {
                    *model.next_sequence.get_mut(&producer).unwrap() += records as i32;
                }
                last = Some(outcome);
            }
            Err(AppendError::NotWritable(_)) => break,
            Err(other) => panic!("{other}"),
        }
    }
    let Some(outcome) = last else {
        run.settle();
        return;
    };
    // Wait for only some of the acknowledgements.
    if random.below(3) > 0 && run.pool.run_until(run.store.durable(outcome.commit)).is_ok() {
        model.acknowledged_end = outcome.last_offset.next();
    }
}

fn specs() -> Vec<PartitionSpec> {
    let config = Rc::new(small_log_config());
    (0..PARTITIONS).map(|p| spec(p, &config)).collect()
}

/// Runs a seeded workload for `count` cycles of open, check, work and crash. `crash_at` gives the disk
/// operation at which each cycle crashes. Returns the disk's operation count in the last cycle.
fn crash_cycles(seed: u64, crash_at: impl Fn(u64) -> Option<u64>, count: u64, survival: Survival) -> u64 {
    crash_cycles_with(|| small_store_config(0, 1), seed, crash_at, count, survival)
}

fn crash_cycles_with(
    config: fn() -> StoreConfig,
    seed: u64,
    crash_at: impl Fn(u64) -> Option<u64>,
    count: u64,
    survival: Survival,
) -> u64 {
    let specs = specs();
    let mut models = vec![Model::default(); PARTITIONS as usize];
    let mut disk = SimDisk::new(seed);
    let mut random = Random(seed);
    let mut operations = 0;
    for cycle in 0..count {
        let context = format!("seed {seed}, cycle {cycle}, {survival:?}");
        if let Some(at) = crash_at(cycle) {
            disk.crash_at(disk.operations() + at);
        }
        if let Ok(mut run) = Run::open(&disk, config(), specs.clone()) {
            if !disk.has_stopped() {
                for (p, model) in models.iter_mut().enumerate() {
                    let log = run.log(&specs[p]);
                    let context = format!("{context}, partition {p}, {:?}", run.report);
                    model.check(&mut run, &disk, &log, &context);
                }
                run_workload(&mut run, &specs, &mut models, &mut random, 60);
            }
            operations = disk.operations();
            drop(run);
        }
        disk = disk.crash(survival, seed * 31 + cycle);
    }
    let mut run = Run::open(&disk, config(), specs.clone()).unwrap();
    for (p, model) in models.iter_mut().enumerate() {
        let log = run.log(&specs[p]);
        model.check(&mut run, &disk, &log, &format!("seed {seed}, final check, partition {p}"));
    }
    operations
}

#[test]
fn nothing_acknowledged_is_lost_wherever_the_power_fails() {
    let operations = crash_cycles(1, |_| None, 1, Survival::AnySubset);
    assert!(operations > 200, "{operations}");
    for at in 1..=operations {
        crash_cycles(1, |cycle| (cycle == 0).then_some(at), 1, Survival::AnySubset);
    }
}

#[test]
fn nothing_acknowledged_is_lost_when_recovery_itself_is_interrupted() {
    for at in (1..120).step_by(4) {
        crash_cycles(5, |cycle| if cycle == 0 { Some(400) } else { Some(at) }, 3, Survival::AnySubset);
    }
}

/// All logs of a flush round are synced with one `syncfs`.
fn group_sync_config() -> StoreConfig {
    StoreConfig { group_sync_min_logs: 1, ..small_store_config(0, 1) }
}

/// A flush round takes one log, and releases only the commits that the other logs do not need.
fn partial_rounds_config() -> StoreConfig {
    StoreConfig { max_round_logs: 1, ..group_sync_config() }
}

#[test]
fn nothing_is_lost_between_partial_rounds_wherever_the_power_fails() {
    for at in 1..=crash_cycles_with(partial_rounds_config, 1, |_| None, 1, Survival::AnySubset) {
        crash_cycles_with(
            partial_rounds_config,
            1,
            |cycle| (cycle == 0).then_some(at),
            1,
            Survival::AnySubset,
        );
    }
    for seed in storage::sweep::seeds(500..530) {
        let crash_at = |cycle| Some(20 + (seed * 7919 + cycle * 104_729) % 700);
        crash_cycles_with(partial_rounds_config, seed, crash_at, 6, Survival::AnySubset);
    }
}

#[test]
fn group_sync_loses_nothing_wherever_the_power_fails() {
    for survival in [Survival::AnySubset, Survival::Nothing] {
        let operations = crash_cycles_with(group_sync_config, 1, |_| None, 1, survival);
        assert!(operations > 200, "{operations}");
        for at in (1..=operations).step_by(2) {
            crash_cycles_with(group_sync_config, 1, |cycle| (cycle == 0).then_some(at), 1, survival);
        }
    }
}

#[test]
fn group_sync_loses_nothing_when_recovery_itself_is_interrupted() {
    for at in (1..120).step_by(4) {
        let crash_at = |cycle| if cycle == 0 { Some(400) } else { Some(at) };
        crash_cycles_with(group_sync_config, 5, crash_at, 3, Survival::AnySubset);
    }
}

/// Some batches are written directly to their segment; logs without such batches use group sync.
fn mixed_config() -> StoreConfig {
    StoreConfig { group_sync_min_logs: 1, large_batch_bytes: 1200, ..small_store_config(0, 1) }
}

#[test]
fn random_crashes_with_group_sync_lose_nothing() {
    for seed in storage::sweep::seeds(300..360) {
        let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
        let crash_at = |cycle| Some(40 + (seed * 7919 + cycle * 104_729) % 700);
        let config = if seed % 2 == 0 { group_sync_config } else { mixed_config };
        crash_cycles_with(config, seed, crash_at, 6, survival);
    }
}

/// Most batches are written directly to their segment.
fn direct_config() -> StoreConfig {
    StoreConfig { large_batch_bytes: 300, ..small_store_config(0, 1) }
}

#[test]
fn no_large_batch_is_lost_wherever_the_power_fails() {
    let operations = crash_cycles_with(direct_config, 1, |_| None, 1, Survival::AnySubset);
    assert!(operations > 200, "{operations}");
    for at in 1..=operations {
        crash_cycles_with(direct_config, 1, |cycle| (cycle == 0).then_some(at), 1, Survival::AnySubset);
    }
}

#[test]
fn no_large_batch_is_lost_when_recovery_itself_is_interrupted() {
    for at in (1..120).step_by(4) {
        let crash_at = |cycle| if cycle == 0 { Some(400) } else { Some(at) };
        crash_cycles_with(direct_config, 5, crash_at, 3, Survival::AnySubset);
    }
}

#[test]
fn random_crashes_lose_no_large_batch() {
    // Regression seeds: a segment that follows one whose tail was not scanned, and a log start offset that
    // moves during a flush.
    for seed in storage::sweep::seeds(200..230).chain([232, 579]) {
        let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
        let crash_at = |cycle| Some(40 + (seed * 7919 + cycle * 104_729) % 700);
        crash_cycles_with(direct_config, seed, crash_at, 6, survival);
    }
}

/// Logs keep switching between busy and idle, and some batches are large.
fn bypass_config() -> StoreConfig {
    let journal_bypass = JournalBypass::Always;
    StoreConfig { journal_bypass, busy_log_bytes: 600, large_batch_bytes: 6000, ..group_sync_config() }
}

#[test]
fn no_batch_of_a_busy_log_is_lost_wherever_the_power_fails() {
    let specs = specs();
    let mut run = Run::open(&SimDisk::new(1), bypass_config(), specs.clone()).unwrap();
    run_workload(&mut run, &specs, &mut vec![Model::default(); specs.len()], &mut Random(1), 60);
    let stats = run.store.stats();
    assert!((15..85).contains(&(100 * stats.direct_bytes / stats.appended_bytes)), "both paths: {stats:?}");

    for at in 1..=crash_cycles_with(bypass_config, 1, |_| None, 1, Survival::AnySubset) {
        crash_cycles_with(bypass_config, 1, |cycle| (cycle == 0).then_some(at), 1, Survival::AnySubset);
    }
}

#[test]
fn random_crashes_lose_no_batch_of_a_busy_log() {
    for seed in storage::sweep::seeds(400..460) {
        let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
        let crash_at = |cycle| Some(20 + (seed * 7919 + cycle * 104_729) % 700);
        crash_cycles_with(bypass_config, seed, crash_at, 6, survival);
    }
}

/// Some batches are written directly to their segment, between retained ones.
fn retaining_mixed_config() -> StoreConfig {
    StoreConfig {
        group_sync_min_logs: 1,
        large_batch_bytes: 6000,
        recycle_min_bytes: 0,
        ..retaining_config()
    }
}

#[test]
fn nothing_in_retained_files_is_lost_wherever_the_power_fails() {
    let specs = specs();
    let mut run = Run::open(&SimDisk::new(1), retaining_config(), specs.clone()).unwrap();
    run_workload(&mut run, &specs, &mut vec![Model::default(); specs.len()], &mut Random(1), 60);
    let stats = run.store.stats();
    assert!(
        stats.retained_bytes > stats.undrained_bytes.max(stats.appended_bytes / 8),
        "retained and drained: {stats:?}"
    );

    for at in 1..=crash_cycles_with(retaining_config, 1, |_| None, 1, Survival::AnySubset) {
        crash_cycles_with(retaining_config, 1, |cycle| (cycle == 0).then_some(at), 1, Survival::AnySubset);
    }
}

#[test]
fn random_crashes_lose_nothing_in_retained_files() {
    for seed in storage::sweep::seeds(600..690) {
        let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
        let config = [retaining_config, retaining_mixed_config][seed as usize % 2];
        crash_cycles_with(
            config,
            seed,
            |cycle| Some(20 + (seed * 7919 + cycle * 104_729) % 700),
            6,
            survival,
        );
    }
}

#[test]
fn recycled_segments_lose_no_data_and_expose_no_stale_data_wherever_the_power_fails() {
    let specs = specs();
    let mut recycled = 0;
    for seed in storage::sweep::seeds(0..60) {
        let config = [direct_config, mixed_config, group_sync_config, bypass_config, retaining_config]
            [seed as usize % 5]();
        let config = StoreConfig { recycle_min_bytes: 0, ..config };
        let (mut disk, mut random) = (SimDisk::new(seed), Random(seed));
        let mut models = vec![Model::default(); PARTITIONS as usize];
        for cycle in 0..4 {
            let mut run = Run::open(&disk, config.clone(), specs.clone()).unwrap();
            for (spec, model) in specs.iter().zip(&mut models) {
                let log = run.log(spec);
                model.check(&mut run, &disk, &log, &format!("seed {seed}, cycle {cycle}"));
            }
            disk.crash_at(disk.operations() + 300 + random.below(1200));
            run_workload(&mut run, &specs, &mut models, &mut random, 200);
            recycled += run.store.stats().recycled_segments;
            drop(run);
            let survival =
                [Survival::AnySubset, Survival::Nothing, Survival::Everything][random.below(3) as usize];
            disk = disk.crash(survival, seed + cycle);
        }
    }
    assert!(recycled > 150, "{recycled}");
}

#[test]
fn random_crashes_lose_nothing() {
    for seed in storage::sweep::seeds(100..130) {
        let survival = [Survival::AnySubset, Survival::Nothing, Survival::Everything][seed as usize % 3];
        crash_cycles(seed, |cycle| Some(40 + (seed * 7919 + cycle * 104_729) % 700), 6, survival);
    }
}

#[test]
fn the_checker_reports_loss_when_syncs_lie() {
    let lost = std::panic::catch_unwind(|| {
        let specs = specs();
        let mut models = vec![Model::default(); PARTITIONS as usize];
        let disk = SimDisk::new(9);
        disk.ignore_syncs();
        let mut run = Run::open(&disk, small_store_config(0, 1), specs.clone()).unwrap();
        run_workload(&mut run, &specs, &mut models, &mut Random(9), 100);
        drop(run);
        let disk = disk.crash(Survival::Nothing, 1);
        let mut run = Run::open(&disk, small_store_config(0, 1), specs.clone()).unwrap();
        for (p, model) in models.iter_mut().enumerate() {
            let log = run.log(&specs[p]);
            model.check(&mut run, &disk, &log, "lying disk");
        }
    });
    assert!(lost.is_err(), "a disk that lies about syncs loses data, and the check must detect it");
}

//! Tests of damaged segments: detection, and repair from another replica.

use crate::{harness::*, keyed::*};
use bytes::Bytes;
use futures::FutureExt;
use protocol::records::{BatchBuilder, BatchOptions, iter_batches};
use std::{cell::Cell, ops::Range, path::PathBuf, rc::Rc};
use storage::{
    LogConfig, Offset, PartitionLog, PartitionSpec, ReadError, StoreConfig, WallClockMs,
    config::TieringConfig,
    data_dir::FormatVersion,
    disk::{
        BLOCK, Disk, DiskFile, OpenMode, SimDisk,
        sim::{SimOp, Survival},
    },
    partition::{RecordSource, RepairFetch},
    store::HighWatermarkMode,
};

const BATCHES: i64 = 40;

/// A mock replica that serves the batches in `content`, except the offsets in `missing`.
pub(crate) struct Peer {
    pub content: Vec<u8>,
    pub missing: Range<i64>,
}

impl RecordSource for Peer {
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch {
        if self.missing.contains(&offsets.start.0) {
            return RepairFetch::Unavailable { until: Offset(self.missing.end) };
        }
        let batch = iter_batches(&self.content)
            .flatten()
            .find(|batch| batch.base_offset() == offsets.start.0)
            .unwrap();
        RepairFetch::Records {
            batches: Bytes::copy_from_slice(batch.bytes()),
            next_offset: Offset(batch.next_offset()),
        }
    }

    async fn fetch_from_leader(&self, offsets: Range<Offset>) -> Option<RepairFetch> {
        let end = iter_batches(&self.content).flatten().last().map_or(0, |batch| batch.next_offset());
        if offsets.start.0 >= end { None } else { Some(self.fetch(offsets).await) }
    }
}

fn assigned() -> Vec<PartitionSpec> {
    vec![spec(0, &Rc::new(small_log_config()))]
}

fn open(disk: &SimDisk) -> (Run, PartitionLog<SimDisk>) {
    let run = Run::open(disk, small_store_config(0, 1), assigned()).unwrap();
    let log = run.log(&assigned()[0]);
    (run, log)
}

/// A stopped store with one record at each offset, and an intact peer.
fn stopped_store() -> (SimDisk, Peer) {
    let disk = SimDisk::new(1);
    let (mut run, log) = Run::open_cold(&disk, &small_store_config(0, 1), &assigned(), BATCHES as u64);
    let content = run.read_all(&log, Offset::ZERO, 1 << 20);
    run.shutdown();
    (disk, Peer { content, missing: 0..0 })
}

pub(crate) fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    disk.files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect()
}

pub(crate) fn remove(disk: &SimDisk, path: &std::path::Path) {
    futures::executor::block_on(disk.remove(path)).unwrap();
}

pub(crate) fn scrub(run: &mut Run, log: &PartitionLog<SimDisk>) {
    let mut from = Some(Offset::ZERO);
    while let Some(at) = from {
        from = run.pool.run_until(log.verify_segment(at, async |_| ())).unwrap();
    }
}

/// Reads each offset, and checks that it is served unchanged or fails. Returns the offsets that fail.
fn unreadable_offsets(run: &mut Run, log: &PartitionLog<SimDisk>, content: &[u8]) -> Vec<i64> {
    let mut failed = Vec::new();
    for batch in iter_batches(content).flatten() {
        match run.pool.run_until(log.read(Offset(batch.base_offset()), Offset(BATCHES), 1, true)) {
            Ok(read) => assert!(read.slices.concat() == batch.bytes(), "offset {}", batch.base_offset()),
            Err(_) => failed.push(batch.base_offset()),
        }
    }
    failed
}

fn assert_repairs_fully(disk: &SimDisk, peer: &Peer, context: &str) {
    let (mut run, log) = open(disk);
    assert!(!unreadable_offsets(&mut run, &log, &peer.content).is_empty() && log.is_damaged(), "{context}");
    run.append_durably(&log, &batch(BatchOptions::default(), 0, 1, 10, NOW));
    scrub(&mut run, &log);
    run.pool.run_until(run.store.repair(&log, peer)).unwrap();
    assert_eq!(log.damage(), Default::default(), "{context}");
    drop(run);
    let (mut run, log) = open(&disk.crash(Survival::AnySubset, 1));
    scrub(&mut run, &log);
    assert_eq!(
        (unreadable_offsets(&mut run, &log, &peer.content), log.is_damaged()),
        (vec![], false),
        "{context}"
    );
    assert_eq!(log.offsets().log_end_offset, Offset(BATCHES + 1));
}

#[test]
fn a_flipped_byte_is_never_served_and_costs_only_its_batch() {
    let (intact, peer) = stopped_store();
    let size = peer.content.len() as u64 / BATCHES as u64;
    // Every byte of a header, and some of the records: in the first, a middle and the last batch of a
    // segment.
    for (batch, byte) in
        [0, 3, 6].into_iter().flat_map(|batch| (0..64).chain([size - 1]).map(move |byte| (batch, byte)))
    {
        let disk = intact.crash(Survival::Everything, 1);
        disk.corrupt(&segments(&disk)[1], batch * size + byte, 1 << (byte % 8));
        let context = format!("batch {batch}, byte {byte}");
        assert_repairs_fully(&disk.crash(Survival::Everything, 1), &peer, &context);

        let (mut run, log) = open(&disk.crash(Survival::Everything, 1));
        scrub(&mut run, &log);
        run.pool
            .run_until(run.store.repair(&log, &Peer { content: Vec::new(), missing: 0..BATCHES }))
            .unwrap();
        assert_eq!(unreadable_offsets(&mut run, &log, &peer.content), [7 + batch as i64], "{context}");
    }
}

#[test]
fn missing_or_truncated_files_are_detected_at_startup_and_repaired() {
    let (intact, peer) = stopped_store();
    let size = peer.content.len() as u64 / BATCHES as u64;
    for path in segments(&intact) {
        for length in [None, Some(0), Some(size), Some(size + 100)] {
            let disk = intact.crash(Survival::Everything, 1);
            match length {
                None => remove(&disk, &path),
                Some(length) => futures::executor::block_on(async {
                    disk.open(&path, OpenMode::WRITE).await.unwrap().truncate(length).await.unwrap();
                }),
            }
            assert!(open(&disk.crash(Survival::Everything, 1)).1.is_damaged());
            assert_repairs_fully(
                &disk.crash(Survival::Everything, 1),
                &peer,
                &format!("{} {length:?}", path.display()),
            );
        }
    }
    let intact = intact.crash(Survival::Everything, 1);
    intact
        .files()
        .iter()
        .filter(|path| path.starts_with("/data/topics"))
        .for_each(|path| remove(&intact, path));
    assert_repairs_fully(&intact, &peer, "all files");
}

#[test]
fn a_gap_that_a_repair_leaves_below_the_local_start_of_a_tiered_log_is_not_replicated() {
    let (disk, peer) = stopped_store();
    let size = peer.content.len() / BATCHES as usize;
    disk.corrupt(&segments(&disk)[0], 2 * size as u64 + 70, 1);
    let (mut run, log) = open(&disk);
    log.advance_log_start(Offset(5)).unwrap();
    scrub(&mut run, &log);
    run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
    let tiering = TieringConfig {
        local_retention_ms: -1,
        local_retention_bytes: -1,
        copy_lag_ms: -1,
        copy_lag_bytes: -1,
        is_copy_disabled: false,
    };
    let tiered = LogConfig { tiering: Some(tiering), ..small_log_config() };
    run.store.update_config(assigned()[0].topic_id, &Rc::new(tiered));

    let mut read = |from| run.pool.run_until(log.read_for_replica(Offset(from), Offset(7), 1 << 20, true));
    assert_eq!(read(0).unwrap().next_offset, Offset(2));
    assert!(matches!(read(2), Err(ReadError::OffsetOutOfRange { log_start_offset: Offset(3), .. })));
    assert_eq!(read(3).unwrap().slices.concat(), peer.content[3 * size..7 * size]);
}

#[test]
fn records_that_no_replica_has_stay_missing_until_their_loss_is_accepted() {
    let (disk, peer) = stopped_store();
    remove(&disk, &segments(&disk)[0]);
    let peer = Peer { missing: 2..4, ..peer };
    let (mut run, log) = open(&disk);
    run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
    run.shutdown();
    let (mut run, log) = open(&disk);
    assert_eq!(unreadable_offsets(&mut run, &log, &peer.content), [2, 3]);
    let error = run.try_read_all(&log, Offset::ZERO, 1 << 20).unwrap_err();
    assert!(matches!(error, ReadError::Missing { first: Offset(2), last: Offset(3) }), "{error}");
    run.pool.run_until(run.store.accept_missing(&log, Offset(2)..Offset(4))).unwrap();
    scrub(&mut run, &log);
    assert!(!log.is_damaged());
    assert_eq!(iter_batches(&run.read_all(&log, Offset::ZERO, 3000)).count(), BATCHES as usize - 2);
}

#[test]
fn a_power_failure_at_any_point_of_a_repair_hides_no_damage() {
    let (damaged, peer) = stopped_store();
    let paths = segments(&damaged);
    damaged.corrupt(&paths[1], 5000, 1);
    remove(&damaged, paths.last().unwrap());
    for operations in (1..).step_by(storage::sweep::stride()) {
        let disk = damaged.crash(Survival::Everything, 1);
        let (mut run, log) = open(&disk);
        scrub(&mut run, &log);
        disk.crash_at(disk.operations() + operations);
        let was_interrupted = run.pool.run_until(run.store.repair(&log, &peer)).is_err();
        drop(run);
        let (mut run, log) = open(&disk.crash(Survival::AnySubset, operations));
        unreadable_offsets(&mut run, &log, &peer.content);
        scrub(&mut run, &log);
        run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
        assert!(run.read_all(&log, Offset::ZERO, 3000) == peer.content && !log.is_damaged(), "{operations}");
        if !was_interrupted {
            return assert!(operations > 20, "the repair was interrupted at many points");
        }
    }
}

/// A killed store with ten batches in segments and ten in the journal, and the bytes of all twenty.
fn killed_store(config: &StoreConfig) -> (SimDisk, Vec<u8>) {
    let disk = SimDisk::new(1);
    let (mut run, log) = Run::open_cold(&disk, config, &assigned(), 10);
    for value in 0..10 {
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 100, NOW));
    }
    let content = run.read_all(&log, Offset::ZERO, 1 << 20);
    (disk.crash(Survival::Everything, 1), content)
}

#[test]
fn starting_with_an_offline_log_discards_none_of_its_data() {
    let config = StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) };
    let (disk, content) = killed_store(&config);
    let (active, temp_path) = (segments(&disk).pop().unwrap(), PathBuf::from("/data/elsewhere"));
    futures::executor::block_on(disk.rename(&active, &temp_path)).unwrap();
    let run = Run::open(&disk, config.clone(), assigned()).unwrap();
    assert_eq!(run.report.offline.len(), 1);
    run.shutdown();
    futures::executor::block_on(disk.rename(&temp_path, &active)).unwrap();
    for _ in 0..2 {
        let mut run = Run::open(&disk, config.clone(), assigned()).unwrap();
        let log = run.log(&assigned()[0]);
        assert!(run.read_all(&log, Offset::ZERO, 3000) == content);
        run.shutdown();
    }
}

#[test]
fn salvaged_batches_are_set_aside_if_an_older_release_has_reused_their_offsets() {
    let config = StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) };
    for (is_killed, records) in [(true, 3), (false, 3), (false, 2)] {
        let disk = SimDisk::new(1);
        let (mut run, log) = Run::open_cold(&disk, &config, &assigned(), BATCHES as u64);
        run.append_durably(&log, &batch(BatchOptions::default(), 0, records, 100, NOW));
        let content = run.read_all(&log, Offset::ZERO, 1 << 20);
        if !is_killed {
            run.shutdown();
        }
        let disk = disk.crash(Survival::Everything, 1);
        let former = batch(BatchOptions::default(), 7, 3, 100, NOW);
        let salvaged = [BATCHES, BATCHES + 3].map(|base| stored(&former, Offset(base))).concat();
        let path = segments(&disk)[0].with_file_name(format!("{BATCHES:020}.salvaged"));
        write(&disk, &path, &salvaged);
        let mut run = Run::open(&disk, config.clone(), assigned()).unwrap();
        let log = run.log(&assigned()[0]);
        assert!(run.read_all(&log, Offset::ZERO, 3000) == content, "killed: {is_killed}, records: {records}");
        assert!(disk.files().contains(&path.with_extension("salvaged.lost")));
    }
}

#[test]
fn salvaged_batches_with_an_older_leader_epoch_are_set_aside() {
    let disk = SimDisk::new(1);
    Run::open_cold(&disk, &small_store_config(0, 1), &assigned(), BATCHES as u64).0.shutdown();
    let mut salvaged = batch(BatchOptions::default(), 7, 3, 100, NOW).to_vec();
    protocol::records::assign(&mut salvaged, BATCHES, -1, None);
    let path = segments(&disk)[0].with_file_name(format!("{BATCHES:020}.salvaged"));
    write(&disk, &path, &salvaged);
    let (_run, log) = open(&disk);
    assert_eq!(log.offsets().log_end_offset, Offset(BATCHES));
    assert_eq!(disk.content(&path.with_extension("salvaged.lost")), Some(salvaged));
}

#[test]
fn a_compacted_log_does_not_continue_past_a_skipped_salvaged_batch() {
    let disk = SimDisk::new(1);
    let config = storage::LogConfig { cleanup_compact: true, ..small_log_config() };
    let assigned = vec![spec(0, &Rc::new(config))];
    Run::open_cold(&disk, &small_store_config(0, 1), &assigned, BATCHES as u64).0.shutdown();
    let salvaged = [(BATCHES, -1), (BATCHES + 3, 0)].map(|(base, epoch)| {
        let mut bytes = batch(BatchOptions::default(), 7, 3, 100, NOW).to_vec();
        protocol::records::assign(&mut bytes, base, epoch, None);
        bytes
    });
    let path = segments(&disk)[0].with_file_name(format!("{BATCHES:020}.salvaged"));
    write(&disk, &path, &salvaged.concat());
    let run = Run::open(&disk, small_store_config(0, 1), assigned.clone()).unwrap();
    let log = run.log(&assigned[0]);
    assert_eq!((log.offsets().log_end_offset, log.is_damaged()), (Offset(BATCHES), true));
    assert_eq!(disk.content(&path), Some(salvaged.concat()));
}

#[test]
fn a_lost_metadata_file_is_written_again() {
    let (disk, content) = killed_store(&small_store_config(0, 1));
    remove(&disk, &segments(&disk)[0].with_file_name("partition.metadata"));
    let (mut run, log) = open(&disk);
    assert!(run.read_all(&log, Offset::ZERO, 3000) == content && !log.is_damaged());
}

#[test]
fn a_log_with_a_corrupt_journal_commit_serves_nothing_until_the_rest_is_salvaged() {
    let mut config = StoreConfig { cache_bytes: 8 << 20, ..small_store_config(0, 1) };
    config.journal.file_bytes = 1 << 20;
    let (disk, content) = killed_store(&config);
    let lost = iter_batches(&content).flatten().nth(13).unwrap();
    for path in
        disk.files().iter().filter(|path| path.extension().is_some_and(|extension| extension == "journal"))
    {
        if let Some(at) =
            disk.content(path).unwrap().windows(lost.size()).position(|bytes| bytes == lost.bytes())
        {
            disk.corrupt(path, at as u64 + 80, 1);
        }
    }
    open(&disk).0.shutdown();
    let (mut run, log) = open(&disk);
    assert!(log.damage().is_incomplete && run.try_read_all(&log, Offset::ZERO, 3000).is_err());
    assert!(append(&log, &batch(BatchOptions::default(), 0, 1, 10, NOW)).is_err());
    assert_eq!(run.pool.run_until(log.first_salvaged_offset()).unwrap(), Some(Offset(14)));
    run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
    run.shutdown();
    let (mut run, log) = open(&disk);
    let offsets: Vec<i64> = iter_batches(&run.read_all(&log, Offset::ZERO, 3000))
        .flatten()
        .map(|batch| batch.base_offset())
        .collect();
    assert_eq!(offsets, (0..20).filter(|offset| *offset != 13).collect::<Vec<_>>());
}

#[test]
fn a_journal_commit_that_is_lost_with_its_header_makes_every_log_incomplete() {
    let (disk, specs) = (SimDisk::new(1), [0, 1].map(|index| spec(index, &Rc::new(small_log_config()))));
    let mut run = Run::open(&disk, small_store_config(0, 1), specs.to_vec()).unwrap();
    let batches = [0, 1, 2].map(|value| batch(BatchOptions::default(), value, 1, 100, NOW));
    for (batch, spec) in batches.iter().zip([&specs[1], &specs[0], &specs[1]]) {
        let log = run.log(spec);
        run.append_durably(&log, batch);
    }
    let disk = disk.crash(Survival::Everything, 1);
    let lost = stored(&batches[1], Offset::ZERO);
    for path in disk.files() {
        if let Some(at) = disk.content(&path).unwrap().windows(lost.len()).position(|bytes| bytes == lost) {
            disk.corrupt(&path, (at - at % BLOCK) as u64, 1);
        }
    }
    let run = Run::open(&disk, small_store_config(0, 1), specs.to_vec()).unwrap();
    assert!(run.log(&specs[0]).damage().is_incomplete);
}

#[test]
fn segments_that_are_put_back_after_a_repair_without_source_are_used() {
    let (disk, peer) = stopped_store();
    let empty_peer = Peer { content: Vec::new(), missing: 0..BATCHES };
    let (paths, backup) = (segments(&disk), |path: &PathBuf| path.with_extension("backup"));
    for path in &paths {
        futures::executor::block_on(disk.rename(path, &backup(path))).unwrap();
    }
    let (mut run, log) = open(&disk);
    run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
    run.shutdown();
    for path in &paths {
        futures::executor::block_on(disk.rename(&backup(path), path)).unwrap();
    }
    let (mut run, log) = open(&disk);
    run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
    assert!(!log.is_damaged() && run.read_all(&log, Offset::ZERO, 3000) == peer.content);
}

#[test]
fn a_segment_that_was_lost_in_format_1_is_repaired_in_format_2() {
    let (disk, config) =
        (SimDisk::new(1), StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) });
    let (mut run, log) = Run::open_cold(&disk, &config, &assigned(), BATCHES as u64);
    let peer = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
    run.shutdown();
    remove(&disk, &segments(&disk)[1]);
    let mut run = Run::open(&disk, config, assigned()).unwrap();
    let log = run.log(&assigned()[0]);
    run.pool.run_until(run.store.set_format_version(FormatVersion::V2)).unwrap();
    assert_eq!(unreadable_offsets(&mut run, &log, &peer.content), Vec::from_iter(7..14));
    run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
    assert!(run.read_all(&log, Offset::ZERO, 3000) == peer.content);
}

#[test]
fn a_shard_that_is_idle_when_the_format_is_raised_is_intact_after_a_restart() {
    for is_killed in [false, true] {
        let (disk, config) =
            (SimDisk::new(1), StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) });
        let mut run = Run::open(&disk, config, assigned()).unwrap();
        let log = run.log(&assigned()[0]);
        run.append_durably(&log, &batch(BatchOptions::default(), 0, 1, 2000, NOW));
        run.pool.run_until(run.store.flush()).unwrap();
        let content = run.read_all(&log, Offset::ZERO, 3000);
        run.pool.run_until(run.store.set_format_version(FormatVersion::V2)).unwrap();
        if !is_killed {
            run.shutdown();
        }
        let (mut run, log) = open(&disk.crash(Survival::Everything, 1));
        assert!(!log.is_damaged(), "killed: {is_killed}");
        assert_eq!(run.read_all(&log, Offset::ZERO, 3000), content);
    }
}

#[test]
fn raising_the_format_version_checkpoints_the_segments_of_an_idle_log() {
    let (disk, config) =
        (SimDisk::new(1), StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) });
    let (mut run, log) = Run::open_cold(&disk, &config, &assigned(), BATCHES as u64);
    let content = run.read_all(&log, Offset::ZERO, 1 << 20);
    run.pool.run_until(run.store.set_format_version(FormatVersion::V2)).unwrap();
    let disk = disk.crash(Survival::Everything, 1);
    remove(&disk, &segments(&disk)[0]);
    assert_repairs_fully(&disk, &Peer { content, missing: 0..0 }, "the oldest segment");
}

#[test]
fn the_lost_journal_marker_is_removed_after_a_clean_shutdown_of_an_older_release() {
    let (disk, config) =
        (SimDisk::new(1), StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) });
    Run::open_cold(&disk, &config, &assigned(), 1).0.shutdown();
    let marker = PathBuf::from("/data/shards/0/0/journal/lost");
    futures::executor::block_on(disk.open(&marker, OpenMode::CREATE)).unwrap();
    let _running = Run::open(&disk, config, assigned()).unwrap();
    assert!(!open(&disk.crash(Survival::Everything, 1)).1.is_damaged());
}

#[test]
fn a_log_whose_checkpoints_or_journal_are_lost_is_incomplete() {
    let (intact, _) = killed_store(&small_store_config(0, 1));
    for name in ["checkpoints", "journal"] {
        let disk = intact.crash(Survival::Everything, 1);
        disk.files()
            .iter()
            .filter(|path| path.to_string_lossy().ends_with(name))
            .for_each(|path| remove(&disk, path));
        assert!(open(&disk).1.damage().is_incomplete, "{name}");
    }
}

#[test]
fn a_start_that_fails_at_any_point_does_not_hide_a_lost_journal() {
    let (lost, _) = killed_store(&small_store_config(0, 1));
    let files = lost.files();
    files
        .iter()
        .filter(|path| path.to_string_lossy().ends_with("journal"))
        .for_each(|path| remove(&lost, path));
    for operations in (0..).step_by(storage::sweep::stride()) {
        let disk = lost.crash(Survival::Everything, 1);
        disk.fail_after(SimOp::Meta, operations);
        let has_started = Run::open(&disk, small_store_config(0, 1), assigned()).is_ok();
        assert!(open(&disk.crash(Survival::Everything, 1)).1.damage().is_incomplete, "{operations}");
        if has_started {
            break;
        }
    }
}

#[test]
fn a_log_that_has_lost_every_file_is_incomplete_if_the_store_was_opened_before() {
    let (intact, _) = killed_store(&small_store_config(0, 1));
    for (was_opened, shards) in [(true, 1), (true, 2), (false, 1)] {
        let disk = intact.crash(Survival::Everything, 1);
        disk.files().iter().filter(|path| !path.ends_with("layout")).for_each(|path| remove(&disk, path));
        let run = Run::open(&disk, StoreConfig { was_opened, ..small_store_config(0, shards) }, assigned());
        assert_eq!(run.unwrap().log(&assigned()[0]).damage().is_incomplete, was_opened, "{shards} shards");
    }
}

#[test]
fn an_offset_that_falls_below_its_segment_is_damage_and_is_not_indexed() {
    let (disk, peer) = stopped_store();
    let segment = &segments(&disk)[1];
    remove(&disk, &segment.with_extension("index"));
    disk.corrupt(segment, peer.content.len() as u64 / BATCHES as u64, 0x80);
    assert_repairs_fully(&disk, &peer, "a negative offset");
}

#[test]
fn retention_does_not_trust_a_damaged_time_index() {
    let (disk, _) = stopped_store();
    // Corrupt the most significant nonzero byte of each timestamp.
    let index = segments(&disk)[0].with_extension("timeindex");
    (0..disk.content(&index).unwrap().len() as u64)
        .step_by(12)
        .for_each(|entry| disk.corrupt(&index, entry + 2, 1));
    let specs = vec![spec(0, &Rc::new(storage::LogConfig { retention_ms: 1_000, ..small_log_config() }))];
    let mut run = Run::open(&disk, small_store_config(0, 1), specs.clone()).unwrap();
    let log = run.log(&specs[0]);
    let report = run.pool.run_until(run.store.enforce_retention(storage::ValidatedWallClockMs(NOW))).unwrap();
    assert_eq!((report.deleted_segments, log.offsets().log_start_offset), (0, Offset::ZERO));
    run.pool.run_until(run.store.enforce_retention(storage::ValidatedWallClockMs(NOW + 2_000))).unwrap();
    assert!(log.offsets().log_start_offset > Offset::ZERO, "the records expire by their own timestamps");
}

#[test]
fn checkpoints_that_lose_their_end_after_the_journal_was_released_are_detected() {
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk);
    let path = disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap();
    let mut last_byte = 0;
    for value in 0..3 {
        last_byte = disk.content(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 100, NOW));
        run.pool.run_until(run.store.flush()).unwrap();
    }
    // This commit records the release.
    run.append_durably(&log, &batch(BatchOptions::default(), 3, 1, 100, NOW));
    assert!(!open(&disk.crash(Survival::Everything, 1)).1.is_damaged());
    for position in [0, last_byte, last_byte + 40] {
        let disk = disk.crash(Survival::Everything, 1);
        disk.corrupt(&path, position as u64, 1);
        assert!(open(&disk).1.damage().is_incomplete, "byte {position}");
    }
}

#[test]
fn a_lost_journal_matters_only_after_a_crash_when_the_number_of_shards_changes() {
    for (disk, was_killed) in [(killed_store(&small_store_config(0, 1)).0, true), (stopped_store().0, false)]
    {
        let mut files = disk.files();
        files.retain(|path| path.to_string_lossy().ends_with("journal"));
        files.iter().for_each(|path| remove(&disk, path));
        futures::executor::block_on(disk.remove_dir(files[0].parent().unwrap())).unwrap();
        let config = StoreConfig { was_opened: true, ..small_store_config(0, 2) };
        let run = Run::open(&disk, config, assigned()).unwrap();
        assert_eq!(run.log(&assigned()[0]).damage().is_incomplete, was_killed);
    }
}

#[test]
fn corrupt_checkpoints_are_noticed_when_the_number_of_shards_changes() {
    let (disk, _) = killed_store(&small_store_config(0, 1));
    disk.corrupt(&disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap(), 0, 1);
    let run = Run::open(&disk, small_store_config(0, 2), assigned()).unwrap();
    assert!(run.log(&assigned()[0]).damage().is_incomplete);
}

#[test]
fn a_stale_compacted_log_is_aligned_with_a_shorter_leader_and_keeps_its_own_end() {
    let (disk, mut peer) = stopped_store();
    let all = peer.content.clone();
    peer.content.truncate(all.len() / BATCHES as usize * 30);
    let config = storage::LogConfig { cleanup_compact: true, ..small_log_config() };
    let spec = PartitionSpec {
        high_watermark_mode: storage::store::HighWatermarkMode::Replicated,
        ..spec(0, &Rc::new(config))
    };
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    // The leader has deleted some records, and the disk is full at first.
    log.advance_high_watermark(Offset(BATCHES));
    log.advance_log_start(Offset(4)).unwrap();
    peer.missing = 0..3;
    for free_bytes in [0, 1 << 40] {
        disk.set_free_space(free_bytes);
        run.pool
            .run_until(
                run.store.tick(
                    storage::MonotonicMs(60_000 + free_bytes as i64),
                    storage::ValidatedWallClockMs(NOW),
                ),
            )
            .unwrap();
        assert_eq!(run.store.writable().is_ok(), free_bytes > 0);
        run.pool.run_until(run.store.mark_stale(&log)).unwrap();
        assert!(log.damage().needs_resync);
    }
    run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
    assert_eq!((log.is_damaged(), unreadable_offsets(&mut run, &log, &all)), (false, vec![0, 1, 2, 3]));
}

/// A leader whose response arrives after the log no longer needs a resync, as after a truncation.
struct SlowLeader<'a> {
    peer: Peer,
    store: &'a storage::ShardStore<SimDisk>,
    log: &'a PartitionLog<SimDisk>,
}

impl RecordSource for SlowLeader<'_> {
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch {
        self.peer.fetch(offsets).await
    }

    async fn fetch_from_leader(&self, offsets: Range<Offset>) -> Option<RepairFetch> {
        self.store.clear_resync(self.log).await.unwrap();
        self.peer.fetch_from_leader(offsets).await
    }
}

#[test]
fn a_resync_that_has_become_obsolete_rewrites_nothing() {
    let (disk, peer) = stopped_store();
    let config = storage::LogConfig { cleanup_compact: true, ..small_log_config() };
    let high_watermark_mode = storage::store::HighWatermarkMode::Replicated;
    let spec = PartitionSpec { high_watermark_mode, ..spec(0, &Rc::new(config)) };
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    run.pool.run_until(run.store.mark_stale(&log)).unwrap();
    assert!(log.damage().needs_resync);
    run.pool.run_until(run.store.repair(&log, &SlowLeader { peer, store: &run.store, log: &log })).unwrap();
    assert_eq!((log.is_damaged(), run.store.stats().repaired_segments), (false, 0));
}

#[test]
fn a_deleted_key_restored_by_a_less_compacted_leader_is_removed_with_its_tombstone() {
    let high_watermark_mode = storage::store::HighWatermarkMode::Replicated;
    let spec = PartitionSpec { high_watermark_mode, ..spec(0, &Rc::new(compacted())) };
    let mut run = Run::open(&SimDisk::new(1), small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    let put = |run: &mut Run, key: u64, value: Option<&[u8]>| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(NOW, Some(&key.to_be_bytes()), value, &[]);
        run.append_durably(&log, &builder.build().unwrap());
        log.advance_high_watermark(log.offsets().log_end_offset);
    };
    put(&mut run, 1, Some(b"deleted"));
    put(&mut run, 1, None);
    put(&mut run, 2, Some(&[0; 4000]));
    let leader = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
    run.clean(NOW).unwrap().unwrap();
    run.pool.run_until(run.store.mark_stale(&log)).unwrap();
    run.pool.run_until(run.store.repair(&log, &leader)).unwrap();
    for now in [NOW, NOW + 2_000] {
        put(&mut run, 2, Some(&[0; 4000]));
        run.clean(now).unwrap().unwrap();
    }
    assert!(run.rows(&log).iter().all(|row| row.key == Some(2)));
}

#[test]
fn a_local_compaction_does_not_hide_how_far_the_source_of_a_repair_may_have_compacted() {
    let disk = SimDisk::new(1);
    let high_watermark_mode = HighWatermarkMode::Replicated;
    let spec = PartitionSpec { high_watermark_mode, ..spec(0, &Rc::new(compacted())) };
    let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    // Each batch fills a segment.
    for key in 0..6u64 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(NOW, Some(&key.to_be_bytes()), Some(&[1; 3_000]), &[]);
        run.append_durably(&log, &builder.build().unwrap());
    }
    assert!(log.advance_high_watermark(Offset(6)));
    let peer = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
    run.pool.run_until(run.store.flush()).unwrap();
    disk.corrupt(&segments(&disk)[0], 1_000, 1);
    scrub(&mut run, &log);
    assert!(log.is_damaged());
    run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
    run.clean(NOW + 1).unwrap();
    assert_eq!(log.clean_end(), Offset(5));
    log.set_rollback_offset(Some(Offset::ZERO));
    assert!(log.may_be_compacted_beyond(Offset(5)));
}

#[test]
fn a_log_that_starts_over_twice_keeps_the_segments_of_both_times() {
    let (disk, _) = stopped_store();
    let spec = PartitionSpec { high_watermark_mode: HighWatermarkMode::Replicated, ..assigned().remove(0) };
    let first = segments(&disk).remove(0);
    let versions = [98, 99].map(|value| {
        let content = disk.content(&first);
        remove(&disk, &disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap());
        let mut run = Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        run.pool.run_until(run.store.resume_incomplete(&log)).unwrap();
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 2000, NOW));
        run.shutdown();
        content
    });
    assert!(["log.damaged", "log.1.damaged"].map(|end| disk.content(&first.with_extension(end))) == versions);
}

#[test]
fn an_interrupted_swap_does_not_outlast_a_log_that_starts_over() {
    let (disk, _) = stopped_store();
    let old = segments(&disk);
    let end = old[1].file_stem().unwrap().to_str().unwrap();
    write(&disk, &old[0].with_extension(format!("{end}.swap")), &disk.content(&old[0]).unwrap());
    remove(&disk, &disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap());
    let spec = PartitionSpec { high_watermark_mode: HighWatermarkMode::Replicated, ..assigned().remove(0) };
    let start = || Run::open(&disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();

    let mut run = start();
    let log = run.log(&spec);
    assert_eq!((log.damage().is_incomplete, log.offsets().log_end_offset), (true, Offset::ZERO));
    run.pool.run_until(run.store.resume_incomplete(&log)).unwrap();
    let new = batch(BatchOptions::default(), 99, 1, 2000, NOW);
    run.append_durably(&log, &new);
    run.shutdown();

    let mut run = start();
    let log = run.log(&spec);
    log.advance_high_watermark(Offset(1));
    assert!(run.read_all(&log, Offset::ZERO, 1 << 20) == stored(&new, Offset::ZERO) && !log.is_damaged());
}

#[test]
fn each_accepted_loss_keeps_its_own_file() {
    let (disk, peer) = stopped_store();
    let empty_peer = Peer { missing: 0..BATCHES, ..peer };
    for position in [100, 3000] {
        disk.corrupt(&segments(&disk)[0], position, 1);
        let (mut run, log) = open(&disk);
        scrub(&mut run, &log);
        run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
        run.pool.run_until(run.store.accept_missing(&log, Offset::ZERO..Offset(BATCHES))).unwrap();
        run.shutdown();
    }
    assert_eq!(
        disk.files()
            .iter()
            .filter(|path| path.extension().is_some_and(|extension| extension == "lost"))
            .count(),
        2
    );
}

#[test]
fn a_replica_whose_checkpoints_have_lost_a_truncation_starts_over() {
    let spec = PartitionSpec { high_watermark_mode: HighWatermarkMode::Replicated, ..assigned().remove(0) };
    let open = |disk: &SimDisk| {
        let run = Run::open(disk, small_store_config(0, 1), vec![spec.clone()]).unwrap();
        let log = run.log(&spec);
        (run, log)
    };
    let replicate = |run: &mut Run, log: &PartitionLog<SimDisk>, offsets: Range<i64>, epoch: i32| {
        for offset in offsets {
            let mut bytes = stored(&batch(BatchOptions::default(), 0, 1, 100, NOW), Offset(offset));
            bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
            let checked = iter_batches(&bytes).next().unwrap().unwrap().checked().unwrap();
            log.append_replica(&checked, WallClockMs(NOW)).unwrap();
            run.pool.run_until(run.store.all_durable()).unwrap();
        }
    };
    let disk = SimDisk::new(1);
    let (mut run, log) = open(&disk);
    replicate(&mut run, &log, 0..2, 0);
    replicate(&mut run, &log, 2..4, 1);
    run.pool.run_until(run.store.flush()).unwrap();
    let path = disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap();
    let before = disk.content(&path).unwrap();
    run.pool.run_until(run.store.truncate_to(&spec.id(), Offset(2))).unwrap();
    replicate(&mut run, &log, 2..6, 2);
    assert!(!open(&disk.crash(Survival::Everything, 1)).1.is_damaged());

    let flushed = disk.crash(Survival::Everything, 1);
    let (mut run, _) = open(&flushed);
    run.pool.run_until(run.store.flush()).unwrap();
    let without_journal = flushed.crash(Survival::Everything, 1);
    write(&without_journal, &path, &before);
    for file in without_journal
        .files()
        .iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "journal"))
    {
        remove(&without_journal, file);
    }
    assert_eq!(open(&without_journal).1.leader_epochs(), []);

    let disk = disk.crash(Survival::Everything, 1);
    write(&disk, &path, &before);
    let (mut run, log) = open(&disk);
    assert!(log.damage().is_incomplete);
    assert_eq!((log.offsets().log_end_offset, log.leader_epochs()), (Offset::ZERO, vec![]));
    run.pool.run_until(run.store.resume_incomplete(&log)).unwrap();
    replicate(&mut run, &log, 0..2, 0);
    replicate(&mut run, &log, 2..6, 2);
    run.pool.run_until(run.store.flush()).unwrap();
    let (mut run, log) = open(&disk.crash(Survival::Everything, 1));
    scrub(&mut run, &log);
    assert_eq!((log.is_damaged(), log.offsets().log_end_offset), (false, Offset(6)));
}

#[test]
fn a_segment_that_is_lost_before_the_first_checkpoint_never_leaves_a_silent_gap() {
    let (mut restored, mut config) = (0, small_store_config(0, 1));
    // Large enough that the flusher writes no checkpoint on its own.
    (config.cache_bytes, config.journal.file_bytes) = (4 << 20, 256 << 10);
    for operations in 1.. {
        let disk = SimDisk::new(1);
        let mut run = Run::open(&disk, config.clone(), Vec::new()).unwrap();
        let log = run.pool.run_until(run.store.create_partition(assigned().remove(0))).unwrap();
        for value in 0..18 {
            run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 2000, NOW));
        }
        let content = run.read_all(&log, Offset::ZERO, 1 << 20);
        disk.crash_at(disk.operations() + operations);
        if run.pool.run_until(run.store.flush()).is_ok() {
            break;
        }
        for lost in segments(&disk).iter().rev().skip(1) {
            let disk = disk.crash(Survival::Everything, 1);
            remove(&disk, lost);
            let (mut run, log) = open(&disk);
            if !log.is_damaged() {
                assert_eq!(log.offsets().log_start_offset, Offset::ZERO, "{operations}");
                assert!(run.read_all(&log, Offset::ZERO, 1 << 20) == content, "{operations} {lost:?}");
                restored += 1;
            }
        }
    }
    assert!(restored > 0, "the journal restored some of the lost segments");
}

#[test]
fn a_truncation_is_not_misled_by_corrupt_offsets() {
    // Without index entries, the search starts at the segment's first batch.
    let sparse =
        [spec(0, &Rc::new(storage::LogConfig { index_interval_bytes: 1 << 20, ..small_log_config() }))];
    let intact = SimDisk::new(1);
    let (mut run, log) = Run::open_cold(&intact, &small_store_config(0, 1), &sparse, BATCHES as u64);
    let peer = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
    run.shutdown();
    let size = peer.content.len() / BATCHES as usize;
    // The low bytes of the base offset and of the last offset delta, in the batch at offset 7.
    for byte in [7, 26] {
        let disk = intact.crash(Survival::Everything, 1);
        disk.corrupt(&segments(&disk)[1], byte, 16);
        let mut run = Run::open(&disk, small_store_config(0, 1), sparse.to_vec()).unwrap();
        let log = run.log(&sparse[0]);
        assert!(
            run.pool.run_until(run.store.truncate_to(&log.id(), Offset(8))).is_err() && log.is_damaged(),
            "{byte}"
        );
        run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
        run.pool.run_until(run.store.truncate_to(&log.id(), Offset(8))).unwrap();
        assert!(run.read_all(&log, Offset::ZERO, 1 << 20) == peer.content[..8 * size], "{byte}");
    }
}

#[test]
fn corrupt_offsets_do_not_make_a_truncation_remove_earlier_batches() {
    let sparse =
        [spec(0, &Rc::new(storage::LogConfig { index_interval_bytes: 1 << 20, ..small_log_config() }))];
    let intact = SimDisk::new(1);
    let (mut run, log) = Run::open_cold(&intact, &small_store_config(0, 1), &sparse, BATCHES as u64);
    let peer = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
    run.shutdown();
    let size = peer.content.len() / BATCHES as usize;
    // The low bytes of the base offset and of the last offset delta, in the batches at offsets 7 and 8.
    for byte in [7, 26, size + 7, size + 26] {
        let disk = intact.crash(Survival::Everything, 1);
        disk.corrupt(&segments(&disk)[1], byte as u64, 16);
        let mut run = Run::open(&disk, small_store_config(0, 1), sparse.to_vec()).unwrap();
        let (log, id) = (run.log(&sparse[0]), sparse[0].id());
        let truncate = |run: &mut Run| {
            run.pool.run_until(run.store.truncate_to_last_batch(&id, Offset::ZERO, Offset(11)))
        };
        assert!(truncate(&mut run).is_err() && log.is_damaged(), "{byte}");
        run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
        assert_eq!(truncate(&mut run).unwrap(), Offset(11), "{byte}");
    }
}

#[test]
fn the_only_replica_salvages_a_damaged_segment_without_its_checkpoints() {
    let (disk, peer) = stopped_store();
    let size = peer.content.len() as u64 / BATCHES as u64;
    disk.corrupt(&segments(&disk)[0], 2 * size + 100, 1);
    remove(&disk, &disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap());
    let (mut run, log) = open(&disk);
    let empty_peer = Peer { content: Vec::new(), missing: 0..BATCHES };
    run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
    run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
    assert_eq!(unreadable_offsets(&mut run, &log, &peer.content), [2]);
}

#[test]
fn a_consumer_skips_an_accepted_loss_at_the_end_of_the_log() {
    let (disk, _) = stopped_store();
    remove(&disk, segments(&disk).last().unwrap());
    let (mut run, log) = open(&disk);
    let empty_peer = Peer { content: Vec::new(), missing: 0..BATCHES };
    run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
    let lost = log.damage().missing.remove(0);
    run.pool.run_until(run.store.accept_missing(&log, lost.clone())).unwrap();
    let read = run.pool.run_until(log.read(lost.start, lost.end, 1000, true)).unwrap().slices.concat();
    assert_eq!(iter_batches(&read).flatten().map(|batch| batch.next_offset()).last(), Some(BATCHES));
}

#[test]
fn retention_verifies_a_timestamp_that_only_the_time_index_has() {
    let disk = SimDisk::new(1);
    let spec = spec(0, &Rc::new(storage::LogConfig { retention_ms: 1_000, ..small_log_config() }));
    // Checkpoints of this version have no timestamps of closed segments.
    let config = StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) };
    let mut run = Run::open(&disk, config.clone(), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    for value in 0..10 {
        let timestamp = if value == 1 { NOW } else { NOW - 5_000 };
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 2000, timestamp));
    }
    run.shutdown();
    write(&disk, &segments(&disk)[0].with_extension("timeindex"), &[0; 12]);
    let mut run = Run::open(&disk, config, vec![spec.clone()]).unwrap();
    for (now, start) in [(NOW, 0), (NOW + 2_000, 10)] {
        run.pool.run_until(run.store.enforce_retention(storage::ValidatedWallClockMs(now))).unwrap();
        assert_eq!(run.log(&spec).offsets().log_start_offset, Offset(start));
    }
}

#[test]
fn a_truncation_does_not_rebuild_producers_from_a_corrupt_segment() {
    // The magic byte, and the low byte of the producer id.
    for byte in [16, 50] {
        let disk = SimDisk::new(1);
        let (mut run, log) = open(&disk);
        for base_sequence in 0..20 {
            let options =
                BatchOptions { producer_id: 1, producer_epoch: 0, base_sequence, ..Default::default() };
            run.append_durably(&log, &batch(options, 0, 1, 2000, NOW));
        }
        let peer = Peer { content: run.read_all(&log, Offset::ZERO, 1 << 20), missing: 0..0 };
        run.shutdown();
        disk.corrupt(&segments(&disk)[0], byte, 16);
        let (mut run, log) = open(&disk);
        assert!(run.pool.run_until(run.store.truncate_to(&log.id(), Offset(8))).is_err(), "{byte}");
        assert!(log.is_damaged(), "{byte}");
        run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
        run.pool.run_until(run.store.truncate_to(&log.id(), Offset(8))).unwrap();
        assert!(log.is_duplicate(&iter_batches(&peer.content).flatten().nth(6).unwrap()), "{byte}");
    }
}

#[test]
fn a_segment_is_quarantined_unless_it_is_already_linked_and_has_too_many_versions() {
    for (versions, is_linked, is_quarantined) in [(255, true, true), (256, false, true), (256, true, false)] {
        let (disk, peer) = stopped_store();
        let (mut run, log) = open(&disk);
        let first = segments(&disk).remove(0);
        let version = |number: u32| first.with_extension(format!("log.{number}.damaged"));
        match is_linked {
            true => disk.link(&first, &first.with_extension("log.damaged")),
            false => write(&disk, &first.with_extension("log.damaged"), b"earlier"),
        }
        (1..versions).for_each(|number| write(&disk, &version(number), b"earlier"));
        disk.corrupt(&first, 100, 1);
        let expected = disk.content(&first).filter(|_| is_quarantined);
        scrub(&mut run, &log);
        run.pool.run_until(run.store.repair(&log, &peer)).unwrap();
        assert!(disk.content(&version(versions)) == expected, "{versions} {is_linked}");
    }
}

#[test]
fn a_corrupt_leader_epoch_costs_only_its_batch_without_checkpoints() {
    // The first, a middle and the last batch of a segment.
    for offset in [0, 2, 6] {
        let (disk, peer) = stopped_store();
        let size = peer.content.len() as u64 / BATCHES as u64;
        disk.corrupt(&segments(&disk)[0], offset * size + 13, 1);
        remove(&disk, &disk.files().into_iter().find(|path| path.ends_with("checkpoints")).unwrap());
        let (mut run, log) = open(&disk);
        run.pool.run_until(run.store.accept_incomplete(&log, WallClockMs(NOW))).unwrap();
        scrub(&mut run, &log);
        let empty_peer = Peer { content: Vec::new(), missing: 0..BATCHES };
        run.pool.run_until(run.store.repair(&log, &empty_peer)).unwrap();
        assert_eq!(unreadable_offsets(&mut run, &log, &peer.content), [offset as i64]);
    }
}

/// Opens a log of six segments, whose checkpoint has no timestamps of the closed ones.
fn open_without_timestamps(disk: &SimDisk, log_config: storage::LogConfig) -> (Run, PartitionLog<SimDisk>) {
    let config = StoreConfig { format_version: FormatVersion::V1, ..small_store_config(0, 1) };
    Run::open_cold(disk, &config, &assigned(), BATCHES as u64).0.shutdown();
    let spec = spec(0, &Rc::new(log_config));
    let run = Run::open(disk, config, vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    (run, log)
}

#[test]
fn a_timestamp_lookup_finds_a_batch_that_is_flushed_while_it_loads_an_index() {
    let (mut run, log) = open_without_timestamps(&SimDisk::new(1), small_log_config());
    run.append_durably(&log, &batch(BatchOptions::default(), 0, 1, 10, NOW + 1));
    let mut lookup = Box::pin(log.offset_for_timestamp(NOW + 1));
    assert!(lookup.as_mut().now_or_never().is_none());
    run.pool.run_until(run.store.flush()).unwrap();
    assert_eq!(run.pool.run_until(lookup).unwrap().map(|found| found.offset), Some(Offset(BATCHES)));
}

#[test]
fn retention_deletes_a_segment_before_it_verifies_the_next() {
    let disk = SimDisk::new(1);
    let (mut run, _) =
        open_without_timestamps(&disk, storage::LogConfig { retention_ms: 1_000, ..small_log_config() });
    let has_read_halfway = Rc::new(Cell::new(false));
    let (observed, flag) = (disk.clone(), Rc::clone(&has_read_halfway));
    disk.set_latency(move |op| {
        if op == SimOp::Read && segments(&observed).len() == 3 {
            flag.set(true);
        }
        yield_now().boxed_local()
    });
    run.pool.run_until(run.store.enforce_retention(storage::ValidatedWallClockMs(NOW + 2_000))).unwrap();
    assert!(has_read_halfway.get());
}

#[test]
fn the_cleaner_verifies_only_segments_that_appear_old_enough() {
    let config = storage::LogConfig { min_compaction_lag_ms: 1_000, ..compacted() };
    let (mut run, _) = open_without_timestamps(&SimDisk::new(1), config);
    for (age_ms, is_verified) in [(999, false), (1_000, true)] {
        run.clean(NOW + age_ms).unwrap();
        assert_eq!(run.store.stats().scrubbed_bytes > 0, is_verified);
    }
}

//! Tests of retained journal files: reads, draining, disk usage, damage and operator procedures.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use protocol::records::BatchOptions;
use storage::clock::{MonotonicMs, ValidatedWallClockMs};
use storage::config::TieringConfig;
use storage::data_dir::FormatVersion;
use storage::disk::sim::{SimOp, Survival};
use storage::disk::{BLOCK, Disk, SimDisk};
use storage::journal::Durability;
use storage::retained::SegmentFile;
use storage::store::{JournalBypass, TopicStatus, remove_deleted_partitions};
use storage::wake::yield_now;
use storage::{LogConfig, Offset, PartitionSpec, ShardStore, StorageError, StoreConfig};

use crate::harness::*;
use crate::repair::{Peer, remove, scrub, segments};

const PARTITIONS: usize = 8;
const TOMBSTONES: [&str; 2] = ["tombstones", "tombstones.copy"];
const MINUTE_MS: i64 = 60_000;
/// The size of one write of a drain.
const PIECE_BYTES: u64 = 256 << 10;

fn config() -> StoreConfig {
    let mut config = StoreConfig { cache_bytes: 8 << 20, max_open_files: 64, ..retaining_config() };
    (config.journal.file_bytes, config.journal.max_commit_bytes) = (512 << 10, 128 << 10);
    config.journal.uses_chunks = true;
    config
}

struct Topic {
    disk: SimDisk,
    run: Run,
    specs: Vec<PartitionSpec>,
    expected: Vec<Vec<u8>>,
}

impl Topic {
    /// Creates a topic with about 5 MB, in several segments per partition.
    fn new(config: StoreConfig) -> Topic {
        let log_config = Rc::new(LogConfig { segment_bytes: 400_000, ..small_log_config() });
        let specs: Vec<_> = (0..PARTITIONS as i32).map(|partition| spec(partition, &log_config)).collect();
        let disk = SimDisk::new(1);
        let run = Run::open(&disk, config, specs.clone()).unwrap();
        let mut topic = Topic { disk, run, specs, expected: vec![Vec::new(); PARTITIONS] };
        topic.produce(60, 0);
        topic
    }

    fn produce(&mut self, requests: u64, first_value: u64) {
        for value in first_value..first_value + requests {
            let bytes = batch(BatchOptions::default(), value, 1, 10_000, NOW + value as i64);
            for (spec, expected) in self.specs.iter().zip(&mut self.expected) {
                expected.extend(stored(&bytes, append(&self.run.log(spec), &bytes).unwrap().base_offset));
            }
            self.run.settle();
        }
    }

    /// Shuts down, changes the disk, and starts again with an empty cache.
    fn restart(self, config: StoreConfig, change: impl FnOnce(&SimDisk)) -> Topic {
        self.run.shutdown();
        change(&self.disk);
        Topic { run: Run::open(&self.disk, config, self.specs.clone()).unwrap(), ..self }
    }

    fn crash(self) -> Topic {
        drop(self.run);
        let disk = self.disk.crash(Survival::Nothing, 1);
        Topic { run: Run::open(&disk, config(), self.specs.clone()).unwrap(), disk, ..self }
    }

    fn tick(&mut self, ms: i64) {
        self.run
            .pool
            .run_until(self.run.store.tick(MonotonicMs(NOW + ms), ValidatedWallClockMs(NOW)))
            .unwrap();
        self.run.settle();
    }

    #[track_caller]
    fn assert_readable(&mut self) {
        for (spec, expected) in self.specs.iter().zip(&self.expected) {
            let log = self.run.log(spec);
            assert!(self.run.read_all(&log, Offset(0), 70_000) == *expected, "{log:?}");
        }
    }
}

fn files(disk: &SimDisk, parent: &str, extension: &str) -> Vec<PathBuf> {
    let is_match =
        |path: &PathBuf| path.starts_with(parent) && path.extension().is_some_and(|it| it == extension);
    disk.files().into_iter().filter(is_match).collect()
}

fn data_files(disk: &SimDisk) -> Vec<PathBuf> {
    files(disk, "/data/shards", "data")
}

fn index_of(data: &Path) -> PathBuf {
    data.parent().unwrap().with_file_name("spans").join(data.file_name().unwrap()).with_extension("index")
}

fn lost_marker_of(data: &Path) -> PathBuf {
    data.parent().unwrap().with_file_name(data.file_name().unwrap()).with_extension("lost")
}

fn contents(disk: &SimDisk, paths: &[PathBuf]) -> Vec<u8> {
    paths.iter().flat_map(|path| disk.content(path).unwrap()).collect()
}

fn repair_without_peers(topic: &mut Topic) {
    for spec in &topic.specs {
        let (log, empty_peer) = (topic.run.log(spec), Peer { content: Vec::new(), missing: 0..i64::MAX });
        topic.run.pool.run_until(topic.run.store.repair(&log, &empty_peer)).unwrap();
    }
}

/// The content and path of each segment of a new [`Topic`], without holes.
fn complete_segments() -> Vec<(Vec<u8>, PathBuf)> {
    let mut topic = Topic::new(config());
    topic.run.pool.run_until(topic.run.store.flush()).unwrap();
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    segments(&topic.disk).into_iter().map(|path| (topic.disk.content(&path).unwrap(), path)).collect()
}

/// Reads segments from a copy of the disk on the real file system, through symbolic links.
fn read_as_tool(disk: &SimDisk, segments: &[PathBuf]) -> Vec<u8> {
    let (root, mut found) = (tempfile::tempdir().unwrap(), Vec::new());
    let real = |path: &Path| root.path().join(path.strip_prefix("/").unwrap());
    for path in disk.files() {
        std::fs::create_dir_all(real(&path).parent().unwrap()).unwrap();
        std::fs::write(real(&path), disk.content(&path).unwrap()).unwrap();
    }
    for path in segments {
        let link = root.path().join("link");
        std::os::unix::fs::symlink(real(path), &link).unwrap();
        std::io::copy(&mut SegmentFile::open(&link).unwrap(), &mut found).unwrap();
        std::fs::remove_file(link).unwrap();
    }
    found
}

#[test]
fn each_byte_is_written_once_and_read_back_after_a_crash() {
    let mut topic = Topic::new(config());
    let stats = topic.run.store.stats();
    assert!(stats.segment_written_bytes < stats.appended_bytes / 4, "{stats:?}");
    assert!(stats.undrained_bytes > stats.appended_bytes / 3 * 2, "{stats:?}");
    topic = topic.crash();
    assert_eq!(topic.run.store.stats().log_bytes, stats.appended_bytes);
    topic.assert_readable();
    let log = topic.run.log(&topic.specs[0]);
    scrub(&mut topic.run, &log);
    assert!(!log.is_damaged());
}

#[test]
fn an_idle_store_ends_with_the_segments_of_one_that_never_retained() {
    let stopped = |config| {
        let mut topic =
            Topic::new(config).restart(StoreConfig { retains_eagerly: false, ..self::config() }, |_| {});
        topic.tick(0);
        topic.run.shutdown();
        assert_eq!(data_files(&topic.disk), Vec::<PathBuf>::new());
        segments(&topic.disk).into_iter().map(|path| (topic.disk.content(&path), path)).collect::<Vec<_>>()
    };
    assert!(stopped(config()) == stopped(StoreConfig { journal_bypass: JournalBypass::Off, ..config() }));
}

#[test]
fn nothing_is_retained_before_format_version_3_or_against_the_setting_or_without_space_for_a_copy() {
    for config in [
        StoreConfig { format_version: FormatVersion::V2, ..config() },
        StoreConfig { journal_bypass: JournalBypass::Off, ..config() },
    ] {
        assert_eq!(Topic::new(config).run.store.stats().retained_bytes, 0);
    }
    let mut topic = Topic::new(config()).restart(config(), |disk| disk.set_free_space(5 << 19));
    topic.produce(10, 60);
    assert_eq!(topic.run.store.stats().retained_bytes, 0);
}

#[test]
fn files_are_retained_while_the_flusher_is_behind_and_drained_when_the_load_ends() {
    let mut topic = Topic::new(StoreConfig { retains_eagerly: false, ..config() });
    assert_eq!(topic.run.store.stats().retained_bytes, 0);
    let bytes = batch(BatchOptions::default(), 0, 1, 10_000, NOW);
    for spec in (0..PARTITIONS).cycle().take(1000) {
        topic.run.pool.run_until(topic.run.store.wait_for_capacity());
        let appended = append(&topic.run.log(&topic.specs[spec]), &bytes).unwrap();
        topic.expected[spec].extend(stored(&bytes, appended.base_offset));
    }
    topic.tick(1000);
    assert!(topic.run.store.stats().retained_files > 0);
    (2..6).for_each(|seconds| topic.tick(1000 * seconds));
    assert_eq!(data_files(&topic.disk), Vec::<PathBuf>::new());
    topic.crash().assert_readable();
}

#[test]
fn the_partitions_of_a_catch_up_read_share_their_disk_reads() {
    let mut topic = Topic::new(config()).restart(config(), |_| {});
    let reads = count_operations(&topic.disk, SimOp::Read);
    for offset in (0..60).step_by(5) {
        for spec in &topic.specs {
            let log = topic.run.log(spec);
            assert!(
                topic.run.pool.run_until(log.read(Offset(offset), Offset(60), 60_000, true)).unwrap().bytes
                    > 0
            );
        }
    }
    assert!(reads.get() < 60 * PARTITIONS / 2, "{} reads", reads.get());
}

#[test]
fn consecutive_reads_of_a_span_read_its_index_once() {
    let (disk, log_config) = (SimDisk::new(1), Rc::new(LogConfig::default()));
    let spec = spec(0, &log_config);
    let mut run = Run::open(&disk, config(), vec![spec.clone()]).unwrap();
    let log = run.log(&spec);
    for value in 0..200 {
        run.append_durably(&log, &batch(BatchOptions::default(), value, 1, 10_000, NOW));
        run.settle();
    }
    assert!(run.store.stats().undrained_bytes > 1 << 20);
    let (reads, pieces) = (count_operations(&disk, SimOp::Read), std::cell::Cell::new(0));
    // After this many commits, the scrub reads 32 KiB at a time.
    run.pool.run_until(log.verify_segment(Offset::ZERO, async |_| pieces.update(|n| n + 1))).unwrap();
    assert!(pieces.get() > 30 && reads.get() < pieces.get() * 3 / 2, "{reads:?} for {pieces:?}");
}

#[test]
fn records_deleted_by_retention_are_never_drained() {
    let mut topic = Topic::new(config());
    topic.run.pool.run_until(topic.run.store.flush()).unwrap();
    let before = topic.run.store.stats().segment_written_bytes;
    topic.run.store.update_config(
        topic.specs[0].topic_id,
        &Rc::new(LogConfig { retention_ms: 1, ..small_log_config() }),
    );
    topic
        .run
        .pool
        .run_until(topic.run.store.enforce_retention(ValidatedWallClockMs(NOW + MINUTE_MS)))
        .unwrap();
    topic.run.settle();
    let stats = topic.run.store.stats();
    assert_eq!((stats.log_bytes, data_files(&topic.disk)), (0, Vec::new()));
    assert!(stats.segment_written_bytes - before < stats.retained_bytes / 4, "{stats:?}");
}

#[test]
fn an_upload_reads_retained_records_and_an_eviction_deletes_only_verified_ones() {
    let (mut topic, now) = (Topic::new(config()).restart(config(), |_| {}), ValidatedWallClockMs(NOW));
    let (files, undrained_bytes) = (data_files(&topic.disk), topic.run.store.stats().undrained_bytes);
    assert!(undrained_bytes > topic.run.store.stats().log_bytes / 2);
    let tiering = Some(TieringConfig {
        local_retention_ms: -1,
        local_retention_bytes: 0,
        copy_lag_ms: 0,
        copy_lag_bytes: 0,
        is_copy_disabled: false,
    });
    let tiered = Rc::new(LogConfig { tiering, ..LogConfig::clone(&topic.specs[0].config) });
    topic.run.store.update_config(topic.specs[0].topic_id, &tiered);
    topic.run.pool.run_until(topic.run.store.enforce_retention(now)).unwrap();
    assert_eq!(topic.run.store.stats().undrained_bytes, undrained_bytes, "nothing is uploaded yet");

    // This offset is in the second segment, which must stay.
    let verified_end = Offset(50);
    for (spec, expected) in topic.specs.iter().zip(&topic.expected) {
        let log = topic.run.log(spec);
        let (mut next, end, mut uploaded) = (Offset(0), log.uploadable_end(NOW), Vec::new());
        while next < end {
            let read = topic.run.pool.run_until(log.read_for_replica(next, end, 70_000, true)).unwrap();
            assert!(read.next_offset > next, "{log:?}");
            read.slices.iter().for_each(|slice| uploaded.extend_from_slice(slice));
            next = read.next_offset;
        }
        assert!(uploaded == *expected, "{log:?}");
        topic.run.pool.run_until(topic.run.store.evict(&log, verified_end, now)).unwrap();
    }
    topic.run.settle();
    assert!((1..files.len()).contains(&data_files(&topic.disk).len()));

    topic = topic.crash();
    for (spec, expected) in topic.specs.iter().zip(&topic.expected) {
        let log = topic.run.log(spec);
        let start = log.local_start_offset();
        assert!((Offset(1)..verified_end).contains(&start), "{log:?}");
        let evicted_bytes = expected.len() / 60 * start.0 as usize;
        assert!(topic.run.read_all(&log, start, 70_000) == expected[evicted_bytes..], "{log:?}");
    }
}

#[test]
fn deleted_records_are_erased_under_load_and_never_reappear() {
    let mut topic = Topic::new(config());
    let (deleted, files) = (topic.specs[0].clone(), data_files(&topic.disk));
    topic.run.pool.run_until(topic.run.store.delete_partition(&deleted.id())).unwrap();
    topic.run.pool.run_until(topic.run.store.create_partition(deleted)).unwrap();
    topic.expected[0].clear();
    topic.produce(20, 100);
    topic = topic.crash();
    topic.assert_readable();
    topic.tick(14 * MINUTE_MS);
    assert!(data_files(&topic.disk).starts_with(&files));
    topic.tick(15 * MINUTE_MS);
    assert!(data_files(&topic.disk).iter().all(|file| !files.contains(file)));
    topic.crash().assert_readable();
}

#[test]
fn damage_to_a_retained_file_is_never_served_and_is_repaired_from_another_replica() {
    let damages: [fn(&SimDisk, &Path); 5] = [
        |disk, data| TOMBSTONES.iter().for_each(|name| remove(disk, &data.with_file_name(name))),
        |disk, data| disk.corrupt(data, 3 * BLOCK as u64, 1),
        |disk, data| remove(disk, data),
        |disk, data| remove(disk, &index_of(data)),
        |disk, data| disk.corrupt(&index_of(data), 28 + 44 * PARTITIONS as u64, 1),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let mut topic = Topic::new(config()).restart(config(), |disk| damage(disk, &data_files(disk)[1]));
        let mut damaged = 0;
        for (spec, expected) in topic.specs.iter().zip(&topic.expected) {
            let (log, peer) = (topic.run.log(spec), Peer { content: expected.clone(), missing: 0..0 });
            let read = topic.run.try_read_all(&log, Offset(0), 70_000);
            assert!(read.map_or(log.is_damaged(), |bytes| bytes == *expected), "damage {number}: {log:?}");
            damaged += usize::from(log.is_damaged());
            scrub(&mut topic.run, &log);
            topic.run.pool.run_until(topic.run.store.repair(&log, &peer)).unwrap();
        }
        assert!(damaged > 0, "damage {number}");
        topic.crash().assert_readable();
    }
}

/// A topic whose only retained file has one span of several pieces, and its store's configuration.
fn topic_with_one_long_span() -> (Topic, StoreConfig) {
    let (disk, mut config) = (SimDisk::new(1), config());
    config.journal.file_bytes = 4 * PIECE_BYTES;
    let specs = vec![spec(0, &Rc::new(LogConfig { segment_bytes: 64 << 20, ..small_log_config() }))];
    let run = Run::open(&disk, config.clone(), specs.clone()).unwrap();
    let mut topic = Topic { disk, run, specs, expected: vec![Vec::new()] };
    // A span needs an existing segment. The last batches stay in the journal, for the next round.
    topic.produce(1, 0);
    topic.run.pool.run_until(topic.run.store.flush()).unwrap();
    topic.produce(120, 1);
    let stats = topic.run.store.stats();
    assert!(stats.retained_files == 1 && stats.undrained_bytes > 2 * PIECE_BYTES, "{stats:?}");
    (topic, config)
}

/// Starts a drain, and makes a round due during its first write. The round cannot start until the pool runs.
fn interrupted_drain<'a>(
    disk: &SimDisk,
    store: &'a ShardStore<SimDisk>,
) -> LocalBoxFuture<'a, Result<(), StorageError>> {
    disk.set_latency(|operation| match operation {
        SimOp::Write => yield_now().boxed_local(),
        _ => async {}.boxed_local(),
    });
    let mut drain = store.drain().boxed_local();
    assert!(drain.as_mut().now_or_never().is_none());
    disk.set_latency(|_| async {}.boxed_local());
    store.tick(MonotonicMs(NOW + MINUTE_MS), ValidatedWallClockMs(NOW)).now_or_never().unwrap().unwrap();
    assert!(drain.as_mut().now_or_never().is_none(), "the drain waits for the flusher");
    drain
}

#[test]
fn a_drain_yields_to_the_flusher_between_the_pieces_of_a_span() {
    let (mut topic, config) = topic_with_one_long_span();
    let (store, before) = (&topic.run.store, topic.run.store.stats());
    let drain = interrupted_drain(&topic.disk, store);
    let written = store.stats().segment_written_bytes - before.segment_written_bytes;
    assert!((1..=PIECE_BYTES).contains(&written), "{written} bytes");

    topic.run.pool.run_until(drain).unwrap();
    assert_eq!(store.stats().undrained_bytes, 0);
    topic.restart(config, |_| {}).assert_readable();
}

#[test]
fn a_drain_stops_waiting_for_a_flusher_that_has_run_out_of_space() {
    let (mut topic, _) = topic_with_one_long_span();
    // Polls the drain only when it is woken.
    let mut drain = FuturesUnordered::from_iter([interrupted_drain(&topic.disk, &topic.run.store)]);
    assert!(drain.next().now_or_never().is_none());
    topic.disk.fill_up_after(SimOp::Write, 0);
    topic.run.pool.run_until_stalled();
    assert!(drain.next().now_or_never().flatten().is_some());
}

#[test]
fn a_full_disk_postpones_the_drain() {
    for successes in 0..20 {
        let idle = StoreConfig { retains_eagerly: false, ..config() };
        let mut topic = Topic::new(config()).restart(idle, |_| {});
        topic.disk.fill_up_after(SimOp::Write, successes);
        topic.tick(1000);
        assert!(topic.run.loop_results.borrow().is_empty() && topic.run.store.stats().undrained_bytes > 0);
        topic.disk.clear_disk_full();
        topic.tick(2000);
        assert_eq!(topic.run.store.stats().retained_files, 0);
        topic.crash().assert_readable();
    }
}

#[test]
fn partitions_keep_their_retained_records_when_the_number_of_shards_changes() {
    let Topic { disk, run, specs, expected } = Topic::new(config());
    drop(run);
    let disk = disk.crash(Survival::Nothing, 1);
    let open = |shard: u32| {
        let own = specs.iter().filter(|spec| spec.partition.0 as u32 % 2 == shard).cloned().collect();
        Run::open(&disk, small_store_config(shard, 2), own).unwrap()
    };
    let mut runs = [0, 1].map(open);
    runs.iter_mut().for_each(|run| run.pool.run_until(run.store.finish_migration()).unwrap());
    assert_eq!(data_files(&disk), Vec::<PathBuf>::new());
    for (index, (spec, expected)) in specs.iter().zip(&expected).enumerate() {
        let (log, run) = (runs[index % 2].log(spec), &mut runs[index % 2]);
        assert!(run.read_all(&log, Offset(0), 70_000) == *expected, "{log:?}");
    }
}

#[test]
fn a_stray_partition_has_all_its_records_in_its_directory() {
    let unknown = || StoreConfig { topic_status: Rc::new(|_| TopicStatus::Unknown), ..config() };
    let Topic { disk, mut run, specs, expected } = Topic::new(unknown());
    run.pool.run_until(run.store.set_aside_partition(&specs[0].id())).unwrap();
    run.shutdown();
    let is_assigned = |name: &str| name != "orders-1";
    futures::executor::block_on(remove_deleted_partitions(&disk, Path::new(DATA), is_assigned, |_, _| {
        TopicStatus::Unknown
    }))
    .unwrap();
    Run::open(&disk, unknown(), specs[2..].to_vec()).unwrap().shutdown();
    for (partition, expected) in expected.iter().enumerate().take(2) {
        let found = contents(&disk, &files(&disk, &format!("/data/strays/1/orders-{partition}"), "log"));
        assert!(found.starts_with(expected) && found.len() < expected.len() + BLOCK, "{partition}");
    }
    assert_eq!(files(&disk, "/data/strays", "data"), Vec::<PathBuf>::new());
}

#[test]
fn retained_records_without_a_directory_are_kept_for_the_operator() {
    let Topic { disk, run, .. } = Topic::new(config());
    run.shutdown();
    let before = contents(&disk, &data_files(&disk));
    disk.files().iter().filter(|path| path.starts_with("/data/topics")).for_each(|path| remove(&disk, path));
    let mut run = Run::open(
        &disk,
        StoreConfig { topic_status: Rc::new(|_| TopicStatus::Unknown), ..config() },
        Vec::new(),
    )
    .unwrap();
    run.settle();
    assert!(contents(&disk, &files(&disk, "/data/strays", "data")) == before);
}

#[test]
fn a_truncation_holds_if_one_copy_of_the_tombstones_is_lost() {
    for name in TOMBSTONES {
        let mut topic = Topic::new(config());
        topic.run.pool.run_until(topic.run.store.truncate_to(&topic.specs[0].id(), Offset(20))).unwrap();
        let kept = topic.expected[0].len() / 3;
        topic.expected[0].truncate(kept);
        topic.produce(3, 100);
        topic
            .restart(config(), |disk| remove(disk, &data_files(disk)[0].with_file_name(name)))
            .assert_readable();
    }
}

#[test]
fn a_truncation_waits_for_space_for_its_tombstone_instead_of_failing_the_store() {
    let mut topic = Topic::new(config()).restart(config(), |_| ());
    // A failed write closes the tombstone log.
    topic.disk.fill_up_for_writes("copy");
    let deleted = topic.specs.pop().unwrap().id();
    topic.run.pool.run_until(topic.run.store.delete_partition(&deleted)).unwrap();
    let truncate = |topic: &mut Topic| {
        topic.run.pool.run_until(topic.run.store.truncate_to(&topic.specs[0].id(), Offset(20)))
    };
    let error = truncate(&mut topic).unwrap_err();
    assert!(matches!(&error, storage::ReadError::Storage(error) if error.is_out_of_space()), "{error}");
    topic.disk.clear_disk_full();
    truncate(&mut topic).unwrap();
    let kept = topic.expected[0].len() / 3;
    topic.expected[0].truncate(kept);
    topic.crash().assert_readable();
}

#[test]
fn a_file_without_its_index_is_kept_for_the_operator() {
    let topic = Topic::new(config());
    let file = data_files(&topic.disk)[1].clone();
    let topic = topic.restart(config(), |disk| remove(disk, &index_of(&file)));
    let kept = files(&topic.disk, "/data/strays", "data");
    assert_eq!(kept.iter().map(|path| path.file_name()).collect::<Vec<_>>(), [file.file_name()]);
}

#[test]
fn a_start_that_fails_at_any_point_neither_deletes_nor_forgets_a_file_without_its_index() {
    let Topic { disk: damaged, run, specs, .. } = Topic::new(config());
    run.shutdown();
    remove(&damaged, &index_of(&data_files(&damaged)[1]));
    for operations in (0..).step_by(storage::sweep::stride()) {
        let disk = damaged.crash(Survival::Everything, 1);
        disk.fail_after(SimOp::Meta, operations);
        let has_started = Run::open(&disk, config(), specs.clone()).is_ok();
        let disk = disk.crash(Survival::Nothing, 1);
        assert!(Run::open(&disk, config(), specs.clone()).unwrap().store.needs_scrub(), "{operations}");
        assert_eq!(files(&disk, "/data/strays", "data").len(), 1, "{operations}");
        if has_started {
            break;
        }
    }
}

#[test]
fn a_lost_index_requires_a_scrub_until_one_has_finished() {
    let topic = Topic::new(config()).restart(config(), |_| ());
    assert!(!topic.run.store.needs_scrub());
    let mut topic = topic.restart(config(), |disk| remove(disk, &index_of(&data_files(disk)[1]))).crash();
    assert!(topic.run.store.needs_scrub());
    for spec in &topic.specs {
        let log = topic.run.log(spec);
        scrub(&mut topic.run, &log);
    }
    topic.run.pool.run_until(topic.run.store.finish_scrub()).unwrap();
    assert!(!topic.run.store.needs_scrub());
    assert_eq!(topic.crash().run.store.stats().damaged_partitions, PARTITIONS);
}

#[test]
fn every_new_shard_inherits_the_need_for_a_scrub() {
    for restarts in 0..2 {
        let mut topic = Topic::new(config());
        remove(&topic.disk, &index_of(&data_files(&topic.disk)[1]));
        for _ in 0..restarts {
            topic = topic.restart(config(), |_| ());
        }
        assert!(
            topic.restart(small_store_config(1, 2), |_| ()).run.store.needs_scrub(),
            "{restarts} restarts"
        );
    }
}

#[test]
fn the_manuals_steps_restore_a_lost_file_after_its_segments_were_salvaged() {
    for number in 0..data_files(&Topic::new(config()).disk).len() {
        let topic = Topic::new(config());
        let data = data_files(&topic.disk)[number].clone();
        let backup = [index_of(&data), data.clone()].map(|path| (topic.disk.content(&path).unwrap(), path));
        let mut topic = topic.restart(config(), |disk| remove(disk, &data));
        repair_without_peers(&mut topic);
        let mut topic = topic.restart(config(), |disk| {
            for damaged in files(disk, "/data/topics", "damaged") {
                futures::executor::block_on(disk.rename(&damaged, &damaged.with_extension(""))).unwrap();
            }
            backup.iter().for_each(|(content, path)| write(disk, path, content));
            remove(disk, &lost_marker_of(&data));
        });
        repair_without_peers(&mut topic);
        assert_eq!(topic.run.store.stats().damaged_partitions, 0, "file {number}");
        topic.assert_readable();
    }
}

#[test]
fn losing_a_file_during_its_drain_keeps_the_copied_batches() {
    let copies = complete_segments();
    let mut topic = Topic::new(config()).restart(config(), |disk| {
        copies.iter().for_each(|(content, path)| write(disk, path, content));
        write(disk, &data_files(disk)[1], &[]);
    });
    topic.assert_readable();
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    topic.restart(config(), |_| {}).assert_readable();
}

#[test]
fn unsynced_commits_are_synced_before_they_are_retained() {
    let topic = Topic::new(StoreConfig { durability: Durability::Write, ..config() });
    assert!(topic.run.store.stats().retained_files > 0);
    let mut topic = topic.crash();
    for (spec, expected) in topic.specs.iter().zip(&topic.expected) {
        let log = topic.run.log(spec);
        let found = topic.run.read_all(&log, Offset(0), 70_000);
        assert!(expected.starts_with(&found) && found.len() > expected.len() / 2, "{log:?}");
    }
}

#[test]
fn a_partition_is_set_aside_on_a_full_disk() {
    let unknown = StoreConfig { topic_status: Rc::new(|_| TopicStatus::Unknown), ..config() };
    let mut topic = Topic::new(unknown.clone());
    let files_before = data_files(&topic.disk).len();
    topic.disk.set_free_space(1000);
    topic.run.pool.run_until(topic.run.store.set_aside_partition(&topic.specs[0].id())).unwrap();
    assert!(files(&topic.disk, "/data/strays", "data").len() >= files_before - 1);
    let (paths, retained) = (files(&topic.disk, "/data/strays", "log"), &topic.expected[0][..500_000]);
    assert!(!contents(&topic.disk, &paths).starts_with(retained));
    assert!(read_as_tool(&topic.disk, &paths).starts_with(retained));
    topic.run.shutdown();
    Run::open(&topic.disk, unknown, topic.specs[2..].to_vec()).unwrap();
}

#[test]
fn a_start_survives_a_corrupt_commit_in_a_file_that_was_being_retained() {
    for operation in 1..40 {
        let mut topic = Topic::new(config());
        topic.disk.crash_at(topic.disk.operations() + operation);
        let bytes = batch(BatchOptions::default(), 0, 1, 10_000, NOW);
        for spec in topic.specs.iter().cycle().take(60) {
            let _ = append(&topic.run.log(spec), &bytes);
        }
        let _ = topic.run.pool.run_until(topic.run.log(&topic.specs[0]).delete_records(Offset(1)));
        topic.run.settle();
        drop(topic.run);
        let disk = topic.disk.crash(Survival::Everything, 1);
        disk.corrupt(data_files(&disk).last().unwrap(), 3 * BLOCK as u64, 1);
        assert_eq!(Run::open(&disk, config(), topic.specs).unwrap().report.partitions, PARTITIONS);
    }
}

#[test]
fn tools_read_a_segment_with_its_retained_batches() {
    let mut topic = Topic::new(config());
    topic.run.pool.run_until(topic.run.store.truncate_to(&topic.specs[0].id(), Offset(20))).unwrap();
    let kept = topic.expected[0].len() / 3;
    topic.expected[0].truncate(kept);
    topic.produce(30, 100);
    topic.run.shutdown();
    for (partition, expected) in topic.expected.iter().enumerate() {
        let paths = files(&topic.disk, &format!("/data/topics/orders-{partition}"), "log");
        assert!(read_as_tool(&topic.disk, &paths).starts_with(expected), "{partition}");
        assert!(!contents(&topic.disk, &paths).starts_with(expected), "{partition}");
    }
}

#[test]
fn tools_do_not_read_truncated_batches_into_a_complete_stray() {
    let mut topic = Topic::new(StoreConfig { topic_status: Rc::new(|_| TopicStatus::Unknown), ..config() });
    topic.run.pool.run_until(topic.run.store.truncate_to(&topic.specs[0].id(), Offset(5))).unwrap();
    topic.disk.set_free_space(1000);
    topic.run.pool.run_until(topic.run.store.set_aside_partition(&topic.specs[1].id())).unwrap();
    topic.disk.set_free_space(1 << 40);
    topic.run.pool.run_until(topic.run.store.set_aside_partition(&topic.specs[0].id())).unwrap();
    let mut paths = files(&topic.disk, "/data/strays", "log");
    paths.retain(|path| path.parent().unwrap().ends_with("orders-0"));
    assert!(!paths.is_empty() && !files(&topic.disk, "/data/strays", "data").is_empty());
    assert!(read_as_tool(&topic.disk, &paths) == contents(&topic.disk, &paths));
}

#[test]
fn a_segment_whose_file_was_truncated_before_a_span_can_be_closed() {
    for requests in 0..2 {
        let mut topic = Topic::new(config());
        topic.run.pool.run_until(topic.run.store.flush()).unwrap();
        // Tiny batches, so that the last span ends in the segment's last block.
        let (first, tiny) = (topic.run.log(&topic.specs[0]), batch(BatchOptions::default(), 0, 1, 8, NOW));
        let others = topic.specs.split_off(1);
        for _ in 0..requests + 1 {
            append(&first, &tiny).unwrap();
            for spec in others.iter().cycle().take(60) {
                append(&topic.run.log(spec), &batch(BatchOptions::default(), 0, 1, 10_000, NOW)).unwrap();
            }
            topic.run.settle();
        }
        append(&first, &tiny).unwrap();
        topic.specs.extend(others);
        let truncate =
            |disk: &SimDisk| write(disk, files(disk, "/data/topics/orders-0", "log").last().unwrap(), &[]);
        let mut topic = topic.restart(config(), truncate);
        topic.produce(1, 0);
        topic.run.shutdown();
    }
}

#[test]
fn draining_does_not_use_the_reserve_unless_it_frees_space() {
    let idle = StoreConfig { retains_eagerly: false, ..config() };
    let mut topic = Topic::new(config()).restart(idle, |disk| disk.set_free_space(5 << 18));
    let before = topic.run.store.stats().retained_files;
    topic.tick(0);
    assert_eq!(topic.run.store.stats().retained_files, before);
    topic.disk.set_free_space(1 << 18);
    topic.tick(1000);
    for spec in &topic.specs[1..] {
        topic.run.pool.run_until(topic.run.store.delete_partition(&spec.id())).unwrap();
    }
    topic.tick(2000);
    assert_eq!(data_files(&topic.disk), Vec::<PathBuf>::new());
}

#[test]
fn a_drain_that_loses_batches_reports_the_damage() {
    let mut topic = Topic::new(config()).restart(config(), |disk| write(disk, &data_files(disk)[1], &[]));
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    assert_eq!(topic.run.store.stats().damaged_partitions, PARTITIONS);
}

#[test]
fn a_disk_that_is_short_of_space_is_drained_when_producers_are_rejected_or_an_erasure_is_due() {
    for (free_bytes, after_ms) in [(3 << 18, 1000), (5 << 18, 15 * MINUTE_MS)] {
        let idle = StoreConfig { retains_eagerly: false, ..config() };
        let mut topic = Topic::new(config()).restart(idle, |disk| disk.set_free_space(free_bytes));
        topic.run.pool.run_until(topic.run.store.delete_partition(&topic.specs[0].id())).unwrap();
        topic.tick(after_ms);
        assert_eq!(data_files(&topic.disk), Vec::<PathBuf>::new(), "{free_bytes} bytes free");
    }
}

#[test]
fn the_number_of_shards_does_not_begin_to_change_without_space_for_all_spans() {
    let Topic { disk, run, specs, .. } = Topic::new(config());
    disk.set_free_space(run.store.stats().undrained_bytes);
    run.shutdown();
    let before = contents(&disk, &segments(&disk));
    let opened = Run::open(&disk, small_store_config(0, 2), specs[..PARTITIONS / 2].to_vec());
    assert!(opened.is_err_and(|error| error.is_out_of_space()));
    assert!(contents(&disk, &segments(&disk)) == before);
    assert_ne!(files(&disk, "/data/shards/1", "journal"), Vec::<PathBuf>::new());
    let _former = Run::open(&disk, config(), specs).unwrap();
    assert_eq!(files(&disk, "/data/shards/1", "journal"), Vec::<PathBuf>::new());
}

#[test]
fn an_outdated_layout_file_does_not_remove_journals_that_have_commits() {
    let (topic, layout) = (Topic::new(config()), Path::new("/data/layout"));
    let outdated = topic.disk.content(layout).unwrap();
    let mut topic = topic.restart(StoreConfig { shards: 2, ..config() }, |_| ());
    topic.run.pool.run_until(topic.run.store.finish_migration()).unwrap();
    topic.produce(1, 100);
    let topic = topic.restart(config(), |disk| write(disk, layout, &outdated));
    assert_ne!(files(&topic.disk, "/data/shards/1", "journal"), Vec::<PathBuf>::new());
}

#[test]
fn the_spans_of_a_removed_replica_stay_ended_after_a_crash() {
    let mut topic = Topic::new(config());
    let removed = topic.specs.remove(0);
    topic.run.pool.run_until(topic.run.store.delete_partition(&removed.id())).unwrap();
    drop(topic.run);
    let disk = topic.disk.crash(Survival::Nothing, 1);
    let tiered = StoreConfig { topic_status: Rc::new(|_| TopicStatus::Tiered), ..config() };
    Run::open(&disk, tiered, topic.specs).unwrap();
    assert_eq!(files(&disk, "/data/strays", "data"), Vec::<PathBuf>::new());
}

#[test]
fn a_drain_verifies_checksums() {
    let flip = |disk: &SimDisk| disk.corrupt(&data_files(disk)[1], 3 * BLOCK as u64, 1);
    let mut topic = Topic::new(config()).restart(config(), flip);
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    assert_eq!(topic.run.store.stats().damaged_partitions, 1);
}

#[test]
fn a_drain_verifies_base_offsets_and_leader_epochs_and_keeps_the_restored_batch() {
    const BASE_OFFSET: u64 = 7;
    const LEADER_EPOCH: u64 = 15;
    let copies = complete_segments();
    // The first batch of a span has no predecessor to compare with.
    for (nth, field) in [(0, BASE_OFFSET), (2, BASE_OFFSET), (0, LEADER_EPOCH), (2, LEADER_EPOCH)] {
        let topic = Topic::new(config());
        let log = topic.expected[0].clone();
        let mut topic = topic.restart(config(), |disk| {
            copies.iter().for_each(|(content, path)| write(disk, path, content));
            let data = &data_files(disk)[1];
            let content = disk.content(data).unwrap();
            let find = |batch: &[u8]| content.windows(100).position(|bytes| *bytes == batch[..100]);
            let position = log.chunks(log.len() / 60).filter_map(find).nth(nth).unwrap();
            disk.corrupt(data, position as u64 + field, 0x10);
        });
        topic.run.pool.run_until(topic.run.store.drain()).unwrap();
        assert_eq!(topic.run.store.stats().damaged_partitions, 1, "batch {nth}, byte {field}");
        repair_without_peers(&mut topic);
        topic.crash().assert_readable();
    }
}

#[test]
fn a_stale_batch_in_a_hole_never_replaces_a_corrupt_retained_one() {
    let (copies, topic) = (complete_segments(), Topic::new(config()));
    topic.run.shutdown();
    // As if a partition's second segment were recycled from its first.
    let (stale, path) = (&copies[0].0, copies[1].1.clone());
    write(&topic.disk, &path, stale);
    let batch_bytes = topic.expected[0].len() / 60;
    let stale_batches = || {
        let read = read_as_tool(&topic.disk, std::slice::from_ref(&path));
        read.chunks(batch_bytes).zip(stale.chunks(batch_bytes)).filter(|(read, stale)| read == stale).count()
    };
    let outside_spans = stale_batches();
    assert!(outside_spans < stale.len() / batch_bytes - 1);
    for data in data_files(&topic.disk) {
        let blocks = topic.disk.content(&data).unwrap().len() / BLOCK;
        (1..blocks).for_each(|block| topic.disk.corrupt(&data, (block * BLOCK) as u64, 1));
    }
    assert_eq!(stale_batches(), outside_spans);
}

#[test]
fn tools_read_a_restored_batch_instead_of_its_corrupt_retained_copy() {
    let (copies, topic) = (complete_segments(), Topic::new(config()));
    topic.run.shutdown();
    copies.iter().for_each(|(content, path)| write(&topic.disk, path, content));
    let intact = read_as_tool(&topic.disk, &segments(&topic.disk));
    (3..20).for_each(|block| topic.disk.corrupt(&data_files(&topic.disk)[1], block * BLOCK as u64, 1));
    assert!(read_as_tool(&topic.disk, &segments(&topic.disk)) == intact);
}

#[test]
fn neither_a_drain_nor_a_repair_replaces_restored_batches_with_corrupt_ones() {
    let copies = complete_segments();
    for is_drained_first in [true, false] {
        let mut topic = Topic::new(config()).restart(config(), |disk| {
            copies.iter().for_each(|(content, path)| write(disk, path, content));
            (3..20).for_each(|block| disk.corrupt(&data_files(disk)[1], block * BLOCK as u64, 1));
        });
        if is_drained_first {
            topic.run.pool.run_until(topic.run.store.drain()).unwrap();
        } else {
            for spec in &topic.specs {
                let log = topic.run.log(spec);
                scrub(&mut topic.run, &log);
            }
        }
        assert!(topic.run.store.stats().damaged_partitions > 0);
        repair_without_peers(&mut topic);
        assert_eq!(topic.run.store.stats().damaged_partitions, 0, "drained first: {is_drained_first}");
        topic.crash().assert_readable();
    }
}

#[test]
fn files_are_drained_without_spare_bandwidth_when_the_bypass_is_off() {
    // With `retains_eagerly`, the disk never has spare bandwidth.
    let mut topic =
        Topic::new(config()).restart(StoreConfig { journal_bypass: JournalBypass::Off, ..config() }, |_| {});
    topic.tick(1000);
    assert_eq!(data_files(&topic.disk), Vec::<PathBuf>::new());
    topic.crash().assert_readable();
}

#[test]
fn the_scrub_does_not_postpone_the_drain() {
    let idle = StoreConfig { retains_eagerly: false, ..config() };
    let mut topic = Topic::new(config()).restart(idle, |disk| disk.set_free_space(5 << 18));
    let log = topic.run.log(&topic.specs[0]);
    scrub(&mut topic.run, &log);
    assert!(topic.run.store.stats().retained_files > 0);
    topic.disk.set_free_space(1 << 30);
    topic.tick(1000);
    assert_eq!(topic.run.store.stats().retained_files, 0);
}

#[test]
fn a_start_reports_the_segments_whose_retained_files_are_lost() {
    let losses: [fn(&Path, &Path) -> bool; 3] = [
        |path, data| path == data,
        |path, data| path.parent() == data.parent(),
        |path, _| TOMBSTONES.iter().any(|name| path.ends_with(name)),
    ];
    for (number, is_lost) in losses.into_iter().enumerate() {
        let topic = Topic::new(config()).restart(config(), |disk| {
            let data = &data_files(disk)[1];
            disk.files().iter().filter(|path| is_lost(path, data)).for_each(|path| remove(disk, path));
        });
        assert_eq!(topic.run.store.stats().damaged_partitions, PARTITIONS, "loss {number}");
        assert_ne!(files(&topic.disk, "/data/strays", "index"), Vec::<PathBuf>::new());
        assert_eq!(topic.crash().run.store.stats().damaged_partitions, PARTITIONS, "loss {number}");
    }
}

#[test]
fn tombstones_that_are_removed_after_a_drain_are_created_again() {
    let mut topic = Topic::new(config());
    let file = data_files(&topic.disk)[0].clone();
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    topic.run.settle();
    TOMBSTONES.iter().for_each(|name| remove(&topic.disk, &file.with_file_name(name)));
    topic.produce(20, 100);
    topic.crash().assert_readable();
}

#[test]
fn a_lost_file_that_is_put_back_is_set_aside() {
    let topic = Topic::new(config());
    let data = data_files(&topic.disk)[1].clone();
    let backup = [index_of(&data), data.clone()].map(|path| (topic.disk.content(&path).unwrap(), path));
    let topic = topic
        .restart(config(), |disk| remove(disk, &data))
        .restart(config(), |disk| backup.iter().for_each(|(content, path)| write(disk, path, content)));
    assert!(!data_files(&topic.disk).contains(&data));
    assert!(contents(&topic.disk, &files(&topic.disk, "/data/strays", "data")) == backup[1].0);
}

#[test]
fn files_that_are_lost_with_their_indexes_require_a_scrub_and_are_set_aside_if_put_back() {
    let topic = Topic::new(config());
    let backed_up = |disk: &SimDisk| {
        let is_lost = |path: &PathBuf| path.iter().any(|name| name == "retained" || name == "spans");
        disk.files().into_iter().filter(is_lost).collect::<Vec<_>>()
    };
    let mut backup = Vec::new();
    let mut topic = topic.restart(config(), |disk| {
        backup.extend(backed_up(disk).into_iter().map(|path| (disk.content(&path).unwrap(), path)));
        backup.iter().for_each(|(_, path)| remove(disk, path));
    });
    assert!(topic.run.store.needs_scrub());
    for spec in &topic.specs {
        let log = topic.run.log(spec);
        scrub(&mut topic.run, &log);
    }
    repair_without_peers(&mut topic);
    let mut repaired = Vec::new();
    let topic = topic.restart(config(), |disk| {
        repaired = contents(disk, &segments(disk));
        backed_up(disk).iter().for_each(|path| remove(disk, path));
        backup.iter().for_each(|(content, path)| write(disk, path, content));
    });
    let backed_up_data = backup.iter().filter(|(_, path)| path.extension().is_some_and(|it| it == "data"));
    assert_eq!(files(&topic.disk, "/data/strays", "data").len(), backed_up_data.count());
    assert!(data_files(&topic.disk).is_empty() && contents(&topic.disk, &segments(&topic.disk)) == repaired);
}

#[test]
fn missing_markers_are_created_at_startup() {
    let topic = Topic::new(config());
    let markers = files(&topic.disk, "/data/shards", "live");
    let topic = topic.restart(config(), |disk| markers.iter().for_each(|marker| remove(disk, marker)));
    let created = files(&topic.disk, "/data/shards", "live");
    assert!(!markers.is_empty() && markers.iter().all(|marker| created.contains(marker)));
}

#[test]
fn drained_files_leave_no_marker() {
    let mut topic = Topic::new(config());
    assert_eq!(files(&topic.disk, "/data/shards", "live").len(), data_files(&topic.disk).len());
    topic.run.pool.run_until(topic.run.store.drain()).unwrap();
    topic.run.settle();
    assert!(!topic.crash().run.store.needs_scrub());
}

#[test]
fn new_files_do_not_reuse_the_numbers_of_lost_ones() {
    let mut topic = Topic::new(config()).restart(config(), |disk| {
        let is_lost = |path: &&PathBuf| path.iter().any(|name| name == "journal" || name == "retained");
        disk.files().iter().filter(is_lost).for_each(|path| remove(disk, path));
    });
    repair_without_peers(&mut topic);
    topic.produce(30, 100);
    let lost: Vec<_> = files(&topic.disk, "/data/shards", "lost");
    let retained = data_files(&topic.disk);
    assert!(!lost.is_empty() && !retained.is_empty());
    assert!(retained.iter().all(|data| !lost.contains(&lost_marker_of(data))));
    let topic = topic.restart(config(), |_| {});
    assert_eq!(files(&topic.disk, "/data/strays", "data"), Vec::<PathBuf>::new());
}

fn with_journal_id(id: u128) -> StoreConfig {
    let mut config = config();
    config.journal.new_journal_id = uuid::Uuid::from_u128(id);
    config
}

#[test]
fn another_nodes_file_with_the_same_layout_is_never_served() {
    let other = Topic::new(with_journal_id(62));
    let data = data_files(&other.disk)[1].clone();
    for copied in [vec![data.clone()], vec![data.clone(), index_of(&data)]] {
        let topic = Topic::new(config());
        let intact = read_as_tool(&topic.disk, &segments(&topic.disk));
        let topic = topic.restart(config(), |disk| {
            copied.iter().for_each(|path| write(disk, path, &other.disk.content(path).unwrap()));
            assert!(read_as_tool(disk, &segments(disk))[..intact.len() / 2] != intact[..intact.len() / 2]);
        });
        assert_eq!(topic.run.store.stats().damaged_partitions, PARTITIONS);
        let strays = files(&topic.disk, "/data/strays", "data");
        assert!(contents(&topic.disk, &strays) == other.disk.content(&data).unwrap());
    }
}

#[test]
fn the_files_of_a_replaced_journal_stay_usable() {
    for lost_extensions in [&["journal"][..], &["journal", "origin"]] {
        let topic = Topic::new(config()).restart(with_journal_id(62), |disk| {
            let lost = lost_extensions.iter().flat_map(|extension| files(disk, "/data/shards", extension));
            lost.for_each(|path| remove(disk, &path));
        });
        let topic = topic.restart(config(), |_| {});
        assert!(topic.run.store.stats().retained_files > 0);
        assert_eq!(files(&topic.disk, "/data/strays", "data"), Vec::<PathBuf>::new());
    }
}

#[test]
fn a_file_with_a_damaged_header_is_still_read() {
    Topic::new(config())
        .restart(config(), |disk| disk.corrupt(&data_files(disk)[1], 20, 1))
        .assert_readable();
}

#[test]
fn a_change_of_the_number_of_shards_reports_lost_and_corrupt_files() {
    let damages: [fn(&SimDisk, &Path); 2] =
        [|disk, data| remove(disk, data), |disk, data| disk.corrupt(data, 3 * BLOCK as u64, 1)];
    for damage in damages {
        let topic =
            Topic::new(config()).restart(small_store_config(1, 2), |disk| damage(disk, &data_files(disk)[1]));
        assert!(topic.run.store.stats().damaged_partitions > 0);
        assert_eq!(files(&topic.disk, "/data/strays", "index").len(), 1);
    }
}

#[test]
fn a_file_from_before_a_change_of_the_number_of_shards_is_set_aside() {
    let topic = Topic::new(config());
    let old = data_files(&topic.disk)[1].clone();
    let [index, data] = [index_of(&old), old].map(|path| topic.disk.content(&path).unwrap());
    let changed = || StoreConfig { shards: 2, ..config() };
    let mut topic = topic.restart(changed(), |_| ());
    topic.run.pool.run_until(topic.run.store.finish_migration()).unwrap();
    topic.produce(30, 100);
    let new = data_files(&topic.disk)[0].with_file_name(format!("{:020}.data", 1000));
    let mut topic = topic.restart(changed(), |disk| {
        write(disk, &index_of(&new), &index);
        write(disk, &new, &data);
    });
    assert!(contents(&topic.disk, &files(&topic.disk, "/data/strays", "data")) == data);
    topic.assert_readable();
}

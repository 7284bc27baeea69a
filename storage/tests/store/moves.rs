//! Tests of log moves between two data directories.

use crate::harness::*;
use protocol::records::BatchOptions;
use std::{
    error::Error,
    path::{Path, PathBuf},
    rc::Rc,
};
use storage::{
    AppendError, Offset, PartitionLog, PartitionSpec, ProducerId, StoreConfig,
    disk::{Disk, SimDisk, sim::Survival},
    store::{LogMove, MoveError, StagedLog, remove_staged, staged_logs},
};

type Outcome<T> = Result<T, Box<dyn Error>>;

const DIRECTORIES: [&str; 2] = ["/data", "/second"];
const PRODUCER: i64 = 5;

fn partition() -> PartitionSpec {
    spec(0, &Rc::new(small_log_config()))
}

/// The state that survives a crash outside the disk: the metadata, and the producer's acknowledged batches.
#[derive(Default)]
struct Known {
    directory: usize,
    acknowledged: Vec<u8>,
    batches: i32,
}

/// A broker with one shard in each directory.
struct Node(Vec<Run>);

impl Node {
    fn start(disk: &SimDisk, known: &Known) -> Outcome<Node> {
        let id = partition().id();
        let open = |(index, path): (usize, &str)| -> Outcome<Run> {
            let (is_here, data_dir) = (index == known.directory, PathBuf::from(path));
            futures::executor::block_on(disk.create_dir_all(&data_dir))?;
            let staged = futures::executor::block_on(staged_logs(disk, &data_dir))?;
            let is_staged = staged.contains(&StagedLog { id, is_complete: true });
            let config = StoreConfig { data_dir, ..retaining_config() };
            let mut run = Run::open(disk, config, Vec::from_iter((is_here && !is_staged).then(partition)))?;
            run.pool.run_until(run.store.remove_moved(|_| is_here, |_| true))?;
            if is_here && is_staged {
                run.pool.run_until(run.store.adopt_staged(&partition()))?;
            }
            run.pool.run_until(remove_staged(disk, Path::new(path), id))?;
            Ok(run)
        };
        Ok(Node(DIRECTORIES.into_iter().enumerate().map(open).collect::<Outcome<_>>()?))
    }

    fn log(&self, known: &Known) -> PartitionLog<SimDisk> {
        self.0[known.directory].log(&partition())
    }

    fn produce(&mut self, known: &mut Known, batches: usize) -> Outcome<()> {
        let log = self.log(known);
        let run = &mut self.0[known.directory];
        for _ in 0..batches {
            let options = BatchOptions {
                producer_id: PRODUCER,
                producer_epoch: 0,
                base_sequence: known.batches,
                ..Default::default()
            };
            let batch = batch(options, known.batches as u64, 1, 3000, NOW);
            let outcome = append(&log, &batch)?;
            run.pool.run_until(run.store.durable(outcome.commit))?;
            known.acknowledged.extend(stored(&batch, Offset(known.batches.into())));
            known.batches += 1;
        }
        Ok(())
    }

    fn begin_move(&mut self, known: &Known) -> Outcome<LogMove<SimDisk>> {
        let (log, target) = (self.log(known), Path::new(DIRECTORIES[1 - known.directory]));
        let pool = &mut self.0[known.directory].pool;
        let mut copy = pool.run_until(LogMove::begin(log, target))?;
        pool.run_until(copy.pass(async |_, _| true))?;
        Ok(copy)
    }

    fn switch(&mut self, known: &mut Known, mut copy: LogMove<SimDisk>) -> Outcome<()> {
        self.log(known).set_sealed(true);
        let from = known.directory;
        self.0[from].pool.run_until(copy.finish())?;
        known.directory = 1 - from;
        let target = &mut self.0[known.directory];
        target.pool.run_until(target.store.adopt_staged(&partition()))?.ok_or("nothing to adopt")?;
        let source = &mut self.0[from];
        Ok(source.pool.run_until(source.store.delete_partition(&partition().id()))?)
    }

    fn check(&mut self, known: &Known, what: &str) {
        let log = self.log(known);
        assert!(log.is_movable(), "{what}: {:?}", log.offline_reason());
        let read = self.0[known.directory].read_all(&log, Offset(0), 10_000);
        assert!(
            read.starts_with(&known.acknowledged),
            "{what}: {:?} of {} batches",
            log.offsets(),
            known.batches
        );
        let end = log.offsets().log_end_offset.0;
        assert!(end <= i64::from(known.batches) + 1, "{what}");
        let last_sequence = log
            .producers()
            .iter()
            .find(|it| it.producer_id == ProducerId(PRODUCER))
            .map(|it| it.last_sequence);
        assert_eq!(last_sequence, (end > 0).then_some(end as i32 - 1), "{what}");
    }
}

/// Moves the log to the other directory and back, while the first journal still has its earlier batches.
fn there_and_back(disk: &SimDisk, known: &mut Known) -> Outcome<()> {
    let mut node = Node::start(disk, known)?;
    for _ in 0..2 {
        node.produce(known, 6)?;
        let copy = node.begin_move(known)?;
        node.produce(known, 2)?;
        node.switch(known, copy)?;
    }
    node.produce(known, 2)
}

#[test]
fn a_crash_at_any_write_of_a_move_loses_neither_records_nor_producer_state() {
    let whole = SimDisk::new(1);
    there_and_back(&whole, &mut Known::default()).unwrap();
    for operation in (0..=whole.operations()).step_by(storage::sweep::stride()) {
        for survival in [Survival::Nothing, Survival::Everything, Survival::AnySubset] {
            let (disk, mut known) = (SimDisk::new(1), Known::default());
            disk.crash_at(operation);
            assert!(there_and_back(&disk, &mut known).is_ok() || disk.has_stopped());
            let mut disk = disk;
            for start in 0..2 {
                let what = format!("crash at {operation}, {survival:?}, start {start}");
                disk = disk.crash(survival, operation);
                Node::start(&disk, &known)
                    .unwrap_or_else(|error| panic!("{what}: {error}"))
                    .check(&known, &what);
            }
            let other = Path::new(DIRECTORIES[1 - known.directory]);
            let is_copy = |path: &&PathBuf| {
                path.starts_with(other.join("topics/orders-0")) || path.starts_with(other.join("moves"))
            };
            assert_eq!(disk.files().iter().find(is_copy), None, "crash at {operation}");
        }
    }
}

#[test]
fn what_a_truncation_changes_during_a_move_is_copied_again() {
    let (disk, mut known) = (SimDisk::new(1), Known::default());
    let mut node = Node::start(&disk, &known).unwrap();
    node.produce(&mut known, 12).unwrap();
    let copy = node.begin_move(&known).unwrap();
    let (log, run) = (node.log(&known), &mut node.0[0]);
    run.pool.run_until(run.store.truncate_to(&log.id(), Offset(2))).unwrap();
    let mut expected = run.read_all(&log, Offset(0), 10_000);
    for offset in 2..9 {
        let other = batch(BatchOptions::default(), 100, 1, 3000, NOW);
        run.append_durably(&log, &other);
        expected.extend(stored(&other, Offset(offset)));
    }
    node.switch(&mut known, copy).unwrap();
    let moved = node.log(&known);
    assert!(node.0[1].read_all(&moved, Offset(0), 10_000) == expected);
}

#[test]
fn only_a_sealed_log_is_handed_over_and_only_to_a_disk_with_room() {
    let (disk, mut known) = (SimDisk::new(1), Known::default());
    let mut node = Node::start(&disk, &known).unwrap();
    node.produce(&mut known, 3).unwrap();
    let (mut copy, log) = (node.begin_move(&known).unwrap(), node.log(&known));
    assert!(matches!(node.0[0].pool.run_until(copy.finish()), Err(MoveError::Cancelled)));
    node.produce(&mut known, 3).unwrap();
    log.set_sealed(true);
    assert!(matches!(
        append(&log, &batch(BatchOptions::default(), 0, 1, 10, NOW)),
        Err(AppendError::Deleted)
    ));
    let source = &mut node.0[0];
    assert!(matches!(
        source.pool.run_until(source.store.truncate_to(&log.id(), Offset(0))),
        Err(storage::ReadError::Deleted)
    ));
    disk.set_free_space(1 << 20);
    assert!(matches!(node.0[0].pool.run_until(copy.finish()), Err(MoveError::NoSpace)));
    let target = &mut node.0[1];
    assert!(target.pool.run_until(target.store.adopt_staged(&partition())).unwrap().is_none());
    log.set_sealed(false);
    node.produce(&mut known, 1).unwrap();
    node.check(&known, "after the failed move");
}

//! A random journal workload, and a model that checks the journal's guarantees after each restart.

pub(crate) use crate::wake::yield_now;
use crate::{
    DiskError, JournalError, LeaderEpoch, Offset, PartitionId, StorageError, TopicIdPartition,
    disk::{Disk, sim::SimDisk},
    journal::{
        AddedEntry, Commit, CommitSeq, Durability, EntryHeader, EntryKind, Journal, JournalConfig,
        JournalEvent, Pipelining, Scan,
    },
};
use futures::{executor::LocalPool, task::LocalSpawnExt};
use protocol::records::CRC_START;
use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    rc::Rc,
};
use uuid::Uuid;

pub(crate) const DIR: &str = "/data/journal/0";

pub(crate) fn dir() -> &'static Path {
    Path::new(DIR)
}

pub(crate) fn config() -> JournalConfig {
    JournalConfig {
        file_bytes: 64 << 10,
        initial_files: 2,
        max_files: 4,
        max_commit_bytes: 16 << 10,
        ..JournalConfig::new(Uuid::from_u128(0xfeed), 0)
    }
}

pub(crate) fn partition(i: u64) -> TopicIdPartition {
    TopicIdPartition::new(Uuid::from_u128(u128::from(i / 2 + 1)), PartitionId((i % 2) as i32))
}

pub(crate) fn batch_header(partition: TopicIdPartition, base_offset: i64) -> EntryHeader {
    EntryHeader {
        kind: EntryKind::Batch,
        partition,
        base_offset: Offset(base_offset),
        last_offset: Offset(base_offset),
        leader_epoch: LeaderEpoch(3),
    }
}

/// An entry in the model.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ModelEntry {
    pub commit: CommitSeq,
    pub header: EntryHeader,
    pub payload: Vec<u8>,
}

/// The expected state of a journal across restarts.
#[derive(Default)]
pub(crate) struct Model {
    /// Everything appended, in order.
    pub appended: Vec<ModelEntry>,
    /// All commits up to this one must survive a crash.
    pub guaranteed: CommitSeq,
    /// All commits up to this one may be absent from the journal.
    pub released: CommitSeq,
    /// Commits whose successor started before they were done.
    pub overlapped: usize,
    pub done: Vec<CommitSeq>,
    pub failed: Option<DiskError>,
    pub last_commit: Option<Commit>,
}

pub(crate) type SharedModel = Rc<RefCell<Model>>;

impl Model {
    fn on_event(&mut self, event: JournalEvent) {
        match event {
            JournalEvent::Started(commit) => self.last_commit = Some(commit),
            JournalEvent::Done(commit) => {
                let newest = self.last_commit.as_ref().unwrap().seq;
                assert!([commit.seq, commit.seq.next()].contains(&newest));
                self.overlapped += usize::from(newest > commit.seq);
                if commit.durability == Durability::Sync {
                    self.guaranteed = commit.seq;
                }
                self.done.push(commit.seq);
            }
            JournalEvent::FileReady => {}
            JournalEvent::Failed(error) => {
                assert!(self.failed.is_none(), "a journal fails once");
                self.failed = Some(error);
            }
        }
    }

    /// Compares a scan with the model, and drops the entries that were legitimately lost from the model.
    pub(crate) fn check(&mut self, scanned: &[ModelEntry], scan: &Scan<SimDisk>) -> Result<(), CheckError> {
        if !scan.damage().is_empty() {
            return Err(CheckError::Violation(format!(
                "a crash was reported as damage: {:?}",
                scan.damage()
            )));
        }
        if scan.released() > self.released {
            return Err(CheckError::Violation(format!(
                "released up to {}, requested {}",
                scan.released(),
                self.released
            )));
        }
        if scan.last() < self.guaranteed {
            return Err(CheckError::Violation(format!(
                "ends at {}, but {} was acknowledged",
                scan.last(),
                self.guaranteed
            )));
        }
        self.appended.retain(|entry| entry.commit <= scan.last());
        let expected: Vec<_> =
            self.appended.iter().filter(|entry| entry.commit > scan.released()).cloned().collect();
        if scanned != expected {
            let mismatch = scanned.iter().zip(&expected).position(|(a, b)| a != b);
            return Err(CheckError::Violation(format!(
                "{} entries, expected {} (released {}, last {}), first difference at {mismatch:?}",
                scanned.len(),
                expected.len(),
                scan.released(),
                scan.last()
            )));
        }
        // Opening the journal syncs all scanned commits.
        self.guaranteed = scan.last();
        Ok(())
    }
}

/// Why a journal failed the comparison with its model.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    #[error("{0}")]
    Violation(String),
    #[error(transparent)]
    Unreadable(#[from] StorageError),
}

pub(crate) async fn read_all<D: Disk>(scan: &mut Scan<D>) -> Result<Vec<ModelEntry>, StorageError> {
    let mut entries = Vec::new();
    let mut previous = CommitSeq::NONE;
    while let Some(commit) = scan.next().await? {
        assert!(commit.seq > previous, "commits in order");
        previous = commit.seq;
        for entry in commit.entries {
            entries.push(ModelEntry {
                commit: commit.seq,
                header: entry.header,
                payload: entry.payload.to_vec(),
            });
        }
    }
    Ok(entries)
}

/// Opens and checks the journal, then runs `work` concurrently with its loops.
pub(crate) fn with_journal<R: 'static, F: Future<Output = R> + 'static>(
    disk: &SimDisk,
    config: JournalConfig,
    model: &SharedModel,
    work: impl FnOnce(Journal<SimDisk>, Vec<ModelEntry>) -> F + 'static,
) -> Result<R, CheckError> {
    let mut pool = LocalPool::new();
    let spawner = pool.spawner();
    let (disk, model) = (disk.clone(), model.clone());
    pool.run_until(async move {
        let (journal, mut scan) = Journal::open(disk, dir(), config).await?;
        let scanned = read_all(&mut scan).await?;
        model.borrow_mut().check(&scanned, &scan)?;
        let observed = model.clone();
        journal.set_observer(move |event| observed.borrow_mut().on_event(event));
        let running = journal.clone();
        spawner
            .spawn_local(async move {
                let _ = running.run().await;
            })
            .expect("the pool is running");
        Ok(work(journal, scanned).await)
    })
}

/// SplitMix64.
pub(crate) struct Random(pub u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.0)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}

/// Appends an entry and records it in the model. Sets the base offset through `patch`, as the broker does,
/// and also the batch CRC.
pub(crate) fn append(
    journal: &Journal<SimDisk>,
    model: &SharedModel,
    header: EntryHeader,
    durability: Durability,
    payload: &[u8],
) -> Result<AddedEntry, JournalError> {
    let (front, back) = payload.split_at(payload.len() / 3);
    let offset = header.base_offset.0.to_be_bytes();
    let stamp = |copy: &mut [u8]| {
        let len = copy.len().min(8);
        copy[..len].copy_from_slice(&offset[..len]);
        if let Some((front, covered)) = copy.split_at_mut_checked(CRC_START) {
            front[CRC_START - 4..].copy_from_slice(&crc32c::crc32c(covered).to_be_bytes());
        }
    };
    let appended = journal.add_entry(&header, durability, &[front, back], stamp)?;
    let mut payload = payload.to_vec();
    stamp(&mut payload);
    model.borrow_mut().appended.push(ModelEntry { commit: appended.commit, header, payload });
    Ok(appended)
}

/// Like [`append`], but releases the durable commits when the ring is full.
pub(crate) async fn append_or_release(
    journal: &Journal<SimDisk>,
    model: &SharedModel,
    header: EntryHeader,
    durability: Durability,
    payload: &[u8],
) -> Result<AddedEntry, JournalError> {
    loop {
        match append(journal, model, header, durability, payload) {
            Err(JournalError::Full) => {
                release(journal, model, journal.durable_end());
                yield_now().await;
            }
            outcome => return outcome,
        }
    }
}

pub(crate) fn release(journal: &Journal<SimDisk>, model: &SharedModel, up_to: CommitSeq) {
    let mut model = model.borrow_mut();
    model.released = model.released.max(up_to);
    journal.release(up_to);
}

#[derive(Clone, Copy)]
pub(crate) struct Workload {
    pub seed: u64,
    pub rounds: u64,
    pub max_payload_bytes: u64,
    /// The number of appends out of ten that use `Durability::Write`.
    pub unsynced_tenths: u64,
    pub shuts_down: bool,
}

/// Appends, waits, releases and syncs at random, until the last round or a failure.
pub(crate) async fn run_workload(
    journal: Journal<SimDisk>,
    model: SharedModel,
    workload: Workload,
) -> Result<(), JournalError> {
    let mut random = Random(workload.seed);
    let mut offset = 1000 * workload.seed as i64 % 1_000_000;
    for _ in 0..workload.rounds {
        let mut last = CommitSeq::NONE;
        for _ in 0..1 + random.below(3) {
            let len = random.below(workload.max_payload_bytes) as usize;
            let payload: Vec<u8> = (0..len).map(|i| (i as u64 ^ random.0) as u8).collect();
            let durability = if random.below(10) < workload.unsynced_tenths {
                Durability::Write
            } else {
                Durability::Sync
            };
            let header = batch_header(partition(random.below(6)), offset);
            offset += 1;
            last = append_or_release(&journal, &model, header, durability, &payload).await?.commit;
        }
        match random.below(8) {
            0..=3 => journal.durable(last).await?,
            4 => {
                let (target, lag) = (journal.durable_end(), random.below(4));
                release(&journal, &model, CommitSeq(target.0.saturating_sub(lag)).max(CommitSeq::NONE));
            }
            5 => {
                let target = journal.durable_end();
                journal.sync_now().await?;
                let mut model = model.borrow_mut();
                model.guaranteed = model.guaranteed.max(target);
            }
            _ => yield_now().await,
        }
    }
    journal.durable(journal.last_appended()).await?;
    if workload.shuts_down {
        journal.shutdown().await?;
        let mut model = model.borrow_mut();
        model.guaranteed = journal.last_appended();
    }
    Ok(())
}

/// Opens the journal and runs a workload, pipelined for half of the seeds. The outer error is a violated
/// guarantee or a failure to open; the inner one is a journal failure.
pub(crate) fn open_and_run(
    disk: &SimDisk,
    model: &SharedModel,
    workload: Workload,
) -> Result<Result<(), JournalError>, CheckError> {
    let shared = model.clone();
    let pipelining = if workload.seed % 4 < 2 { Pipelining::Off } else { Pipelining::Always };
    with_journal(disk, JournalConfig { pipelining, ..config() }, model, move |journal, _| {
        run_workload(journal, shared, workload)
    })
}

/// Checks the journal against the model without opening it for writing.
pub(crate) fn verify(disk: &SimDisk, model: &SharedModel) -> Result<Vec<ModelEntry>, CheckError> {
    LocalPool::new().run_until(async {
        let mut scan = Scan::open(disk.clone(), dir()).await?;
        let scanned = read_all(&mut scan).await?;
        model.borrow_mut().check(&scanned, &scan)?;
        Ok(scanned)
    })
}

pub(crate) fn journal_files(disk: &SimDisk) -> Vec<PathBuf> {
    disk.files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|suffix| suffix == "journal"))
        .collect()
}

//! Reads a journal during recovery: determines the valid commits and their order, and detects damage.
//!
//! [`Scan::open`] reads and verifies one file at a time in bounded memory, and keeps only the locations and
//! summaries of commits. [`Scan::next`] then reads the valid commits again, in order.
//!
//! A commit is *intact* if all its checksums match. Intact commits whose journal id and file sequence match
//! their file are classified as follows:
//!
//! - **Stale** commits were left by a crash and superseded: their sequence is at or above the first commit of
//!   a later generation.
//! - **Released** commits, according to any header, are in synced segments or retained files.
//! - The others must follow the last released commit without a gap. If a later commit's header shows that a
//!   missing commit had been synced, the gap is **damage**: acknowledged data is lost. Any other gap is the
//!   end of the journal: the commits after it were written but not synced when power was lost. (With "sync"
//!   durability, at most two commits are unsynced at a time.)
//!
//! A file is identified by its header rather than its name, or by its commits if the header is unreadable.

use super::{
    config::JournalConfig,
    entry::{CommitSeq, EntryHeader, EntryKind, FileSeq, Location},
    format::{
        self, COMMIT_HEADER_BYTES, CommitHeader, FILE_HEADER_BYTES, FORMAT_VERSION, FileHeader, Identity,
        Parsed,
    },
    maintenance::{FILE_SUFFIX, NEW_SUFFIX},
};
use crate::{
    disk::{BLOCK, Disk, DiskFile, DiskResult, OpenMode},
    error::StorageError,
    types::{Offset, TopicIdPartition},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    rc::Rc,
};
use uuid::Uuid;

/// The minimum size of a read.
const WINDOW_BYTES: usize = 1 << 20;

/// Acknowledged commits that are corrupt or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub commits: RangeInclusive<CommitSeq>,
    /// The file that should contain the commits.
    pub path: PathBuf,
    /// The actual or expected position of the first affected commit.
    pub position: u64,
    /// The partitions known to be affected. [`Scan::next`] returns their later entries separately.
    pub partitions: Vec<TopicIdPartition>,
    /// Whether `partitions` is exhaustive. If not, other affected partitions show a gap in their offsets,
    /// unless they lost their last entry.
    pub lists_all_partitions: bool,
}

/// A commit read from the journal.
#[derive(Clone, Debug)]
pub struct ScannedCommit {
    pub seq: CommitSeq,
    pub file_seq: FileSeq,
    /// The entries, in append order.
    pub entries: Vec<ScannedEntry>,
    /// The intact entries of partitions that have lost an earlier entry. They can be salvaged, but not
    /// replayed.
    pub after_damage: Vec<ScannedEntry>,
    /// The whole commit, which entry locations are relative to. Pins the larger read buffer that it is a
    /// slice of.
    pub bytes: Bytes,
}

/// An entry read from the journal.
#[derive(Clone, Debug)]
pub struct ScannedEntry {
    pub header: EntryHeader,
    /// A slice of a larger read buffer, which it pins.
    pub payload: Bytes,
    /// The location of the payload in the commit.
    pub location: Location,
}

/// A reader of a journal's unreleased commits.
pub struct Scan<D: Disk> {
    readers: Vec<Reader<D>>,
    files: Vec<ScannedFile>,
    pending: VecDeque<CommitInfo>,
    damage: Vec<Damage>,
    /// The partitions with a damaged entry, each with the first commit of the damaged range that contains it.
    damaged_partitions: BTreeMap<TopicIdPartition, CommitSeq>,
    end_offsets: BTreeMap<TopicIdPartition, Offset>,
    /// The journal id and its newest generation.
    journal: Option<(Uuid, u64)>,
    released: CommitSeq,
    last: CommitSeq,
    max_file_seq: FileSeq,
    dropped_commits: usize,
}

/// A file that holds, or held, commits of this journal.
pub(super) struct ScannedFile {
    pub seq: FileSeq,
    pub path: PathBuf,
    pub bytes: u64,
    /// The end of its last commit.
    pub end: u64,
    /// The last commit that is valid or partly replayed, or `CommitSeq::NONE`.
    pub last: CommitSeq,
    pub is_damaged: bool,
}

/// The location and a summary of a commit, which may be corrupt.
#[derive(Clone)]
struct CommitInfo {
    file: usize,
    pos: u64,
    header: CommitHeader,
    is_intact: bool,
    /// Whether all entry headers are readable, in which case `damaged_partitions` is exhaustive.
    has_all_headers: bool,
    damaged_partitions: BTreeSet<TopicIdPartition>,
    /// The large batches that the commit references, each identified by its end offset.
    referenced_batches: Vec<(TopicIdPartition, Offset)>,
    /// The partitions that the commit deletes.
    deleted: Vec<TopicIdPartition>,
    /// The partitions for which the commit has a batch, a batch reference or a log start offset at offset 0.
    starts_at_zero: Vec<TopicIdPartition>,
}

/// Removes files whose creation was interrupted by a crash.
pub(super) async fn remove_unfinished<D: Disk>(disk: &D, dir: &Path) -> DiskResult<()> {
    for entry in disk.list(dir).await? {
        if entry.name.ends_with(NEW_SUFFIX) {
            disk.remove(&dir.join(entry.name)).await?;
        }
    }
    Ok(())
}

impl<D: Disk> Scan<D> {
    /// Scans the journal in `dir` without modifying it. Also used for the journals of shards that no longer
    /// exist.
    pub async fn open(disk: D, dir: &Path) -> Result<Self, StorageError> {
        let mut scan = Self {
            readers: Vec::new(),
            files: Vec::new(),
            pending: VecDeque::new(),
            damage: Vec::new(),
            damaged_partitions: BTreeMap::new(),
            end_offsets: BTreeMap::new(),
            journal: None,
            released: CommitSeq::NONE,
            last: CommitSeq::NONE,
            max_file_seq: FileSeq(0),
            dropped_commits: 0,
        };
        let mut headers = Vec::new();
        let mut commit_infos = Vec::new();
        for entry in disk.list(dir).await? {
            let Some(number) = entry.name.strip_suffix(FILE_SUFFIX).filter(|_| !entry.is_dir) else {
                continue;
            };
            let seq_from_name = FileSeq(number.parse().unwrap_or(0));
            scan.max_file_seq = scan.max_file_seq.max(seq_from_name);
            scan.scan_file(&disk, dir.join(&entry.name), seq_from_name, &mut headers, &mut commit_infos)
                .await?;
        }
        scan.classify_commits(&headers, commit_infos);
        scan.sort_files();
        Ok(scan)
    }

    /// Returns the next commit, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<ScannedCommit>, StorageError> {
        let Some(info) = self.pending.pop_front() else { return Ok(None) };
        let reader = &mut self.readers[info.file];
        let commit = reader.get(info.pos, info.header.commit_bytes() as usize).await?;
        let (entries, checksum) = format::parse_entries(&commit, &info.header);
        if info.is_intact && !format::is_commit_intact(&info.header, &entries, checksum) {
            return Err(StorageError::Corrupt {
                path: reader.path.clone(),
                position: info.pos,
                reason: format!("commit {} returned different data on a second read", info.header.seq),
                partitions: Vec::new(),
            });
        }
        let seq = info.header.seq;
        let (after_damage, entries) = entries
            .iter()
            .filter(|entry| entry.is_intact)
            .filter_map(|entry| {
                let location =
                    Location { start: entry.payload_start as u32, len: entry.payload_bytes as u32 };
                Some(ScannedEntry {
                    header: entry.header?,
                    payload: commit.slice(location.range()),
                    location,
                })
            })
            .partition(|entry| self.is_damaged(&entry.header.partition, seq));
        let next_file = self.pending.front().map(|next| next.file);
        if next_file != Some(info.file) {
            self.readers[info.file].release_buffer();
        }
        Ok(Some(ScannedCommit { seq, file_seq: info.header.file_seq, entries, after_damage, bytes: commit }))
    }

    /// The large batches that the remaining commits reference, in order, each identified by its end offset.
    pub fn referenced_batches(&self) -> impl Iterator<Item = (CommitSeq, TopicIdPartition, Offset)> {
        self.pending
            .iter()
            .flat_map(|info| info.referenced_batches.iter().map(|(id, end)| (info.header.seq, *id, *end)))
    }

    /// The undamaged partitions whose offset 0 is among the remaining entries.
    pub fn partitions_starting_at_zero(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.pending
            .iter()
            .flat_map(|info| &info.starts_at_zero)
            .copied()
            .filter(|id| !self.damaged_partitions.contains_key(id))
    }

    /// For each partition, an upper bound of the offset that a replay can reach. It also covers released
    /// commits.
    pub fn end_offsets(&self) -> &BTreeMap<TopicIdPartition, Offset> {
        &self.end_offsets
    }

    /// The partition deletions among the remaining entries, in order.
    pub fn deletions(&self) -> impl Iterator<Item = (CommitSeq, TopicIdPartition)> {
        let deletions =
            self.pending.iter().flat_map(|info| info.deleted.iter().map(|id| (info.header.seq, *id)));
        deletions.filter(|(seq, id)| !self.is_damaged(id, *seq))
    }

    /// The undamaged partitions that have batches among the remaining entries. Rereads all remaining commits.
    pub async fn partitions_with_batches(&mut self) -> Result<BTreeSet<TopicIdPartition>, StorageError> {
        let mut found = BTreeSet::new();
        for info in &self.pending {
            let commit = self.readers[info.file].get(info.pos, info.header.commit_bytes() as usize).await?;
            let (entries, _) = format::parse_entries(&commit, &info.header);
            let headers = entries.iter().filter(|entry| entry.is_intact).filter_map(|entry| entry.header);
            let batches = headers.filter(|entry| entry.kind.is_batch());
            found.extend(
                batches.map(|entry| entry.partition).filter(|id| !self.damaged_partitions.contains_key(id)),
            );
        }
        self.readers.iter_mut().for_each(Reader::release_buffer);
        Ok(found)
    }

    /// Whether the partition has a damaged entry in a range of damaged commits that starts at or before
    /// `seq`.
    fn is_damaged(&self, partition: &TopicIdPartition, seq: CommitSeq) -> bool {
        self.damaged_partitions.get(partition).is_some_and(|from| *from <= seq)
    }

    /// Acknowledged commits that are corrupt or missing. Always empty on a healthy disk, even after a crash.
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// All commits up to this one are in synced segments or retained files, and are skipped.
    pub fn released(&self) -> CommitSeq {
        self.released
    }

    /// The last valid commit.
    pub fn last(&self) -> CommitSeq {
        self.last
    }

    /// The number of unsynced commits that were discarded because a predecessor was lost in a crash.
    pub fn dropped_commits(&self) -> usize {
        self.dropped_commits
    }

    /// `None` if no valid header was found, as in a new journal.
    pub fn journal_id(&self) -> Option<Uuid> {
        self.journal.map(|(journal_id, _)| journal_id)
    }

    /// The files, oldest first.
    pub(super) fn files(&self) -> impl Iterator<Item = &ScannedFile> {
        self.files.iter()
    }

    pub(super) fn max_file_seq(&self) -> FileSeq {
        self.max_file_seq
    }

    /// The identity of the next generation.
    pub(super) fn next_identity(&self, config: &JournalConfig) -> Identity {
        let (journal_id, generation) = self.journal.unwrap_or((config.new_journal_id, 0));
        Identity {
            journal_id,
            shard: config.shard,
            generation: generation + 1,
            generation_first_commit: self.last.next(),
        }
    }

    /// Reads a whole file and collects its header and commits.
    async fn scan_file(
        &mut self,
        disk: &D,
        path: PathBuf,
        seq_from_name: FileSeq,
        headers: &mut Vec<(Identity, CommitSeq)>,
        commit_infos: &mut Vec<CommitInfo>,
    ) -> Result<(), StorageError> {
        let file = Rc::new(disk.open(&path, OpenMode::READ).await?);
        let bytes = file.len().await?;
        let mut reader = Reader { file, path: path.clone(), start: 0, window: Bytes::new() };
        let unsupported_format = |found| StorageError::UnsupportedFormat {
            path: path.clone(),
            found,
            supported: FORMAT_VERSION.into(),
        };
        let file_header = match FileHeader::parse(&reader.get(0, FILE_HEADER_BYTES).await?) {
            Parsed::Valid(header) => Some(header),
            Parsed::UnsupportedVersion(found) => return Err(unsupported_format(found)),
            Parsed::Invalid => None,
        };
        let index = self.files.len();
        let mut found = Vec::new();
        let mut pos = FILE_HEADER_BYTES as u64;
        while pos + BLOCK as u64 <= bytes {
            let parsed = match CommitHeader::parse(&reader.get(pos, COMMIT_HEADER_BYTES).await?) {
                Parsed::Valid(header) => Some(header),
                Parsed::UnsupportedVersion(found) => return Err(unsupported_format(found)),
                Parsed::Invalid => None,
            };
            let belongs_to_file = |header: &CommitHeader| {
                pos + header.commit_bytes() <= bytes
                    && file_header.is_none_or(|file| {
                        file.file_seq == header.file_seq
                            && file.identity.journal_id == header.identity.journal_id
                    })
            };
            let Some(header) = parsed.filter(belongs_to_file) else {
                pos += BLOCK as u64;
                continue;
            };
            let commit = reader.get(pos, header.commit_bytes() as usize).await?;
            let info = inspect_commit(index, pos, header, &commit, &mut self.end_offsets);
            // Another commit may start inside a corrupt one.
            pos += if info.is_intact { header.commit_bytes() } else { BLOCK as u64 };
            found.push(info);
        }
        // Without a file header, use the highest file sequence among the commits.
        let seq = file_header
            .map(|header| header.file_seq)
            .or_else(|| found.iter().map(|info| info.header.file_seq).max());
        found.retain(|info| Some(info.header.file_seq) == seq);
        let found_end = found.iter().map(|info| info.pos + info.header.commit_bytes()).max();

        for identity in file_header
            .map(|header| header.identity)
            .into_iter()
            .chain(found.iter().map(|info| info.header.identity))
        {
            self.check_identity(&identity, &path)?;
        }
        headers.extend(file_header.map(|header| (header.identity, header.released)));
        let seq = seq.unwrap_or(seq_from_name);
        self.max_file_seq = self.max_file_seq.max(seq);
        self.files.push(ScannedFile {
            seq,
            path: path.clone(),
            bytes,
            end: found_end.unwrap_or(FILE_HEADER_BYTES as u64).min(bytes),
            last: CommitSeq::NONE,
            is_damaged: false,
        });
        reader.release_buffer();
        self.readers.push(reader);
        commit_infos.extend(found);
        Ok(())
    }

    /// Records the journal id and its newest generation. Fails if the file belongs to another journal.
    fn check_identity(&mut self, identity: &Identity, path: &Path) -> Result<(), StorageError> {
        let (journal_id, generation) = self.journal.unwrap_or((identity.journal_id, 0));
        if journal_id != identity.journal_id {
            return Err(StorageError::Corrupt {
                path: path.to_owned(),
                position: 0,
                reason: format!("file belongs to journal {}, expected {journal_id}", identity.journal_id),
                partitions: Vec::new(),
            });
        }
        self.journal = Some((journal_id, generation.max(identity.generation)));
        Ok(())
    }

    /// Determines the valid commits, as described in the module documentation.
    fn classify_commits(&mut self, file_headers: &[(Identity, CommitSeq)], commit_infos: Vec<CommitInfo>) {
        let intact_headers = || commit_infos.iter().filter(|info| info.is_intact).map(|info| &info.header);
        let mut generations = BTreeMap::new();
        for identity in file_headers
            .iter()
            .map(|(identity, _)| *identity)
            .chain(intact_headers().map(|header| header.identity))
        {
            generations.insert(identity.generation, identity.generation_first_commit);
        }
        let is_stale = |header: &CommitHeader| {
            generations.range(header.identity.generation + 1..).any(|(_, first)| *first <= header.seq)
        };
        let released = file_headers.iter().map(|(_, released)| *released);
        self.released =
            released.chain(intact_headers().map(|header| header.released)).max().unwrap_or(CommitSeq::NONE);

        let (mut live, mut corrupt): (Vec<_>, Vec<_>) =
            commit_infos.into_iter().filter(|info| !is_stale(&info.header)).partition(|info| info.is_intact);
        let commits_by_file: Vec<_> = live.iter().map(|info| (info.file, info.header.seq)).collect();
        live.retain(|info| info.header.seq > self.released);
        live.sort_by_key(|info| (info.header.seq, info.header.identity.generation));
        corrupt.sort_by_key(|info| info.header.seq);

        let mut max_synced_from = vec![CommitSeq::NONE; live.len() + 1];
        for (i, info) in live.iter().enumerate().rev() {
            max_synced_from[i] = max_synced_from[i + 1].max(info.header.synced);
        }
        self.last = self.released;
        let total = live.len();
        for (i, info) in live.into_iter().enumerate() {
            let expected = self.last.next();
            if info.header.seq > expected {
                if max_synced_from[i] < expected {
                    self.dropped_commits = total - i;
                    break;
                }
                let missing = expected..=CommitSeq(info.header.seq.0 - 1);
                self.record_damage(missing, &info, &corrupt);
            }
            self.last = info.header.seq;
            self.pending.push_back(info);
        }
        // A corrupt commit keeps its file in the ring too, because its intact entries are replayed.
        let replayed = self.pending.iter().map(|info| (info.file, info.header.seq));
        for (file, seq) in commits_by_file.into_iter().filter(|(_, seq)| *seq <= self.last).chain(replayed) {
            let last = &mut self.files[file].last;
            *last = (*last).max(seq);
        }
    }

    /// Records that the synced commits `missing`, which precede `next`, are corrupt or absent.
    fn record_damage(
        &mut self,
        missing: RangeInclusive<CommitSeq>,
        next: &CommitInfo,
        corrupt: &[CommitInfo],
    ) {
        let previous = self.pending.back().map(|info| (info.file, info.pos + info.header.commit_bytes()));
        let partial_commits: Vec<_> =
            corrupt.iter().filter(|info| missing.contains(&info.header.seq)).cloned().collect();
        let (file, position) = match (partial_commits.first(), previous) {
            (Some(info), _) => (info.file, info.pos),
            (None, Some(end_of_previous)) => end_of_previous,
            (None, None) => (next.file, FILE_HEADER_BYTES as u64),
        };
        for file in partial_commits.iter().map(|info| info.file).chain([file, next.file]) {
            self.files[file].is_damaged = true;
        }
        let with_all_headers: BTreeSet<_> =
            partial_commits.iter().filter(|info| info.has_all_headers).map(|info| info.header.seq).collect();
        let partitions: BTreeSet<_> =
            partial_commits.iter().flat_map(|info| info.damaged_partitions.iter().copied()).collect();
        for partition in &partitions {
            self.damaged_partitions.entry(*partition).or_insert(*missing.start());
        }
        self.damage.push(Damage {
            path: self.files[file].path.clone(),
            position,
            partitions: partitions.into_iter().collect(),
            lists_all_partitions: with_all_headers.len() as u64 == missing.end().0 - missing.start().0 + 1,
            commits: missing,
        });
        // The intact entries of these commits remain valid for the unaffected partitions.
        self.pending.extend(partial_commits);
    }

    /// Sorts the files and their readers by file sequence.
    fn sort_files(&mut self) {
        let mut order: Vec<usize> = (0..self.files.len()).collect();
        order.sort_by_key(|i| self.files[*i].seq);
        let new_index: BTreeMap<usize, usize> =
            order.iter().enumerate().map(|(new, old)| (*old, new)).collect();
        for info in &mut self.pending {
            info.file = new_index[&info.file];
        }
        let mut pairs: Vec<_> = std::mem::take(&mut self.files)
            .into_iter()
            .zip(std::mem::take(&mut self.readers))
            .enumerate()
            .map(|(old, pair)| (new_index[&old], pair))
            .collect();
        pairs.sort_by_key(|(new, _)| *new);
        (self.files, self.readers) = pairs.into_iter().map(|(_, pair)| pair).unzip();
    }
}

/// Verifies and summarizes a commit whose header is valid.
fn inspect_commit(
    file: usize,
    pos: u64,
    header: CommitHeader,
    commit: &[u8],
    end_offsets: &mut BTreeMap<TopicIdPartition, Offset>,
) -> CommitInfo {
    let (entries, checksum) = format::parse_entries(commit, &header);
    let is_intact = format::is_commit_intact(&header, &entries, checksum);
    let parsed_bytes: usize =
        entries.iter().map(|entry| format::ENTRY_HEADER_BYTES + entry.payload_bytes).sum();
    let has_all_headers =
        parsed_bytes == header.entries_bytes as usize && entries.len() == header.entry_count as usize;
    let is_damaged = |entry: &&format::EntryView| !entry.is_intact || entry.header.is_none();
    let damaged_partitions = entries.iter().filter(is_damaged).map(|entry| entry.partition).collect();
    let headers = entries.iter().filter(|entry| entry.is_intact).filter_map(|entry| entry.header);
    for entry in headers.clone() {
        let end = end_offsets.entry(entry.partition).or_insert(Offset::ZERO);
        *end = (*end).max(entry.last_offset.next());
    }
    let deletions = headers.clone().filter(|entry| entry.kind == EntryKind::PartitionDeleted);
    let deleted = deletions.map(|entry| entry.partition).collect();
    let entries_at_zero = headers.clone().filter(|entry| {
        (entry.kind.is_batch() || entry.kind == EntryKind::LogStartOffset)
            && entry.base_offset == Offset::ZERO
    });
    let starts_at_zero = entries_at_zero.map(|entry| entry.partition).collect();
    let referenced_batches = headers
        .filter(|entry| entry.kind == EntryKind::BatchInSegment)
        .map(|entry| (entry.partition, entry.last_offset.next()))
        .collect();
    CommitInfo {
        file,
        pos,
        header,
        is_intact,
        has_all_headers,
        damaged_partitions,
        referenced_batches,
        deleted,
        starts_at_zero,
    }
}

/// A buffered file reader.
struct Reader<D: Disk> {
    file: Rc<D::File>,
    path: PathBuf,
    start: u64,
    window: Bytes,
}

impl<D: Disk> Reader<D> {
    /// Reads `len` bytes at `pos`, or fewer at the end of the file.
    async fn get(&mut self, pos: u64, len: usize) -> DiskResult<Bytes> {
        let end = self.start + self.window.len() as u64;
        if pos < self.start || pos + len as u64 > end {
            self.window = self.file.read_at(pos, len.max(WINDOW_BYTES)).await?;
            self.start = pos;
        }
        let from = (pos - self.start) as usize;
        let to = (from + len).min(self.window.len());
        Ok(self.window.slice(from..to))
    }

    /// Frees the read buffer. Later reads are still possible.
    fn release_buffer(&mut self) {
        self.window = Bytes::new();
    }
}

//! One shard's retained files: loading, adding and deleting them, and the tombstones of their spans.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use futures::lock::Mutex;
use futures::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use super::blocks::BlockCache;
use super::format::{
    self, Extent, ExtentList, FileKind, Index, NewSpan, TOMBSTONE_FILES, Tombstone, UNVERIFIED_FILE,
};
use super::markers::{Marker, is_foreign, parse_markers};
use super::table::{FileNumber, SegmentPosition, Span, SpanTable};
use crate::clock::MonotonicMs;
use crate::disk::{DELETED_FILE_SUFFIX, Disk, DiskFile, DiskResult, OpenMode};
use crate::error::StorageError;
use crate::journal::{FILE_HEADER_BYTES, FullFile, journal_id_of};
use crate::partition::directory::{ignore_not_found, write_file};
use crate::record_log::{self, RecordLog};
use crate::store::disk_gates::DiskGates;
use crate::types::TopicIdPartition;
use crate::wake::Notify;

const LOGGER: &str = "storage::retained::directory";

/// The number of indexes that are read concurrently at startup.
const CONCURRENT_INDEX_READS: usize = 16;
/// The size of the first read of an index, which covers about 370 spans.
const INDEX_PREFIX_BYTES: usize = 16 << 10;
/// The maximum number of data and index files that stay open.
const OPEN_FILES_MAX: usize = 16;
/// The log of tombstones is rewritten when it has this many obsolete records.
const OBSOLETE_TOMBSTONES_MAX: u64 = 1024;

type OpenFile<D> = ((FileNumber, FileKind), Rc<<D as Disk>::File>);
type CachedExtents = ((FileNumber, ExtentList), Rc<[Extent]>);

pub(crate) struct RetainedFiles<D: Disk> {
    pub(super) disk: D,
    shard_dir: PathBuf,
    /// The directory of the data files and the tombstones.
    directory: PathBuf,
    pub gates: Rc<DiskGates>,
    pub(super) now_ms: Cell<MonotonicMs>,
    table: RefCell<SpanTable>,
    /// The highest number that a file, an index or a tombstone has used.
    last_file: Cell<FileNumber>,
    /// The last `unsynced` entries are not durable yet. Deleting a file drops the tombstones that cover no
    /// remaining file.
    tombstones: RefCell<Vec<Tombstone>>,
    unsynced: Cell<usize>,
    /// The two open copies of the tombstone log, and the record count. `None` before the first write, and
    /// after a failed one.
    log: Mutex<Option<([RecordLog<D>; 2], u64)>>,
    /// Files whose spans are unknown. They count as unused, so recovery must [preserve](Self::link_into)
    /// them.
    damaged: RefCell<Vec<FileNumber>>,
    /// Files that are missing together with their indexes, and were not marked as lost when loading.
    vanished: RefCell<Vec<FileNumber>>,
    /// The markers that loading has found, until [`clean_up`](Self::clean_up).
    found_markers: RefCell<BTreeSet<Marker>>,
    /// The journals of the files that were loaded or added.
    origins: RefCell<BTreeSet<Uuid>>,
    /// Whether [`UNVERIFIED_FILE`] exists.
    is_unverified: Cell<bool>,
    /// The spans that could not be copied because of damaged data, before their logs were open.
    pub failed_copies: RefCell<Vec<(TopicIdPartition, SegmentPosition)>>,
    /// Least recently used first.
    open_files: RefCell<Vec<OpenFile<D>>>,
    pub(super) blocks: RefCell<BlockCache>,
    /// The extents of the span that was read last. A long span takes many reads, and each needs the whole
    /// list to verify it.
    pub(super) last_extents: RefCell<Option<CachedExtents>>,
    /// Wakes the tasks that drain and delete files.
    pub changed: Notify,
}

impl<D: Disk> RetainedFiles<D> {
    /// Loads the spans of the shard in `shard_dir` without modifying anything on disk. `journal_id` is that
    /// of the shard's journal, if known.
    pub(crate) async fn load(
        disk: D,
        shard_dir: &Path,
        journal_id: Option<Uuid>,
        gates: Rc<DiskGates>,
        cache_bytes: usize,
        now_ms: MonotonicMs,
    ) -> Result<Rc<Self>, StorageError> {
        let retained = RetainedFiles {
            disk,
            shard_dir: shard_dir.to_owned(),
            directory: FileKind::Data.directory(shard_dir),
            gates,
            now_ms: Cell::new(now_ms),
            table: RefCell::default(),
            last_file: Cell::default(),
            tombstones: RefCell::default(),
            unsynced: Cell::default(),
            log: Mutex::default(),
            damaged: RefCell::default(),
            vanished: RefCell::default(),
            found_markers: RefCell::default(),
            origins: RefCell::default(),
            is_unverified: Cell::default(),
            failed_copies: RefCell::default(),
            open_files: RefCell::default(),
            blocks: RefCell::new(BlockCache::new(cache_bytes)),
            last_extents: RefCell::default(),
            changed: Notify::default(),
        };
        retained.load_table(journal_id).await?;
        Ok(Rc::new(retained))
    }

    async fn load_table(&self, journal_id: Option<Uuid>) -> Result<(), StorageError> {
        let names = self.names(FileKind::Data).await?;
        let files: Vec<_> = names.iter().filter_map(|name| FileKind::Data.parse(name)).collect();
        let found = if names.is_empty() { None } else { self.read_tombstones().await? };
        let (has_tombstones, tombstones) = (found.is_some(), found.unwrap_or_default());
        let numbers = tombstones.iter().map(|tombstone| *tombstone.files.end()).chain(files.last().copied());
        let index_names = self.names(FileKind::Index).await?;
        self.is_unverified.set(index_names.iter().any(|name| name == UNVERIFIED_FILE));
        let markers = parse_markers(self.list(&self.shard_dir).await?.iter().map(String::as_str));
        let mut marked: Vec<_> = markers.iter().filter_map(|marker| marker.file()).collect();
        // An index without its data file may be marked as lost later in this start, so its number is taken.
        let indexed: Vec<_> = index_names.iter().filter_map(|name| FileKind::Index.parse(name)).collect();
        self.last_file.set(numbers.chain(indexed.iter().chain(&marked).copied()).max().unwrap_or(0));
        marked.retain(|file| {
            !markers.contains(&Marker::Lost(*file))
                && [&files, &indexed].iter().all(|known| known.binary_search(file).is_err())
        });
        if !marked.is_empty() {
            tracing::error!(
                target: LOGGER,
                path = %self.directory.display(),
                files = ?marked,
                "retained journal files and their indexes are lost; see docs/retained-files.md"
            );
        }
        self.vanished.replace(marked);
        let mut indexes = stream::iter(files)
            .map(async |file| self.load_spans(file, &markers, journal_id).await.map(|spans| (file, spans)))
            .buffered(CONCURRENT_INDEX_READS);
        while let Some((file, spans)) = indexes.try_next().await? {
            let has_reappeared = markers.contains(&Marker::Lost(file));
            let spans = spans.filter(|_| has_tombstones && !has_reappeared).unwrap_or_else(|| {
                tracing::error!(
                    target: LOGGER,
                    path = %self.path(file, FileKind::Data).display(),
                    "a retained journal file {}; segments that need it are damaged; see docs/retained-files.md",
                    match (has_reappeared, has_tombstones) {
                        (true, _) => "was missing or unusable at an earlier start",
                        (false, true) => "has lost its index, or belongs to another index, node or shard, or to an earlier number of cores",
                        (false, false) => "has lost its tombstones",
                    }
                );
                self.damaged.borrow_mut().push(file);
                Vec::new()
            });
            self.table.borrow_mut().add(file, spans, self.now_ms.get());
        }
        for tombstone in &tombstones {
            self.table.borrow_mut().apply_tombstone(tombstone, self.now_ms.get());
        }
        self.tombstones.replace(tombstones);
        drop(indexes);
        self.found_markers.replace(markers);
        Ok(())
    }

    /// The indexes without a usable data file, which was either lost or never added.
    pub(crate) async fn orphaned_indexes(&self) -> DiskResult<Vec<FileNumber>> {
        let (names, indexes) = (self.names(FileKind::Data).await?, self.names(FileKind::Index).await?);
        let has_data = |file| {
            ["", DELETED_FILE_SUFFIX]
                .iter()
                .any(|suffix| names.binary_search(&(FileKind::Data.name(file) + suffix)).is_ok())
        };
        let files = indexes.iter().filter_map(|name| FileKind::Index.parse(name));
        Ok(files.filter(|file| !has_data(*file) || self.damaged.borrow().contains(file)).collect())
    }

    /// For each segment that may have lost a span, the start of the first such span.
    pub(crate) async fn suspect_spans(&self) -> DiskResult<Vec<(TopicIdPartition, SegmentPosition)>> {
        let mut suspects = self.failed_copies.borrow().clone();
        for file in self.orphaned_indexes().await? {
            let spans = self.read_index(file).await?.into_iter().flat_map(|index| index.spans);
            suspects.extend(spans.map(|(id, span)| (id, span.start)));
        }
        suspects.sort_unstable();
        suspects.dedup_by_key(|(id, start)| (*id, start.segment));
        Ok(suspects)
    }

    /// Removes the orphaned indexes. Call this once a checkpoint records the damage found in the [suspect
    /// spans](Self::suspect_spans).
    pub(crate) async fn remove_orphaned_indexes(&self) -> DiskResult<()> {
        for file in self.orphaned_indexes().await? {
            self.remove_index(file).await?;
        }
        Ok(())
    }

    /// Durably marks a file as lost, so that it is ignored if it reappears. A repair moves batches within
    /// their segments, so the file's spans would then cover other batches.
    pub(crate) async fn mark_lost(&self, file: FileNumber) -> Result<(), StorageError> {
        Ok(Marker::Lost(file).create(&self.disk, &self.shard_dir).await?)
    }

    /// Whether loading has found that the spans of some file are unknown.
    pub(crate) fn has_unknown_spans(&self) -> bool {
        !self.damaged.borrow().is_empty() || !self.vanished.borrow().is_empty()
    }

    /// Whether segments may have holes that no index describes.
    pub(crate) fn is_unverified(&self) -> bool {
        self.is_unverified.get()
    }

    pub(crate) async fn mark_unverified(&self) -> Result<(), StorageError> {
        if !self.is_unverified.replace(true) {
            let directory = FileKind::Index.directory(&self.shard_dir);
            self.disk.create_dir_all(&directory).await?;
            write_file(&self.disk, &directory.join(UNVERIFIED_FILE), &[]).await?;
        }
        Ok(())
    }

    pub(crate) async fn mark_verified(&self) -> DiskResult<()> {
        self.is_unverified.set(false);
        ignore_not_found(
            self.disk.remove(&FileKind::Index.directory(&self.shard_dir).join(UNVERIFIED_FILE)).await,
        )
    }

    async fn remove_index(&self, file: FileNumber) -> DiskResult<()> {
        // First, because a marker without an index indicates a loss.
        Marker::Live(file).remove(&self.disk, &self.shard_dir).await?;
        ignore_not_found(self.disk.remove(&self.path(file, FileKind::Index)).await)?;
        ignore_not_found(self.disk.sync_dir(&FileKind::Index.directory(&self.shard_dir)).await)
    }

    async fn names(&self, kind: FileKind) -> DiskResult<Vec<String>> {
        self.list(&kind.directory(&self.shard_dir)).await
    }

    async fn list(&self, directory: &Path) -> DiskResult<Vec<String>> {
        match self.disk.list(directory).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            entries => Ok(entries?.into_iter().map(|entry| entry.name).collect()),
        }
    }

    /// Returns the union of both copies of the tombstone log, or `None` if neither is readable.
    async fn read_tombstones(&self) -> Result<Option<Vec<Tombstone>>, StorageError> {
        let mut found: Option<BTreeSet<Bytes>> = None;
        for name in TOMBSTONE_FILES {
            match record_log::read(&self.disk, &self.directory.join(name)).await {
                Err(StorageError::Corrupt { .. }) => {}
                Err(StorageError::Disk(error)) if error.is_not_found() || error.is_unreadable() => {}
                records => found.get_or_insert_default().extend(records?),
            }
        }
        Ok(found.map(|records| records.iter().filter_map(|record| Tombstone::parse(record)).collect()))
    }

    /// The unusable files: their index or tombstones are lost, they do not belong here, or they were
    /// marked as lost at an earlier start.
    pub(crate) fn damaged_files(&self) -> Vec<FileNumber> {
        self.damaged.borrow().clone()
    }

    /// The spans of a data file. `None` if its index is unusable, describes another file, or is another node's.
    async fn load_spans(
        &self,
        file: FileNumber,
        markers: &BTreeSet<Marker>,
        journal_id: Option<Uuid>,
    ) -> DiskResult<Option<Vec<(TopicIdPartition, Span)>>> {
        let Some(index) = self.read_index(file).await? else { return Ok(None) };
        let header = self.read_data_header(&self.path(file, FileKind::Data)).await?;
        if index.is_for_another_file(&header) || is_foreign(markers, journal_id, &header) {
            return Ok(None);
        }
        self.origins.borrow_mut().extend(journal_id_of(&header));
        Ok(Some(index.spans))
    }

    /// The first block of a journal file; empty if it cannot be read.
    async fn read_data_header(&self, path: &Path) -> DiskResult<Bytes> {
        match async { self.disk.open(path, OpenMode::READ).await?.read_at(0, FILE_HEADER_BYTES).await }.await
        {
            Err(error) if error.is_not_found() || error.is_unreadable() => Ok(Bytes::new()),
            header => header,
        }
    }

    async fn read_index(&self, file: FileNumber) -> DiskResult<Option<Index>> {
        let read = async {
            let index = self.disk.open(&self.path(file, FileKind::Index), OpenMode::READ).await?;
            let prefix = index.read_at(0, INDEX_PREFIX_BYTES).await?;
            match format::spans_end(&prefix).filter(|end| *end > prefix.len()) {
                Some(end) => index.read_at(0, end.min(index.len().await? as usize)).await,
                None => Ok(prefix),
            }
        };
        match read.await {
            Err(error) if error.is_not_found() || error.is_unreadable() => Ok(None),
            index => Ok(format::parse_index(&self.owner_name(), file, &index?)),
        }
    }

    /// Updates the markers, and removes the remains of files whose creation or deletion a crash
    /// interrupted. The directory entries that were loaded are durable afterward.
    pub(crate) async fn clean_up(&self) -> Result<(), StorageError> {
        // This must precede any new tombstone. It also keeps a restored index from reviving spans that have
        // ended since.
        for file in self.damaged_files().into_iter().chain(self.vanished.take()) {
            self.mark_lost(file).await?;
        }
        for kind in [FileKind::Data, FileKind::Index] {
            let (directory, names) = (kind.directory(&self.shard_dir), self.names(kind).await?);
            if !names.is_empty() {
                self.disk.sync_dir(&directory).await?;
            }
            for name in &names {
                if let Some(former) = name.strip_suffix(DELETED_FILE_SUFFIX) {
                    // A later file may have the same number.
                    let deleted = FileKind::Data.parse(former);
                    if let Some(file) = deleted.filter(|file| !self.table().files().contains_key(file)) {
                        self.remove_index(file).await?;
                    }
                    self.disk.remove_in_background(&directory.join(name)).await?;
                } else if name.ends_with(".tmp") {
                    self.disk.remove(&directory.join(name)).await?;
                }
            }
        }
        let (found, damaged) = (self.found_markers.take(), self.damaged_files());
        if self.table().files().is_empty() {
            return Ok(());
        }
        let mut wanted: Vec<_> = self.origins.borrow().iter().copied().map(Marker::Origin).collect();
        let usable = |file: &FileNumber| damaged.binary_search(file).is_err();
        wanted.extend(self.table().files().keys().copied().filter(usable).map(Marker::Live));
        for marker in wanted.into_iter().filter(|marker| !found.contains(marker)) {
            self.mark(marker).await?;
        }
        match self.write_tombstones().await {
            Err(error) if error.is_out_of_space() => Ok(()),
            written => written,
        }
    }

    pub(super) fn path(&self, file: FileNumber, kind: FileKind) -> PathBuf {
        kind.path(&self.shard_dir, file)
    }

    pub(crate) fn table(&self) -> Ref<'_, SpanTable> {
        self.table.borrow()
    }

    /// Advances the clock and expires cached blocks. Call it about once per second.
    pub(crate) fn tick(&self, now_ms: MonotonicMs) {
        self.now_ms.set(now_ms);
        self.blocks.borrow_mut().expire(now_ms);
        self.changed.notify_all();
    }

    /// Drops the cached blocks and closes the cached files.
    pub(crate) fn release_caches(&self) {
        self.blocks.borrow_mut().clear();
        self.open_files.borrow_mut().clear();
    }

    /// Whether consumers or replicas have read spans recently.
    pub(crate) fn has_readers(&self) -> bool {
        self.blocks.borrow().has_readers()
    }

    /// Writes the index of a new file and links the journal file. [`commit`](Self::commit) must follow; after
    /// an error nothing has changed.
    pub(crate) async fn prepare(
        &self,
        journal_file: &FullFile,
        spans: &[NewSpan],
    ) -> Result<PreparedFile, StorageError> {
        let header = self.read_data_header(&journal_file.path).await?;
        if let Some(origin) = journal_id_of(&header).filter(|id| !self.origins.borrow().contains(id)) {
            Marker::Origin(origin).create(&self.disk, &self.shard_dir).await?;
            self.origins.borrow_mut().insert(origin);
        }
        // The journal's sequence keeps numbers unique after all files have been drained.
        self.last_file.update(|last| journal_file.seq.0.max(last + 1));
        let (file, index) = (self.last_file.get(), format::encode_index(&self.owner_name(), &header, spans));
        self.disk.create_dir_all(&self.directory).await?;
        self.disk.create_dir_all(&FileKind::Index.directory(&self.shard_dir)).await?;
        // Rewrite the tombstone log here if it has grown, because a rewrite needs free space, which may be
        // lacking during a truncation.
        let records_max = self.tombstones.borrow().len() as u64 + OBSOLETE_TOMBSTONES_MAX;
        // An operator may have removed the directory while it had no data.
        let is_first = self.table().files().is_empty();
        self.log.lock().await.take_if(|(_, records)| *records >= records_max || is_first);
        self.write_tombstones().await?;
        write_file(&self.disk, &self.path(file, FileKind::Index), &index).await?;
        if let Err(error) = self.disk.hard_link(&journal_file.path, &self.path(file, FileKind::Data)).await {
            self.remove_index(file).await?;
            return Err(error.into());
        }
        let index =
            format::parse_index(&self.owner_name(), file, &index).expect("the index was just encoded");
        Ok(PreparedFile { file, spans: index.spans })
    }

    /// Makes the file durable, and adds its spans. An error is fatal, because the next startup may still load
    /// the spans.
    pub(crate) async fn commit(&self, PreparedFile { file, spans }: PreparedFile) -> DiskResult<()> {
        self.disk.sync_dir(&self.directory).await?;
        self.mark(Marker::Live(file)).await?;
        self.table.borrow_mut().add(file, spans, self.now_ms.get());
        Ok(())
    }

    /// On a full disk, this is left to the next startup.
    async fn mark(&self, marker: Marker) -> DiskResult<()> {
        match marker.create(&self.disk, &self.shard_dir).await {
            Err(error) if error.is_out_of_space() => Ok(()),
            created => created,
        }
    }

    /// Ends the spans of a log within `positions`, whose bytes are no longer part of the log.
    pub(crate) fn discard(&self, id: TopicIdPartition, positions: Range<SegmentPosition>) {
        let last = self.table().spans(id, positions.clone()).next_back();
        if let Some(last) = last {
            self.add_tombstone(Tombstone { files: 0..=last.file, partition: Some(id), positions });
        }
    }

    /// Opens the tombstone log if [`discard`](Self::discard) would add to it. That needs free space, so it must
    /// precede a change that cannot be undone.
    pub(crate) async fn prepare_discard(
        &self,
        id: TopicIdPartition,
        positions: Range<SegmentPosition>,
    ) -> Result<(), StorageError> {
        let has_spans = self.table().spans(id, positions).next().is_some();
        if has_spans { Box::pin(self.write_tombstones()).await } else { Ok(()) }
    }

    /// Ends spans of a log that have been copied and synced.
    pub(crate) fn mark_spans_drained(&self, id: TopicIdPartition, spans: &[Span]) {
        // No tombstone may cover a file between two runs: that file may be lost, and be restored later.
        for run in spans.chunk_by(|a, b| a.file + 1 == b.file) {
            let files = run[0].file..=run[run.len() - 1].file;
            self.add_tombstone(Tombstone {
                files,
                partition: Some(id),
                positions: SegmentPosition::MIN..SegmentPosition::MAX,
            });
        }
    }

    /// Ends all spans of a file, which have been copied and synced.
    pub(crate) fn mark_file_drained(&self, file: FileNumber) {
        self.add_tombstone(Tombstone {
            files: file..=file,
            partition: None,
            positions: SegmentPosition::MIN..SegmentPosition::MAX,
        });
    }

    fn add_tombstone(&self, tombstone: Tombstone) {
        if self.table.borrow_mut().apply_tombstone(&tombstone, self.now_ms.get()) {
            self.tombstones.borrow_mut().push(tombstone);
            self.unsynced.update(|count| count + 1);
            self.changed.notify_all();
        }
    }

    /// Makes the pending tombstones durable. This must precede the creation of a segment file, and any write
    /// that changes a segment's former contents. Deletions do not need it, so they work on a full disk.
    pub(crate) async fn sync_tombstones(&self) -> Result<(), StorageError> {
        if self.unsynced.get() > 0 { Box::pin(self.write_tombstones()).await } else { Ok(()) }
    }

    /// Like `sync_tombstones`, but ignores a full disk.
    pub(crate) async fn try_sync_tombstones(&self) -> Result<(), StorageError> {
        match self.sync_tombstones().await {
            Err(error) if error.is_out_of_space() => Ok(()),
            synced => synced,
        }
    }

    /// Writes the unsynced tombstones, rewriting the log if it is not open. The log has preallocated space,
    /// so a truncation works on a full disk.
    async fn write_tombstones(&self) -> Result<(), StorageError> {
        let mut slot = self.log.lock().await;
        let (count, total) = (self.unsynced.get(), self.tombstones.borrow().len());
        if count == 0 && slot.is_some() {
            return Ok(());
        }
        let encode = |from: usize| {
            self.tombstones.borrow()[from..total].iter().map(Tombstone::encode).collect::<Vec<_>>()
        };
        // The logs are taken out of the slot, so that a failed or cancelled write is followed by a rewrite.
        *slot = Some(match slot.take() {
            Some((mut logs, records)) => {
                for log in &mut logs {
                    log.append(&encode(total - count)).await?;
                }
                (logs, records + count as u64)
            }
            _ => {
                let create = async |name| {
                    RecordLog::replace(self.disk.clone(), &self.directory.join(name), &encode(0)).await
                };
                ([create(TOMBSTONE_FILES[0]).await?, create(TOMBSTONE_FILES[1]).await?], total as u64)
            }
        });
        self.unsynced.update(|unsynced| unsynced - count);
        Ok(())
    }

    /// A file whose spans have all ended.
    pub(crate) fn unused_file(&self) -> Option<FileNumber> {
        self.table().files().iter().find(|(_, file)| file.spans == 0).map(|(file, _)| *file)
    }

    /// Deletes an [unused](Self::unused_file) file. Unless `is_urgent`, its space is freed gradually.
    pub(crate) async fn delete(&self, file: FileNumber, is_urgent: bool) -> DiskResult<()> {
        // The journal may still have a link to the file, and reuses the file once that is the only link. So
        // rename it durably before unlinking it.
        let deleted = self.directory.join(FileKind::Data.name(file) + DELETED_FILE_SUFFIX);
        ignore_not_found(self.disk.rename(&self.path(file, FileKind::Data), &deleted).await)?;
        self.disk.sync_dir(&self.directory).await?;
        self.table.borrow_mut().remove_file(file);
        self.open_files.borrow_mut().retain(|((open, _), _)| *open != file);
        self.blocks.borrow_mut().remove_file(file);
        self.last_extents.take();
        // Remove the index first, because an index without a data file indicates a lost file. For the same
        // reason, the index of a damaged file stays.
        if !self.damaged.borrow().contains(&file) {
            self.remove_index(file).await?;
        }
        ignore_not_found(if is_urgent {
            self.disk.remove(&deleted).await
        } else {
            self.disk.remove_in_background(&deleted).await
        })?;

        let _log = self.log.lock().await;
        let (table, mut tombstones) = (self.table(), self.tombstones.borrow_mut());
        let (synced, mut index) = (tombstones.len() - self.unsynced.get(), 0);
        tombstones.retain(|tombstone| {
            index += 1;
            let is_needed = table.files().range(tombstone.files.clone()).next().is_some();
            self.unsynced.update(|count| count - usize::from(!is_needed && index > synced));
            is_needed
        });
        Ok(())
    }

    /// Durably hard-links a file and its index into `directory`, so that they outlive their spans. Returns
    /// whether any link is new.
    pub(crate) async fn link_into(&self, file: FileNumber, directory: &Path) -> DiskResult<bool> {
        self.disk.create_dir_all(directory).await?;
        let mut is_new = false;
        for kind in [FileKind::Index, FileKind::Data] {
            match self.disk.hard_link(&self.path(file, kind), &directory.join(kind.name(file))).await {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Ok(()) => is_new = true,
                failed => ignore_not_found(failed)?,
            }
        }
        self.disk.sync_dir(directory).await.map(|()| is_new)
    }

    /// Writes the list of a partition's spans to its directory, so that tools can find them in the
    /// [preserved](Self::link_into) files.
    pub(crate) async fn write_kept_spans(
        &self,
        id: TopicIdPartition,
        directory: &Path,
    ) -> Result<(), StorageError> {
        let line = |span| format!("{}{}\n", format::kept_span_prefix(&self.owner_name(), &span), span.bytes);
        let lines: String =
            self.table().spans(id, SegmentPosition::MIN..SegmentPosition::MAX).map(line).collect();
        match write_file(&self.disk, &directory.join(format::KEPT_SPANS_FILE), lines.as_bytes()).await {
            Err(StorageError::Disk(error)) if error.is_out_of_space() || error.is_not_found() => {
                tracing::warn!(target: LOGGER, %error, "cannot list the retained batches of a partition that is set aside");
                Ok(())
            }
            written => written,
        }
    }

    /// Identifies the shard and its generation among the [preserved](Self::link_into) files.
    pub(crate) fn owner_name(&self) -> String {
        format::owner_name(&self.shard_dir)
    }

    pub(super) async fn open(&self, file: FileNumber, kind: FileKind) -> DiskResult<Rc<D::File>> {
        let take = || self.open_files.borrow_mut().extract_if(.., |(key, _)| *key == (file, kind)).next();
        let opened = match take() {
            Some((_, opened)) => opened,
            None => {
                let opened = Rc::new(self.disk.open(&self.path(file, kind), OpenMode::READ).await?);
                take().map_or(opened, |(_, concurrent)| concurrent)
            }
        };
        // Do not cache a deleted file: an open descriptor would keep its space allocated.
        if self.table().files().contains_key(&file) {
            let mut open_files = self.open_files.borrow_mut();
            if open_files.len() == OPEN_FILES_MAX {
                open_files.remove(0);
            }
            open_files.push(((file, kind), Rc::clone(&opened)));
        }
        Ok(opened)
    }

    /// Reads exactly `range` of a file. `None` if it is missing, too short or unreadable.
    pub(super) async fn read_exact(
        &self,
        (file, kind): (FileNumber, FileKind),
        range: Range<u64>,
    ) -> DiskResult<Option<Bytes>> {
        let len = (range.end - range.start) as usize;
        match async { self.open(file, kind).await?.read_at(range.start, len).await }.await {
            Err(error) if error.is_not_found() || error.is_unreadable() => Ok(None),
            read => Ok(Some(read?).filter(|bytes| bytes.len() == len)),
        }
    }
}

/// A file that is about to be retained.
#[must_use]
pub(crate) struct PreparedFile {
    file: FileNumber,
    spans: Vec<(TopicIdPartition, Span)>,
}

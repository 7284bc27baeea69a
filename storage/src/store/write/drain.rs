//! Copies the spans of [retained](crate::retained) files to their segments, and deletes the files.
//!
//! The oldest file is drained whenever the disk has spare bandwidth. An overdue file, which has held deleted
//! records for some time or is old, is drained under load too, as are all files if the bypass is off. A log's
//! own spans are drained before its files are replaced or leave the store.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures::future::try_join;
use protocol::records::{BATCH_HEADER_BYTES, CheckedBatch};

use crate::disk::{Disk, DiskFile, DiskResult, OpenMode};
use crate::error::{DiskError, StorageError};
use crate::partition::directory::read_metadata;
use crate::partition::log::LogInner;
use crate::partition::segment::file_name;
use crate::retained::{
    Access, FileNumber, FileUsage, RetainedFiles, SegmentPosition, Span, fill, replace_with_copy,
};
use crate::store::cleanup::strays;
use crate::store::shared::{Shared, add};
use crate::store::{JournalBypass, ShardStore};
use crate::types::{Offset, TopicIdPartition};

const LOGGER: &str = "storage::store::drain";

/// The maximum size of one write, unless a single batch is larger. A piece consists of whole batches, so that
/// they can be verified before they are written.
const PIECE_BYTES: u64 = 256 << 10;

/// Drains and deletes files until the store is closed.
pub(crate) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    let retained = &shared.retained;
    let drain = process_files(
        &shared,
        || shared.file_to_drain(),
        async |file| shared.drain_file(file, || shared.may_drain(file)).await,
    );
    let delete = process_files(
        &shared,
        || retained.unused_file(),
        async |file| Ok(retained.delete(file, !shared.has_space_headroom()).await?),
    );
    try_join(drain, delete).await.map(drop).inspect_err(|error| shared.fail(error))
}

/// Runs `work` on each file that `next` returns. On a full disk, waits for the next tick.
async fn process_files<D: Disk>(
    shared: &Shared<D>,
    next: impl Fn() -> Option<FileNumber>,
    work: impl AsyncFn(FileNumber) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut failed_ms = None;
    loop {
        let is_due = || failed_ms != Some(shared.now_ms.get()) && next().is_some();
        shared.retained.changed.wait_until(|| shared.is_stopping() || is_due()).await;
        let Some(file) = next().filter(|_| !shared.is_stopping()) else { return shared.check_healthy() };
        match work(file).await {
            Ok(()) | Err(StorageError::Closing) => {}
            Err(error) if error.is_out_of_space() => failed_ms = Some(shared.now_ms.get()),
            Err(error) => return Err(error),
        }
    }
}

impl<D: Disk> ShardStore<D> {
    /// Copies everything in retained files to segments. For tests; the store does so automatically when the
    /// disk has spare bandwidth.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub async fn drain(&self) -> Result<(), StorageError> {
        let files: Vec<_> = self.shared.retained.table().files().keys().copied().collect();
        for file in files.into_iter().filter(|file| self.shared.has_all_logs(*file)) {
            self.shared.drain_file(file, || true).await?;
        }
        Ok(())
    }
}

/// The batches of the piece that starts at `position`, as ranges within it: at least one, and as many as fit.
fn next_batches(batch_ends: &[u64], position: u64, span_end: u64) -> Vec<Range<usize>> {
    let following = &batch_ends[batch_ends.partition_point(|end| *end <= position)..];
    let count = following.partition_point(|end| *end <= span_end.min(position + PIECE_BYTES)).max(1);
    let ends = following.iter().take(count).map(|end| (span_end.min(*end) - position) as usize);
    ends.scan(0, |start, end| Some(std::mem::replace(start, end)..end)).collect()
}

/// Verifies the `batches` of a piece, and returns whether all are intact. A corrupt batch is replaced with
/// the segment's copy if that is intact, as after an interrupted drain or a restore from a backup.
///
/// A batch's checksum covers neither its base offset nor its leader epoch. They must equal `expected`, which
/// follows from the preceding batch, or be confirmed by `matches_entry` for the batch at a position.
async fn verify_piece(
    piece: &mut [u8],
    batches: &[Range<usize>],
    (segment, base_offset): (&impl DiskFile, Offset),
    position: u64,
    expected: &mut Option<(i64, i32)>,
    matches_entry: impl AsyncFn(u64, &[u8]) -> DiskResult<bool>,
) -> DiskResult<bool> {
    let mut is_intact = !batches.is_empty();
    for range in batches {
        let (batch, wanted) = (&mut piece[range.clone()], expected.take());
        if let Ok(parsed) = CheckedBatch::parse(batch)
            && let epoch = parsed.leader_epoch()
            && (wanted == Some((parsed.base_offset(), epoch))
                || matches_entry(position + range.start as u64, batch).await?)
        {
            *expected = Some((parsed.next_offset(), epoch));
            continue;
        }
        is_intact = false;
        match segment.read_at(position + range.start as u64, batch.len()).await {
            Ok(copy) => replace_with_copy(batch, &copy, base_offset),
            Err(error) if error.is_unreadable() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(is_intact)
}

/// The destination of a span copy.
pub(crate) enum CopyTarget<'a, D: Disk> {
    /// A log of the store, which may be written to concurrently.
    Log(&'a LogInner<D>),
    /// A partition directory that is not in use.
    Directory(&'a Path),
}

impl<D: Disk> Clone for CopyTarget<'_, D> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<D: Disk> Copy for CopyTarget<'_, D> {}

impl<D: Disk> Shared<D> {
    fn file_to_drain(&self) -> Option<FileNumber> {
        let (table, has_spare_bandwidth) = (self.retained.table(), self.has_spare_bandwidth());
        let used = table.files().iter().filter(|(_, file)| file.spans > 0 && self.has_space_to_drain(file));
        let urgent = used.clone().filter(|(_, file)| self.is_urgent(file));
        urgent
            .chain(used.filter(|_| has_spare_bandwidth))
            .map(|(file, _)| *file)
            .find(|file| self.has_all_logs(*file))
    }

    /// Whether the disk has space to drain `file`. A copy takes extra space until its retained file is
    /// deleted. The copy may use the `low_space_bytes` reserve, and so cause producers to be rejected, only
    /// if most of the file's bytes belong to no span, the file is overdue, or producers are already rejected.
    fn has_space_to_drain(&self, file: &FileUsage) -> bool {
        let reserve = self.config.low_space_bytes;
        let may_use_reserve = file.is_mostly_dead()
            || file.is_overdue(self.now_ms.get())
            || self.flags.low_space.get().is_some();
        let kept_free = if may_use_reserve { reserve / 16 } else { reserve + reserve / 4 };
        self.free_bytes.get() >= file.live_bytes + kept_free
    }

    /// Checks the free space for spans that must be copied immediately. They may use half of the reserve.
    pub(crate) async fn check_space_to_drain(&self, bytes: u64) -> Result<(), StorageError> {
        let data_dir = &self.config.data_dir;
        if self.disk.free_space(data_dir).await? >= bytes + self.config.low_space_bytes / 2 {
            return Ok(());
        }
        let cause =
            io::Error::new(io::ErrorKind::StorageFull, format!("no space for a copy of {bytes} bytes"));
        Err(DiskError::new("drain the retained journal files in", data_dir, cause).into())
    }

    fn has_spare_bandwidth(&self) -> bool {
        !self.saturation.borrow().is_saturated()
            && !self.retained.has_readers()
            && !self.config.retains_eagerly
    }

    /// Whether `file` is drained even if the disk is busy.
    fn is_urgent(&self, file: &FileUsage) -> bool {
        file.is_overdue(self.now_ms.get()) || self.config.journal_bypass == JournalBypass::Off
    }

    fn must_drain(&self, file: FileNumber) -> bool {
        self.retained.table().files().get(&file).is_some_and(|file| self.is_urgent(file))
    }

    fn may_drain(&self, file: FileNumber) -> bool {
        self.has_spare_bandwidth() || self.must_drain(file)
    }

    /// Whether every log with a span in `file` is in the store. False during the removal of a log, which
    /// discards its spans.
    fn has_all_logs(&self, file: FileNumber) -> bool {
        self.retained.table().spans_in(file).iter().all(|(id, _)| self.by_id.borrow().contains_key(id))
    }

    /// Copies all spans of a file. Stops between two spans if `may_continue` returns false.
    async fn drain_file(
        &self,
        file: FileNumber,
        may_continue: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let (spans, access) = (self.retained.table().spans_in(file), self.retained.access_for_copying(file));
        // The flusher has priority: if it were slowed down, it would retain more than this frees.
        let may_write =
            || self.is_stopping() || !self.needs_flush() || !may_continue() || self.must_drain(file);
        let yield_to_flusher = async || self.retained.changed.wait_until(&may_write).await;
        let pause = async |bytes| {
            self.gates.pace(&self.disk, bytes).await;
            yield_to_flusher().await;
        };
        for (id, span) in spans {
            yield_to_flusher().await;
            let Some(log) = self.log_by_id(&id).filter(|_| may_continue()) else { return Ok(()) };
            self.copy_span(&self.retained, id, span, CopyTarget::Log(&log), access, &pause).await?;
        }
        self.retained.mark_file_drained(file);
        Ok(())
    }

    /// Copies a span and syncs the segment. Stops early if the span is removed concurrently. If any bytes are
    /// corrupt or cannot be copied, the retained file is kept in `strays/`. `pause` runs with the size of
    /// each piece, after its write and while no lock is held.
    pub(crate) async fn copy_span(
        &self,
        retained: &RetainedFiles<D>,
        id: TopicIdPartition,
        span: Span,
        target: CopyTarget<'_, D>,
        access: Access,
        pause: impl AsyncFn(usize),
    ) -> Result<(), StorageError> {
        let (log, directory): (_, Option<PathBuf>) = match target {
            CopyTarget::Log(log) => (Some(log), log.state.borrow().has_directory.then(|| log.directory())),
            CopyTarget::Directory(directory) => (None, Some(directory.to_owned())),
        };
        // A concurrent truncation may shorten the span.
        let current = || retained.table().spans(id, span.start..span.end()).find(|it| it.file == span.file);
        let opened = match directory {
            Some(directory) => Some(
                self.disk.open(&directory.join(file_name(span.start.segment, "log")), OpenMode::WRITE).await,
            ),
            None => None,
        };
        let Some(file) = opened.filter(|opened| !opened.as_ref().is_err_and(|error| error.is_not_found()))
        else {
            return if current().is_some() {
                self.quarantine_retained(retained, span.file).await
            } else {
                Ok(())
            };
        };
        let (file, mut position, mut is_intact) = (file?, span.range().start, true);
        let (batch_ends, mut expected) = (retained.batch_ends(&span, access).await?, None);
        while let Some(span_end) = current().map(|span| span.range().end).filter(|end| position < *end) {
            let batches = next_batches(&batch_ends, position, span_end);
            let len = batches.last().map_or(PIECE_BYTES.min(span_end - position) as usize, |last| last.end);
            let end = position + len as u64;
            let mut piece = self.disk.alloc(len);
            let permit = self.gates.read(len).await;
            let Some(is_whole) =
                retained.read_span(&span, &file, position, &mut piece[..len], access).await?
            else {
                break;
            };
            let (segment, mut next) = ((&file, span.start.segment), expected);
            let matches_entry =
                async |position, batch: &[u8]| retained.matches_entry(&span, position, batch, access).await;
            let is_valid =
                verify_piece(&mut piece[..len], &batches, segment, position, &mut next, matches_entry)
                    .await?;
            drop(permit);
            let write_guard = match log {
                Some(log) => Some(log.lock_writes().await),
                None => None,
            };
            self.check_open()?;
            if current().is_some_and(|span| span.range().end >= end) {
                let _permit = self.gates.write(len).await;
                let is_filled = match fill(&self.disk, &file, position, &piece[..len]).await {
                    Ok(()) => true,
                    // The bad sector is in the segment, which a repair replaces.
                    Err(error) if error.is_unreadable() => false,
                    Err(error) => return Err(error.into()).inspect_err(|error| self.on_flush_error(error)),
                };
                add(&self.counters.segment_written_bytes, len as u64);
                self.space.record_used(len as u64);
                (position, expected) = (end, next);
                is_intact &= is_whole && is_valid && is_filled;
            }
            drop((write_guard, piece));
            pause(len).await;
        }
        file.sync_data().await.map_err(StorageError::from).inspect_err(|error| self.fail(error))?;
        if is_intact {
            return Ok(());
        }
        retained.failed_copies.borrow_mut().extend(log.is_none().then_some((id, span.start)));
        if let Some(log) = log.filter(|_| current().is_some()) {
            log.mark_corrupt(
                span.start.segment,
                &"some of its batches in a retained journal file are corrupt, or could not be copied",
            );
        }
        self.quarantine_retained(retained, span.file).await
    }

    fn check_open(&self) -> Result<(), StorageError> {
        self.check_healthy()?;
        if self.flags.closing.get() { Err(StorageError::Closing) } else { Ok(()) }
    }

    /// Links a retained file into `strays/`, because it has records that cannot be copied to their segment.
    pub(crate) async fn quarantine_retained(
        &self,
        retained: &RetainedFiles<D>,
        file: FileNumber,
    ) -> Result<(), StorageError> {
        let directory = strays::latest_strays_directory(&self.disk, &self.config.data_dir)
            .await?
            .join(retained.owner_name());
        if retained.link_into(file, &directory).await? {
            tracing::warn!(target: LOGGER, path = %directory.display(), file, "keeping a retained journal file whose records cannot be copied to their segment");
        }
        Ok(())
    }
}

impl<D: Disk> LogInner<D> {
    /// Copies the log's spans that overlap `positions` to their segments. The caller must not hold the log's
    /// write lock.
    pub(crate) async fn drain(&self, positions: Range<SegmentPosition>) -> Result<(), StorageError> {
        self.drain_to(positions, CopyTarget::Log(self)).await
    }

    /// Drains those spans of a segment that do not start with a hole, because readers see only the retained
    /// copy of a batch, even if it is corrupt and the segment's is intact. The other spans stay, as the
    /// segment may have bad sectors.
    pub(crate) async fn drain_copied_spans(&self, segment: Offset) -> Result<(), StorageError> {
        let spans: Vec<_> =
            self.shared.retained.table().spans(self.id, SegmentPosition::segment(segment)).collect();
        if spans.is_empty() {
            return Ok(());
        }
        let file = match self.shared.disk.open(&self.segment_file(segment, "log"), OpenMode::READ).await {
            Err(error) if error.is_not_found() || error.is_unreadable() => return Ok(()),
            opened => opened?,
        };
        for span in spans {
            match file.read_at(span.range().start, BATCH_HEADER_BYTES).await {
                Ok(header) if header.iter().any(|byte| *byte != 0) => {
                    self.drain(span.start..span.end()).await?
                }
                Err(error) if !error.is_unreadable() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    async fn drain_to(
        &self,
        positions: Range<SegmentPosition>,
        target: CopyTarget<'_, D>,
    ) -> Result<(), StorageError> {
        let retained = &self.shared.retained;
        let spans: Vec<_> = retained.table().spans(self.id, positions).collect();
        if spans.is_empty() {
            return Ok(());
        }
        self.shared.check_space_to_drain(spans.iter().map(|span| u64::from(span.bytes)).sum()).await?;
        for span in &spans {
            Box::pin(self.shared.copy_span(retained, self.id, *span, target, Access::Extents, async |_| {}))
                .await?;
        }
        retained.mark_spans_drained(self.id, &spans);
        Ok(())
    }

    /// Like [`drain`](Self::drain), for a log whose directory is about to be moved out of the store. On a
    /// full disk, keeps the retained files in `strays/` instead.
    pub(crate) async fn preserve_spans(&self) -> Result<(), StorageError> {
        match self.drain(SegmentPosition::MIN..SegmentPosition::MAX).await {
            Err(error) if error.is_out_of_space() => {
                self.shared.retained.write_kept_spans(self.id, &self.directory()).await?;
                self.quarantine_spans(SegmentPosition::MIN..SegmentPosition::MAX).await
            }
            drained => drained,
        }
    }

    /// Like `preserve_spans`, during recovery, when nothing else writes to the log and its state may not
    /// record its directory yet.
    pub(crate) async fn preserve_spans_in_recovery(
        &self,
        positions: Range<SegmentPosition>,
    ) -> Result<(), StorageError> {
        let (shared, directory) = (&self.shared, self.directory());
        if !shared.retained.table().has_spans(self.id, positions.clone()) {
            return Ok(());
        }
        if read_metadata(&shared.disk, &directory).await?.is_none_or(|owner| owner == self.id.topic_id) {
            match self.drain_to(positions.clone(), CopyTarget::Directory(&directory)).await {
                Err(error) if error.is_out_of_space() => {}
                drained => return drained,
            }
        }
        self.quarantine_spans(positions).await
    }

    async fn quarantine_spans(&self, positions: Range<SegmentPosition>) -> Result<(), StorageError> {
        let retained = &self.shared.retained;
        let spans: Vec<_> = retained.table().spans(self.id, positions.clone()).collect();
        for span in spans {
            self.shared.quarantine_retained(retained, span.file).await?;
        }
        retained.discard(self.id, positions);
        Ok(())
    }
}

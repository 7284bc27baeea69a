//! Read-ahead for cold reads: the positions of sequential readers, and the pieces of segments that are in
//! memory or being read.
//!
//! A reader is identified by its partition and next offset, not by its connection. A piece is identified by
//! its position in its segment, so nearby readers share pieces. A piece starts and ends at batch boundaries:
//! its end comes from the segment's index.
//!
//! A reader that continues where it left off gets a read-ahead window. The window grows whenever the reader
//! has to wait, up to a fair share of the memory limit. So a slow reader holds little memory, and with too
//! many readers nothing is read ahead. Only fully read or idle pieces are evicted, least recently used first.
//!
//! This module performs no I/O: the caller supplies the future that reads a piece.

use super::cache::LogIndex;
use crate::clock::MonotonicMs;
use crate::disk::DiskResult;
use crate::store::segment_files::SegmentKey;
use crate::types::Offset;
use bytes::Bytes;
use futures::{
    FutureExt,
    future::{LocalBoxFuture, Shared},
};
use protocol::records::iter_batches;
use std::collections::{BTreeMap, VecDeque};

/// The maximum size of a read-ahead piece, unless a single batch is larger. At 128 KiB, the extra operations
/// cost more than they gain.
pub(crate) const PIECE_BYTES_MAX: usize = 256 << 10;
/// The minimum target size of a read-ahead piece, which is then cut at a batch boundary. Smaller reads are no
/// cheaper.
pub(crate) const PIECE_BYTES_MIN: usize = 128 << 10;
/// The maximum read-ahead window of one reader.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The maximum number of tracked readers.
const READERS_MAX: usize = 256;
/// A reader that is idle this long loses its share of the limit, and its pieces can be evicted.
const IDLE_MS: i64 = 5_000;

/// The bytes of a piece.
#[derive(Clone)]
pub(crate) struct PieceContent {
    pub bytes: Bytes,
    /// The batches below this position in `bytes` have valid checksums.
    pub verified_bytes: usize,
}

impl PieceContent {
    /// Verifies the checksums once for all readers, usually before any reader needs the piece.
    pub(crate) fn verify(bytes: Bytes) -> Self {
        let intact =
            iter_batches(&bytes).map_while(|batch| batch.ok().filter(|batch| batch.check_crc().is_ok()));
        let verified_bytes = intact.map(|batch| batch.size()).sum();
        PieceContent { bytes, verified_bytes }
    }
}

/// The shared read of a piece, polled by its waiters and by the read-ahead loop.
pub(crate) type PieceRead = Shared<LocalBoxFuture<'static, DiskResult<PieceContent>>>;

/// The cursor of a sequential reader.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    /// The segment of the last read.
    pub segment: SegmentKey,
    /// The offset that the reader is expected to request next.
    pub next_offset: Offset,
    /// The byte position of the next batch in the segment.
    pub position: u64,
    /// The size of the read-ahead window in bytes.
    pub window: usize,
}

/// A cached range of a segment.
struct Piece {
    /// The end position in the segment.
    end: u64,
    /// The position up to which readers have consumed the piece.
    consumed_to: u64,
    /// Whether the piece was read ahead rather than on demand.
    is_prefetched: bool,
    last_used_ms: MonotonicMs,
    read: PieceRead,
}

/// The result of a piece lookup.
#[derive(Clone)]
pub(crate) struct FoundPiece {
    /// The start position in the segment.
    pub start: u64,
    /// The end position in the segment.
    pub end: u64,
    /// The read, which may still be in flight.
    pub read: PieceRead,
}

/// Read-ahead statistics since the store was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReadAheadStats {
    /// The size of the pieces that are in memory or being read.
    pub bytes: usize,
    /// Bytes that were read ahead and evicted unread.
    pub wasted_bytes: u64,
}

/// A shard's sequential readers and their pieces, bounded in number and bytes.
pub(crate) struct ReadAhead {
    /// Each reader with the time of its last read, oldest first.
    readers: VecDeque<(Reader, MonotonicMs)>,
    /// Keyed by segment and start position.
    pieces: BTreeMap<(SegmentKey, u64), Piece>,
    bytes: usize,
    bytes_max: usize,
    wasted_bytes: u64,
}

impl Piece {
    fn is_evictable(&self, now_ms: MonotonicMs) -> bool {
        self.consumed_to >= self.end || now_ms - self.last_used_ms >= IDLE_MS
    }
}

impl ReadAhead {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { readers: VecDeque::new(), pieces: BTreeMap::new(), bytes: 0, bytes_max, wasted_bytes: 0 }
    }

    /// Removes and returns the reader whose next offset is `offset`, if any.
    pub(crate) fn take_reader(&mut self, log: LogIndex, offset: Offset) -> Option<Reader> {
        let at = self.readers.iter().rposition(|(r, _)| r.segment.0 == log && r.next_offset == offset)?;
        self.readers.remove(at).map(|(reader, _)| reader)
    }

    /// Remembers where a reader left off.
    pub(crate) fn put_reader(&mut self, reader: Reader, now_ms: MonotonicMs) {
        self.readers.push_back((reader, now_ms));
        if self.readers.len() > READERS_MAX {
            self.readers.pop_front();
        }
    }

    /// The current window limit per reader. The caller's reader, which has been taken out, also counts.
    pub(crate) fn window_bytes_max(&self, now_ms: MonotonicMs) -> usize {
        let active =
            self.readers.iter().rev().take_while(|(_, last_used_ms)| now_ms - *last_used_ms < IDLE_MS);
        (self.bytes_max / (active.count() + 1)).min(WINDOW_BYTES_MAX)
    }

    /// Returns the piece that contains `position` of a segment, and marks it as used.
    pub(crate) fn find(
        &mut self,
        segment: SegmentKey,
        position: u64,
        now_ms: MonotonicMs,
    ) -> Option<FoundPiece> {
        let (&(found, start), piece) = self.pieces.range_mut(..=(segment, position)).next_back()?;
        let is_hit = found == segment && position < piece.end;
        is_hit.then(|| {
            piece.last_used_ms = now_ms;
            FoundPiece { start, end: piece.end, read: piece.read.clone() }
        })
    }

    /// Evicts pieces until `bytes` more fit. Returns false if the remaining pieces are still needed.
    pub(crate) fn evict_to_fit(&mut self, bytes: usize, now_ms: MonotonicMs) -> bool {
        while self.bytes + bytes > self.bytes_max {
            let evictable = self.pieces.iter().filter(|(_, piece)| piece.is_evictable(now_ms));
            let Some((&key, _)) = evictable.min_by_key(|(_, piece)| piece.last_used_ms) else { return false };
            self.remove(key);
        }
        true
    }

    /// Caches the piece `start..end` of a segment. The caller must have called `evict_to_fit`.
    pub(crate) fn insert(
        &mut self,
        segment: SegmentKey,
        (start, end): (u64, u64),
        is_prefetched: bool,
        read: LocalBoxFuture<'static, DiskResult<PieceContent>>,
        now_ms: MonotonicMs,
    ) -> PieceRead {
        self.remove((segment, start));
        let read = read.shared();
        self.bytes += (end - start) as usize;
        let piece =
            Piece { end, consumed_to: start, is_prefetched, last_used_ms: now_ms, read: read.clone() };
        self.pieces.insert((segment, start), piece);
        read
    }

    /// Records that the piece at `start` has been consumed up to `position`.
    pub(crate) fn record_read(
        &mut self,
        segment: SegmentKey,
        start: u64,
        position: u64,
        now_ms: MonotonicMs,
    ) {
        if let Some(piece) = self.pieces.get_mut(&(segment, start)) {
            piece.consumed_to = piece.consumed_to.max(position);
            piece.last_used_ms = now_ms;
        }
    }

    /// Drops the piece at `start`, whose content turned out to be invalid.
    pub(crate) fn discard(&mut self, segment: SegmentKey, start: u64) {
        self.remove((segment, start));
    }

    fn remove(&mut self, key: (SegmentKey, u64)) {
        if let Some(piece) = self.pieces.remove(&key) {
            self.bytes -= (piece.end - key.1) as usize;
            if piece.is_prefetched {
                self.wasted_bytes += piece.end - piece.consumed_to;
            }
        }
    }

    /// Drops idle pieces.
    pub(crate) fn expire(&mut self, now_ms: MonotonicMs) {
        let old = self.pieces.iter().filter(|(_, piece)| now_ms - piece.last_used_ms >= IDLE_MS);
        for key in old.map(|(&key, _)| key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    /// Drops all readers and pieces of a log.
    pub(crate) fn remove_log(&mut self, log: LogIndex) {
        self.readers.retain(|(reader, _)| reader.segment.0 != log);
        let log_range = ((log, Offset(i64::MIN), 0), 0)..=((log, Offset(i64::MAX), u64::MAX), u64::MAX);
        for key in self.pieces.range(log_range).map(|(&key, _)| key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    /// Drops all readers and pieces.
    pub(crate) fn clear(&mut self) {
        *self = Self { wasted_bytes: self.wasted_bytes, ..Self::new(self.bytes_max) };
    }

    pub(crate) fn stats(&self) -> ReadAheadStats {
        ReadAheadStats { bytes: self.bytes, wasted_bytes: self.wasted_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::ready;

    const SEGMENT: SegmentKey = (1, Offset(0), 0);

    fn reader(log: LogIndex, next: i64) -> Reader {
        Reader { segment: (log, Offset(0), 0), next_offset: Offset(next), position: 0, window: 0 }
    }

    fn insert(r: &mut ReadAhead, segment: SegmentKey, start: u64, end: u64, now_ms: i64) {
        let bytes = PieceContent::verify(Bytes::from(vec![0; (end - start) as usize]));
        drop(r.insert(segment, (start, end), true, ready(Ok(bytes)).boxed_local(), MonotonicMs(now_ms)));
    }

    #[test]
    fn a_reader_is_identified_by_its_next_offset() {
        let mut r = ReadAhead::new(100);
        r.put_reader(reader(1, 10), MonotonicMs(0));
        r.put_reader(reader(2, 10), MonotonicMs(0));
        assert!(r.take_reader(1, Offset(11)).is_none());
        assert!(r.take_reader(1, Offset(10)).is_some());
        assert!(r.take_reader(1, Offset(10)).is_none(), "the reader was already taken");
        for n in 0..READERS_MAX as i64 {
            r.put_reader(reader(3, n), MonotonicMs(0));
        }
        assert!(r.take_reader(2, Offset(10)).is_none(), "the oldest reader was evicted");
    }

    #[test]
    fn the_limit_is_divided_among_active_readers() {
        let mut r = ReadAhead::new(8 << 20);
        assert_eq!(r.window_bytes_max(MonotonicMs(0)), WINDOW_BYTES_MAX);
        for n in 0..7 {
            r.put_reader(reader(1, n), MonotonicMs(0));
        }
        assert_eq!(r.window_bytes_max(MonotonicMs(0)), 1 << 20);
        r.put_reader(reader(2, 0), MonotonicMs(IDLE_MS));
        assert_eq!(r.window_bytes_max(MonotonicMs(IDLE_MS)), WINDOW_BYTES_MAX, "seven readers are idle");
    }

    #[test]
    fn a_position_is_found_in_the_piece_that_holds_it() {
        let mut r = ReadAhead::new(1000);
        insert(&mut r, SEGMENT, 100, 200, 0);
        insert(&mut r, SEGMENT, 200, 250, 0);
        let mut found = |segment, position| {
            r.find(segment, position, MonotonicMs(0)).map(|piece| (piece.start, piece.end))
        };
        assert_eq!(found(SEGMENT, 99), None);
        assert_eq!(found(SEGMENT, 199), Some((100, 200)));
        assert_eq!(found(SEGMENT, 200), Some((200, 250)));
        assert_eq!(found(SEGMENT, 250), None);
        assert_eq!(found((1, Offset(0), 1), 220), None, "another revision of the segment");
    }

    #[test]
    fn only_consumed_or_idle_pieces_are_evicted() {
        let mut r = ReadAhead::new(300);
        insert(&mut r, SEGMENT, 0, 100, 0);
        insert(&mut r, SEGMENT, 100, 200, 1);
        insert(&mut r, SEGMENT, 200, 300, 2);
        assert!(!r.evict_to_fit(100, MonotonicMs(2)), "all pieces are still needed");
        r.record_read(SEGMENT, 100, 150, MonotonicMs(3));
        assert!(!r.evict_to_fit(100, MonotonicMs(3)), "half of the piece is unread");
        r.record_read(SEGMENT, 100, 200, MonotonicMs(4));
        assert!(r.evict_to_fit(100, MonotonicMs(4)));
        assert!(
            r.find(SEGMENT, 100, MonotonicMs(0)).is_none() && r.find(SEGMENT, 0, MonotonicMs(0)).is_some()
        );
        assert_eq!(r.stats(), ReadAheadStats { bytes: 200, wasted_bytes: 0 });
        assert!(r.evict_to_fit(300, MonotonicMs(IDLE_MS + 2)), "the pieces are idle");
        assert_eq!(r.stats(), ReadAheadStats { bytes: 0, wasted_bytes: 200 });
    }

    #[test]
    fn removing_a_log_drops_its_readers_and_pieces() {
        let mut r = ReadAhead::new(1000);
        for log in 1..=3 {
            r.put_reader(reader(log, 0), MonotonicMs(0));
            insert(&mut r, (log, Offset(5), 7), 0, 10, 0);
        }
        r.remove_log(2);
        assert_eq!((r.stats().bytes, r.readers.len()), (20, 2));
        assert!(r.find((2, Offset(5), 7), 0, MonotonicMs(0)).is_none());
        r.expire(MonotonicMs(IDLE_MS));
        assert_eq!(r.stats().bytes, 0);
    }
}

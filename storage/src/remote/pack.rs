//! A pack: one shard's contribution to a restore point, as pieces of many logs followed by an index. Performs
//! no I/O.
//!
//! Since release 0.4.0 a copy of the index follows, which is read if the first is corrupt.
//!
//! A log's *base* entry is self-contained, and later entries are incremental, so an unchanged log needs no
//! entry. The pieces hold the records of tiered logs that are not yet in chunks, and some internal logs in
//! full. For an untiered user topic, only the end offsets are saved.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Manifest;
use super::codec::Document;
use crate::{Offset, TopicIdPartition, wire_struct};

/// Identifies a pack and locates its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PackId {
    /// See [`RestorePointId::owner`](super::RestorePointId::owner).
    pub owner: u64,
    /// See [`RestorePointId::sequence`](super::RestorePointId::sequence).
    pub sequence: u64,
    /// A random value that makes the name unique.
    pub nonce: u64,
    /// The position of the index, which is also the total size of the pieces.
    pub index_position: u64,
    pub index_bytes: u32,
}
wire_struct!(PackId: owner, sequence, nonce, index_position, index_bytes);

impl PackId {
    /// The size of the pack's object, without the second copy of the index.
    pub fn bytes(&self) -> u64 {
        self.index_position + u64::from(self.index_bytes)
    }

    /// The last component of the object name. Names sort in the order of the restore point rounds.
    pub fn file(&self) -> String {
        format!("{:016x}-{:016x}-{:016x}", self.owner, self.sequence, self.nonce)
    }
}

/// A run of whole batches of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// The byte position in the pack.
    pub position: u64,
    /// The stored size, after any encryption.
    pub bytes: u32,
    /// The CRC-32C of the stored bytes.
    pub crc: u32,
    /// See [`Bucket::encrypt`](super::Bucket::encrypt).
    pub is_encrypted: bool,
    /// The offset after the piece's last record.
    pub end: Offset,
}
wire_struct!(Piece: position, bytes, crc, is_encrypted, end);

impl Piece {
    /// A placeholder for the pieces of a pack whose index is lost.
    fn lost(end: Offset) -> Self {
        Piece { position: 0, bytes: 0, crc: 0, is_encrypted: false, end }
    }

    /// Computes the size and checksum.
    pub fn new(stored: &[u8], position: u64, is_encrypted: bool, end: Offset) -> Self {
        Piece { position, bytes: stored.len() as u32, crc: crc32c::crc32c(stored), is_encrypted, end }
    }
}

/// The changes to one log since its previous entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackEntry {
    pub id: TopicIdPartition,
    /// Whether this entry replaces all earlier entries.
    pub is_base: bool,
    /// The manifest of a tiered log. Present in a base entry, and whenever it has changed.
    pub manifest: Option<Manifest>,
    /// The first offset.
    pub start: Offset,
    /// The log's exclusive end offset in the restore point.
    pub end: Offset,
    /// The records in `start..end`.
    pub pieces: Vec<Piece>,
}
wire_struct!(PackEntry: id, is_base, manifest, start, end, pieces);

/// The index at the end of a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackIndex {
    /// The nonce of the pack's [`PackId`].
    pub nonce: u64,
    /// At most one per partition.
    pub entries: Vec<PackEntry>,
}
wire_struct!(PackIndex: nonce, entries);

impl Document for PackIndex {
    const MAGIC: [u8; 4] = *b"PACK";
}

/// The state of a log in a restore point.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SavedLog {
    /// The manifest, if the log is tiered.
    pub manifest: Option<Manifest>,
    /// The first offset that comes from packs.
    pub start: Offset,
    /// The log's exclusive end offset in the restore point.
    pub end: Offset,
    /// The records in `start..end`. The first piece may begin earlier.
    pub pieces: Vec<(PackId, Piece)>,
}

impl SavedLog {
    /// Each piece with the offsets that it contributes.
    pub fn piece_ranges(&self) -> impl Iterator<Item = (PackId, Piece, Range<Offset>)> {
        let starts = [self.start].into_iter().chain(self.pieces.iter().map(|(_, piece)| piece.end));
        self.pieces.iter().zip(starts).map(|((pack, piece), start)| (*pack, *piece, start..piece.end))
    }
}

impl PackEntry {
    /// Applies the entry to `logs`. Entries must be applied in pack order. An entry whose base has expired is
    /// ignored, since a later base follows. After a `lost` pack, the offsets between two entries become an
    /// unreadable piece.
    pub(super) fn apply(
        self,
        pack: PackId,
        lost: Option<PackId>,
        logs: &mut BTreeMap<TopicIdPartition, SavedLog>,
    ) {
        if self.is_base {
            logs.insert(self.id, SavedLog { start: self.start, end: self.start, ..SavedLog::default() });
        } else if let Some(lost) = lost
            && let log = logs.entry(self.id).or_default()
            && log.end < self.start
        {
            log.pieces.push((lost, Piece::lost(self.start)));
            log.end = self.start;
        }
        let Some(log) = logs.get_mut(&self.id).filter(|log| log.end == self.start) else { return };
        log.end = self.end;
        log.pieces.extend(self.pieces.into_iter().map(|piece| (pack, piece)));
        if let Some(manifest) = self.manifest {
            log.pieces.retain(|(_, piece)| piece.end > manifest.end);
            (log.start, log.manifest) = (manifest.end, Some(manifest));
        }
    }
}

//! A pack: one shard's contribution to a restore point, as pieces of many logs followed by an index. Pure.
//!
//! Since release 0.4.0 a copy of the index follows, which is read if the first is corrupt.
//!
//! A log's *base* entry has all its records that are in no chunk, and later entries continue it. An unchanged log has no entry.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Manifest;
use super::codec::Document;
use crate::{Offset, TopicIdPartition, wire_struct};

/// A pack, and where its index lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PackId {
    /// See [`PointId::owner`](super::PointId::owner).
    pub owner: u64,
    /// See [`PointId::sequence`](super::PointId::sequence).
    pub sequence: u64,
    /// Random.
    pub nonce: u64,
    /// The size of its pieces.
    pub index_position: u64,
    /// The size of its index.
    pub index_bytes: u32,
}
wire_struct!(PackId: owner, sequence, nonce, index_position, index_bytes);

impl PackId {
    /// The size of its object, without the copy of the index.
    pub fn bytes(&self) -> u64 {
        self.index_position + u64::from(self.index_bytes)
    }

    /// The last component of its name. These sort as the rounds do.
    pub fn file(&self) -> String {
        format!("{:016x}-{:016x}-{:016x}", self.owner, self.sequence, self.nonce)
    }
}

/// Whole batches of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// In the pack.
    pub position: u64,
    /// As stored.
    pub bytes: u32,
    /// CRC-32C of what is stored.
    pub crc: u32,
    /// See [`Bucket::encrypt`](super::Bucket::encrypt).
    pub is_encrypted: bool,
    /// The offset after its last record.
    pub end: Offset,
}
wire_struct!(Piece: position, bytes, crc, is_encrypted, end);

impl Piece {
    /// Stands for the pieces of a pack whose index is lost.
    fn lost(end: Offset) -> Self {
        Piece { position: 0, bytes: 0, crc: 0, is_encrypted: false, end }
    }

    /// Computes the size and checksum.
    pub fn of(stored: &[u8], position: u64, is_encrypted: bool, end: Offset) -> Self {
        Piece { position, bytes: stored.len() as u32, crc: crc32c::crc32c(stored), is_encrypted, end }
    }
}

/// What has changed in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackEntry {
    /// The partition.
    pub id: TopicIdPartition,
    /// Whether it replaces all earlier entries.
    pub is_base: bool,
    /// Of a tiered log, if this is a base or it has changed.
    pub manifest: Option<Manifest>,
    /// The first offset.
    pub start: Offset,
    /// The cut.
    pub end: Offset,
    /// The records in between.
    pub pieces: Vec<Piece>,
}
wire_struct!(PackEntry: id, is_base, manifest, start, end, pieces);

/// The end of a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackIndex {
    /// That of its [`PackId`].
    pub nonce: u64,
    /// At most one per partition.
    pub entries: Vec<PackEntry>,
}
wire_struct!(PackIndex: nonce, entries);

impl Document for PackIndex {
    const MAGIC: [u8; 4] = *b"PACK";
}

/// A log as a restore point has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SavedLog {
    /// Its chunks, if it is tiered.
    pub manifest: Option<Manifest>,
    /// The first offset that comes from packs.
    pub start: Offset,
    /// The cut.
    pub end: Offset,
    /// The records in between. The first piece may begin earlier.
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
    /// Entries are applied in the order of their packs. One whose base has expired is ignored, and a later base follows. After a
    /// `lost` pack, the offsets between two entries become a piece that cannot be read.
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

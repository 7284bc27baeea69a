//! The manifest, which maps the offsets of a partition to objects. Performs no I/O.
//!
//! A manifest lists its newest chunks directly, and older ones through pages in the bucket, so that it stays
//! small.

use std::ops::Range;

use super::codec::Document;
use super::{FoundChunk, ObjectId};
use crate::{LeaderEpoch, LogConfig, Offset, wire_struct};

/// An offset range in the bucket: one chunk, or a page of chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The chunk or page.
    pub object: ObjectId,
    pub is_page: bool,
    /// The first offset. A chunk's first batch may begin earlier, and a page may list earlier chunks that are
    /// deleted.
    pub start: Offset,
    /// The exclusive end offset.
    pub end: Offset,
    /// The size of the batches. A chunk's footer follows them.
    pub bytes: u64,
    /// The size of the footer, or of the page.
    pub index_bytes: u32,
    /// The largest timestamp of a record, or -1.
    pub max_timestamp: i64,
    /// The time of the original upload, or of the rebuild of this entry. It determines the age of records
    /// without timestamps.
    pub created_ms: i64,
}
wire_struct!(Extent: object, is_page, start, end, bytes, index_bytes, max_timestamp, created_ms);

impl Extent {
    /// A placeholder for records whose chunk is unknown, but may be in this generation. Reading it fails, so
    /// consumers stop there.
    pub fn lost(generation: u64, offsets: Range<Offset>, now_ms: i64) -> Self {
        Extent {
            object: ObjectId { generation, writer: 0, nonce: offsets.start.0 as u64 },
            is_page: false,
            start: offsets.start,
            end: offsets.end,
            bytes: 0,
            index_bytes: 0,
            max_timestamp: -1,
            created_ms: now_ms,
        }
    }

    /// Whether the extent is a [placeholder](Self::lost).
    pub fn is_lost(&self) -> bool {
        self.index_bytes == 0
    }

    /// The size of the object in the bucket.
    pub fn object_bytes(&self) -> u64 {
        u64::from(self.index_bytes) + if self.is_page { 0 } else { self.bytes }
    }

    /// The age of the extent's newest record, or of its upload if no record has a timestamp.
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(if self.max_timestamp >= 0 { self.max_timestamp } else { self.created_ms })
    }
}

/// An object that lists consecutive chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The id of the page itself.
    pub object: ObjectId,
    /// The listed chunks; never empty.
    pub chunks: Vec<Extent>,
}
wire_struct!(Page: object, chunks);

impl Document for Page {
    const MAGIC: [u8; 4] = *b"PAGE";
}

impl Page {
    /// Returns the page's manifest entry. `index_bytes` is the size of the encoded page.
    pub fn extent(&self, index_bytes: u32) -> Extent {
        let merged = self.chunks.iter().copied().reduce(|all, next| Extent {
            start: all.start,
            bytes: all.bytes + next.bytes,
            max_timestamp: all.max_timestamp.max(next.max_timestamp),
            ..next
        });
        Extent { object: self.object, is_page: true, index_bytes, ..merged.expect("a page has chunks") }
    }
}

/// The remote part of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// A random id, renewed whenever tiering is enabled, and after a clone, restore or truncation.
    pub generation: u64,
    /// The generations from which objects were inherited. The manifest never deletes objects of unrelated
    /// generations.
    pub ancestors: Vec<u64>,
    /// See [`LogConfig::tiering_epoch`]. Records of an earlier tiering epoch count as deleted.
    pub tiering_epoch: u64,
    /// The epoch of the leader that last opened the manifest; `UNKNOWN` if none has.
    pub leader_epoch: LeaderEpoch,
    /// The current writer's fencing token, incremented whenever a leader opens the manifest or it is cloned.
    /// Only the current writer can change the manifest, and it can add only its own objects to `extents`.
    pub writer: u64,
    /// Incremented on every update by the writer, but not when the manifest is opened or cloned.
    pub revision: u64,
    /// The partition's log start offset.
    pub log_start: Offset,
    /// The tiered end: every record below it is in the bucket, deleted or lost.
    pub end: Offset,
    /// The leader epoch of the record before `end`. `None` if that record was not uploaded, or its chunk is
    /// lost.
    pub last_epoch: Option<LeaderEpoch>,
    /// The offset below which the log is compacted.
    pub clean_end: Offset,
    /// The extents in offset order: pages first, then chunks. From `log_start` on, only compaction,
    /// `brokerctl log repair` and the restore of a log whose uploads were disabled leave gaps between them.
    pub extents: Vec<Extent>,
}
wire_struct!(Manifest: generation, ancestors, tiering_epoch, leader_epoch, writer, revision, log_start, end, last_epoch, clean_end, extents);

impl Document for Manifest {
    const MAGIC: [u8; 4] = *b"MANI";
}

/// Returns the extent that contains `offset` and all later extents.
pub fn extents_from(extents: &[Extent], offset: Offset) -> &[Extent] {
    &extents[extents.partition_point(|extent| extent.end <= offset)..]
}

fn epoch_tag(tiering_epoch: u64) -> u64 {
    0x7e70_0000 | tiering_epoch & 0xf_ffff
}

impl Manifest {
    /// Creates the manifest of a log that starts at `log_start` and has nothing in the bucket.
    pub fn new(generation: u64, leader_epoch: LeaderEpoch, log_start: Offset) -> Self {
        Manifest {
            generation,
            leader_epoch,
            writer: 0,
            ancestors: Vec::new(),
            tiering_epoch: 0,
            clean_end: Offset::ZERO,
            revision: 0,
            log_start,
            end: log_start,
            last_epoch: None,
            extents: Vec::new(),
        }
    }

    /// Returns a random generation tagged with its tiering epoch, so that a lost manifest is never rebuilt
    /// from the chunks of an earlier epoch.
    pub fn new_generation(tiering_epoch: u64, random_bits: u64) -> u64 {
        if tiering_epoch == 0 { random_bits } else { epoch_tag(tiering_epoch) << 32 | random_bits >> 32 }
    }

    /// Whether `generation` may belong to `tiering_epoch`.
    pub fn matches_epoch(generation: u64, tiering_epoch: u64) -> bool {
        tiering_epoch == 0 || generation >> 32 == epoch_tag(tiering_epoch)
    }

    /// Whether this manifest has a change that `other` lacks. Revisions cannot be compared, because a rebuilt
    /// manifest reuses them.
    pub fn is_ahead_of(&self, other: &Manifest) -> bool {
        self.end > other.end
            || self.end == other.end && (self.log_start > other.log_start || self.clean_end > other.clean_end)
    }

    /// Returns a manifest of a new `generation` that inherits this manifest's objects.
    pub fn descendant(&self, generation: u64) -> Self {
        Manifest {
            generation,
            ancestors: self.generations(),
            leader_epoch: LeaderEpoch::UNKNOWN,
            writer: 0,
            revision: 0,
            ..self.clone()
        }
    }

    /// The next revision, for a truncation. Its generation is derived from this one, so that a rebuild never
    /// brings back removed records from unlisted chunks or from an earlier restore point.
    pub fn after_truncation(&self) -> Self {
        let Manifest { leader_epoch, writer, revision, .. } = *self;
        Manifest {
            leader_epoch,
            writer,
            revision: revision + 1,
            ..self.descendant(Self::truncated_generation(self.generation))
        }
    }

    /// Whether this manifest results from a truncation of `other`.
    pub fn is_truncation_of(&self, other: &Manifest) -> bool {
        self.generations().contains(&Self::truncated_generation(other.generation))
    }

    /// The generation that a truncation of `generation` starts. It keeps the tag of the tiering epoch.
    pub fn truncated_generation(generation: u64) -> u64 {
        generation >> 32 << 32 | u64::from((generation as u32).wrapping_add(1))
    }

    /// Adds `generations` to the ancestors, so that the manifest may list their objects.
    pub fn inherit(&mut self, generations: impl IntoIterator<Item = u64>) {
        for generation in generations {
            if generation != self.generation && !self.ancestors.contains(&generation) {
                self.ancestors.push(generation);
            }
        }
    }

    /// The ancestor generations, followed by the manifest's own.
    pub fn generations(&self) -> Vec<u64> {
        [&self.ancestors[..], &[self.generation]].concat()
    }

    /// The size of all chunks' batches.
    pub fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.bytes).sum()
    }

    /// The id for a new object.
    pub fn object(&self, nonce: u64) -> ObjectId {
        ObjectId { generation: self.generation, writer: self.writer, nonce }
    }

    /// Adds a chunk, if it begins at the tiered end.
    pub fn add(&mut self, chunk: Extent, last_epoch: LeaderEpoch) -> Option<()> {
        (chunk.start == self.end).then(|| {
            (self.end, self.last_epoch) = (chunk.end, Some(last_epoch));
            self.extents.push(chunk);
        })
    }

    /// Adds a chunk or placeholder that was rebuilt.
    pub fn push(&mut self, entry: &FoundChunk) {
        (self.end, self.last_epoch) =
            (entry.extent.end, Some(entry.last_epoch).filter(|_| !entry.extent.is_lost()));
        self.extents.push(entry.extent);
    }

    /// Replaces a run of extents, if it is unchanged.
    pub fn replace(&mut self, old: &[Extent], new: Vec<Extent>) -> Option<()> {
        let at = self.extents.windows(old.len()).position(|run| run == old)?;
        self.extents.splice(at..at + old.len(), new);
        Some(())
    }

    /// Deletes the records below `offset`. Their chunks stay listed until they [expire](Self::expire).
    pub fn raise_log_start(&mut self, offset: Offset) {
        self.log_start = self.log_start.max(offset);
        if offset > self.end {
            (self.end, self.last_epoch) = (offset, None);
        }
    }

    /// Removes the deleted or expired prefix of the `oldest` chunks, and returns the objects to delete.
    /// `pending_upload_bytes` count toward `retention.bytes`.
    pub fn expire(
        &mut self,
        oldest: &[Extent],
        config: &LogConfig,
        pending_upload_bytes: u64,
        now_ms: i64,
    ) -> Vec<ObjectId> {
        let (mut garbage, mut remaining_bytes) = (Vec::new(), self.bytes() + pending_upload_bytes);
        for chunk in oldest {
            let Some(first) =
                self.extents.first_mut().filter(|first| (first.start..first.end).contains(&chunk.start))
            else {
                break;
            };
            remaining_bytes -= chunk.bytes;
            let is_expired = (0..chunk.age_ms(now_ms)).contains(&config.retention_ms)
                || u64::try_from(config.retention_bytes).is_ok_and(|limit| remaining_bytes >= limit);
            if chunk.end > self.log_start && !(config.cleanup_delete && is_expired) {
                break;
            }
            garbage.extend((!chunk.is_lost()).then_some(chunk.object));
            (first.start, first.bytes) = (chunk.end, first.bytes - chunk.bytes);
            if first.start == first.end {
                garbage.extend(first.is_page.then_some(first.object));
                self.extents.remove(0);
            }
            self.raise_log_start(chunk.end);
        }
        garbage
    }
}

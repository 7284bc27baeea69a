//! A chunk: an offset range of one partition, as batches in wire format followed by a footer. Performs no
//! I/O.
//!
//! The batches form blocks, the unit of checksums and of caching. A chunk's records are below the last stable
//! offset, so each of its transactions has an outcome, although the marker may lie in a later chunk.

use bytes::Bytes;
use protocol::records::{BatchError, iter_batches};

use super::codec::Document;
use super::{Extent, ObjectId};
use crate::aborted::AbortedTxnEntry;
use crate::{LeaderEpoch, Offset, wire_struct};

/// The number of abort markers at which a chunk is full. Limits the size of its footer.
const ABORTS_MAX: usize = 16_384;

/// A run of whole batches with one checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Block {
    pub position: u64,
    pub bytes: u32,
    pub crc: u32,
    /// The offset after the block's last record.
    pub end: Offset,
    pub max_timestamp: i64,
}
wire_struct!(Block: position, bytes, crc, end, max_timestamp);
wire_struct!(AbortedTxnEntry: producer_id, first_offset, marker_offset, last_stable_offset);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Footer {
    pub object: ObjectId,
    pub blocks: Vec<Block>,
    /// The aborted transactions that overlap the chunk, in the order of their markers.
    pub aborted: Vec<AbortedTxnEntry>,
}
wire_struct!(Footer: object, blocks, aborted);

impl Document for Footer {
    const MAGIC: [u8; 4] = *b"CHNK";
}

impl Footer {
    /// Returns the block that contains `offset` and all later blocks.
    pub(crate) fn blocks_from(&self, offset: Offset) -> &[Block] {
        &self.blocks[self.blocks.partition_point(|block| block.end <= offset)..]
    }
}

/// Indexes the batches of a chunk while they are uploaded.
#[derive(Debug)]
pub struct ChunkBuilder {
    extent: Extent,
    block_bytes: u32,
    blocks: Vec<Block>,
    aborts: usize,
    last_epoch: LeaderEpoch,
}

impl ChunkBuilder {
    /// Starts an empty chunk. A block is closed once it reaches `block_bytes`.
    pub fn new(object: ObjectId, start: Offset, block_bytes: u32, created_ms: i64) -> Self {
        let extent = Extent {
            object,
            is_page: false,
            start,
            end: start,
            bytes: 0,
            index_bytes: 0,
            max_timestamp: -1,
            created_ms,
        };
        ChunkBuilder { extent, block_bytes, blocks: Vec::new(), aborts: 0, last_epoch: LeaderEpoch::UNKNOWN }
    }

    /// The extent of the batches added so far.
    pub fn extent(&self) -> &Extent {
        &self.extent
    }

    /// The leader epoch of the last batch added.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.last_epoch
    }

    /// Whether the chunk has reached `chunk_bytes` or the limit on aborted transactions.
    pub fn is_full(&self, chunk_bytes: u64) -> bool {
        self.extent.bytes >= chunk_bytes || self.aborts >= ABORTS_MAX
    }

    /// Verifies and adds the next batches of the log.
    pub fn add(&mut self, batches: &[u8]) -> Result<(), BatchError> {
        for batch in iter_batches(batches) {
            let (batch, extent) = (batch?, &mut self.extent);
            batch.check_crc()?;
            assert!(batch.next_offset() > extent.end.0, "a log returns its batches in order");
            if self.blocks.last().is_none_or(|last| last.bytes >= self.block_bytes) {
                self.blocks.push(Block {
                    position: extent.bytes,
                    bytes: 0,
                    crc: 0,
                    end: extent.end,
                    max_timestamp: -1,
                });
            }
            let block = self.blocks.last_mut().expect("at least one block exists");
            block.bytes += batch.size() as u32;
            block.crc = crc32c::crc32c_append(block.crc, batch.bytes());
            block.end = Offset(batch.next_offset());
            block.max_timestamp = block.max_timestamp.max(batch.max_record_timestamp());
            extent.bytes += batch.size() as u64;
            (extent.end, extent.max_timestamp) = (block.end, extent.max_timestamp.max(block.max_timestamp));
            self.aborts += usize::from(
                protocol::records::EndTxnMarker::read(&batch).is_some_and(|marker| !marker.committed),
            );
            self.last_epoch = LeaderEpoch(batch.leader_epoch());
        }
        Ok(())
    }

    /// The chunk's entry for the manifest, and its footer.
    pub(crate) fn finish(self, aborted: Vec<AbortedTxnEntry>) -> (Extent, Bytes) {
        let footer = Footer { object: self.extent.object, blocks: self.blocks, aborted }.to_bytes();
        (Extent { index_bytes: footer.len() as u32, ..self.extent }, footer)
    }
}

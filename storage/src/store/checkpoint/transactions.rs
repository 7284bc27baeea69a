//! The transaction section of a checkpoint entry.
//!
//! ```text
//! transactions = producers u32 × {id i64, state},
//!                undo u32 × {offset i64, id i64, has previous state u8, [producer, state]},
//!                aborted u32 × {id i64, first offset i64, marker's offset i64, last stable offset i64}
//! state        = coordinator epoch i32 (-1 none), transaction start i64 (-1 none),
//!                last offset i64, last timestamp i64
//! ```
//! A producer is listed only if its state cannot be derived from its `producer` entry.

use bytes::Buf;

use super::{MalformedRecord, PartitionCheckpoint, put_producer, read_producer};
use crate::aborted::AbortedTxnEntry;
use crate::partition::producer_state::ProducerEntry;
use crate::partition::transactions::UndoEntry;
use crate::types::{Offset, ProducerId};

const NONE: i64 = -1;

impl PartitionCheckpoint {
    /// Whether the entry needs a transaction section.
    pub(super) fn has_transactions(&self) -> bool {
        !self.undo.is_empty()
            || !self.aborted.is_empty()
            || self.producers.iter().any(|producer| !producer.is_derivable_from_batches())
    }

    pub(super) fn put_transactions(&self, out: &mut Vec<u8>) {
        let listed: Vec<_> =
            self.producers.iter().filter(|producer| !producer.is_derivable_from_batches()).collect();
        put_u32(out, listed.len());
        for producer in listed {
            put_i64(out, producer.producer_id.0);
            put_transaction_state(out, producer);
        }
        put_u32(out, self.undo.len());
        for undo in &self.undo {
            put_i64(out, undo.offset.0);
            put_i64(out, undo.producer_id.0);
            out.push(u8::from(undo.before.is_some()));
            if let Some(before) = &undo.before {
                put_producer(out, before);
                put_transaction_state(out, before);
            }
        }
        put_u32(out, self.aborted.len());
        for aborted in &self.aborted {
            let AbortedTxnEntry { producer_id, first_offset, marker_offset: marker, last_stable_offset } =
                aborted;
            for value in [producer_id.0, first_offset.0, marker.0, last_stable_offset.0] {
                put_i64(out, value);
            }
        }
    }

    pub(super) fn read_transactions(&mut self, r: &mut &[u8]) -> Result<(), MalformedRecord> {
        // Both lists are sorted by producer id.
        let mut producers = self.producers.iter_mut();
        for _ in 0..r.try_get_u32_le()? {
            let id = ProducerId(r.try_get_i64_le()?);
            read_transaction_state(
                r,
                producers.find(|producer| producer.producer_id == id).ok_or(MalformedRecord)?,
            )?;
        }
        for _ in 0..r.try_get_u32_le()? {
            let (at, producer_id) = (Offset(r.try_get_i64_le()?), ProducerId(r.try_get_i64_le()?));
            let before = match r.try_get_u8()? {
                0 => None,
                _ => {
                    let mut before = read_producer(r)?;
                    read_transaction_state(r, &mut before)?;
                    Some(before)
                }
            };
            self.undo.push(UndoEntry { offset: at, producer_id, before });
        }
        for _ in 0..r.try_get_u32_le()? {
            self.aborted.push(AbortedTxnEntry {
                producer_id: ProducerId(r.try_get_i64_le()?),
                first_offset: Offset(r.try_get_i64_le()?),
                marker_offset: Offset(r.try_get_i64_le()?),
                last_stable_offset: Offset(r.try_get_i64_le()?),
            });
        }
        Ok(())
    }
}

fn read_transaction_state(r: &mut &[u8], producer: &mut ProducerEntry) -> Result<(), MalformedRecord> {
    producer.coordinator_epoch = Some(r.try_get_i32_le()?).filter(|epoch| *epoch >= 0);
    producer.transaction_start = Some(Offset(r.try_get_i64_le()?)).filter(|start| start.0 != NONE);
    (producer.last_offset, producer.last_timestamp_ms) = (Offset(r.try_get_i64_le()?), r.try_get_i64_le()?);
    Ok(())
}

fn put_transaction_state(out: &mut Vec<u8>, producer: &ProducerEntry) {
    out.extend_from_slice(&producer.coordinator_epoch.unwrap_or(NONE as i32).to_le_bytes());
    put_i64(out, producer.transaction_start.map_or(NONE, |start| start.0));
    put_i64(out, producer.last_offset.0);
    put_i64(out, producer.last_timestamp_ms);
}

fn put_u32(out: &mut Vec<u8>, value: usize) {
    out.extend_from_slice(&(value as u32).to_le_bytes());
}

fn put_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(&value.to_le_bytes());
}

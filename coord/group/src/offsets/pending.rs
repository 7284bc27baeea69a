//! Pending offsets of open transactions (KIP-98), which are committed or discarded when the transaction's
//! marker is replayed.
//!
//! For each partition, the last offset in the log wins regardless of marker order, and non-transactional
//! commits may be interleaved. Pending offsets are therefore kept in log order, and committing an offset
//! discards all earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::store::{Footprint, GroupOffsets, OffsetAndMetadata, OffsetKey, OffsetTable};
use crate::memory;

/// The pending offsets of one partition with their producer ids, in log order. Never empty, with at most one
/// entry per producer.
pub type PendingForPartition = Vec<(i64, OffsetAndMetadata)>;

impl Footprint for PendingForPartition {
    fn bytes(&self, group_id: &str, topic: &str) -> usize {
        self.iter().map(|(_, offset)| memory::pending_offset_bytes(group_id, topic, &offset.metadata)).sum()
    }
}

/// The offsets of all open transactions.
#[derive(Debug, Default)]
pub struct PendingOffsets {
    offsets: OffsetTable<PendingForPartition>,
    /// The keys of `offsets`, indexed by producer id.
    producers: BTreeMap<i64, BTreeSet<OffsetKey>>,
}

impl PendingOffsets {
    /// The estimated size of all pending offsets.
    pub(crate) fn bytes(&self) -> usize {
        self.offsets.bytes()
    }

    /// The part of [`bytes`](Self::bytes) that belongs to one group.
    pub(crate) fn group_bytes(&self, group_id: &str) -> usize {
        self.offsets.group_bytes(group_id)
    }

    /// The group's pending offsets, if any.
    pub fn group(&self, group_id: &str) -> Option<&GroupOffsets<PendingForPartition>> {
        self.offsets.group(group_id)
    }

    /// All groups that have pending offsets.
    pub fn groups(&self) -> impl Iterator<Item = (&Rc<str>, &GroupOffsets<PendingForPartition>)> {
        self.offsets.groups()
    }

    /// Whether the partition has a pending offset.
    pub fn contains(&self, group_id: &str, topic: &str, partition: i32) -> bool {
        self.offsets.get(group_id, topic, partition).is_some()
    }

    /// The pending offsets of one partition.
    pub(super) fn get(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> impl Iterator<Item = &OffsetAndMetadata> {
        self.offsets.get(group_id, topic, partition).into_iter().flatten().map(|(_, offset)| offset)
    }

    /// Adds a pending offset, replacing the producer's earlier one for the partition.
    pub(super) fn add(&mut self, producer_id: i64, key: OffsetKey, offset: OffsetAndMetadata) {
        let (group_id, topic, partition) = &key;
        let mut pending = self.offsets.remove(group_id, topic, *partition).unwrap_or_default();
        pending.retain(|(id, _)| *id != producer_id);
        pending.push((producer_id, offset));
        self.offsets.set(group_id, topic, *partition, pending);
        self.producers.entry(producer_id).or_default().insert(key);
    }

    /// Discards a partition's pending offsets after a non-transactional commit or a tombstone.
    pub(super) fn supersede(&mut self, group_id: &str, topic: &str, partition: i32) {
        let superseded = self.offsets.remove(group_id, topic, partition).unwrap_or_default();
        for (producer_id, _) in superseded {
            self.remove_from_index(producer_id, &(group_id.into(), topic.into(), partition));
        }
    }

    /// Completes the producer's transaction, and returns the offsets to commit (none on abort).
    pub(super) fn complete_transaction(
        &mut self,
        producer_id: i64,
        is_commit: bool,
    ) -> Vec<(OffsetKey, OffsetAndMetadata)> {
        let mut committed = Vec::new();
        for key in self.producers.remove(&producer_id).unwrap_or_default() {
            let (group_id, topic, partition) = &key;
            let mut pending = self
                .offsets
                .remove(group_id, topic, *partition)
                .expect("the producer index matches the offsets");
            let index = pending.iter().position(|(id, _)| *id == producer_id);
            let index = index.expect("the producer index matches the offsets");
            let (_, offset) = pending.remove(index);
            if is_commit {
                for (earlier_producer, _) in pending.drain(..index) {
                    self.remove_from_index(earlier_producer, &key);
                }
            }
            if !pending.is_empty() {
                self.offsets.set(group_id, topic, *partition, pending);
            }
            if is_commit {
                committed.push((key, offset));
            }
        }
        committed
    }

    fn remove_from_index(&mut self, producer_id: i64, key: &OffsetKey) {
        if let Some(keys) = self.producers.get_mut(&producer_id) {
            keys.remove(key);
            if keys.is_empty() {
                self.producers.remove(&producer_id);
            }
        }
    }
}

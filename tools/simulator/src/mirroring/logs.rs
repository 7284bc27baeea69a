//! Compares the logs of two clusters, whose batches differ in their leader epochs, producer ids and compaction.

use std::collections::BTreeMap;

use coord::mirror::ProducerIdMap;
use protocol::records::RecordIter;
use storage::{Offset, PartitionId, ProducerId, TopicIdPartition};

use crate::oracle::Oracle;
use crate::shard::StoredBatch;

/// The parts of a record that every copy preserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record<'a> {
    pub offset: Offset,
    timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

fn parse(batch: &StoredBatch) -> impl Iterator<Item = protocol::records::Record<'_>> {
    let view = batch.view();
    RecordIter::new(&view, view.payload()).flatten()
}

pub(super) fn records(batch: &StoredBatch) -> impl Iterator<Item = Record<'_>> {
    parse(batch).map(|record| Record {
        offset: Offset(record.offset),
        timestamp: record.timestamp,
        key: record.key,
        value: record.value,
    })
}

/// The records of `partition` that a batch of `NAME.diverged` holds, with their original offsets.
pub(super) fn saved_records(batch: &StoredBatch, partition: PartitionId) -> impl Iterator<Item = Record<'_>> {
    parse(batch).zip(records(batch)).filter_map(move |(saved, record)| {
        let number = |key: &str| -> Option<i64> {
            let header = saved.headers.clone().find(|header| header.key == key.as_bytes())?;
            std::str::from_utf8(header.value?).ok()?.parse().ok()
        };
        (number("__mirror.partition")? == i64::from(partition.0))
            .then_some(Record { offset: Offset(number("__mirror.offset")?), ..record })
    })
}

/// The batch of `log` that contains `offset`.
pub(super) fn batch_at(log: &[StoredBatch], offset: Offset) -> Option<&StoredBatch> {
    let index = log.partition_point(|batch| batch.span.end_offset <= offset);
    log.get(index).filter(|batch| batch.span.base_offset <= offset)
}

/// Whether `copy` is what a mirror makes of the batch that `log` has at its offset.
pub(super) fn is_copied_from(
    copy: &StoredBatch,
    log: &[StoredBatch],
    ids: &ProducerIdMap,
    is_compacted: bool,
) -> bool {
    let Some(original) = batch_at(log, copy.span.base_offset) else { return false };
    let (ours, theirs) = (copy.view(), original.view());
    let has_producer = match theirs.is_transactional() {
        true => {
            let id = ids.translate(ProducerId(theirs.producer_id())).0;
            (ours.producer_id(), ours.producer_epoch()) == (id, theirs.producer_epoch())
        }
        false => !ours.has_producer_id(),
    };
    has_producer
        && (ours.is_transactional(), ours.is_control()) == (theirs.is_transactional(), theirs.is_control())
        && (ours.base_offset(), ours.next_offset()) == (theirs.base_offset(), theirs.next_offset())
        && (is_compacted || ours.record_count() == theirs.record_count())
        && records(copy).all(|record| records(original).any(|other| other == record))
}

/// Whether `log` has another record at one of the offsets of `batch`.
pub(super) fn conflicts(batch: &StoredBatch, log: &[StoredBatch]) -> bool {
    records(batch).any(|record| {
        let mut others = batch_at(log, record.offset).into_iter().flat_map(records);
        others.any(|other| other.offset == record.offset && other != record)
    })
}

/// Describes the first difference between the retained records of two partitions or, if they are compacted,
/// between their keys and values.
pub(super) fn difference(logs: [(&Oracle, TopicIdPartition); 2]) -> Option<String> {
    let histories = logs.map(|(oracle, id)| oracle.history(id));
    let start = histories.iter().flatten().map(|history| history.requested_log_start).max()?;
    let is_compacted = histories.iter().flatten().any(|history| history.compaction.is_some());
    let [ours, theirs] = logs.map(|(oracle, id)| {
        let batches = oracle.history(id).into_iter().flat_map(|history| history.batches_from(start));
        let retained = (batches.filter(|batch| !is_compacted || oracle.transactions.is_visible(id, batch)))
            // A transaction without records may be aborted in a source after its final cut.
            .filter(|batch| !batch.view().is_control())
            .flat_map(records)
            .filter(|record| record.offset >= start);
        let mut retained: Vec<_> = retained.collect();
        if is_compacted {
            let latest: BTreeMap<_, _> = retained.iter().map(|record| (record.key, record.offset)).collect();
            retained.retain(|record| record.value.is_some() && latest[&record.key] == record.offset);
        }
        retained
    });
    let index = (0..ours.len().max(theirs.len())).find(|index| ours.get(*index) != theirs.get(*index))?;
    Some(format!("the mirror has {:?} where the source has {:?}", ours.get(index), theirs.get(index)))
}

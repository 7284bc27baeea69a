//! The fake broker coordinates all transactions and writes their markers immediately.

use std::collections::BTreeMap;

use protocol::messages::fetch::AbortedTransaction;
use protocol::messages::{EndTxnRequest, EndTxnResponse};
use protocol::records::{EndTxnMarker, assign, end_txn_marker};

use super::Log;

type Partition = (String, i32);

/// Open and aborted transactions.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// First offsets in each partition, by producer id.
    open: BTreeMap<i64, BTreeMap<Partition, i64>>,
    /// Aborted transactions with the offsets of their markers.
    aborted: BTreeMap<Partition, Vec<(AbortedTransaction<'static>, i64)>>,
}

impl Transactions {
    /// Records a transactional batch.
    pub(crate) fn on_append(&mut self, producer_id: i64, partition: Partition, offset: i64) {
        self.open.entry(producer_id).or_default().entry(partition).or_insert(offset);
    }

    /// Ends a transaction in all its partitions. From version 5 on, this bumps the producer epoch.
    pub(crate) fn end(
        &mut self,
        topics: &mut BTreeMap<String, Vec<Log>>,
        request: &EndTxnRequest<'_>,
        version: i16,
    ) -> EndTxnResponse<'static> {
        let EndTxnRequest { producer_id, producer_epoch, committed, .. } = *request;
        let next_epoch = producer_epoch + i16::from(version >= 5);
        for (partition, first_offset) in self.open.remove(&producer_id).unwrap_or_default() {
            let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
            let mut marker = end_txn_marker(producer_id, next_epoch, marker, 0).to_vec();
            let log = &mut topics.get_mut(&partition.0).expect("the topic")[partition.1 as usize];
            assign(&mut marker, log.end, 0, None);
            if !committed {
                let aborted = AbortedTransaction { producer_id, first_offset, ..Default::default() };
                self.aborted.entry(partition).or_default().push((aborted, log.end));
            }
            log.batches.push(marker);
            log.end += 1;
        }
        EndTxnResponse { producer_id, producer_epoch: next_epoch, ..Default::default() }
    }

    /// The last stable offset of a partition whose log end offset is `end`.
    pub(crate) fn last_stable_offset(&self, partition: &Partition, end: i64) -> i64 {
        self.open.values().filter_map(|starts| starts.get(partition)).copied().min().unwrap_or(end)
    }

    /// The aborted transactions whose markers are at or after `offset`.
    pub(crate) fn aborted_from(
        &self,
        partition: &Partition,
        offset: i64,
    ) -> Vec<AbortedTransaction<'static>> {
        let aborted = self.aborted.get(partition).into_iter().flatten();
        aborted.filter(|(_, marker)| *marker >= offset).map(|(aborted, _)| aborted.clone()).collect()
    }
}

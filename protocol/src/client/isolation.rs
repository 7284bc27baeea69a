//! Client-side filtering for `read_committed` consumers. Brokers also return aborted records, with a list of
//! the aborted transactions (KIP-98).

use std::collections::{BTreeSet, VecDeque};

use crate::messages::fetch::AbortedTransaction;
use crate::records::{BatchView, EndTxnMarker};

/// The isolation level of consumers that see every record.
pub const READ_UNCOMMITTED: i8 = 0;
/// The isolation level of consumers that see no record of an aborted or open transaction.
pub const READ_COMMITTED: i8 = 1;

/// Identifies the aborted batches of one partition in a fetch response. Batches must be checked in offset
/// order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AbortedTransactions {
    /// The first offset and producer id of the aborted transactions that start after the current position.
    upcoming: VecDeque<(i64, i64)>,
    /// The producers that are in an aborted transaction at the current position.
    producers: BTreeSet<i64>,
}

impl AbortedTransactions {
    /// Takes the list from a fetch response, which is `None` for `read_uncommitted`.
    pub fn new(transactions: Option<&[AbortedTransaction]>) -> AbortedTransactions {
        let mut upcoming: Vec<(i64, i64)> = transactions
            .unwrap_or_default()
            .iter()
            .map(|aborted| (aborted.first_offset, aborted.producer_id))
            .collect();
        upcoming.sort_unstable();
        AbortedTransactions { upcoming: upcoming.into(), producers: BTreeSet::new() }
    }

    /// Whether the next batch is part of an aborted transaction.
    pub fn is_aborted(&mut self, batch: &BatchView<'_>) -> bool {
        if !batch.has_producer_id() {
            return false;
        }
        while let Some((_, producer)) = self.upcoming.pop_front_if(|(first, _)| *first < batch.next_offset())
        {
            self.producers.insert(producer);
        }
        if EndTxnMarker::read(batch).is_some_and(|marker| !marker.committed) {
            self.producers.remove(&batch.producer_id());
            return false;
        }
        batch.is_transactional() && self.producers.contains(&batch.producer_id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{BatchBuilder, BatchOptions, assign, end_txn_marker, iter_batches};

    /// A batch in a test log: `Record(producer_id, is_transactional)` or the marker
    /// `End(producer_id, committed)`.
    enum Step {
        Record(i64, bool),
        End(i64, bool),
    }

    fn log(steps: &[Step]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (offset, step) in steps.iter().enumerate() {
            let mut batch = match *step {
                Step::Record(producer_id, is_transactional) => {
                    let options = BatchOptions {
                        producer_id,
                        producer_epoch: 0,
                        base_sequence: 0,
                        is_transactional,
                        ..BatchOptions::default()
                    };
                    let mut builder = BatchBuilder::new(options);
                    builder.append(0, None, Some(b"v"), &[]);
                    builder.build().expect("it is not compressed").to_vec()
                }
                Step::End(producer_id, committed) => {
                    end_txn_marker(producer_id, 0, EndTxnMarker { committed, coordinator_epoch: 0 }, 0)
                        .to_vec()
                }
            };
            assign(&mut batch, offset as i64, 0, None);
            bytes.extend(batch);
        }
        bytes
    }

    #[test]
    fn only_batches_between_the_start_and_the_marker_of_an_aborted_transaction_are_skipped() {
        use Step::{End, Record};
        let steps = [
            Record(1, true),
            Record(2, true),
            Record(7, false),
            End(1, false),
            Record(1, true),
            End(2, true),
            End(1, true),
            Record(2, true),
            End(2, false),
        ];
        let aborted = |producer_id, first_offset| AbortedTransaction {
            producer_id,
            first_offset,
            ..Default::default()
        };
        let bytes = log(&steps);
        let skipped = |transactions: Option<&[AbortedTransaction]>| {
            let mut filter = AbortedTransactions::new(transactions);
            let batches = iter_batches(&bytes).map(|batch| batch.expect("a valid batch"));
            batches
                .filter(|batch| filter.is_aborted(batch))
                .map(|batch| batch.base_offset())
                .collect::<Vec<_>>()
        };
        assert_eq!(skipped(Some(&[aborted(2, 7), aborted(1, 0)])), [0, 7]);
        assert_eq!(skipped(None), [] as [i64; 0]);
    }
}

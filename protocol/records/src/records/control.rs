//! Control records, which only brokers write. They include the transaction markers of KIP-98.

use bytes::Bytes;

use super::{
    batch::BatchView,
    builder::{BatchBuilder, BatchOptions},
    record::RecordIter,
};

/// A control record, decoded from a record's key and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlRecord {
    /// The end of a producer's transaction in this partition.
    EndTxn(EndTxnMarker),
    /// Another type (2 leader change, 3 snapshot header, 4 snapshot footer, 5 KRaft version, 6 KRaft voters,
    /// …).
    Other {
        /// The type field of the record's key.
        control_type: i16,
    },
}

/// A COMMIT or ABORT marker from a transaction coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndTxnMarker {
    /// True for COMMIT, false for ABORT.
    pub committed: bool,
    /// Epoch of the coordinator's partition; a marker with an older one is from a coordinator that has been
    /// replaced.
    pub coordinator_epoch: i32,
}

impl EndTxnMarker {
    /// The marker that `batch` holds, if it holds one. A control batch that compaction has emptied does not.
    pub fn read(batch: &BatchView<'_>) -> Option<EndTxnMarker> {
        if !batch.is_control() {
            return None;
        }
        // Control records are never compressed.
        let record = RecordIter::new(batch, batch.payload()).next()?.ok()?;
        match ControlRecord::parse(record.key, record.value)? {
            ControlRecord::EndTxn(marker) => Some(marker),
            ControlRecord::Other { .. } => None,
        }
    }
}

const ABORT: i16 = 0;
const COMMIT: i16 = 1;

impl ControlRecord {
    /// Decodes a record of a control batch; `None` if it is malformed.
    ///
    /// Newer versions of key and value only append fields, so whatever follows the known ones is ignored.
    pub fn parse(key: Option<&[u8]>, value: Option<&[u8]>) -> Option<ControlRecord> {
        let (version, rest) = key?.split_first_chunk::<2>()?;
        let (control_type, _) = rest.split_first_chunk::<2>()?;
        if i16::from_be_bytes(*version) < 0 {
            return None;
        }
        match i16::from_be_bytes(*control_type) {
            outcome @ (ABORT | COMMIT) => {
                let (version, rest) = value?.split_first_chunk::<2>()?;
                let (epoch, _) = rest.split_first_chunk::<4>()?;
                (i16::from_be_bytes(*version) >= 0).then(|| {
                    ControlRecord::EndTxn(EndTxnMarker {
                        committed: outcome == COMMIT,
                        coordinator_epoch: i32::from_be_bytes(*epoch),
                    })
                })
            }
            control_type => Some(ControlRecord::Other { control_type }),
        }
    }
}

/// Builds the single-record control batch that ends `producer_id`'s transaction. `assign` sets its base
/// offset and leader epoch later.
pub fn end_txn_marker(
    producer_id: i64,
    producer_epoch: i16,
    marker: EndTxnMarker,
    timestamp_ms: i64,
) -> Bytes {
    let mut key = [0; 4];
    key[2..].copy_from_slice(&if marker.committed { COMMIT } else { ABORT }.to_be_bytes());
    let mut value = [0; 6];
    value[2..].copy_from_slice(&marker.coordinator_epoch.to_be_bytes());
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id,
        producer_epoch,
        is_transactional: true,
        is_control: true,
        ..BatchOptions::default()
    });
    builder.append(timestamp_ms, Some(&key), Some(&value), &[]);
    builder.build().expect("an uncompressed batch cannot fail to compress")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_read_only_from_a_nonempty_control_batch() {
        for committed in [false, true] {
            let marker = EndTxnMarker { committed, coordinator_epoch: 7 };
            let bytes = end_txn_marker(5, 2, marker, 1_000);
            let batch = BatchView::parse(&bytes).unwrap();
            assert_eq!(EndTxnMarker::read(&batch), Some(marker));
            assert_eq!((batch.producer_id(), batch.producer_epoch(), batch.next_offset()), (5, 2, 1));
            let emptied = BatchBuilder::replacing(&batch, None).unwrap().build().unwrap();
            assert_eq!(EndTxnMarker::read(&BatchView::parse(&emptied).unwrap()), None);
        }
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]);
        let plain = builder.build().unwrap();
        assert_eq!(EndTxnMarker::read(&BatchView::parse(&plain).unwrap()), None);
    }
}

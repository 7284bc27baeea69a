//! The records of one fetch, until their acknowledgement is confirmed.

use std::ops::Range;

use kafka_client::ShareRecord;

use super::tracker::SequenceKey;
use crate::consume::ConsumerSummary;
use crate::payload::{self, Stamp, ValueStatus};
use crate::stats::Interval;

#[derive(Default)]
pub(crate) struct Delivery {
    /// The arrival time since the start of the run; `None` without records.
    pub arrived_ns: Option<u64>,
    /// The sequence numbers of the verified records.
    pub numbers: Vec<(SequenceKey, Range<u64>)>,
    pub records: u64,
    redelivered: u64,
    payload_bytes: u64,
    wire_bytes: u64,
    batches: u64,
    /// The partition and base offset of the latest batch.
    batch: Option<(i32, i64)>,
}

impl Delivery {
    /// Checks a record's checksum and records its sequence number.
    #[inline]
    pub(crate) fn verify(
        &mut self,
        acquired: &ShareRecord<'_>,
        summary: &mut ConsumerSummary,
    ) -> Option<Stamp> {
        let (partition, record) = (acquired.partition.partition, acquired.record);
        match payload::check(record.value.unwrap_or_default(), record.key.unwrap_or_default()) {
            ValueStatus::Valid(stamp) => {
                summary.verification.checked += 1;
                let sequence = SequenceKey { partition, source: stamp.source, is_aborted: stamp.is_aborted };
                match self.numbers.last_mut() {
                    Some((last, numbers)) if *last == sequence && numbers.end == stamp.number => {
                        numbers.end += 1
                    }
                    _ => self.numbers.push((sequence, stamp.number..stamp.number + 1)),
                }
                return Some(stamp);
            }
            ValueStatus::Corrupt => summary
                .verification
                .count_corrupt(|| format!("partition {partition}, offset {}", record.offset)),
            ValueStatus::Foreign => summary.verification.foreign += 1,
        }
        None
    }

    #[inline]
    pub(crate) fn count(
        &mut self,
        ShareRecord { partition, batch, record, delivery_count }: &ShareRecord<'_>,
    ) {
        self.records += 1;
        self.redelivered += u64::from(*delivery_count > 1);
        self.payload_bytes +=
            (record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len)) as u64;
        let id = (partition.partition, batch.base_offset());
        if self.batch.replace(id) != Some(id) {
            self.batches += 1;
            self.wire_bytes += batch.size() as u64;
        }
    }

    pub(crate) fn add_to(&self, interval: &mut Interval) {
        // The fetch and its acknowledgement.
        interval.requests += 2;
        interval.records += self.records;
        interval.retried += self.redelivered;
        interval.payload_bytes += self.payload_bytes;
        interval.wire_bytes += self.wire_bytes;
        interval.batches += self.batches;
    }
}

//! Builds a batch of dead letters from the batches of their source partition.
//!
//! A dead letter is an ordinary committed record, so only committed source records are copied. Records of
//! aborted transactions are skipped, and a record of an open transaction ends the batch.

use std::ops::Range;

use coord::config::group::share::ShareConfig;
use coord::group::share::state::ArchiveCause;
use protocol::client::isolation::AbortedTransactions;
use protocol::records::{self, BatchBuilder, BatchError, BatchOptions, Record, RecordHeader, RecordIter};
use storage::ReadOutcome;

use crate::data::append::DECOMPRESSED_BATCH_BYTES_MAX;

const HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];
/// The header of a dead letter that lacks part of its source record, so that it is not mistaken for a
/// tombstone. The header's value is the cause.
const INCOMPLETE_HEADER: &str = "__dlq.errors.incomplete";
/// Upper bounds on the encoding overhead of a record and of a header, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 24;
const HEADER_OVERHEAD_BYTES: usize = 8;

pub(super) struct DeadLetters {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    /// The offset ranges to dead-letter, each with its delivery count and cause.
    pub due: Vec<(Range<i64>, i16, ArchiveCause)>,
    /// The start offset of `read`. Retention has deleted the due records below it.
    pub read_from: i64,
    pub read: ReadOutcome,
    /// The aborted transactions in `read`, complete below `last_stable_offset`.
    pub aborted: AbortedTransactions,
    pub last_stable_offset: i64,
    pub config: ShareConfig,
    pub timestamp_ms: i64,
}

impl DeadLetters {
    /// Returns the batch, and the offset below which it covers all due records.
    pub(crate) fn build(&self, max_bytes: usize) -> Result<(BatchBuilder, i64), BatchError> {
        let (mut builder, end) = (BatchBuilder::new(BatchOptions::default()), self.read.next_offset.0);
        let due = self.due.iter().flat_map(|(range, delivery_count, cause)| {
            range.clone().map(|offset| (offset, *delivery_count, *cause))
        });
        let mut due = due.take_while(|(offset, ..)| *offset < end).peekable();
        let mut aborted = self.aborted.clone();
        for batch in self.read.slices.iter().flat_map(|slice| records::iter_batches(slice)) {
            let batch = batch?;
            let is_aborted = aborted.is_aborted(&batch);
            // Due offsets before the batch have no record.
            while let Some(letter) = due.next_if(|(offset, ..)| *offset < batch.base_offset()) {
                if !self.add(&mut builder, letter, None, max_bytes) {
                    return Ok((builder, letter.0));
                }
            }
            let Some(&(first, ..)) = due.peek().filter(|(offset, ..)| *offset <= batch.last_offset()) else {
                continue;
            };
            if is_aborted {
                while due.next_if(|(offset, ..)| *offset <= batch.last_offset()).is_some() {}
                continue;
            }
            if batch.is_transactional() && batch.base_offset() >= self.last_stable_offset {
                return Ok((builder, first));
            }
            let payload = records::decompress(&batch, DECOMPRESSED_BATCH_BYTES_MAX)?;
            for record in RecordIter::new(&batch, &payload) {
                let record = record?;
                while let Some(letter) = due.next_if(|(offset, ..)| *offset <= record.offset) {
                    let source_record = Some(&record)
                        .filter(|record| record.offset == letter.0 && record.offset >= self.read_from);
                    if !self.add(&mut builder, letter, source_record, max_bytes) {
                        return Ok((builder, letter.0));
                    }
                }
            }
        }
        let first_omitted = due.find(|letter| !self.add(&mut builder, *letter, None, max_bytes));
        Ok((builder, first_omitted.map_or(end, |(offset, ..)| offset)))
    }

    /// Adds a dead letter, or returns false if the batch is full. Skips an offset that compaction has
    /// removed, unless a client rejected it. If the dead letter does not fit even in an empty batch, drops
    /// its key and value, and then its original headers.
    fn add(
        &self,
        builder: &mut BatchBuilder,
        (offset, delivery_count, cause): (i64, i16, ArchiveCause),
        record: Option<&Record<'_>>,
        max_bytes: usize,
    ) -> bool {
        let message = match cause {
            ArchiveCause::Rejected => "Offset rejected by client.",
            // A gap in a compacted batch.
            _ if record.is_none() && offset >= self.read_from => return true,
            ArchiveCause::Exhausted => "Offset delivery count exceeded the threshold.",
            ArchiveCause::Expired => "Record is older than share.record.ttl.ms.",
        };
        let values: [&str; 6] = [
            &self.topic,
            &self.partition.to_string(),
            &offset.to_string(),
            &self.group,
            &delivery_count.to_string(),
            message,
        ];
        let attempts = match record {
            None => &[(false, Some("deleted"))][..],
            Some(_) if !self.config.copies_records => {
                &[(true, Some("not copied")), (false, Some("too large"))]
            }
            Some(_) => &[(true, None), (true, Some("too large")), (false, Some("too large"))],
        };
        for &(keeps_headers, incomplete) in attempts {
            let source_headers =
                record.filter(|_| keeps_headers).into_iter().flat_map(|record| record.headers.clone());
            let added =
                HEADERS.into_iter().zip(values).chain(incomplete.map(|cause| (INCOMPLETE_HEADER, cause)));
            let added =
                added.map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) });
            let source_headers = source_headers
                .filter(|header| !header.key.starts_with(b"__dlq.errors."))
                .take(max_bytes / HEADER_OVERHEAD_BYTES + 1);
            let headers: Vec<_> = source_headers.chain(added).collect();
            let (key, value) = record
                .filter(|_| incomplete.is_none())
                .map_or((None, None), |record| (record.key, record.value));
            let parts =
                headers.iter().flat_map(|header| [Some(header.key), header.value]).chain([key, value]);
            let bytes = RECORD_OVERHEAD_BYTES
                + HEADER_OVERHEAD_BYTES * headers.len()
                + parts.flatten().map(<[u8]>::len).sum::<usize>();
            let fits = builder.uncompressed_size() + bytes <= max_bytes;
            if !fits && builder.record_count() > 0 {
                return false;
            }
            if fits || !keeps_headers {
                builder.append(self.timestamp_ms, key, value, &headers);
                break;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_record_becomes_a_dead_letter_and_a_compacted_one_does_not() {
        let letters = DeadLetters {
            group: "g".into(),
            topic: "t".into(),
            partition: 0,
            due: vec![(0..5, 0, ArchiveCause::Expired)],
            read_from: 2,
            read: ReadOutcome { slices: Default::default(), bytes: 0, next_offset: storage::Offset(5) },
            aborted: AbortedTransactions::default(),
            last_stable_offset: 5,
            config: ShareConfig::from_configs(&Default::default(), &Default::default()),
            timestamp_ms: 1,
        };
        let (batch, end) = letters.build(1 << 20).unwrap();
        assert_eq!((batch.record_count(), end), (2, 5));
    }
}

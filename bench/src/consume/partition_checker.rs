//! Counts and verifies the fetched batches of a partition, and derives latencies from the stamps in their
//! records.

use protocol::client::isolation::AbortedTransactions;
use protocol::messages::fetch::AbortedTransaction;
use protocol::records::{BatchError, BatchView, Record, RecordIter, decompress, iter_batches};

use super::sequence::SequenceTracker;
use super::verification::Verification;
use crate::payload::{self, Stamp, ValueStatus};
use crate::stats::Interval;

/// Limit on the decompressed size of one batch.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// The measurements and checks to perform besides counting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Checks {
    /// Enables latency measurement. Records with an intended send time before this Unix time in nanoseconds
    /// count as warm-up.
    pub latency_from: Option<u64>,
    /// Whether to verify checksums, sequence numbers and offsets.
    pub verify: bool,
    /// Whether to skip the records of aborted transactions.
    pub read_committed: bool,
}

/// The data of one partition in a fetch response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchedPartition<'a> {
    /// Record batches. The last one may be truncated.
    pub bytes: &'a [u8],
    /// The fetch offset.
    pub position: i64,
    /// The aborted transactions in these batches, with `read_committed`.
    pub aborted: Option<&'a [AbortedTransaction<'a>]>,
}

/// The verification state of one partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionChecker {
    /// The partition index, for error messages.
    pub partition: i32,
    pub sequences: SequenceTracker,
    /// The records of deliberately aborted transactions, which are numbered separately.
    aborted: SequenceTracker,
}

/// The result of processing the fetched data of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct FetchCounts {
    /// The next offset to fetch.
    pub next_offset: i64,
    /// Records that carry no stamp.
    pub unstamped: u64,
}

/// Returns the offset after the last complete batch in `bytes`, or `position` if there is none. Reads only
/// batch headers.
pub(crate) fn next_offset(bytes: &[u8], position: i64) -> Result<i64, BatchError> {
    let mut next = position;
    for batch in iter_batches(bytes).allow_truncated_tail() {
        next = next.max(batch?.next_offset());
    }
    Ok(next)
}

impl PartitionChecker {
    /// `from_beginning` means that reading starts at offset 0.
    pub(crate) fn new(partition: i32, from_beginning: bool) -> PartitionChecker {
        let sequences = || SequenceTracker::new(from_beginning);
        PartitionChecker { partition, sequences: sequences(), aborted: sequences() }
    }

    /// Verifies the complete batches in `fetched` and adds them to `interval`.
    pub(crate) fn count(
        &mut self,
        fetched: &FetchedPartition<'_>,
        checks: Checks,
        arrived_unix_ns: u64,
        interval: &mut Interval,
        verification: &mut Verification,
    ) -> Result<FetchCounts, BatchError> {
        let FetchedPartition { bytes, position, aborted } = *fetched;
        let mut aborted = AbortedTransactions::new(aborted);
        let mut counts = FetchCounts { next_offset: position, ..FetchCounts::default() };
        for batch in iter_batches(bytes).allow_truncated_tail() {
            let batch = batch?;
            if checks.verify
                && let Some(reason) = check_batch(&batch, counts.next_offset)
            {
                interval.count_error("WRONG_BATCH", batch.record_count().max(0) as u64);
                verification.count_invalid_batch(format!("partition {}: {reason}", self.partition));
            }
            interval.wire_bytes += batch.size() as u64;
            interval.batches += 1;
            if checks.read_committed && aborted.is_aborted(&batch) {
                counts.next_offset = counts.next_offset.max(batch.next_offset());
                continue;
            }
            let payload = decompress(&batch, MAX_DECOMPRESSED_BYTES)?;
            for record in RecordIter::new(&batch, &payload) {
                let record = record?;
                if record.offset < position || batch.is_control() {
                    continue;
                }
                let value = record.value.unwrap_or_default();
                interval.records += 1;
                interval.payload_bytes += (value.len() + record.key.map_or(0, <[u8]>::len)) as u64;
                let stamp = if checks.verify {
                    self.verify(&record, checks.read_committed, interval, verification)
                } else {
                    payload::stamp(value)
                };
                match (checks.latency_from, stamp) {
                    (Some(from), Some(stamp)) if stamp.intended_unix_ns >= from => {
                        interval
                            .latency
                            .saturating_record(arrived_unix_ns.saturating_sub(stamp.intended_unix_ns));
                    }
                    (Some(_), Some(stamp)) => {
                        interval
                            .record_warmup_latency(arrived_unix_ns.saturating_sub(stamp.intended_unix_ns));
                    }
                    (None, Some(_)) => {}
                    (_, None) => counts.unstamped += 1,
                }
            }
            counts.next_offset = counts.next_offset.max(batch.next_offset());
        }
        Ok(counts)
    }

    /// Verifies a record's checksum and sequence number.
    #[inline]
    fn verify(
        &mut self,
        record: &Record<'_>,
        read_committed: bool,
        interval: &mut Interval,
        verification: &mut Verification,
    ) -> Option<Stamp> {
        let (partition, offset) = (self.partition, record.offset);
        let describe = || format!("partition {partition}, offset {offset}");
        match payload::check(record.value.unwrap_or_default(), record.key.unwrap_or_default()) {
            ValueStatus::Valid(stamp) => {
                if stamp.is_aborted && read_committed {
                    verification.count_aborted(describe);
                    interval.count_error("ABORTED", 1);
                }
                let sequences = if stamp.is_aborted { &mut self.aborted } else { &mut self.sequences };
                let order = sequences.observe(stamp.source, stamp.number);
                verification.record_order(order, describe);
                if let Some(name) = order.error_name() {
                    interval.count_error(name, 1);
                }
                Some(stamp)
            }
            ValueStatus::Corrupt => {
                verification.count_corrupt(describe);
                interval.count_error("DAMAGED", 1);
                None
            }
            ValueStatus::Foreign => {
                verification.foreign += 1;
                None
            }
        }
    }
}

/// Checks a batch's CRC, its record count, and that it contains the offset `expected`. Returns the error, if
/// any.
fn check_batch(batch: &BatchView<'_>, expected: i64) -> Option<String> {
    let offsets = batch.base_offset()..=batch.last_offset();
    if batch.check_crc().is_err() {
        return Some(format!("batch at offset {}: CRC mismatch", batch.base_offset()));
    }
    // The first batch of a fetch may begin before the fetch offset.
    if !offsets.contains(&expected) {
        return Some(format!("batch has offsets {offsets:?}, expected offset {expected}"));
    }
    if i64::from(batch.record_count()) != batch.next_offset() - batch.base_offset() {
        return Some(format!("batch with offsets {offsets:?} has {} records", batch.record_count()));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::{BatchFields, BatchGenerator, FillerKind, PayloadConfig, finish};
    use protocol::compression::{Compression, compress};
    use protocol::records::{BatchBuilder, BatchOptions};

    const ALL: Checks = Checks { latency_from: Some(0), verify: true, read_committed: false };

    fn fetched(bytes: &[u8], position: i64) -> FetchedPartition<'_> {
        FetchedPartition { bytes, position, aborted: None }
    }

    /// Builds a batch from one source with the sequence numbers `numbers`.
    fn batch(base_offset: i64, numbers: std::ops::Range<u64>, compression: Compression) -> Vec<u8> {
        batch_with_transaction(base_offset, numbers, compression, None)
    }

    /// Like `batch`. `transaction` holds the producer id, and whether the records are stamped as aborted.
    fn batch_with_transaction(
        base_offset: i64,
        numbers: std::ops::Range<u64>,
        compression: Compression,
        transaction: Option<(i64, bool)>,
    ) -> Vec<u8> {
        let is_aborted = transaction.is_some_and(|(_, is_aborted)| is_aborted);
        let config = PayloadConfig {
            sizes: "60".parse().expect("a size"),
            filler_kind: FillerKind::Text,
            keyed: true,
            batch_bytes: 1 << 20,
        };
        let payload = BatchGenerator::new(&config);
        let count = (numbers.end - numbers.start) as u32;
        let mut uncompressed = vec![0; payload.batch_size(0, count).batch_bytes];
        payload.write_records(&mut uncompressed, 0, count, false, |n| {
            let number = numbers.start + u64::from(n);
            (Stamp { intended_unix_ns: 1_000_000 * (number + 1), source: 5, number, is_aborted }, 3)
        });
        let header = crate::payload::BATCH_HEADER_BYTES;
        let mut batch = uncompressed[..header].to_vec();
        compress(compression, None, &uncompressed[header..], &mut batch).expect("compresses");
        let fields = BatchFields {
            base_offset,
            timestamp_ms: 1,
            attributes: i16::from(compression.id()) | transaction.map_or(0, |_| 1 << 4),
            producer_id: transaction.map_or(-1, |(producer_id, _)| producer_id),
            producer_epoch: -1,
            base_sequence: -1,
        };
        finish(&mut batch, count, &fields);
        batch
    }

    fn check_batches(bytes: &[u8], position: i64) -> (FetchCounts, Interval, Verification) {
        let (mut interval, mut verification) = (Interval::new(0), Verification::default());
        let counts = PartitionChecker::new(0, true)
            .count(&fetched(bytes, position), ALL, 10_000_000, &mut interval, &mut verification)
            .expect("readable");
        (counts, interval, verification)
    }

    #[test]
    fn latency_is_measured_from_the_stamp_in_the_record() {
        for compression in Compression::ALL {
            let (counts, interval, verification) = check_batches(&batch(5, 0..3, compression), 5);
            assert_eq!(counts, FetchCounts { next_offset: 8, unstamped: 0 });
            assert_eq!((interval.records, interval.payload_bytes, interval.batches), (3, 210, 1));
            assert!(interval.latency.max() >= 8_990_000 && interval.latency.min() <= 7_010_000);
            assert!(verification.is_ok() && verification.checked == 3, "{verification:?}");
        }
    }

    #[test]
    fn records_of_the_warm_up_are_checked_and_have_their_own_histogram() {
        let (mut interval, mut verification) = (Interval::new(0), Verification::default());
        let checks = Checks { latency_from: Some(2_500_000), ..ALL };
        PartitionChecker::new(0, true)
            .count(
                &fetched(&batch(0, 0..4, Compression::None), 0),
                checks,
                10_000_000,
                &mut interval,
                &mut verification,
            )
            .expect("valid");
        assert_eq!((interval.latency.len(), verification.checked), (2, 4));
        assert_eq!(interval.warmup_latency.map(|latency| latency.len()), Some(2));
    }

    #[test]
    fn records_before_the_position_do_not_count_again() {
        let bytes = batch(0, 0..3, Compression::None);
        let (mut interval, mut verification) = (Interval::new(0), Verification::default());
        let counts = PartitionChecker::new(0, false)
            .count(&fetched(&bytes, 2), ALL, 100, &mut interval, &mut verification)
            .expect("valid");
        assert_eq!((counts.next_offset, interval.records), (3, 1));
        assert!(verification.is_ok(), "{verification:?}");
    }

    #[test]
    fn loss_duplication_and_corruption_are_detected_despite_valid_offsets_and_crcs() {
        let check_pair = |first: Vec<u8>, second: Vec<u8>| check_batches(&[first, second].concat(), 0).2;
        let none = Compression::None;
        // The broker lost records: offsets have a gap.
        let result = check_pair(batch(0, 0..2, none), batch(3, 3..4, none));
        assert_eq!((result.lost, result.wrong_batches), (1, 1));
        // The broker lost records, and its offsets hide it.
        let result = check_pair(batch(0, 0..2, none), batch(2, 3..4, none));
        assert_eq!((result.lost, result.wrong_batches), (1, 0));
        assert!(result.first.is_some_and(|first| first.contains("offset 2: 1 preceding records")));
        // The same batch twice, at two offsets.
        let result = check_pair(batch(0, 0..2, none), batch(2, 0..2, none));
        assert_eq!((result.duplicated, result.wrong_batches), (2, 0));
        // Two batches in the wrong order.
        let result = check_pair(batch(0, 2..4, none), batch(2, 0..2, none));
        assert_eq!((result.lost, result.reordered), (0, 2));
        // A flipped bit in a value, before and after the batch's CRC is recomputed.
        let mut bytes = batch(0, 0..2, none);
        let last = bytes.len() - 3;
        bytes[last] ^= 1;
        assert_eq!(check_batches(&bytes, 0).2.wrong_batches, 1);
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        let result = check_batches(&bytes, 0).2;
        assert_eq!((result.damaged, result.wrong_batches), (1, 0));
        assert!(result.first.is_some_and(|first| first.contains("offset 1")));
    }

    #[test]
    fn read_committed_detects_records_of_aborted_transactions() {
        let none = Compression::None;
        let bytes = [
            batch_with_transaction(0, 0..2, none, Some((1, false))),
            batch_with_transaction(2, 0..3, none, Some((2, true))),
            batch_with_transaction(5, 2..4, none, Some((1, false))),
        ]
        .concat();
        let read = |read_committed, aborted: &[AbortedTransaction]| {
            let (mut interval, mut verification) = (Interval::new(0), Verification::default());
            let fetched = FetchedPartition { bytes: &bytes, position: 0, aborted: Some(aborted) };
            let counts = PartitionChecker::new(0, true)
                .count(
                    &fetched,
                    Checks { read_committed, ..ALL },
                    10_000_000,
                    &mut interval,
                    &mut verification,
                )
                .expect("valid");
            assert_eq!(counts.next_offset, 7);
            (interval.records, verification)
        };
        let reported = AbortedTransaction { producer_id: 2, first_offset: 2, ..Default::default() };
        let (records, result) = read(true, std::slice::from_ref(&reported));
        assert_eq!((records, result.is_ok()), (4, true), "{result:?}");
        let (records, result) = read(false, &[]);
        assert_eq!((records, result.is_ok()), (7, true), "{result:?}");
        // The broker omits the aborted transaction.
        let (_, result) = read(true, &[]);
        assert_eq!((result.aborted, result.violations()), (3, 3));
        assert!(result.summary().contains("3 FROM ABORTED TRANSACTIONS"), "{}", result.summary());
        // The broker reports a committed transaction as aborted.
        let misreported = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        assert_eq!(read(true, &[reported, misreported]).0, 0);
    }

    #[test]
    fn a_truncated_last_batch_is_left_for_the_next_fetch() {
        let mut bytes = batch(0, 0..2, Compression::None);
        bytes.extend(&batch(2, 2..4, Compression::None)[..40]);
        assert_eq!(next_offset(&bytes, 0), Ok(2));
        assert_eq!(check_batches(&bytes, 0).0.next_offset, 2);
        assert_eq!(next_offset(&[], 9), Ok(9));
    }

    #[test]
    fn records_of_other_programs_count_and_have_no_latency() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, Some(b"short"), &[]);
        builder.append(1, None, None, &[]);
        builder.append(1, None, Some(b"a text of any length that is no stamp"), &[]);
        let bytes = builder.build().expect("builds");
        let (counts, interval, verification) = check_batches(&bytes, 0);
        assert_eq!((counts.unstamped, interval.records, interval.latency.len()), (3, 3, 0));
        assert!(verification.is_ok() && verification.foreign == 3);
    }
}

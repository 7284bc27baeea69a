//! Compares the records of a source partition and its copy.
//!
//! Batches with the same offset, size and CRC are not decoded. The source may have been compacted since the
//! records were copied, so the copy of a compacted topic may have more records than the source, but never
//! fewer.

use protocol::client::isolation::AbortedTransactions;
use protocol::records::{BatchError, BatchView, RecordIter, copy_without_producer, decompress, iter_batches};

const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// The records that both clusters return for a fetch at the same offset.
pub(crate) struct FetchPair<'a> {
    pub source: &'a [u8],
    /// The source's aborted transactions.
    pub aborted: AbortedTransactions,
    pub copy: &'a [u8],
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// The exclusive end offset of the compared range.
    pub end: i64,
    /// The number of identical records.
    pub identical: u64,
    /// Offsets of records that are missing or different in the copy.
    pub mismatched: Vec<i64>,
    /// Offsets of records that only the copy has, and that compaction may have removed from the source.
    pub extra: Vec<i64>,
}

/// The compared fields of a record: offset, timestamp, key, value and headers.
type RecordFields = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(Vec<u8>, Option<Vec<u8>>)>);

/// Compares the records in `from..to`, as far as both responses cover that range.
pub(crate) fn compare(fetches: FetchPair<'_>, from: i64, to: i64) -> Result<Comparison, BatchError> {
    let FetchPair { source, mut aborted, copy } = fetches;
    let (mut batches, mut skipped) = (Vec::new(), Vec::new());
    let mut source_end = from;
    for batch in iter_batches(source).allow_truncated_tail() {
        let batch = batch?;
        batch.check_crc()?;
        source_end = source_end.max(batch.next_offset());
        let is_skipped = aborted.is_aborted(&batch) || batch.is_control();
        if is_skipped {
            skipped.push(batch.base_offset()..batch.next_offset());
        } else if batch.record_count() > 0 && batch.next_offset() > from {
            batches.push(batch);
        }
    }
    let mut copies = Vec::new();
    let mut copy_end = from;
    for batch in iter_batches(copy).allow_truncated_tail() {
        let batch = batch?;
        batch.check_crc()?;
        copy_end = copy_end.max(batch.next_offset());
        if batch.record_count() > 0 && batch.next_offset() > from {
            copies.push(batch);
        }
    }
    // An empty response means that the cluster has no more records in the range.
    let covered_end = |records: &[u8], end: i64| if records.is_empty() { to } else { end };
    let end = covered_end(source, source_end).min(covered_end(copy, copy_end)).min(to);
    let mut comparison = Comparison { end, ..Comparison::default() };
    let mut copies = copies.into_iter().filter(|batch| batch.base_offset() < end).peekable();
    let mut as_copied = Vec::new();
    for batch in batches.iter().filter(|batch| batch.base_offset() < end) {
        while let Some(earlier) = copies.next_if(|copy| copy.next_offset() <= batch.base_offset()) {
            comparison.extra.extend(decode_records(&earlier, from, end)?.into_iter().map(|record| record.0));
        }
        as_copied.clear();
        copy_without_producer(batch, &mut as_copied);
        let expected = BatchView::parse(&as_copied)?;
        let copy = copies.next_if(|copy| copy.base_offset() < batch.next_offset());
        let is_same = copy.is_some_and(|copy| {
            let fingerprint = |batch: &BatchView<'_>| (batch.base_offset(), batch.size(), batch.crc());
            fingerprint(&copy) == fingerprint(&expected)
        });
        if is_same && batch.base_offset() >= from && batch.next_offset() <= end {
            comparison.identical += u64::try_from(batch.record_count()).unwrap_or(0);
            continue;
        }
        let copied = copy.map(|copy| decode_records(&copy, from, end)).transpose()?.unwrap_or_default();
        compare_records(&decode_records(batch, from, end)?, &copied, &mut comparison);
    }
    for remaining in copies {
        comparison.extra.extend(decode_records(&remaining, from, end)?.into_iter().map(|record| record.0));
    }
    // Compaction never puts a marker or an aborted record in the place of a committed one.
    let is_replaced = |offset: &mut i64| {
        skipped
            .get(skipped.partition_point(|batch| batch.end <= *offset))
            .is_some_and(|batch| batch.contains(offset))
    };
    comparison.mismatched.extend(comparison.extra.extract_if(.., is_replaced));
    Ok(comparison)
}

fn compare_records(source: &[RecordFields], copy: &[RecordFields], comparison: &mut Comparison) {
    let mut copy = copy.iter().peekable();
    for record in source {
        while let Some(extra) = copy.next_if(|copied| copied.0 < record.0) {
            comparison.extra.push(extra.0);
        }
        match copy.next_if(|copied| copied.0 == record.0) {
            Some(copied) if copied == record => comparison.identical += 1,
            _ => comparison.mismatched.push(record.0),
        }
    }
    comparison.extra.extend(copy.map(|record| record.0));
}

fn decode_records(batch: &BatchView<'_>, from: i64, to: i64) -> Result<Vec<RecordFields>, BatchError> {
    let payload = decompress(batch, MAX_DECOMPRESSED_BYTES)?;
    let mut records = Vec::new();
    for record in RecordIter::new(batch, &payload) {
        let record = record?;
        if !(from..to).contains(&record.offset) {
            continue;
        }
        let headers =
            record.headers.clone().map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec)));
        let (key, value) = (record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec));
        records.push((record.offset, record.timestamp, key, value, headers.collect()));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::compression::Compression;
    use protocol::records::{BatchBuilder, BatchOptions, fill_gap};

    fn batch(base_offset: i64, values: &[&str], producer_id: i64) -> Vec<u8> {
        let options = BatchOptions {
            base_offset,
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            compression: Compression::Lz4,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        for value in values {
            builder.append(7, Some(b"k"), Some(value.as_bytes()), &[]);
        }
        builder.build().expect("compressed").to_vec()
    }

    /// The batch after compaction has retained only the given offsets.
    fn compacted(bytes: &[u8], retained: &[i64]) -> Vec<u8> {
        let batch = BatchView::parse(bytes).expect("a batch");
        let payload = decompress(&batch, 1 << 20).expect("valid batch");
        let mut builder = BatchBuilder::replacing(&batch, None).expect("a codec");
        for record in RecordIter::new(&batch, &payload) {
            let record = record.expect("a record");
            if retained.contains(&record.offset) {
                builder.append_record(&record);
            }
        }
        builder.build().expect("compressed").to_vec()
    }

    fn compare_from(source: &[u8], copy: &[u8], from: i64) -> Comparison {
        let fetches = FetchPair { source, aborted: AbortedTransactions::new(None), copy };
        compare(fetches, from, i64::MAX).expect("valid batches")
    }

    fn copy_batches(source: &[u8]) -> Vec<u8> {
        let mut copy = Vec::new();
        for batch in iter_batches(source) {
            copy_without_producer(&batch.expect("a batch"), &mut copy);
        }
        copy
    }

    #[test]
    fn a_copy_matches_even_after_the_source_is_compacted() {
        let (first, second) = (batch(0, &["a", "b", "c"], 5), batch(3, &["d"], -1));
        let source = [first.clone(), second.clone()].concat();
        let copy = copy_batches(&source);
        let identical = compare_from(&source, &copy, 0);
        assert_eq!(identical, Comparison { end: 4, identical: 4, ..Comparison::default() });
        let source = [compacted(&first, &[1]), second].concat();
        let result = compare_from(&source, &copy, 0);
        assert_eq!(result, Comparison { end: 4, identical: 2, mismatched: vec![], extra: vec![0, 2] });
    }

    #[test]
    fn missing_different_and_extra_records_are_found() {
        let source = [batch(0, &["a", "b"], -1), batch(2, &["c"], -1), batch(3, &["d"], -1)].concat();
        let mut copy = batch(0, &["a", "x"], -1);
        fill_gap(2, 3, &mut copy);
        copy.extend(batch(3, &["d"], -1));
        let result = compare_from(&source, &copy, 0);
        assert_eq!(result, Comparison { end: 4, identical: 2, mismatched: vec![1, 2], extra: vec![] });
        let result = compare_from(&copy, &source, 0);
        assert_eq!(result, Comparison { end: 4, identical: 2, mismatched: vec![1], extra: vec![2] });
    }

    #[test]
    fn an_empty_response_covers_the_whole_range() {
        let batch = batch(0, &["a", "b"], -1);
        let fetches = |source, copy| FetchPair { source, aborted: AbortedTransactions::new(None), copy };
        let extra = compare(fetches(&[], &batch), 0, 2).expect("valid batches");
        assert_eq!(extra, Comparison { end: 2, identical: 0, mismatched: vec![], extra: vec![0, 1] });
        let missing = compare(fetches(&batch, &[]), 0, 2).expect("valid batches");
        assert_eq!(missing, Comparison { end: 2, identical: 0, mismatched: vec![0, 1], extra: vec![] });
    }

    #[test]
    fn only_the_range_that_both_responses_cover_is_compared() {
        let source = [batch(0, &["a", "b"], -1), batch(2, &["c"], -1)].concat();
        let copy = batch(0, &["a", "b"], -1);
        assert_eq!(
            compare_from(&source, &copy, 0),
            Comparison { end: 2, identical: 2, ..Comparison::default() }
        );
        assert_eq!(
            compare_from(&source, &copy, 1),
            Comparison { end: 2, identical: 1, ..Comparison::default() }
        );
    }
}

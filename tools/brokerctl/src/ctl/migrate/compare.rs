//! Compares the records of a source partition and its copy.
//!
//! Batches with the same offset, size and CRC are not decoded. The source may have been compacted since the
//! records were copied, so the copy of a compacted topic may have more records than the source, but never
//! fewer.

use protocol::client::isolation::AbortedTransactions;
use protocol::records::{BatchError, BatchView, RecordIter, copy_without_producer, decompress, iter_batches};

const MOST_DECOMPRESSED_BYTES: usize = 1 << 30;

/// The records that both clusters return for a fetch at the same offset.
pub struct Answers<'a> {
    pub original: &'a [u8],
    /// The source's aborted transactions.
    pub aborted: AbortedTransactions,
    pub copy: &'a [u8],
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Compared {
    /// The exclusive end offset of the compared range.
    pub end: i64,
    /// The number of identical records.
    pub same: u64,
    /// Offsets of records that are missing or different in the copy.
    pub wrong: Vec<i64>,
    /// Offsets of records that only the copy has, and that compaction may have removed from the source.
    pub extra: Vec<i64>,
}

/// The compared fields of a record: offset, timestamp, key, value and headers.
type Content = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(Vec<u8>, Option<Vec<u8>>)>);

/// Compares the records in `from..to`, as far as both responses cover that range.
pub fn compare(answers: Answers<'_>, from: i64, to: i64) -> Result<Compared, BatchError> {
    let Answers { original, mut aborted, copy } = answers;
    let (mut batches, mut left_out) = (Vec::new(), Vec::new());
    let mut original_end = from;
    for batch in iter_batches(original).tolerate_cut_tail() {
        let batch = batch?;
        batch.check_crc()?;
        original_end = original_end.max(batch.next_offset());
        let is_left_out = aborted.has(&batch) || batch.is_control();
        if is_left_out {
            left_out.push(batch.base_offset()..batch.next_offset());
        } else if batch.record_count() > 0 && batch.next_offset() > from {
            batches.push(batch);
        }
    }
    let mut copies = Vec::new();
    let mut copy_end = from;
    for batch in iter_batches(copy).tolerate_cut_tail() {
        let batch = batch?;
        batch.check_crc()?;
        copy_end = copy_end.max(batch.next_offset());
        if batch.record_count() > 0 && batch.next_offset() > from {
            copies.push(batch);
        }
    }
    // An empty response means that the cluster has no more records in the range.
    let told = |answer: &[u8], end: i64| if answer.is_empty() { to } else { end };
    let end = told(original, original_end).min(told(copy, copy_end)).min(to);
    let mut compared = Compared { end, ..Compared::default() };
    let mut copies = copies.into_iter().filter(|batch| batch.base_offset() < end).peekable();
    let mut as_copied = Vec::new();
    for batch in batches.iter().filter(|batch| batch.base_offset() < end) {
        while let Some(earlier) = copies.next_if(|copy| copy.next_offset() <= batch.base_offset()) {
            compared.extra.extend(records_of(&earlier, from, end)?.into_iter().map(|record| record.0));
        }
        as_copied.clear();
        copy_without_producer(batch, &mut as_copied);
        let expected = BatchView::parse(&as_copied)?;
        let copy = copies.next_if(|copy| copy.base_offset() < batch.next_offset());
        let is_same = copy.is_some_and(|copy| {
            let place = |batch: &BatchView<'_>| (batch.base_offset(), batch.size(), batch.crc());
            place(&copy) == place(&expected)
        });
        if is_same && batch.base_offset() >= from && batch.next_offset() <= end {
            compared.same += u64::try_from(batch.record_count()).unwrap_or(0);
            continue;
        }
        let there = copy.map(|copy| records_of(&copy, from, end)).transpose()?.unwrap_or_default();
        compare_records(&records_of(batch, from, end)?, &there, &mut compared);
    }
    for left in copies {
        compared.extra.extend(records_of(&left, from, end)?.into_iter().map(|record| record.0));
    }
    // Compaction never puts a marker or an aborted record in the place of a committed one.
    let is_replaced = |offset: &mut i64| {
        left_out
            .get(left_out.partition_point(|batch| batch.end <= *offset))
            .is_some_and(|batch| batch.contains(offset))
    };
    compared.wrong.extend(compared.extra.extract_if(.., is_replaced));
    Ok(compared)
}

fn compare_records(original: &[Content], copy: &[Content], compared: &mut Compared) {
    let mut copy = copy.iter().peekable();
    for record in original {
        while let Some(extra) = copy.next_if(|there| there.0 < record.0) {
            compared.extra.push(extra.0);
        }
        match copy.next_if(|there| there.0 == record.0) {
            Some(there) if there == record => compared.same += 1,
            _ => compared.wrong.push(record.0),
        }
    }
    compared.extra.extend(copy.map(|record| record.0));
}

fn records_of(batch: &BatchView<'_>, from: i64, to: i64) -> Result<Vec<Content>, BatchError> {
    let payload = decompress(batch, MOST_DECOMPRESSED_BYTES)?;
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
    fn compacted(whole: &[u8], left: &[i64]) -> Vec<u8> {
        let batch = BatchView::parse(whole).expect("a batch");
        let payload = decompress(&batch, 1 << 20).expect("valid batch");
        let mut builder = BatchBuilder::replacing(&batch, None).expect("a codec");
        for record in RecordIter::new(&batch, &payload) {
            let record = record.expect("a record");
            if left.contains(&record.offset) {
                builder.append_record(&record);
            }
        }
        builder.build().expect("compressed").to_vec()
    }

    fn compared(original: &[u8], copy: &[u8], from: i64) -> Compared {
        let answers = Answers { original, aborted: AbortedTransactions::of(None), copy };
        compare(answers, from, i64::MAX).expect("valid batches")
    }

    fn copied(original: &[u8]) -> Vec<u8> {
        let mut copy = Vec::new();
        for batch in iter_batches(original) {
            copy_without_producer(&batch.expect("a batch"), &mut copy);
        }
        copy
    }

    #[test]
    fn a_copy_is_the_same_also_where_its_original_was_compacted_since() {
        let (one, two) = (batch(0, &["a", "b", "c"], 5), batch(3, &["d"], -1));
        let original = [one.clone(), two.clone()].concat();
        let copy = copied(&original);
        let same = compared(&original, &copy, 0);
        assert_eq!(same, Compared { end: 4, same: 4, ..Compared::default() });
        let original = [compacted(&one, &[1]), two].concat();
        let more = compared(&original, &copy, 0);
        assert_eq!(more, Compared { end: 4, same: 2, wrong: vec![], extra: vec![0, 2] });
    }

    #[test]
    fn records_that_are_missing_other_or_new_are_found() {
        let original = [batch(0, &["a", "b"], -1), batch(2, &["c"], -1), batch(3, &["d"], -1)].concat();
        let mut copy = batch(0, &["a", "x"], -1);
        fill_gap(2, 3, &mut copy);
        copy.extend(batch(3, &["d"], -1));
        let found = compared(&original, &copy, 0);
        assert_eq!(found, Compared { end: 4, same: 2, wrong: vec![1, 2], extra: vec![] });
        let found = compared(&copy, &original, 0);
        assert_eq!(found, Compared { end: 4, same: 2, wrong: vec![1], extra: vec![2] });
    }

    #[test]
    fn where_one_has_nothing_left_the_other_is_read_to_the_end() {
        let batch = batch(0, &["a", "b"], -1);
        let answers = |original, copy| Answers { original, aborted: AbortedTransactions::of(None), copy };
        let extra = compare(answers(&[], &batch), 0, 2).expect("valid batches");
        assert_eq!(extra, Compared { end: 2, same: 0, wrong: vec![], extra: vec![0, 1] });
        let missing = compare(answers(&batch, &[]), 0, 2).expect("valid batches");
        assert_eq!(missing, Compared { end: 2, same: 0, wrong: vec![0, 1], extra: vec![] });
    }

    #[test]
    fn only_what_both_have_told_of_is_compared() {
        let original = [batch(0, &["a", "b"], -1), batch(2, &["c"], -1)].concat();
        let copy = batch(0, &["a", "b"], -1);
        assert_eq!(compared(&original, &copy, 0), Compared { end: 2, same: 2, ..Compared::default() });
        assert_eq!(compared(&original, &copy, 1), Compared { end: 2, same: 1, ..Compared::default() });
    }
}

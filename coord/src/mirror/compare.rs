//! Compares a mirror's batches with the source's.
//!
//! Producer ids and leader epochs differ between the clusters, and are ignored. Either side may have filled a
//! gap with an empty batch, or have compacted records that the other still has.

use protocol::records::{BatchError, BatchView, RecordIter, decompress, iter_batches};
use storage::{LeaderEpoch, Offset};

use crate::metadata::mirror::MirrorPartition;

/// Bounds the memory for one batch of an untrusted source.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Same,
    Different,
    /// The batches have no record in common, and do not contradict each other.
    Unknown,
}

/// Compares two batches whose offsets overlap. In a compacted topic, either may lack records.
pub fn compare(
    local: &BatchView<'_>,
    source: &BatchView<'_>,
    is_compacted: bool,
) -> Result<Verdict, BatchError> {
    let counts = (local.record_count(), source.record_count());
    if counts.0 == 0 || counts.1 == 0 {
        return Ok(if is_compacted || counts.0 == counts.1 { Verdict::Unknown } else { Verdict::Different });
    }
    let shape = |batch: &BatchView<'_>| {
        (batch.base_offset(), batch.next_offset(), batch.is_control(), batch.is_transactional())
    };
    if shape(local) != shape(source) || !is_compacted && counts.0 != counts.1 {
        return Ok(Verdict::Different);
    }
    let times = |batch: &BatchView<'_>| (batch.base_timestamp(), batch.max_timestamp());
    if times(local) == times(source) && local.payload() == source.payload() {
        return Ok(Verdict::Same);
    }
    let payloads = (decompress(local, DECOMPRESSED_BYTES_MAX)?, decompress(source, DECOMPRESSED_BYTES_MAX)?);
    let (mut ours, mut theirs) = (RecordIter::new(local, &payloads.0), RecordIter::new(source, &payloads.1));
    let (mut verdict, mut our, mut their) = (Verdict::Unknown, ours.next(), theirs.next());
    while let (Some(a), Some(b)) = (our.clone().transpose()?, their.clone().transpose()?) {
        if a.offset == b.offset {
            let is_same = (a.timestamp, a.key, a.value) == (b.timestamp, b.key, b.value);
            if !is_same || a.headers.ne(b.headers) {
                return Ok(Verdict::Different);
            }
            verdict = Verdict::Same;
        } else if !is_compacted {
            return Ok(Verdict::Different);
        }
        if a.offset <= b.offset {
            our = ours.next();
        }
        if b.offset <= a.offset {
            their = theirs.next();
        }
    }
    Ok(verdict)
}

/// A search for the first difference between two logs, in offset order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scan {
    /// The offset at which both logs are read next.
    pub position: Offset,
    /// The end of the last batch that both logs have.
    pub common_end: Option<Offset>,
    /// Whether the logs differ at `position`.
    pub has_difference: bool,
}

impl Scan {
    /// Continues with what both logs have returned for `position`, until either runs out. A batch of another
    /// source epoch than the copy's differs, because a producer's retry can repeat it after other records.
    pub fn advance(
        mut self,
        local: &[u8],
        source: &[u8],
        partition: &MirrorPartition,
        is_compacted: bool,
    ) -> Result<Scan, BatchError> {
        let (local, source) = (batches_from(local, self.position)?, batches_from(source, self.position)?);
        let (mut local, mut source) = (&local[..], &source[..]);
        while let (Some(ours), Some(theirs)) = (local.first(), source.first()) {
            let first = if ours.next_offset() <= theirs.next_offset() { ours } else { theirs };
            let end = first.next_offset();
            let verdict = match ours.base_offset().max(theirs.base_offset()) < end {
                true => compare(ours, theirs, is_compacted)?,
                false if is_compacted || first.record_count() == 0 => Verdict::Unknown,
                false => Verdict::Different,
            };
            let is_other_epoch = partition
                .source_epoch_at(Offset(ours.base_offset()))
                .is_some_and(|epoch| epoch != LeaderEpoch::UNKNOWN && epoch.0 != theirs.leader_epoch());
            match verdict {
                Verdict::Same if !is_other_epoch => self.common_end = Some(Offset(end)),
                Verdict::Unknown => {}
                _ => return Ok(Scan { has_difference: true, ..self }),
            }
            self.position = Offset(end);
            local = &local[usize::from(ours.next_offset() == end)..];
            source = &source[usize::from(theirs.next_offset() == end)..];
        }
        Ok(self)
    }
}

/// The whole, verified batches that end after `from`.
fn batches_from(bytes: &[u8], from: Offset) -> Result<Vec<BatchView<'_>>, BatchError> {
    let mut batches = Vec::new();
    for batch in iter_batches(bytes).allow_truncated_tail() {
        let batch = batch?;
        batch.check_crc()?;
        batches.extend((batch.next_offset() > from.0).then_some(batch));
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions, fill_gap};

    use super::*;
    use crate::metadata::mirror::SourceEpoch;

    /// A batch with one record per character. Compaction has removed each `_`.
    fn batch(base_offset: i64, values: &str, producer_id: i64) -> Vec<u8> {
        let options =
            BatchOptions { base_offset, producer_id, partition_leader_epoch: 1, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        for value in values.bytes() {
            builder.append(7, Some(b"k"), Some(&[value]), &[]);
        }
        let whole = builder.build().unwrap();
        let whole = BatchView::parse(&whole).unwrap();
        let mut builder = BatchBuilder::replacing(&whole, None).unwrap();
        let records = RecordIter::new(&whole, whole.payload()).map(Result::unwrap);
        records.filter(|record| record.value != Some(b"_")).for_each(|record| builder.append_record(&record));
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn batches_differ_by_their_records_and_not_by_producers_or_compaction() {
        use Verdict::{Different, Same, Unknown};
        for (local, source, if_compacted, otherwise) in [
            ("abc", "abc", Same, Same),
            ("abc", "abx", Different, Different),
            ("abc", "ab", Different, Different),
            ("a_c", "_bc", Same, Different),
            ("a_c", "_bx", Different, Different),
            ("a__", "_bc", Unknown, Different),
            ("___", "abc", Unknown, Different),
        ] {
            let (ours, theirs) = (batch(5, local, -1), batch(5, source, 9));
            let (ours, theirs) = (BatchView::parse(&ours).unwrap(), BatchView::parse(&theirs).unwrap());
            let verdicts = [true, false].map(|is_compacted| compare(&ours, &theirs, is_compacted).unwrap());
            assert_eq!(verdicts, [if_compacted, otherwise], "{local} {source}");
        }
    }

    fn scan(local: &[Vec<u8>], source: &[Vec<u8>], epoch: Option<i32>) -> (Option<i64>, bool) {
        let entry = epoch.map(|epoch| SourceEpoch { epoch: LeaderEpoch(epoch), start: Offset(2) });
        let partition = MirrorPartition { source_epochs: entry.into_iter().collect(), ..Default::default() };
        let scan = Scan::default().advance(&local.concat(), &source.concat(), &partition, false).unwrap();
        (scan.common_end.map(|end| end.0), scan.has_difference)
    }

    #[test]
    fn a_scan_stops_at_the_first_difference_even_if_later_batches_agree() {
        let log = |second| [batch(0, "ab", -1), batch(2, second, -1), batch(3, "d", -1)];
        assert_eq!(scan(&log("c"), &log("c"), Some(1)), (Some(4), false));
        assert_eq!(scan(&log("c"), &log("x"), None), (Some(2), true));
        assert_eq!(
            scan(&log("c"), &log("c"), Some(0)),
            (Some(2), true),
            "another leader has written it again"
        );
    }

    #[test]
    fn a_filler_matches_a_gap_but_a_record_does_not() {
        let mut filler = Vec::new();
        fill_gap(2, 3, &mut filler);
        let source = [batch(0, "ab", -1), batch(3, "d", -1)];
        let log = |second| [source[0].clone(), second, source[1].clone()];
        assert_eq!(scan(&log(filler), &source, None), (Some(4), false));
        assert_eq!(scan(&log(batch(2, "c", -1)), &source, None), (Some(2), true));
    }
}

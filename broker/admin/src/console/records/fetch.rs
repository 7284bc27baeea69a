//! Fetches offset ranges from partition leaders, then decompresses and filters them on the HTTP thread.

use std::cell::Cell;
use std::collections::VecDeque;

use kafka_client::{ClientError, OFFSETS_TOPIC};
use protocol::ErrorCode;
use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};
use protocol::records::{BatchView, Record, RecordIter, iter_batches};

use super::filter::Filter;
use super::group_records;
use super::shown::{Form, Meaning, Shown};
use broker_http::kafka::Operator;
use broker_http::kafka::{self, Fetched, Payload, PayloadError};
use broker_http::limits::{self, Shortage};
use broker_http::schema_store::Decoded;
use schemas::registry::Code;

const DECODED_AT_ONCE: usize = 256;

/// Which of the matching records a scan keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The first N. The scan then stops.
    First(usize),
    /// The last N.
    Last(usize),
}

/// An offset range of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    pub partition: i32,
    /// Inclusive.
    pub from: i64,
    /// Exclusive.
    pub until: i64,
}

/// The result of scanning one fetch response for one partition.
#[derive(Debug)]
pub struct Piece {
    pub partition: i32,
    /// The first offset that has not been scanned.
    pub next: i64,
    /// Whether the scan has reached the current end of the log.
    pub is_end: bool,
    /// The matching records.
    pub found: VecDeque<Shown>,
    pub records_seen: u64,
    pub bytes_seen: u64,
    pub error: Option<String>,
    /// Set if `error` was caused by a memory limit.
    pub shortage: Option<Shortage>,
}

/// Reads and searches one topic.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    pub operator: Operator<'a>,
    pub topic: &'a str,
    pub filter: &'a Filter,
    pub form: Form,
    pub keep: Keep,
}

impl Reader<'_> {
    /// Fetches from `leader` and searches the records. At least one partition advances unless all are at
    /// their end.
    pub async fn fetch(self, leader: i32, ranges: &[Wanted]) -> Result<Vec<Piece>, ClientError> {
        let mut pieces = Vec::new();
        let meanings = async |records: &[Record<'_>]| self.meanings(records).await;
        let search = Search { filter: self.filter, form: self.form, keep: self.keep, meanings };
        let mut positions: Vec<_> = ranges.iter().map(|range| (range.partition, range.from)).collect();
        // Only READ_COMMITTED returns aborted transactions, and only READ_UNCOMMITTED reads beyond the last
        // stable offset.
        for level in [READ_COMMITTED, READ_UNCOMMITTED] {
            if positions.is_empty() {
                break;
            }
            let wanted = std::mem::take(&mut positions);
            for data in
                kafka::fetch(self.operator, leader, self.topic, &wanted, level, 0, &Cell::default()).await?
            {
                let Some(range) = ranges.iter().find(|range| range.partition == data.partition) else {
                    continue;
                };
                match level == READ_COMMITTED
                    && (data.last_stable_offset..data.high_watermark).contains(&range.from)
                {
                    true => positions.push((range.partition, range.from)),
                    false => pieces.push(search.piece(data, *range, level == READ_COMMITTED).await),
                }
            }
        }
        Ok(pieces)
    }

    /// Decodes the keys and values of a non-empty prefix of `records`.
    async fn meanings(self, records: &[Record<'_>]) -> Meanings {
        if self.topic == OFFSETS_TOPIC {
            let meanings =
                |record| group_records::decode(record).map(|json| Meaning { json, ..Meaning::default() });
            return Ok(records.iter().map(meanings).collect());
        }
        let decoded =
            self.operator.admin.schemas.decode_some(self.operator.caller, self.topic, records).await;
        // A search would silently miss a record that it has not decoded.
        let is_overloaded =
            |it: &Decoded| it.json.as_ref().is_err_and(|error| error.code == Code::Overloaded);
        if decoded.iter().flatten().flatten().any(is_overloaded) {
            return Err(Shortage::Exhausted("decoding"));
        }
        Ok(decoded
            .into_iter()
            .map(|parts| parts.map(|part| part.map(Meaning::from).unwrap_or_default()))
            .collect())
    }
}

type Meanings = Result<Vec<[Meaning; 2]>, Shortage>;

/// Searches fetched batches. `decode` decodes the keys and values of records.
struct Search<'a, M> {
    filter: &'a Filter,
    form: Form,
    keep: Keep,
    meanings: M,
}

impl<M: AsyncFn(&[Record<'_>]) -> Meanings> Search<'_, M> {
    async fn piece(&self, mut data: Fetched, wanted: Wanted, is_stable: bool) -> Piece {
        let mut piece = Piece {
            partition: wanted.partition,
            next: wanted.from,
            is_end: false,
            found: VecDeque::new(),
            records_seen: 0,
            bytes_seen: 0,
            error: None,
            shortage: None,
        };
        match data.error {
            ErrorCode::NONE => {}
            // Retention has deleted these offsets.
            ErrorCode::OFFSET_OUT_OF_RANGE if data.log_start_offset > wanted.from => {
                piece.next = data.log_start_offset;
                return piece;
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => piece.is_end = true,
            // The batch's last offset is unknown, so advance by one.
            kafka::BATCH_TOO_LARGE => {
                let shortage = limits::item_too_large();
                piece.error =
                    Some(format!("cannot read the record batch with offset {}: {shortage}", wanted.from));
                (piece.next, piece.shortage) = (wanted.from + 1, Some(shortage));
            }
            code => piece.error = Some(code.message().to_owned()),
        }
        let records = data.batches;
        for batch in iter_batches(&records).tolerate_cut_tail() {
            let batch = match batch {
                Ok(batch) if batch.base_offset() >= wanted.until => {
                    piece.next = wanted.until;
                    break;
                }
                Ok(batch) => batch,
                Err(error) => {
                    piece.error = Some(format!("cannot read the data at offset {}: {error}", piece.next));
                    break;
                }
            };
            piece.bytes_seen += batch.size() as u64;
            let outcome = match data.aborted.has(&batch) {
                true => "aborted",
                false if is_stable => "committed",
                false => "pending",
            };
            match self.search(&batch, outcome, wanted, &mut piece).await {
                Ok(true) => piece.next = piece.next.max(batch.next_offset().min(wanted.until)),
                // The limit is reached. The next fetch resumes within this batch.
                Ok(false) => return piece,
                Err(PayloadError::Memory(Shortage::Exhausted(_))) if !piece.found.is_empty() => return piece,
                Err(error) => {
                    piece.error = Some(format!(
                        "cannot read the record batch at offset {}: {error}",
                        batch.base_offset()
                    ));
                    if let PayloadError::Memory(shortage) = error {
                        piece.shortage = Some(shortage);
                    }
                    // A later request can read this batch, so it is not skipped.
                    if matches!(piece.shortage, Some(Shortage::Exhausted(_))) {
                        return piece;
                    }
                    piece.next = piece.next.max(batch.next_offset().min(wanted.until));
                }
            }
            if piece.next >= wanted.until {
                break;
            }
        }
        let is_stuck = piece.next == wanted.from && records.is_empty();
        piece.is_end |= piece.error.is_none()
            && (piece.next >= data.high_watermark || is_stuck && data.high_watermark <= wanted.from);
        piece
    }

    /// Filters the records of a batch. Returns `false` if it stopped at the limit.
    async fn search(
        &self,
        batch: &BatchView<'_>,
        outcome: &str,
        wanted: Wanted,
        piece: &mut Piece,
    ) -> Result<bool, PayloadError> {
        batch.check_crc()?;
        // Transaction markers are not user records.
        if batch.is_control() {
            return Ok(true);
        }
        let payload = Payload::of(batch)?;
        let is_outside = |record: &Record<'_>| !(wanted.from..wanted.until).contains(&record.offset);
        let mut records = RecordIter::new(batch, &payload)
            .filter(|record| !record.as_ref().is_ok_and(is_outside))
            .peekable();
        while records.peek().is_some() {
            let some: Vec<Record<'_>> = records.by_ref().take(DECODED_AT_ONCE).collect::<Result<_, _>>()?;
            let mut known = Vec::new().into_iter();
            for (index, record) in some.iter().enumerate() {
                if known.len() == 0 {
                    known = (self.meanings)(&some[index..]).await?.into_iter();
                }
                let meanings = known.next().unwrap_or_default();
                piece.records_seen += 1;
                let decoded = meanings.each_ref().map(|meaning| meaning.json.as_deref());
                limits::check_item(self.filter.parsed_bytes(record, decoded))?;
                if self.filter.takes(record, decoded) {
                    piece.found.push_back(Shown::new(
                        wanted.partition,
                        (batch, outcome),
                        record,
                        &meanings,
                        self.form,
                    )?);
                }
                piece.next = record.offset + 1;
                match self.keep {
                    Keep::First(most) if piece.found.len() >= most => return Ok(false),
                    Keep::Last(most) if piece.found.len() > most => {
                        piece.found.pop_front();
                    }
                    _ => {}
                }
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use protocol::client::isolation::AbortedTransactions;
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn read(batch: &[u8]) -> Piece {
        let data = Fetched {
            partition: 0,
            error: ErrorCode::NONE,
            log_start_offset: 0,
            last_stable_offset: 1,
            high_watermark: 1,
            aborted: AbortedTransactions::of(None),
            batches: batch.to_vec(),
            memory: limits::account::take(0).unwrap(),
        };
        let meanings = async |_: &[Record<'_>]| Ok(vec![<[Meaning; 2]>::default()]);
        let search =
            Search { filter: &Filter::default(), form: Form::Short, keep: Keep::First(10), meanings };
        search.piece(data, Wanted { partition: 0, from: 0, until: 1 }, true).now_or_never().unwrap()
    }

    #[test]
    fn a_batch_with_a_wrong_checksum_is_reported_and_skipped() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(b"value"), &[]);
        let mut batch = builder.build().unwrap().to_vec();
        let intact = read(&batch);
        assert_eq!((intact.found.len(), intact.error), (1, None));

        let value = batch.windows(5).position(|bytes| bytes == b"value").unwrap();
        batch[value] = b'V';
        let corrupt = read(&batch);
        assert_eq!((corrupt.found.len(), corrupt.next), (0, 1));
        assert!(corrupt.error.unwrap().contains("record batch at offset 0"));
    }
}

//! A copy of the state that follows the committed part of the log, through SchemaLog requests.

use protocol::messages::{SchemaLogRequest, SchemaLogResponse};
use protocol::records::{BatchBuilder, BatchOptions, RecordIter, iter_batches};

use uuid::Uuid;

use super::error::{Code, Error};
use super::record::Record;
use super::state::State;

/// The state at an offset of the log.
#[derive(Debug, Default)]
pub struct Replica {
    /// The result of all records before the offset.
    pub state: State,
    topic_id: Uuid,
    next_offset: i64,
    last_epoch: i32,
    is_loaded: bool,
}

/// A topic id, an offset, and the leader epoch of the record before that offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position(Uuid, i64, i32);

impl Position {
    /// The position at which `request` starts.
    pub fn from_request(request: &SchemaLogRequest<'_>) -> Position {
        Position(request.topic_id, request.next_offset, request.last_epoch)
    }
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    Code::Storage.with_message(format!("Cannot read the log of the schema registry: {error}"))
}

fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Record, Error> {
    Record::decode(key, value)?.ok_or_else(|| Code::InvalidSchema.with_message("unknown key type"))
}

impl Replica {
    /// The offset of the next record.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The end position of this replica. A response can be applied only if its request started there.
    pub fn position(&self) -> Position {
        Position(self.topic_id, self.next_offset, self.last_epoch)
    }

    /// Whether the replica has caught up with the committed records at least once. Until then, compaction may
    /// leave its state inconsistent.
    pub fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// Marks the replica as caught up with all records that the leader knows to be committed, although the
    /// log may be longer.
    pub fn set_loaded(&mut self) {
        self.is_loaded = true;
    }

    /// Builds a request for new records. The leader also appends `records`, but only if this replica is at
    /// the end of the log.
    pub fn request(
        &self,
        writer: i32,
        records: &[Record],
        now_ms: i64,
    ) -> Result<SchemaLogRequest<'static>, Error> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for (key, value) in records.iter().map(Record::encode) {
            let (key, value) = (Some(key.as_bytes()), value.as_deref().map(str::as_bytes));
            // A record that cannot be read would block replay on every node.
            decode(key, value)?;
            builder.append(now_ms, key, value, &[]);
        }
        let batch = match records {
            [] => Vec::new(),
            _ => builder.build().map_err(|error| Code::TooLarge.with_message(error.to_string()))?.into(),
        };
        let Replica { topic_id, next_offset, last_epoch, .. } = *self;
        Ok(SchemaLogRequest {
            topic_id,
            next_offset,
            last_epoch,
            writer,
            batch: batch.into(),
            ..Default::default()
        })
    }

    /// The request for the records after `response`, which can be sent before that is applied.
    pub fn request_after(response: &SchemaLogResponse<'_>, writer: i32) -> SchemaLogRequest<'static> {
        let SchemaLogResponse { topic_id, next_offset, last_epoch, .. } = *response;
        SchemaLogRequest { topic_id, next_offset, last_epoch, writer, ..Default::default() }
    }

    /// Applies a successful response whose request started at this replica's position. Returns whether it has
    /// reached the end of the log.
    pub fn apply(&mut self, response: &SchemaLogResponse<'_>) -> Result<bool, Error> {
        if response.starts_over {
            *self = Replica::default();
        }
        self.topic_id = response.topic_id;
        for batch in iter_batches(&response.batches) {
            let batch = batch.and_then(|batch| batch.checked()).map_err(unreadable)?;
            let mut records = Vec::new();
            for record in RecordIter::new(&batch, batch.payload()) {
                let record = record.map_err(unreadable)?;
                records.push(
                    decode(record.key, record.value)
                        .map_err(|error| unreadable(format!("offset {}: {error}", record.offset)))?,
                );
            }
            records.into_iter().for_each(|record| self.state.replay(record));
            (self.next_offset, self.last_epoch) = (batch.next_offset(), batch.leader_epoch());
        }
        (self.next_offset, self.last_epoch) = (response.next_offset, response.last_epoch);
        self.is_loaded |= response.is_at_end;
        Ok(response.is_at_end)
    }
}

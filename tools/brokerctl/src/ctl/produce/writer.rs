//! Accumulates records into batches and sends them to the partition leaders, retrying transient errors.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::partitioner::{partition_for_key, partition_without_key};
use protocol::records::{BatchBuilder, BatchOptions, NO_SEQUENCE, RecordHeader, sequence_after};

use super::ProduceArgs;
use super::input::InputRecord;
use crate::client::{Client, ClientError, ProduceBatch, Topic, select_partitions};
use crate::ctl::CtlError;
use crate::ctl::time::now_ms;

const ACKS_ALL: i16 = -1;
/// Id and epoch of a producer that is not idempotent.
const NO_PRODUCER: (i64, i16) = (-1, -1);
/// How long to wait for a producer id if idempotence is optional.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(3);
/// The uncompressed size of a partition's batch that triggers a flush.
const BATCH_BYTES: usize = 512 << 10;

pub(crate) struct Writer<'a> {
    args: &'a ProduceArgs,
    client: Client,
    topic: Topic,
    producer: (i64, i16),
    sequences: BTreeMap<i32, i32>,
    batches: BTreeMap<i32, PendingBatch>,
    /// Incremented by each flush, to rotate the partition of records without a key.
    flush_count: usize,
    /// The partition of records without a key until the next flush, chosen on first use.
    sticky_partition: Option<i32>,
    records: u64,
    bytes: u64,
    /// The batches of the last flush: partition, base offset if the broker returned one, and record count.
    flushed: Vec<(i32, Option<i64>, i32)>,
}

struct PendingBatch {
    batch: BatchBuilder,
    /// The total size of the keys and values.
    bytes: u64,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        args: &'a ProduceArgs,
        mut client: Client,
        topic: Topic,
    ) -> Result<Writer<'a>, CtlError> {
        select_partitions(&topic, args.partition.as_slice())?;
        if topic.partitions.is_empty() {
            return Err(CtlError::Data(format!(
                "the broker reports no partitions for topic '{}'",
                topic.name
            )));
        }
        let producer = if args.acks == ACKS_ALL { init_producer(&mut client, args)? } else { NO_PRODUCER };
        Ok(Writer {
            args,
            client,
            topic,
            producer,
            sequences: BTreeMap::new(),
            batches: BTreeMap::new(),
            flush_count: 0,
            sticky_partition: None,
            records: 0,
            bytes: 0,
            flushed: Vec::new(),
        })
    }

    /// Returns the number of records produced, and the total size of their keys and values.
    pub(crate) fn written(&self) -> (u64, u64) {
        (self.records, self.bytes)
    }

    /// Takes the batches of the last flush: partition, base offset if the broker returned one, and record
    /// count.
    pub(crate) fn take_flushed(&mut self) -> Vec<(i32, Option<i64>, i32)> {
        std::mem::take(&mut self.flushed)
    }

    /// Adds a record, and flushes if its batch is full.
    pub(crate) fn add(&mut self, input: InputRecord) -> Result<(), CtlError> {
        let (key, value) = (input.key.as_deref(), input.value.as_deref());
        let partition = self.partition_of(&input)?;
        let size = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        // Flush first, so that the rejection of an oversized record does not affect other records.
        let pending = self.batches.get(&partition).map_or(0, |pending| pending.batch.uncompressed_size());
        if pending > 0 && pending + size > BATCH_BYTES {
            self.flush()?;
        }
        let headers: Vec<RecordHeader<'_>> =
            input.headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
        let base_sequence = match self.producer != NO_PRODUCER {
            true => self.sequences.get(&partition).copied().unwrap_or(0),
            false => NO_SEQUENCE,
        };
        let options = BatchOptions {
            compression: self.args.compression,
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            base_sequence,
            ..BatchOptions::default()
        };
        let new = || PendingBatch { batch: BatchBuilder::new(options), bytes: 0 };
        let PendingBatch { batch, bytes } = self.batches.entry(partition).or_insert_with(new);
        batch.append(input.timestamp.unwrap_or_else(now_ms), key, value, &headers);
        *bytes += size as u64;
        if batch.uncompressed_size() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn partition_of(&mut self, input: &InputRecord) -> Result<i32, CtlError> {
        let count = self.topic.partitions.len();
        let partition_at = |position: usize| self.topic.partitions[position].index;
        match (self.args.partition.or(input.partition), input.key.as_deref()) {
            (Some(partition), _) => {
                select_partitions(&self.topic, &[partition])?;
                Ok(partition)
            }
            (None, Some(key)) => Ok(partition_at(partition_for_key(key, count as u32) as usize)),
            (None, None) => {
                let has_leader = |position: u32| self.topic.partitions[position as usize].leader >= 0;
                let next = || {
                    partition_at(partition_without_key(self.flush_count, count as u32, has_leader) as usize)
                };
                Ok(*self.sticky_partition.get_or_insert_with(next))
            }
        }
    }

    /// Sends all pending batches, one partition at a time.
    pub(crate) fn flush(&mut self) -> Result<(), CtlError> {
        self.flush_count += 1;
        self.sticky_partition = None;
        self.flushed.clear();
        let mut failure = None;
        for (partition, PendingBatch { batch, bytes }) in std::mem::take(&mut self.batches) {
            let count = batch.record_count();
            let built = batch.build().map_err(|error| {
                CtlError::Data(format!("partition {partition}: cannot build a record batch: {error}"))
            });
            // After the first failure, the remaining batches are not retried.
            let retry_timeout = if failure.is_none() { self.client.timeout() } else { Duration::ZERO };
            let written = built.and_then(|records| {
                let batch = ProduceBatch { partition, records, acks: self.args.acks };
                Ok(self.client.produce(&mut self.topic, &batch, retry_timeout)?)
            });
            match written {
                Ok(offset) => {
                    self.flushed.push((partition, offset, count));
                    let sequence = self.sequences.entry(partition).or_insert(0);
                    *sequence = sequence_after(*sequence, count);
                    self.records += u64::try_from(count).unwrap_or_default();
                    self.bytes += bytes;
                }
                Err(error) => {
                    let is_disconnected = matches!(
                        error,
                        CtlError::Client(ClientError::Connect { .. } | ClientError::Connection { .. })
                    );
                    failure.get_or_insert(error);
                    // Other partitions may still succeed after a rejection, but not after a connection
                    // failure.
                    if is_disconnected {
                        break;
                    }
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// The producer id and epoch. Without `--idempotent` they are optional: old brokers have none, ACLs may deny
/// them, and they require an active controller.
fn init_producer(client: &mut Client, args: &ProduceArgs) -> Result<(i64, i16), ClientError> {
    if args.idempotent {
        return client.init_producer_id();
    }
    Ok(client.try_init_producer_id(PRODUCER_ID_TIMEOUT.min(client.timeout())).unwrap_or(NO_PRODUCER))
}

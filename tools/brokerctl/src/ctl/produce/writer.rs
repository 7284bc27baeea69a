//! Records to batches, batches to leaders, again while an error passes.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::partitioner::{partition_for_key, partition_without_key};
use protocol::records::{BatchBuilder, BatchOptions, NO_SEQUENCE, RecordHeader, sequence_after};

use super::ProduceArgs;
use super::input::Input;
use crate::client::{Client, ClientError, ProduceBatch, Topic, select_partitions};
use crate::ctl::CtlError;
use crate::ctl::time::now_ms;

/// `acks` of a producer that waits for all replicas in sync.
const ALL_REPLICAS: i16 = -1;
/// Id and epoch of a producer that is not idempotent.
const NO_PRODUCER: (i64, i16) = (-1, -1);
/// How long a producer id is waited for that nobody insists on.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(3);
/// Gathered bytes at which a partition's batch is written.
const BATCH_BYTES: usize = 512 << 10;

/// Gathers records and writes them.
pub struct Writer<'a> {
    args: &'a ProduceArgs,
    client: Client,
    topic: Topic,
    producer: (i64, i16),
    sequences: BTreeMap<i32, i32>,
    batches: BTreeMap<i32, Gathered>,
    /// How often records without key have changed their partition.
    turn: usize,
    /// Where they go now, once one has come.
    keyless: Option<i32>,
    records: u64,
    bytes: u64,
    /// What the last flush has written: partition, first offset if the broker has told it, and how many records.
    places: Vec<(i32, Option<i64>, i32)>,
}

/// A batch that is not written yet.
struct Gathered {
    batch: BatchBuilder,
    /// Bytes of its keys and values.
    bytes: u64,
}

impl<'a> Writer<'a> {
    pub fn new(args: &'a ProduceArgs, mut client: Client, topic: Topic) -> Result<Writer<'a>, CtlError> {
        select_partitions(&topic, args.partition.as_slice())?;
        if topic.partitions.is_empty() {
            return Err(CtlError::Data(format!(
                "the broker reports no partitions for topic '{}'",
                topic.name
            )));
        }
        let producer = if args.acks == ALL_REPLICAS { producer(&mut client, args)? } else { NO_PRODUCER };
        Ok(Writer {
            args,
            client,
            topic,
            producer,
            sequences: BTreeMap::new(),
            batches: BTreeMap::new(),
            turn: 0,
            keyless: None,
            records: 0,
            bytes: 0,
            places: Vec::new(),
        })
    }

    /// How many records have been written, and the bytes of their keys and values.
    pub fn written(&self) -> (u64, u64) {
        (self.records, self.bytes)
    }

    /// Where the last flush has brought records: partition, first offset if the broker has told it, and how many.
    pub fn take_places(&mut self) -> Vec<(i32, Option<i64>, i32)> {
        std::mem::take(&mut self.places)
    }

    /// Takes a record, and writes if enough has been gathered.
    pub fn add(&mut self, input: Input) -> Result<(), CtlError> {
        let (key, value) = (input.key.as_deref(), input.value.as_deref());
        let partition = self.partition_of(&input)?;
        let size = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        // A record that may be too large for the broker takes no others with it.
        let gathered = self.batches.get(&partition).map_or(0, |gathered| gathered.batch.uncompressed_size());
        if gathered > 0 && gathered + size > BATCH_BYTES {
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
        let new = || Gathered { batch: BatchBuilder::new(options), bytes: 0 };
        let Gathered { batch, bytes } = self.batches.entry(partition).or_insert_with(new);
        batch.append(input.timestamp.unwrap_or_else(now_ms), key, value, &headers);
        *bytes += size as u64;
        if batch.uncompressed_size() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn partition_of(&mut self, input: &Input) -> Result<i32, CtlError> {
        let count = self.topic.partitions.len();
        let known = |at: usize| self.topic.partitions[at].index;
        match (self.args.partition.or(input.partition), input.key.as_deref()) {
            (Some(partition), _) => {
                select_partitions(&self.topic, &[partition])?;
                Ok(partition)
            }
            (None, Some(key)) => Ok(known(partition_for_key(key, count as u32) as usize)),
            (None, None) => {
                let has_leader = |at: u32| self.topic.partitions[at as usize].leader >= 0;
                let next = || known(partition_without_key(self.turn, count as u32, has_leader) as usize);
                Ok(*self.keyless.get_or_insert_with(next))
            }
        }
    }

    /// Writes what has been gathered, partition by partition.
    pub fn flush(&mut self) -> Result<(), CtlError> {
        self.turn += 1;
        self.keyless = None;
        self.places.clear();
        let mut failure = None;
        for (partition, Gathered { batch, bytes }) in std::mem::take(&mut self.batches) {
            let count = batch.record_count();
            let built = batch.build().map_err(|error| {
                CtlError::Data(format!("partition {partition}: cannot build a record batch: {error}"))
            });
            // After one failure the others are tried once, not waited for.
            let retry_timeout = if failure.is_none() { self.client.timeout() } else { Duration::ZERO };
            let written = built.and_then(|records| {
                let batch = ProduceBatch { partition, records, acks: self.args.acks };
                Ok(self.client.produce(&mut self.topic, &batch, retry_timeout)?)
            });
            match written {
                Ok(offset) => {
                    self.places.push((partition, offset, count));
                    let sequence = self.sequences.entry(partition).or_insert(0);
                    *sequence = sequence_after(*sequence, count);
                    self.records += u64::try_from(count).unwrap_or_default();
                    self.bytes += bytes;
                }
                Err(error) => {
                    let is_gone = matches!(
                        error,
                        CtlError::Client(ClientError::Connect { .. } | ClientError::Connection { .. })
                    );
                    failure.get_or_insert(error);
                    // What is refused for one partition may be taken for the next, but not by a broker that is not there.
                    if is_gone {
                        break;
                    }
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// The producer id and epoch. Without `--idempotent` they are optional: old brokers have none, ACLs may deny them, and they
/// require an active controller.
fn producer(client: &mut Client, args: &ProduceArgs) -> Result<(i64, i16), ClientError> {
    if args.idempotent {
        return client.init_producer_id();
    }
    Ok(client.try_init_producer_id(PRODUCER_ID_TIMEOUT.min(client.timeout())).unwrap_or(NO_PRODUCER))
}

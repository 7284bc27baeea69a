//! An idempotent producer that reports exactly which records it has written.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use protocol::compression::Compression;
use protocol::error::ErrorCode;
use protocol::records::{BatchBuilder, BatchOptions, sequence_after};

use super::letter::RecordContents;
use crate::client::{Client, ProduceBatch, Topic, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::time::now_ms;

pub(crate) struct Sender {
    producer_id: i64,
    producer_epoch: i16,
    topics: BTreeMap<String, Topic>,
    sequences: BTreeMap<TopicPartition, i32>,
}

impl Sender {
    pub(crate) fn new(client: &mut Client) -> Result<Sender, CtlError> {
        let (producer_id, producer_epoch) = client.init_producer_id()?;
        Ok(Sender { producer_id, producer_epoch, topics: BTreeMap::new(), sequences: BTreeMap::new() })
    }

    /// Writes the longest prefix of `records` found to fit the topic's size limit as one batch, and returns
    /// its length.
    pub(crate) fn send(
        &mut self,
        client: &mut Client,
        to: &TopicPartition,
        mut records: &[RecordContents],
    ) -> Result<usize, CtlError> {
        let topic = match self.topics.entry(to.topic.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(client.topic(&to.topic, false)?),
        };
        let sequence = self.sequences.entry(to.clone()).or_default();
        let mut compression = Compression::None;
        loop {
            let mut builder = BatchBuilder::new(BatchOptions {
                compression,
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                base_sequence: *sequence,
                ..BatchOptions::default()
            });
            // With its original timestamp, a record could expire immediately.
            let timestamp_ms = now_ms();
            records.iter().for_each(|record| record.append_to(&mut builder, timestamp_ms));
            let next_sequence = sequence_after(*sequence, builder.record_count());
            let bytes = builder
                .build()
                .map_err(|error| CtlError::Data(format!("{to}: cannot build a record batch: {error}")))?;
            let batch = ProduceBatch { partition: to.partition, records: bytes, acks: -1 };
            let Err(error) = client.produce(topic, &batch, client.timeout()) else {
                *sequence = next_sequence;
                return Ok(records.len());
            };
            match error.code() {
                Some(ErrorCode::MESSAGE_TOO_LARGE) if records.len() > 1 => {
                    records = &records[..records.len() / 2]
                }
                // The original may have fit only because it was compressed.
                Some(ErrorCode::MESSAGE_TOO_LARGE) if compression == Compression::None => {
                    compression = Compression::Gzip
                }
                _ => return Err(error.into()),
            }
        }
    }
}

//! Produce v0 to v2: up-converts the message sets of producers before Kafka 0.11 to record batches. The
//! request then takes the normal path.
//!
//! Source: `LogValidator` of Kafka 3.9.

use std::sync::Arc;

use broker_engine::data::append::AppendResult;
use broker_engine::data::conversion::{self, Produced};
use broker_engine::data::partitions::TopicName;
use broker_engine::rejections::AppendFailure;
use coord::config::conversion_config;
use coord::security::Operation;
use protocol::message_set::Magic;
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::BatchView;
use protocol::wire::Records;
use protocol::{Encoder, Message};
use tokio::sync::OwnedMutexGuard;

use crate::api::call::{Call, Refusal};

/// The state of a converted request until its response is built.
pub struct Converted {
    /// Blocks the connection's later conversions, which preserves the order of appends.
    turn: Option<OwnedMutexGuard<()>>,
    /// Conversion errors, by the partition's index in the request.
    refused: Vec<(usize, AppendFailure)>,
}

impl Converted {
    /// Unblocks the next request. Call it once the order of this request's appends is fixed.
    pub fn is_appended(&mut self) {
        self.turn = None;
    }

    /// Overwrites the results of partitions whose conversion failed.
    pub fn explain(self, results: &mut [AppendResult]) {
        for (place, failure) in self.refused {
            results[place] = Err(failure);
        }
    }
}

/// Rewrites the request's frame with record batches in place of message sets.
pub async fn convert(call: &mut Call) -> Result<Converted, Refusal> {
    let turn = match &call.connection {
        Some(connection) => Some(Arc::clone(connection.conversions()).lock_owned().await),
        None => None,
    };
    let request: ProduceRequest<'_> = call.decode()?;
    let (places, produced) = message_sets(call, &request);
    let batches = conversion::to_batches(&call.shard.background, produced).await;
    let mut refused = Vec::new();
    let mut batches = places.into_iter().zip(batches).peekable();
    let mut place = 0;
    let mut partition = |data: &PartitionProduceData<'_>| -> PartitionProduceData<'static> {
        let records = match batches.next_if(|(of, _)| *of == place) {
            Some((_, Ok(batch))) => {
                let records = BatchView::parse(&batch).map_or(0, |batch| batch.record_count());
                call.shard.metrics.produce_conversions.add(records.unsigned_abs().into());
                Some(Records::from(batch))
            }
            Some((_, Err(error))) => {
                refused.push((place, AppendFailure::from(error)));
                None
            }
            None => match &data.records {
                Some(Records::Borrowed(bytes)) => Some(call.share(bytes).into()),
                _ => None,
            },
        };
        place += 1;
        PartitionProduceData { index: data.index, records, ..Default::default() }
    };
    let topics = request.topic_data.iter().map(|topic| TopicProduceData {
        name: topic.name.clone(),
        partition_data: topic.partition_data.iter().map(&mut partition).collect(),
        ..Default::default()
    });
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    let converted = ProduceRequest { acks, timeout_ms, topic_data: topics.collect(), ..Default::default() };
    let mut body = Encoder::new();
    converted.encode(&mut body, call.version).map_err(|error| Refusal::malformed("Produce", error))?;
    let mut frame = call.frame[..call.body_at].to_vec();
    body.finish().iter().for_each(|segment| frame.extend_from_slice(segment));
    let frame = conversion::charged(&call.shard.budget, frame);
    call.frame = frame;
    Ok(Converted { turn, refused })
}

/// Returns the request indexes and message sets of the partitions that the client may write to.
fn message_sets(call: &Call, request: &ProduceRequest<'_>) -> (Vec<usize>, Vec<Produced>) {
    let (image, live) = (call.shard.image(), call.shard.live());
    let mut place = 0;
    let mut found = (Vec::new(), Vec::new());
    for topic in &request.topic_data {
        let known = call.find_topic(&image, Operation::Write, TopicName::Name(&topic.name)).ok();
        let config = known.map(|known| conversion_config(&known.configs, &live.topic_defaults));
        for data in &topic.partition_data {
            if let (Some(config), Some(Records::Borrowed(bytes))) = (&config, &data.records)
                && Magic::of(bytes).is_some()
            {
                found.0.push(place);
                let message_set = call.share(bytes);
                found.1.push(Produced { message_set, max_message_bytes: config.max_message_bytes });
            }
            place += 1;
        }
    }
    found
}

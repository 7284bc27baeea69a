//! Looks up source partitions, and reads the records that dead letters refer to.

use std::collections::BTreeMap;
use std::ops::Range;

use protocol::error::ErrorCode;

use super::letter::{Contents, DeadLetter};
use crate::client::{
    Client, ClientError, Consumer, ConsumerConfig, ConsumerEvent, LogPosition, OffsetSpec, Topic,
    TopicPartition,
};
use crate::ctl::CtlError;

/// The number of partitions whose latest fetch is kept.
const CACHED_FETCHES_MAX: usize = 16;

/// A consumer that stops at the current end, and skips deleted offsets.
pub fn consumer_of(topic: &Topic) -> Consumer {
    let config = ConsumerConfig {
        from: LogPosition::Spec(OffsetSpec::Earliest),
        until: None,
        follow: false,
        max_records: None,
        read_committed: false,
        reset_out_of_range: true,
        assign_new_partitions: false,
    };
    Consumer::new(BTreeMap::from([(topic.name.clone(), topic.clone())]), config)
}

/// All records that exist in a range of offsets.
struct Fetched {
    offsets: Range<i64>,
    records: BTreeMap<i64, Contents>,
}

#[derive(Default)]
pub struct Sources {
    topics: BTreeMap<String, Topic>,
    fetches: BTreeMap<TopicPartition, Fetched>,
}

impl Sources {
    /// The record to send. `None` only if the broker confirms that its partition is gone, or, without a copy, the record itself.
    pub fn resolve(
        &mut self,
        client: &mut Client,
        letter: &mut DeadLetter,
    ) -> Result<Option<Contents>, CtlError> {
        let (source, offset) = (&letter.source, letter.source_offset);
        if !self.topics.contains_key(&source.topic) {
            let topic = match client.topic(&source.topic, false) {
                Err(
                    ClientError::NoSuchTopic { .. }
                    | ClientError::Refused { code: ErrorCode::INVALID_TOPIC_EXCEPTION, .. },
                ) => Topic::default(),
                result => result?,
            };
            self.topics.insert(source.topic.clone(), topic);
        }
        let topic = &self.topics[&source.topic];
        if topic.partition(source.partition).is_none() {
            return Ok(None);
        }
        if letter.copy.is_some() {
            return Ok(letter.copy.take());
        }
        if !self.fetches.get(source).is_some_and(|fetched| fetched.offsets.contains(&offset)) {
            if self.fetches.len() >= CACHED_FETCHES_MAX {
                self.fetches.pop_first();
            }
            let mut consumer = consumer_of(topic);
            self.fetches.insert(source.clone(), fetch(client, &mut consumer, source, offset)?);
            // Leaders may have moved.
            self.topics.extend(consumer.topics().clone());
        }
        Ok(self.fetches[source].records.get(&offset).cloned())
    }
}

fn fetch(
    client: &mut Client,
    consumer: &mut Consumer,
    source: &TopicPartition,
    offset: i64,
) -> Result<Fetched, CtlError> {
    let mut fetched = Fetched { offsets: offset..offset, records: BTreeMap::new() };
    consumer.assign(source.clone(), Some(offset));
    while fetched.offsets.is_empty() && !consumer.is_finished() {
        client.poll(consumer, |event| match event {
            ConsumerEvent::Record(_, record) if record.offset >= offset => {
                fetched.records.insert(record.offset, Contents::of(record));
                Ok(())
            }
            ConsumerEvent::TopicRecreated(topic) => Err(recreated(topic)),
            _ => Ok(()),
        })?;
        fetched.offsets.end = consumer.positions().next().map_or(offset, |(_, next)| next);
    }
    Ok(fetched)
}

pub fn recreated(topic: &str) -> CtlError {
    CtlError::Refused(format!("topic '{topic}' was recreated during the redrive"))
}

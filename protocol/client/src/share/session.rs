//! The share session with one leader. It owns its connection, because the broker releases the session's
//! records when that closes.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
use protocol::messages::share_fetch::{FetchPartition, FetchTopic, ForgottenTopic};
use protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use uuid::Uuid;

use super::acquired::{AckRanges, Acknowledgement, ShareRecord, deliver};
use super::member::{PartitionKey, ShareMember};
use crate::error::missing_result;
use crate::{ClientError, Connection, ConsumeError, Stream, TopicPartition, check};

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// The first version of ShareFetch with an acquire mode (KIP-1206).
const FIRST_VERSION_WITH_RECORD_LIMIT: i16 = 2;

/// The limits of one ShareFetch.
#[derive(Debug, Clone, Copy)]
pub struct ShareFetchOptions {
    /// The number of records to acquire.
    pub max_records: i32,
    /// Whether `max_records` is strict, which requires Kafka 4.2. Otherwise it is rounded up to the end of a
    /// batch.
    pub record_limit: bool,
    /// The bytes to wait for.
    pub min_bytes: i32,
    /// The size limit of the response, which the first batch may exceed.
    pub max_bytes: i32,
    /// How long the broker waits for `min_bytes`.
    pub max_wait_ms: i32,
}

impl Default for ShareFetchOptions {
    /// The Java consumer's defaults.
    fn default() -> Self {
        ShareFetchOptions {
            max_records: 500,
            record_limit: false,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_wait_ms: 500,
        }
    }
}

pub(super) type Partitions = BTreeMap<PartitionKey, TopicPartition>;

pub(super) struct ShareSession<S> {
    connection: Connection<S>,
    timeout: Duration,
    /// The epoch of the next request.
    epoch: i32,
    partitions: Vec<PartitionKey>,
    unsent_acks: BTreeMap<PartitionKey, AckRanges>,
    /// Whether a request has failed as a whole, which leaves the epoch unknown.
    pub(super) is_broken: bool,
    /// As reported with the latest records.
    pub(super) lock_duration: Option<Duration>,
    /// Whether the last fetch acquired offsets. In a compacted topic, they may all be gaps.
    pub(super) has_acquired: bool,
}

impl<S: Stream> ShareSession<S> {
    pub(super) fn new(connection: Connection<S>, timeout: Duration) -> Self {
        ShareSession {
            connection,
            timeout,
            epoch: OPEN_EPOCH,
            partitions: Vec::new(),
            unsent_acks: BTreeMap::new(),
            is_broken: false,
            lock_duration: None,
            has_acquired: false,
        }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent_acks.is_empty()
    }

    /// A partition's error is returned after the records of the others were delivered.
    pub(super) async fn fetch<E>(
        &mut self,
        member: &ShareMember,
        assigned: &Partitions,
        options: ShareFetchOptions,
        handle: &mut impl FnMut(ShareRecord<'_>) -> Result<Acknowledgement, E>,
    ) -> Result<(), ConsumeError<E>> {
        self.has_acquired = false;
        let known = std::mem::replace(&mut self.partitions, assigned.keys().copied().collect());
        let added = assigned.keys().filter(|key| known.binary_search(key).is_err());
        let added = added
            .map(|&(id, partition_index)| (id, FetchPartition { partition_index, ..Default::default() }));
        let forgotten = known.iter().copied().filter(|key| !assigned.contains_key(key));
        let request = ShareFetchRequest {
            group_id: Some(member.group.as_str().into()),
            member_id: Some(member.id.as_str().into()),
            share_session_epoch: self.begin_request(),
            max_wait_ms: options.max_wait_ms,
            min_bytes: options.min_bytes,
            max_bytes: options.max_bytes,
            max_records: options.max_records,
            batch_size: options.max_records,
            share_acquire_mode: options.record_limit.into(),
            topics: by_topic(added, |topic_id, partitions| FetchTopic {
                topic_id,
                partitions,
                ..Default::default()
            }),
            forgotten_topics_data: by_topic(forgotten, |topic_id, partitions| ForgottenTopic {
                topic_id,
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        };
        let min_version = if options.record_limit { FIRST_VERSION_WITH_RECORD_LIMIT } else { 0 };
        let timeout = self.timeout + millis(options.max_wait_ms);
        let response = self.connection.call_with(&request, min_version..=i16::MAX, timeout).await?;
        check(
            || format!("fetching for share group '{}'", member.group),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        self.is_broken = false;

        let mut result = Ok(());
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let Some(partition) = assigned.get(&key) else { continue };
                let action = || format!("fetching {partition} for share group '{}'", member.group);
                result = result.and(check(action, data.error_code, data.error_message.as_deref()));
                if data.acquired_records.is_empty() {
                    continue;
                }
                self.has_acquired = true;
                self.lock_duration = Some(millis(response.acquisition_lock_timeout_ms));
                let ranges = data.acquired_records.iter();
                let ranges = ranges.map(|range| {
                    (range.first_offset..range.last_offset.saturating_add(1), range.delivery_count)
                });
                deliver(
                    partition,
                    &data.records.contiguous(),
                    ranges.collect(),
                    self.unsent_acks.entry(key).or_default(),
                    handle,
                )?;
            }
        }
        Ok(result?)
    }

    pub(super) async fn acknowledge(&mut self, member: &ShareMember) -> Result<(), ClientError> {
        self.unsent_acks.retain(|_, ack_ranges| !ack_ranges.0.is_empty());
        if self.has_unsent() { self.send_acknowledgements(member).await } else { Ok(()) }
    }

    pub(super) async fn acknowledge_gaps(&mut self, member: &ShareMember) -> Result<(), ClientError> {
        let records =
            self.unsent_acks.iter_mut().map(|(key, ranges)| (*key, ranges.take_records())).collect();
        let result = self.acknowledge(member).await;
        self.unsent_acks = records;
        result
    }

    /// Releases the unacknowledged records. An error is ignored, because closing the connection has the same
    /// effect.
    pub(super) async fn close(mut self, member: &ShareMember) {
        self.unsent_acks.clear();
        self.epoch = CLOSE_EPOCH;
        let _ = self.send_acknowledgements(member).await;
    }

    async fn send_acknowledgements(&mut self, member: &ShareMember) -> Result<(), ClientError> {
        let count = self.unsent_acks.len();
        let partitions = std::mem::take(&mut self.unsent_acks).into_iter().map(
            |((id, partition_index), AckRanges(mut ack_ranges))| {
                ack_ranges.sort_by_key(|(offsets, _)| offsets.start);
                let batches = ack_ranges.into_iter().map(|(offsets, kind)| AcknowledgementBatch {
                    first_offset: offsets.start,
                    last_offset: offsets.end - 1,
                    acknowledge_types: vec![kind],
                    ..Default::default()
                });
                (
                    id,
                    AcknowledgePartition {
                        partition_index,
                        acknowledgement_batches: batches.collect(),
                        ..Default::default()
                    },
                )
            },
        );
        let request = ShareAcknowledgeRequest {
            group_id: Some(member.group.as_str().into()),
            member_id: Some(member.id.as_str().into()),
            share_session_epoch: self.begin_request(),
            topics: by_topic(partitions, |topic_id, partitions| AcknowledgeTopic {
                topic_id,
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        };
        let action = || format!("acknowledging records of share group '{}'", member.group);
        let response = self.connection.call(&request).await?;
        check(action, response.error_code, response.error_message.as_deref())?;
        self.is_broken = false;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        if results.clone().count() < count {
            return Err(missing_result(action()));
        }
        results.try_for_each(|result| check(action, result.error_code, result.error_message.as_deref()))
    }

    /// Returns the request's epoch. The session counts as broken until the response arrives.
    fn begin_request(&mut self) -> i32 {
        self.is_broken = true;
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or_default())
}

fn by_topic<P, T>(partitions: impl Iterator<Item = (Uuid, P)>, topic: impl Fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
    partitions.for_each(|(id, partition)| topics.entry(id).or_default().push(partition));
    topics.into_iter().map(|(id, partitions)| topic(id, partitions)).collect()
}

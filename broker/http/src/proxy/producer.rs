//! An idempotent producer for each client and partition. Records that arrive while its batch is in flight
//! form the next one.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_runtime::clock::wall_clock_ms;
use coord::metadata::TopicImage;
use coord::security::Principal;
use kafka_client::{AppendInfo, ClientError, ProduceBatch, RETRY_BACKOFF};
use protocol::ErrorCode;
use protocol::partitioner::{partition_for_key, partition_without_key};
use protocol::records::{BatchBuilder, BatchOptions, RecordHeader, sequence_after};
use tokio::sync::{Notify, oneshot};
use uuid::Uuid;

use crate::access::Caller;
use crate::http::{Response, spawn};
use crate::kafka;
use crate::kafka::Operator;
use crate::limits::{Share, account};
use crate::state::Admin;

const BATCH_BYTES: usize = 256 << 10;
/// Each idle queue takes about 2 KiB.
const IDLE_QUEUES_MAX: usize = 8192;
const IDLE_QUEUE_CAPACITY: usize = 2;
/// The copies that are charged: the record and its batch.
const COPIES: usize = 2;
/// The memory of a record's result while the response is built and sent.
const RESULT_BYTES: usize = 512;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(crate) struct NewRecord {
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl NewRecord {
    pub(crate) const OVERHEAD_BYTES: usize = 256;

    /// Reserves memory for `count` records and their results, waiting if necessary. `bytes` is the size of
    /// each, excluding the request body.
    pub(crate) async fn reserve(count: usize, bytes: usize) -> Result<(), Response> {
        Ok(account::reserve(count * ((1 + COPIES) * bytes + RESULT_BYTES)).await?)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        NewRecord::OVERHEAD_BYTES
            + length(&self.key)
            + length(&self.value)
            + self.headers.iter().map(|(name, value)| 48 + name.len() + length(value)).sum::<usize>()
    }
}

/// The partition and offset of a produced record.
pub(crate) type Delivery = Result<(i32, AppendInfo), Response>;

struct PendingRecord {
    record: NewRecord,
    deadline: Instant,
    result: oneshot::Sender<Delivery>,
    /// The charge for all records of the request, which are produced even if its client disconnects.
    _memory: Rc<Share>,
}

/// Every input of ACL checks (node flag, principal with groups, address), then the topic id and partition.
type QueueKey = (bool, Principal, IpAddr, Uuid, i32);

struct PartitionQueue {
    caller: RefCell<Caller>,
    pending: RefCell<VecDeque<PendingRecord>>,
    wake: Notify,
}

impl PartitionQueue {
    /// Removes the records of the next batch. Spare capacity is released too, because nothing is charged for
    /// it.
    fn take_batch(&self) -> Vec<PendingRecord> {
        let (mut pending, mut bytes) = (self.pending.borrow_mut(), 0);
        let next = || {
            pending.pop_front_if(|_| bytes < BATCH_BYTES).inspect(|next| bytes += next.record.memory_bytes())
        };
        let batch = std::iter::from_fn(next).collect();
        let capacity = (2 * pending.len()).max(IDLE_QUEUE_CAPACITY);
        if pending.capacity() > 2 * capacity {
            pending.shrink_to(capacity);
        }
        batch
    }
}

#[derive(Default)]
pub(crate) struct Producer {
    queues: RefCell<HashMap<QueueKey, Rc<PartitionQueue>>>,
    requests: Cell<usize>,
}

/// Fails if a topic lacks a partition.
pub(crate) fn check_partition(topic: &TopicImage, partition: i32) -> Result<i32, Response> {
    match kafka::partition_indexes(topic).contains(&partition) {
        true => Ok(partition),
        false => Err(Response::confluent_error(
            40402,
            &format!("topic '{}' has no partition {partition}", topic.name),
        )),
    }
}

impl Producer {
    /// Produces with `acks=all`. All records without a key or partition go to one partition. The outer error
    /// means that no record was produced.
    pub(crate) async fn send(
        self: &Rc<Self>,
        admin: &'static Admin,
        caller: &Caller,
        topic: &TopicImage,
        records: Vec<NewRecord>,
    ) -> Result<Vec<Delivery>, Response> {
        let bytes: usize = records.iter().map(NewRecord::memory_bytes).sum();
        let memory = Rc::new(account::transfer(COPIES * bytes)?);
        let (count, deadline) = (topic.partitions.len() as u32, Instant::now() + DELIVERY_TIMEOUT);
        let request_index = self.requests.replace(self.requests.get().wrapping_add(1));
        let keyless = partition_without_key(request_index, count, |partition| {
            kafka::leader(topic, partition as i32).is_some()
        });
        let mut receivers = Vec::new();
        for record in records {
            let by_key = || record.key.as_deref().map_or(keyless, |key| partition_for_key(key, count)) as i32;
            let (partition, (result, receiver)) =
                (record.partition.unwrap_or_else(by_key), oneshot::channel());
            receivers.push(receiver);
            if let Err(error) = check_partition(topic, partition) {
                drop(result.send(Err(error)));
                continue;
            }
            let queue = self.queue(admin, caller, topic, partition);
            if queue.pending.borrow().is_empty() {
                queue.caller.replace(caller.clone());
                queue.wake.notify_one();
            }
            queue.pending.borrow_mut().push_back(PendingRecord {
                record,
                deadline,
                result,
                _memory: Rc::clone(&memory),
            });
        }
        let mut deliveries = Vec::new();
        for receiver in receivers {
            deliveries.push(receiver.await.expect("a producer reports on every record"));
        }
        Ok(deliveries)
    }

    fn queue(
        self: &Rc<Self>,
        admin: &'static Admin,
        caller: &Caller,
        topic: &TopicImage,
        partition: i32,
    ) -> Rc<PartitionQueue> {
        let session = &caller.session;
        let key =
            (session.is_privileged, session.principal.clone(), session.client_address, topic.id, partition);
        let start = |key: &QueueKey| {
            let queue = Rc::new(PartitionQueue {
                caller: caller.clone().into(),
                pending: RefCell::default(),
                wake: Notify::new(),
            });
            let sender =
                Sender { admin, topic: Arc::clone(&topic.name), topic_id: topic.id, partition, next: None };
            spawn(Rc::clone(self).run(key.clone(), Rc::clone(&queue), sender));
            queue
        };
        Rc::clone(self.queues.borrow_mut().entry(key).or_insert_with_key(start))
    }

    async fn run(self: Rc<Self>, key: QueueKey, queue: Rc<PartitionQueue>, mut sender: Sender) {
        loop {
            let (batch, caller) = (queue.take_batch(), queue.caller.borrow().clone());
            if batch.is_empty() {
                let is_over_limit = self.queues.borrow().len() > IDLE_QUEUES_MAX;
                if is_over_limit
                    || tokio::time::timeout(IDLE_TIMEOUT, queue.wake.notified()).await.is_err()
                        && queue.pending.borrow().is_empty()
                {
                    break;
                }
                continue;
            }
            Box::pin(sender.deliver(&caller, batch)).await;
        }
        self.queues.borrow_mut().remove(&key);
    }
}

struct Sender {
    admin: &'static Admin,
    topic: Arc<str>,
    topic_id: Uuid,
    partition: i32,
    /// The producer id, epoch and sequence of the next batch.
    next: Option<BatchOptions>,
}

/// The HTTP status of an error that an individual record can cause.
fn record_error_status(error: &ClientError) -> Option<u16> {
    match error.code()? {
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => Some(413),
        ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP => Some(422),
        _ => None,
    }
}

impl Sender {
    /// A rejected batch is split, so that one record does not fail those of other requests.
    async fn deliver(&mut self, caller: &Caller, batch: Vec<PendingRecord>) {
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            let outcome = self.send(Operator { admin: self.admin, caller }, &part).await;
            if part.len() > 1 && outcome.as_ref().is_err_and(|error| matches!(error.status, 413 | 422)) {
                parts.extend([part.split_off(part.len() / 2), part]);
                continue;
            }
            for (pending, index) in part.into_iter().zip(0..) {
                let for_record =
                    |batch: AppendInfo| AppendInfo { offset: batch.offset.map(|base| base + index), ..batch };
                drop(pending.result.send(outcome.clone().map(|batch| (self.partition, for_record(batch)))));
            }
        }
    }

    async fn send(
        &mut self,
        operator: Operator<'_>,
        records: &[PendingRecord],
    ) -> Result<AppendInfo, Response> {
        // Unless the outcome is certain, the next batch gets a new producer id.
        let options = match self.next.take() {
            Some(options) => options,
            None => {
                let client = Operator::node(self.admin)
                    .retrying_client(records[0].deadline.saturating_duration_since(Instant::now()));
                let (producer_id, producer_epoch) = client.init_producer_id().await?;
                BatchOptions { producer_id, producer_epoch, base_sequence: 0, ..BatchOptions::default() }
            }
        };
        let (batch, mut cause, mut is_in_doubt) = (self.build(options.clone(), records)?, None, false);
        while Instant::now() < records[records.len() - 1].deadline {
            let topic = self.admin.topic(&self.topic).await.filter(|topic| topic.id == self.topic_id);
            let topic =
                topic.ok_or_else(|| Response::error(404, format!("topic '{}' was deleted", self.topic)))?;
            if let Some(leader) = kafka::leader(&topic, self.partition) {
                match operator.client().produce_to(leader, &topic.name, topic.id, &batch).await {
                    Ok(appended) => {
                        self.next = Some(BatchOptions {
                            base_sequence: sequence_after(options.base_sequence, records.len() as i32),
                            ..options
                        });
                        return Ok(appended);
                    }
                    Err(error) if error.is_retriable() => {
                        is_in_doubt |= !matches!(
                            error.code(),
                            Some(ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::NOT_ENOUGH_REPLICAS)
                        );
                        cause = Some(error);
                    }
                    Err(error) => {
                        let Some(status) = record_error_status(&error) else { return Err(error.into()) };
                        self.next = Some(options).filter(|_| cause.is_none());
                        return Err(Response { status, ..error.into() });
                    }
                }
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        Err(Response::error(
            503,
            match cause {
                Some(cause) if !is_in_doubt => format!("timed out: {cause}"),
                Some(cause) => format!("timed out, and the record may still be stored: {cause}"),
                None => format!("timed out waiting for the leader of {}-{}", self.topic, self.partition),
            },
        ))
    }

    fn build(&self, options: BatchOptions, records: &[PendingRecord]) -> Result<ProduceBatch, Response> {
        let (mut builder, now_ms) = (BatchBuilder::new(options), wall_clock_ms().0);
        for PendingRecord { record, .. } in records {
            let headers: Vec<_> = record
                .headers
                .iter()
                .map(|(name, value)| RecordHeader { key: name.as_bytes(), value: value.as_deref() })
                .collect();
            builder.append(
                record.timestamp.unwrap_or(now_ms),
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            );
        }
        let records = builder.build().map_err(|error| Response::error(500, error.to_string()))?;
        Ok(ProduceBatch { partition: self.partition, records, acks: -1 })
    }
}

//! An idempotent producer with acks=all, up to five batches in flight, and unlimited retries.

use std::collections::VecDeque;

use bytes::Bytes;
use protocol::ErrorCode;
use protocol::records::{BatchBuilder, BatchOptions};
use storage::{Offset, TopicIdPartition};

use super::{ClientBase, ClientEnv};
use crate::message::{Request, Response};

/// The maximum number of in-flight batches, which is Kafka's limit for idempotent producers.
const IN_FLIGHT_MAX: usize = 5;

/// The sequence number that an idempotent producer starts with: for odd ids it is just below the wrap to 0.
pub(crate) fn first_sequence(producer_id: i64) -> i32 {
    if producer_id % 2 == 1 { i32::MAX - (producer_id % 4 * 10) as i32 } else { 0 }
}

/// The sequence number `count` records later.
pub(crate) fn sequence_after(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}

#[derive(Debug)]
struct Batch {
    /// The number of batches that were created after this one.
    later_batches: usize,
    base_sequence: i32,
    bytes: Bytes,
    invoked_us: u64,
    /// The correlation id of the batch's in-flight request, if any.
    correlation_id: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Producer {
    producer_id: i64,
    /// The index of the target among the data partitions of all topics.
    index: u64,
    partition: Option<TopicIdPartition>,
    base: ClientBase<()>,
    next_sequence: i32,
    batches: VecDeque<Batch>,
    /// The end of the retry backoff.
    backoff_until_us: Option<u64>,
    interval_us: u64,
    /// The time after which no new batches are created.
    idle_from_us: Option<u64>,
    /// Whether the leader has accepted a batch since the last failure. Until then only one batch is in flight
    /// because, as in Kafka, a leader accepts any sequence number from an unknown producer.
    is_known_to_leader: bool,
}

impl Producer {
    pub(crate) fn new(producer_id: i64, index: u64, interval_us: u64, idle_from_us: Option<u64>) -> Self {
        Producer {
            producer_id,
            index,
            partition: None,
            base: ClientBase::default(),
            next_sequence: first_sequence(producer_id),
            batches: VecDeque::new(),
            backoff_until_us: None,
            interval_us,
            idle_from_us,
            is_known_to_leader: false,
        }
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        if self.partition.is_none() {
            let partitions: Vec<TopicIdPartition> =
                self.base.metadata.data_partitions().map(|partition| partition.id).collect();
            let count = partitions.len() as u64;
            self.partition = partitions.get((self.index % count.max(1)) as usize).copied();
            self.base.needs_metadata |= count == 0;
        }
        if !self.base.take_timed_out(env.now_us).is_empty() {
            self.retry_all(env);
        }
        let is_idle = env.faults_ended || self.idle_from_us.is_some_and(|from_us| env.now_us >= from_us);
        env.oracle.idle_producers.extend((is_idle && self.batches.is_empty()).then_some(self.producer_id));
        // A real client receives responses in order. Here later responses can arrive although an earlier one
        // was lost, so limit the number of batches created after the oldest unacknowledged one: the leader
        // must still be able to deduplicate a retry of that batch.
        let has_capacity = self.batches.front().is_none_or(|oldest| oldest.later_batches + 1 < IN_FLIGHT_MAX);
        if !is_idle && self.partition.is_some() && has_capacity {
            self.batches.iter_mut().for_each(|batch| batch.later_batches += 1);
            let batch = self.make_batch(env);
            self.batches.push_back(batch);
        }
        self.send(env);
        env.now_us + env.random.between(self.interval_us / 4, self.interval_us * 2)
    }

    fn make_batch(&mut self, env: &mut ClientEnv<'_>) -> Batch {
        let base_sequence = self.next_sequence;
        let records = env.random.between(1, 3) as i32;
        self.next_sequence = sequence_after(base_sequence, records);
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: self.producer_id,
            producer_epoch: 0,
            base_sequence,
            ..BatchOptions::default()
        });
        for sequence in (0..records).map(|delta| sequence_after(base_sequence, delta)) {
            let value = [self.producer_id.to_be_bytes(), i64::from(sequence).to_be_bytes()].concat();
            let key = env.random_key();
            let is_tombstone = key.is_some() && env.random.one_in(4);
            builder.append(env.now_us as i64 / 1_000, key.as_deref(), (!is_tombstone).then_some(&value), &[]);
        }
        let bytes = builder.build().expect("an uncompressed batch always builds");
        Batch { later_batches: 0, base_sequence, bytes, invoked_us: env.now_us, correlation_id: None }
    }

    /// Schedules a retry of all unacknowledged batches, in order, after a backoff and with fresh metadata.
    fn retry_all(&mut self, env: &mut ClientEnv<'_>) {
        self.base.in_flight.clear();
        self.batches.iter_mut().for_each(|batch| batch.correlation_id = None);
        self.is_known_to_leader = false;
        self.base.needs_metadata = true;
        self.backoff_until_us = Some(env.now_us + env.random.between(5_000, 60_000));
    }

    fn send(&mut self, env: &mut ClientEnv<'_>) {
        if self.backoff_until_us.is_some_and(|at_us| env.now_us < at_us) {
            return;
        }
        self.backoff_until_us = None;
        let Some(id) = self.partition else { return };
        let leader = self.base.metadata.partition(id).map(|partition| partition.leader);
        let Some(leader) = leader.filter(|leader| leader.is_some()) else {
            self.base.needs_metadata = true;
            return;
        };
        let max_in_flight = if self.is_known_to_leader { IN_FLIGHT_MAX } else { 1 };
        for batch in
            self.batches.iter_mut().take(max_in_flight).filter(|batch| batch.correlation_id.is_none())
        {
            let request = Request::Produce(id, batch.bytes.clone());
            batch.correlation_id = Some(self.base.send(leader, (), request, env));
        }
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, response: &Response, env: &mut ClientEnv<'_>) {
        if self.base.complete(correlation_id, response).is_none() {
            return self.send(env);
        }
        let Some(index) = self.batches.iter().position(|batch| batch.correlation_id == Some(correlation_id))
        else {
            return;
        };
        let Response::Produced(outcome) = response else { return };
        match outcome {
            Ok(base_offset) => self.on_acknowledged(index, *base_offset, env),
            Err(code) if index == 0 && *code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                // As in Kafka, a replica that has copied a compacted log cannot recognize every retry.
                let sequence = (self.producer_id, self.batches[0].base_sequence);
                let history = self.partition.and_then(|id| env.oracle.history(id));
                if let Some(base_offset) = history.and_then(|history| history.compactable_batch(sequence)) {
                    self.on_acknowledged(0, base_offset, env);
                    return self.send(env);
                }
                // All earlier batches were acknowledged, so every leader must have them.
                let text = format!(
                    "producer {} gets an out-of-order error for sequence {}",
                    self.producer_id, self.batches[0].base_sequence
                );
                env.oracle.fail(self.partition, text);
            }
            Err(_) => self.retry_all(env),
        }
    }

    fn on_acknowledged(&mut self, index: usize, base_offset: Offset, env: &mut ClientEnv<'_>) {
        let batch = self.batches.remove(index).expect("the index is valid");
        self.is_known_to_leader = true;
        let id = self.partition.expect("a sent batch has a partition");
        let sequence = (self.producer_id, batch.base_sequence);
        env.oracle.on_acknowledged(id, base_offset, sequence, (batch.invoked_us, env.now_us));
    }

    pub(super) fn pending_work(&self) -> Option<String> {
        let batch = self.batches.front()?;
        Some(format!("producer {} waits for sequence {}", self.producer_id, batch.base_sequence))
    }
}

//! The lifecycle of a producer: connect, wait for the start, send, follow leader changes, and drain.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::sleep;
use protocol::messages::ProduceRequest;

use super::ProduceArgs;
use super::accumulator::{Accumulator, Pace};
use super::frame::{RequestFields, VERSIONS};
use super::sender::Sender;
use super::transactions::{Numbering, TransactionStats, run_transactions};
use super::worker::{PartitionState, Worker, WorkerConfig};
use crate::client::{Brokers, CLIENT_ID, Client, Connection, Topic, TransactionalProducer, leaders};
use crate::clock::Clock;
use crate::error::BenchError;
use crate::payload::{BatchGenerator, PayloadConfig, partition_of, scramble};
use crate::runner::IntervalSender;
use crate::schedule::{Schedule, ScheduleSlice};
use crate::stats::INTERVAL_NS;
use crate::units::Rate;

const TICK: Duration = Duration::from_millis(100);
const DRAIN_TICK: Duration = Duration::from_millis(5);
const REFRESH_BACKOFF: Duration = Duration::from_millis(100);
/// Kafka's default `transaction.timeout.ms`: after this long the transaction has been aborted anyway.
const TRANSACTION_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes reserved for the fields of a request other than its batches.
const REQUEST_OVERHEAD: usize = 1024;
/// Kafka's default `max.request.size`.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The configuration of a producer, which is sent to its thread.
pub(crate) struct ProducerSetup {
    args: ProduceArgs,
    brokers: Brokers,
    topic: Topic,
    /// The index among the run's producers.
    index: usize,
    /// The id that identifies this producer in record stamps.
    source: u32,
}

impl ProducerSetup {
    /// Configures producer `index` of the run. Every producer writes to all partitions.
    pub(crate) fn new(
        args: &ProduceArgs,
        brokers: &Brokers,
        topic: &Topic,
        index: usize,
        source: u32,
    ) -> ProducerSetup {
        ProducerSetup { args: args.clone(), brokers: brokers.clone(), topic: topic.clone(), index, source }
    }

    /// Divides the producer's schedule among the partitions, in partition order.
    fn slices(&self) -> Vec<ScheduleSlice> {
        let partitions = self.topic.partitions.len();
        if self.args.keys == 0 {
            // Producers start at different partitions, so that they do not all write to the same one at the
            // same time.
            let shift = self.index * partitions / self.args.producers();
            let cycle_position = |position: usize| ((position + shift) % partitions) as u64;
            return (0..partitions)
                .map(|position| ScheduleSlice::new(partitions as u64, vec![cycle_position(position)]))
                .collect();
        }
        let mut positions = vec![Vec::new(); partitions];
        for key in 0..self.args.keys {
            positions[partition_of(key, partitions as u32) as usize].push(key);
        }
        positions.into_iter().map(|positions| ScheduleSlice::new(self.args.keys, positions)).collect()
    }

    /// Connects to all leaders.
    pub(crate) async fn prepare(self) -> Result<ReadyProducer, BenchError> {
        let slices = self.slices();
        let ProducerSetup { args, brokers, topic, index, source } = self;
        let client = Rc::new(brokers.client());
        // Caches the addresses that the senders connect to.
        client.brokers().await?;
        let senders = Rc::new(SenderPool {
            list: RefCell::default(),
            connections: usize::from(args.target.connections),
            client,
        });
        let mut partitions = Vec::new();
        for (position, (info, slice)) in topic.partitions.iter().zip(slices).enumerate() {
            let sender = senders.sender_for(info.leader, position);
            let payload_seed = scramble((info.index as u64) << 32 | index as u64);
            let (accumulator, numbering) = (Accumulator::new(slice), Numbering::default());
            partitions.push((
                PartitionState { partition: info.index, payload_seed, accumulator, round: 0, numbering },
                sender,
            ));
        }
        let mut connections = Vec::new();
        let mut version = i16::MAX;
        let list = senders.list.borrow().clone();
        for sender in &list {
            let connection = sender.connect().await?;
            version = version.min(connection.require_version::<ProduceRequest<'_>>(VERSIONS)?);
            connections.push(connection);
        }
        let mut config = worker_config(&args, version, source);
        let mut transactional = None;
        if args.transactions.transactional {
            let id = format!("{}-{index}", args.transactions.transactional_id);
            let client = brokers.client_with_retry_timeout(TRANSACTION_RETRY_TIMEOUT);
            let producer = TransactionalProducer::init(client, &id).await?;
            if !producer.adds_partitions_implicitly() {
                config.request.version = version.min(LAST_EXPLICIT_ADD_VERSION);
            }
            config.request.transactional_id = Some(id);
            config.producer = Some(producer.id_and_epoch());
            transactional = Some(producer);
        } else if args.idempotent {
            config.producer = Some(senders.client.init_producer_id().await?);
        }
        Ok(ReadyProducer { args, index, topic, senders, partitions, connections, transactional, config })
    }
}

/// Later versions of Produce add their partitions to the transaction.
const LAST_EXPLICIT_ADD_VERSION: i16 = 11;

/// A producer that waits for the start.
pub(crate) struct ReadyProducer {
    args: ProduceArgs,
    index: usize,
    topic: Topic,
    senders: Rc<SenderPool>,
    partitions: Vec<(PartitionState, usize)>,
    /// The initial connection of each sender.
    connections: Vec<Connection>,
    /// Present with `--transactional`.
    transactional: Option<TransactionalProducer>,
    config: WorkerConfig,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ProducerSummary {
    /// The id that identifies this producer in record stamps.
    pub source: u32,
    /// Records that were written, by partition.
    pub written: Vec<(i32, u64)>,
    /// Records that never completed.
    pub unfinished: u64,
    /// Records that failed permanently.
    pub failed_records: u64,
    /// When the last batch or transaction completed, since the start of the run.
    pub last_completion_ns: u64,
    /// See [`Worker::warmup_overlap_ns`].
    pub warmup_overlap_ns: u64,
    /// Present with `--transactional`.
    pub transactions: Option<TransactionStats>,
}

/// The connections of a producer.
struct SenderPool {
    list: RefCell<Vec<Rc<Sender>>>,
    connections: usize,
    /// Refreshes the metadata and caches the brokers' addresses.
    client: Rc<Client>,
}

impl SenderPool {
    /// Returns the index of the sender to `broker` for the partition at `position`. Missing senders are added
    /// to `list`, unconnected.
    fn sender_for(&self, broker: i32, position: usize) -> usize {
        let mut list = self.list.borrow_mut();
        let connection_index = position % self.connections;
        if let Some((index, _)) =
            list.iter().enumerate().filter(|(_, sender)| sender.broker_id == broker).nth(connection_index)
        {
            return index;
        }
        let existing = list.iter().filter(|sender| sender.broker_id == broker).count();
        for _ in existing..=connection_index {
            let sender = Sender::new(list.len(), broker, Rc::clone(&self.client));
            list.push(Rc::new(sender));
        }
        list.len() - 1
    }
}

impl ReadyProducer {
    /// Sends until the end of the schedule, then drains the outstanding records.
    pub(crate) async fn run(
        self,
        clock: Clock,
        intervals: IntervalSender,
    ) -> Result<ProducerSummary, BenchError> {
        let ReadyProducer { args, index, topic, senders, partitions, connections, transactional, config } =
            self;
        let end_ns = intervals.end_ns();
        let producers = args.producers() as f64;
        let pace = match args.rate {
            Rate::Max => Pace::ClosedLoop { end_ns },
            Rate::PerSecond(rate) => Pace::OpenLoop {
                schedule: Schedule::new(rate / producers / args.records_per_entry(), end_ns)
                    .with_phase(index as f64 / producers),
                linger_ns: (args.linger_ms * 1e6) as u64,
            },
        };
        let source = config.source;
        let worker = Rc::new(Worker::new(config, clock, pace, partitions, intervals));
        sleep(clock.until(0)).await;
        let list = senders.list.borrow().clone();
        for (sender, connection) in list.into_iter().zip(connections) {
            spawn_sender(&worker, sender, Some(connection));
        }
        broker_runtime::spawn(follow_leaders(worker.clone(), senders.clone(), topic.name));
        if let Some(producer) = transactional {
            let (worker, senders) = (worker.clone(), senders.clone());
            let wake = move || senders.list.borrow().iter().for_each(|sender| sender.wake.notify());
            broker_runtime::spawn(run_transactions(worker, producer, args.transactions.clone(), wake));
        }
        tick_until_done(&worker, &senders, &args).await;
        worker.stop();
        worker.refresh.notify();
        for sender in senders.list.borrow().iter() {
            sender.close();
        }
        if let Some(error) = worker.take_fatal() {
            return Err(error);
        }
        worker.finish(worker.clock.now_ns());
        Ok(ProducerSummary {
            source,
            written: worker.written(),
            unfinished: worker.unfinished(),
            failed_records: worker.failed_records(),
            last_completion_ns: worker.last_completion_ns(),
            warmup_overlap_ns: worker.warmup_overlap_ns(),
            transactions: worker.transactions.as_ref().map(|tracker| tracker.stats.take()),
        })
    }
}

fn worker_config(args: &ProduceArgs, version: i16, source: u32) -> WorkerConfig {
    WorkerConfig {
        request: RequestFields {
            version,
            client_id: CLIENT_ID.to_owned(),
            acks: args.acks,
            timeout_ms: args.request_timeout.as_millis().min(i32::MAX as u128) as i32,
            transactional_id: None,
            topic: args.target.topic.clone(),
        },
        max_in_flight: usize::from(args.max_in_flight),
        max_request_bytes: MAX_REQUEST_BYTES.max(args.batch_bytes + REQUEST_OVERHEAD),
        generator: BatchGenerator::new(&PayloadConfig {
            sizes: args.size.clone(),
            filler_kind: args.payload,
            keyed: args.keys > 0,
            batch_bytes: args.batch_bytes,
        }),
        is_keyed: args.keys > 0,
        source,
        compression: args.compression,
        producer: None,
        transaction_records: args.transactions.transactional.then_some(args.transactions.transaction_records),
        warmup_ns: args.warmup_seconds() * INTERVAL_NS,
    }
}

fn spawn_sender(worker: &Rc<Worker>, sender: Rc<Sender>, connection: Option<Connection>) {
    let worker = worker.clone();
    broker_runtime::spawn(async move { sender.run(worker, connection).await });
}

/// Publishes intervals and enforces request timeouts until all records have completed or the drain timeout
/// expires.
async fn tick_until_done(worker: &Worker, senders: &SenderPool, args: &ProduceArgs) {
    // The broker may use the full request timeout, so the client waits twice as long.
    let timeout_ns = 2 * args.request_timeout.as_nanos() as u64;
    loop {
        if worker.check_interrupt() {
            senders.list.borrow().iter().for_each(|sender| sender.wake.notify());
        }
        let end_ns = worker.end_ns();
        let drain_deadline_ns = end_ns + args.drain.as_nanos() as u64;
        let now = worker.clock.now_ns();
        worker.roll(now);
        for sender in senders.list.borrow().iter() {
            sender.check_timeout(now, timeout_ns);
        }
        let done = now >= end_ns && worker.unfinished() == 0;
        if done || now >= drain_deadline_ns || worker.has_failed() {
            return;
        }
        let until_end = Duration::from_nanos(end_ns.saturating_sub(now));
        sleep(if until_end.is_zero() { DRAIN_TICK } else { TICK.min(until_end) }).await;
    }
}

/// Refreshes the metadata on demand, and moves partitions to the connections of their new leaders.
async fn follow_leaders(worker: Rc<Worker>, senders: Rc<SenderPool>, name: String) {
    loop {
        worker.refresh.wait(None).await;
        if worker.is_stopped() {
            return;
        }
        match senders.client.topic(&name, false).await {
            Ok(topic) => move_partitions(&worker, &senders, &topic),
            Err(_) => worker.refresh.notify(),
        }
        sleep(REFRESH_BACKOFF).await;
    }
}

fn move_partitions(worker: &Rc<Worker>, senders: &SenderPool, topic: &Topic) {
    let previous_len = senders.list.borrow().len();
    let mut leaderless = false;
    let (leaders, live_brokers) = (leaders(topic), senders.client.cached_brokers());
    worker.assign_senders(|position, partition| {
        let leader = leaders.get(&partition).copied().filter(|leader| live_brokers.contains_key(leader));
        leaderless |= leader.is_none();
        leader.map(|leader| senders.sender_for(leader, position))
    });
    for sender in senders.list.borrow().iter() {
        sender.wake.notify();
    }
    let new_senders = senders.list.borrow()[previous_len..].to_vec();
    for sender in new_senders {
        spawn_sender(worker, sender, None);
    }
    if leaderless {
        worker.refresh.notify();
    }
}

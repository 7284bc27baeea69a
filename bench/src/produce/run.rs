//! The lifecycle of a producer: connect, wait for the start, send, follow leader changes, and drain.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::sleep;
use protocol::messages::ProduceRequest;

use super::ProduceArgs;
use super::feed::{Feed, Pace};
use super::frame::{RequestFields, VERSIONS};
use super::lane::Lane;
use super::transactions::{Numbering, TransactionsEnd, write_all};
use super::worker::{Slot, Worker, WorkerPlan};
use crate::client::{Brokers, CLIENT_ID, Client, Connection, Topic, TransactionalProducer, leaders};
use crate::clock::Clock;
use crate::crew::Seconds;
use crate::error::BenchError;
use crate::payload::{PayloadPlan, partition_of, scramble};
use crate::schedule::{Schedule, Share};
use crate::stats::INTERVAL_NS;
use crate::units::Rate;

const TICK: Duration = Duration::from_millis(100);
const DRAIN_TICK: Duration = Duration::from_millis(5);
const REFRESH_PAUSE: Duration = Duration::from_millis(100);
/// Kafka's default `transaction.timeout.ms`: after this long the transaction has been aborted anyway.
const TRANSACTION_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes reserved for the fields of a request other than its batches.
const REQUEST_OVERHEAD: usize = 1024;
/// Kafka's default `max.request.size`.
const REQUEST_BYTES: usize = 1 << 20;

/// The configuration of a producer, which is sent to its thread.
pub struct ProducerSetup {
    args: ProduceArgs,
    brokers: Brokers,
    topic: Topic,
    /// The index among the run's producers.
    number: usize,
    /// The id that identifies this producer in record stamps.
    source: u32,
}

impl ProducerSetup {
    /// Configures producer `index` of the run. Every producer writes to all partitions.
    pub fn new(
        args: &ProduceArgs,
        brokers: &Brokers,
        topic: &Topic,
        number: usize,
        source: u32,
    ) -> ProducerSetup {
        ProducerSetup { args: args.clone(), brokers: brokers.clone(), topic: topic.clone(), number, source }
    }

    /// Divides the producer's schedule among the partitions, in partition order.
    fn shares(&self) -> Vec<Share> {
        let partitions = self.topic.partitions.len();
        if self.args.keys == 0 {
            // Producers start at different partitions, so that they do not all write to the same one at the
            // same time.
            let shift = self.number * partitions / self.args.producers();
            let place = |position: usize| ((position + shift) % partitions) as u64;
            return (0..partitions)
                .map(|position| Share::new(partitions as u64, vec![place(position)]))
                .collect();
        }
        let mut places = vec![Vec::new(); partitions];
        for key in 0..self.args.keys {
            places[partition_of(key, partitions as u32) as usize].push(key);
        }
        places.into_iter().map(|places| Share::new(self.args.keys, places)).collect()
    }

    /// Connects to all leaders.
    pub async fn prepare(self) -> Result<ReadyProducer, BenchError> {
        let shares = self.shares();
        let ProducerSetup { args, brokers, topic, number, source } = self;
        let client = Rc::new(brokers.client());
        // Caches the addresses that the senders connect to.
        client.brokers().await?;
        let lanes = Rc::new(Lanes {
            list: RefCell::default(),
            connections: usize::from(args.target.connections),
            client,
        });
        let mut slots = Vec::new();
        for (position, (info, share)) in topic.partitions.iter().zip(shares).enumerate() {
            let lane = lanes.lane_for(info.leader, position);
            let origin = scramble((info.index as u64) << 32 | number as u64);
            let (feed, numbering) = (Feed::new(share), Numbering::default());
            slots.push((Slot { partition: info.index, origin, feed, round: 0, numbering }, lane));
        }
        let mut connections = Vec::new();
        let mut version = i16::MAX;
        let list = lanes.list.borrow().clone();
        for lane in &list {
            let connection = lane.connect().await?;
            version = version.min(connection.require_version::<ProduceRequest<'_>>(VERSIONS)?);
            connections.push(connection);
        }
        let mut plan = plan(&args, version, source);
        let mut transactional = None;
        if args.transactions.transactional {
            let id = format!("{}-{number}", args.transactions.transactional_id);
            let client = brokers.client_with_retry_timeout(TRANSACTION_RETRY_TIMEOUT);
            let producer = TransactionalProducer::init(client, &id).await?;
            if !producer.adds_partitions_implicitly() {
                plan.request.version = version.min(LAST_VERSION_WITHOUT_ADDING);
            }
            plan.request.transactional_id = Some(id);
            plan.producer = Some(producer.id_and_epoch());
            transactional = Some(producer);
        } else if args.idempotent {
            plan.producer = Some(lanes.client.init_producer_id().await?);
        }
        Ok(ReadyProducer { args, number, topic, lanes, slots, connections, transactional, plan })
    }
}

/// Later versions of Produce add their partitions to the transaction.
const LAST_VERSION_WITHOUT_ADDING: i16 = 11;

/// A producer that waits for the start.
pub struct ReadyProducer {
    args: ProduceArgs,
    number: usize,
    topic: Topic,
    lanes: Rc<Lanes>,
    slots: Vec<(Slot, usize)>,
    /// The initial connection of each sender.
    connections: Vec<Connection>,
    /// Present with `--transactional`.
    transactional: Option<TransactionalProducer>,
    plan: WorkerPlan,
}

#[derive(Debug, Clone, Default)]
pub struct ProducerEnd {
    /// The id that identifies this producer in record stamps.
    pub source: u32,
    /// Records that were written, by partition.
    pub written: Vec<(i32, u64)>,
    /// Records that never completed.
    pub unfinished: u64,
    /// Records that failed permanently.
    pub gave_up: u64,
    /// When the last batch completed, since the start of the run.
    pub last_completion_ns: u64,
    /// Present with `--transactional`.
    pub transactions: Option<TransactionsEnd>,
}

/// The connections of a producer.
struct Lanes {
    list: RefCell<Vec<Rc<Lane>>>,
    connections: usize,
    /// Refreshes the metadata and caches the brokers' addresses.
    client: Rc<Client>,
}

impl Lanes {
    /// Returns the index of the sender to `broker` for the partition at `position`. Missing senders are added
    /// to `list`, unconnected.
    fn lane_for(&self, broker: i32, position: usize) -> usize {
        let mut list = self.list.borrow_mut();
        let turn = position % self.connections;
        if let Some((number, _)) = list.iter().enumerate().filter(|(_, lane)| lane.broker == broker).nth(turn)
        {
            return number;
        }
        let present = list.iter().filter(|lane| lane.broker == broker).count();
        for _ in present..=turn {
            let lane = Lane::new(list.len(), broker, Rc::clone(&self.client));
            list.push(Rc::new(lane));
        }
        list.len() - 1
    }
}

impl ReadyProducer {
    /// Sends until the end of the schedule, then drains the outstanding records.
    pub async fn run(self, clock: Clock, seconds: Seconds) -> Result<ProducerEnd, BenchError> {
        let ReadyProducer { args, number, topic, lanes, slots, connections, transactional, plan } = self;
        let end_ns = seconds.end_ns();
        let producers = args.producers() as f64;
        let pace = match args.rate {
            Rate::Max => Pace::Closed { end_ns },
            Rate::PerSecond(rate) => Pace::Open {
                schedule: Schedule::new(rate / producers / args.records_at_once(), end_ns)
                    .later_by(number as f64 / producers),
                linger_ns: (args.linger_ms * 1e6) as u64,
            },
        };
        let source = plan.source;
        let worker = Rc::new(Worker::new(plan, clock, pace, slots, seconds));
        sleep(clock.until(0)).await;
        let list = lanes.list.borrow().clone();
        for (lane, connection) in list.into_iter().zip(connections) {
            spawn_lane(&worker, lane, Some(connection));
        }
        broker_runtime::spawn(follow_leaders(worker.clone(), lanes.clone(), topic.name));
        if let Some(producer) = transactional {
            let (worker, lanes) = (worker.clone(), lanes.clone());
            let wake = move || lanes.list.borrow().iter().for_each(|lane| lane.wake.raise());
            broker_runtime::spawn(write_all(worker, producer, args.transactions.clone(), wake));
        }
        tick_until_done(&worker, &lanes, &args).await;
        worker.stop();
        worker.refresh.raise();
        for lane in lanes.list.borrow().iter() {
            lane.end();
        }
        if let Some(error) = worker.take_fatal() {
            return Err(error);
        }
        worker.finish(worker.clock.now_ns());
        Ok(ProducerEnd {
            source,
            written: worker.written(),
            unfinished: worker.unfinished(),
            gave_up: worker.gave_up(),
            last_completion_ns: worker.last_completion_ns(),
            transactions: worker.ledger.as_ref().map(|ledger| ledger.end.take()),
        })
    }
}

fn plan(args: &ProduceArgs, version: i16, source: u32) -> WorkerPlan {
    WorkerPlan {
        request: RequestFields {
            version,
            client_id: CLIENT_ID.to_owned(),
            acks: args.acks,
            timeout_ms: args.request_timeout.as_millis().min(i32::MAX as u128) as i32,
            transactional_id: None,
            topic: args.target.topic.clone(),
        },
        max_in_flight: usize::from(args.max_in_flight),
        max_request_bytes: REQUEST_BYTES.max(args.batch_bytes + REQUEST_OVERHEAD),
        payload: PayloadPlan {
            sizes: args.size.clone(),
            filling: args.payload,
            keyed: args.keys > 0,
            batch_bytes: args.batch_bytes,
        },
        source,
        compression: args.compression,
        producer: None,
        transaction_records: args.transactions.transactional.then_some(args.transactions.transaction_records),
        warmup_ns: args.warmup_seconds() * INTERVAL_NS,
    }
}

fn spawn_lane(worker: &Rc<Worker>, lane: Rc<Lane>, connection: Option<Connection>) {
    let worker = worker.clone();
    broker_runtime::spawn(async move { lane.run(worker, connection).await });
}

/// Publishes intervals and enforces request timeouts until all records have completed or the drain timeout
/// expires.
async fn tick_until_done(worker: &Worker, lanes: &Lanes, args: &ProduceArgs) {
    // The broker may use the full request timeout, so the client waits twice as long.
    let timeout_ns = 2 * args.request_timeout.as_nanos() as u64;
    loop {
        if worker.heed_interruption() {
            lanes.list.borrow().iter().for_each(|lane| lane.wake.raise());
        }
        let end_ns = worker.end_ns();
        let give_up_ns = end_ns + args.drain.as_nanos() as u64;
        let now = worker.clock.now_ns();
        worker.roll(now);
        for lane in lanes.list.borrow().iter() {
            lane.check_timeout(now, timeout_ns);
        }
        let done = now >= end_ns && worker.unfinished() == 0;
        if done || now >= give_up_ns || worker.has_failed() {
            return;
        }
        let until_end = Duration::from_nanos(end_ns.saturating_sub(now));
        sleep(if until_end.is_zero() { DRAIN_TICK } else { TICK.min(until_end) }).await;
    }
}

/// Refreshes the metadata on demand, and moves partitions to the connections of their new leaders.
async fn follow_leaders(worker: Rc<Worker>, lanes: Rc<Lanes>, name: String) {
    loop {
        worker.refresh.wait(None).await;
        if worker.is_stopped() {
            return;
        }
        match lanes.client.topic(&name, false).await {
            Ok(topic) => move_partitions(&worker, &lanes, &topic),
            Err(_) => worker.refresh.raise(),
        }
        sleep(REFRESH_PAUSE).await;
    }
}

fn move_partitions(worker: &Rc<Worker>, lanes: &Lanes, topic: &Topic) {
    let before = lanes.list.borrow().len();
    let mut leaderless = false;
    let (leaders, live) = (leaders(topic), lanes.client.cached_brokers());
    worker.choose_lanes(|position, partition| {
        let leader = leaders.get(&partition).copied().filter(|leader| live.contains_key(leader));
        leaderless |= leader.is_none();
        leader.map(|leader| lanes.lane_for(leader, position))
    });
    for lane in lanes.list.borrow().iter() {
        lane.wake.raise();
    }
    let new = lanes.list.borrow()[before..].to_vec();
    for lane in new {
        spawn_lane(worker, lane, None);
    }
    if leaderless {
        worker.refresh.raise();
    }
}

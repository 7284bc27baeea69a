//! The share consumers of one core. They share histograms, so that many consumers cost little more than one.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use hdrhistogram::Histogram;
use kafka_client::{
    Acknowledgement, ClientError, ConsumeError, ShareConsumer, ShareFetchOptions, ShareRecord, TopicPartition,
};
use protocol::error::ErrorCode;

use super::delivery::Delivery;
use super::tracker::DeliveryTracker;
use crate::client::{Brokers, Client, FramedSocket};
use crate::clock::Clock;
use crate::consume::{ConsumeArgs, ConsumerSummary, StartPosition};
use crate::cpu::{CpuCosts, CpuSnapshot};
use crate::error::{BenchError, error_name};
use crate::payload;
use crate::runner::{IntervalSender, Worker};
use crate::stats::{INTERVAL_NS, Interval, new_histogram};
use crate::timeline::Timeline;

/// How often the end of the run is checked.
const TICK_NS: u64 = INTERVAL_NS / 10;

type Consumer = ShareConsumer<FramedSocket>;

/// The configuration and state that all cores share.
pub(crate) struct Plan {
    pub args: ConsumeArgs,
    pub brokers: Brokers,
    pub group: String,
    pub options: ShareFetchOptions,
    /// The log end offsets before the run.
    pub end_offsets: BTreeMap<TopicPartition, i64>,
    pub tracker: Mutex<DeliveryTracker>,
}

pub(crate) struct ShareWorker {
    pub plan: Arc<Plan>,
    pub consumers: usize,
}

pub(crate) struct ShareSummary {
    pub consumed: ConsumerSummary,
    pub acknowledgement: Histogram<u64>,
    /// Excludes joining and leaving the group.
    pub cpu: CpuCosts,
    /// Whether the group has finished all records up to [`Plan::end_offsets`].
    pub is_drained: bool,
    /// Whether a response with records may have been lost.
    pub has_reconnected: bool,
}

impl Worker for ShareWorker {
    type Ready = (Arc<Plan>, Vec<(Client, Consumer)>);
    type Summary = ShareSummary;

    async fn prepare(self) -> Result<Self::Ready, BenchError> {
        let plan = self.plan;
        let new_member = |_| {
            let client = plan.brokers.client_with_retry_timeout(plan.args.give_up_after);
            (client, Consumer::new(&plan.group, vec![plan.args.target.topic.clone()]))
        };
        let mut members: Vec<_> = (0..self.consumers).map(new_member).collect();
        let joined = join_all(members.iter_mut().map(|(client, consumer)| consumer.join(&*client))).await;
        if let Some(error) = joined.into_iter().find_map(Result::err) {
            join_all(
                members.into_iter().map(|(client, consumer)| async move { consumer.close(&client).await }),
            )
            .await;
            return Err(error.into());
        }
        Ok((plan, members))
    }

    async fn run(
        (plan, members): Self::Ready,
        clock: Clock,
        intervals: IntervalSender,
    ) -> Result<ShareSummary, BenchError> {
        let summary = ShareSummary {
            consumed: ConsumerSummary::default(),
            acknowledgement: new_histogram(),
            cpu: CpuCosts::default(),
            is_drained: false,
            has_reconnected: false,
        };
        let state = Rc::new(WorkerState {
            warmup_ns: plan.args.warmup_seconds() * INTERVAL_NS,
            plan,
            clock,
            timeline: Timeline::new(intervals),
            summary: RefCell::new(summary),
            is_stopping: Cell::new(false),
        });
        broker_runtime::sleep(clock.until(0)).await;
        let spawn =
            |(client, consumer)| broker_runtime::spawn_task(Rc::clone(&state).consume(client, consumer));
        let tasks: Vec<_> = members.into_iter().map(spawn).collect();
        let result = state.supervise().await;
        state.is_stopping.set(true);
        join_all(tasks).await.into_iter().collect::<Result<(), _>>().and(result)?;
        Ok(Rc::into_inner(state).expect("the consumers have ended").summary.into_inner())
    }
}

struct WorkerState {
    plan: Arc<Plan>,
    clock: Clock,
    warmup_ns: u64,
    timeline: Timeline,
    summary: RefCell<ShareSummary>,
    is_stopping: Cell<bool>,
}

impl WorkerState {
    /// Publishes intervals and measures CPU time until the run is over.
    async fn supervise(&self) -> Result<(), BenchError> {
        let args = &self.plan.args;
        let client = self.plan.brokers.client_with_retry_timeout(Duration::ZERO);
        let (mut cpu_start, mut is_warm) = (CpuSnapshot::now(&args.target.broker_pid), self.warmup_ns == 0);
        while self.clock.now_ns() < self.timeline.end_ns()
            && !self.is_stopping.get()
            && !self.summary.borrow().is_drained
        {
            let next_tick = (self.clock.now_ns() / TICK_NS + 1) * TICK_NS;
            broker_runtime::sleep(self.clock.until(next_tick.min(self.timeline.end_ns()))).await;
            let now_ns = self.clock.now_ns();
            self.timeline.roll(now_ns);
            if !is_warm && now_ns >= self.warmup_ns {
                (cpu_start, is_warm) = (CpuSnapshot::now(&args.target.broker_pid), true);
            }
            if args.from == StartPosition::Beginning {
                self.check_drained(&client).await?;
            }
        }
        self.summary.borrow_mut().cpu = CpuSnapshot::now(&args.target.broker_pid).since(&cpu_start);
        self.timeline.finish(self.clock.now_ns(), 0);
        Ok(())
    }

    /// Advances the timeline and returns the interval that contains `now_ns`.
    fn interval_at(&self, now_ns: u64) -> RefMut<'_, Interval> {
        self.timeline.roll(now_ns);
        self.timeline.current()
    }

    async fn check_drained(&self, client: &Client) -> Result<(), BenchError> {
        let offsets = match client.share_offsets(&self.plan.group).await {
            Err(error) if error.is_retriable() => return Ok(()),
            result => result?,
        };
        let mut summary = self.summary.borrow_mut();
        summary.is_drained = self.plan.end_offsets.iter().all(|(partition, end_offset)| {
            // The start offset that Kafka reports trails the latest acknowledgement.
            let progress = offsets.get(partition);
            progress.lag == Some(0) || progress.start_offset >= Some(*end_offset)
        });
        let idle_time = Duration::from_nanos(self.clock.now_ns() - summary.consumed.last_arrival_ns);
        if !summary.is_drained
            && self.plan.args.duration.is_none()
            && idle_time > self.plan.args.give_up_after
        {
            let (intervals, lag) = (idle_time.as_secs(), offsets.total_lag());
            return Err(BenchError::Failed(format!(
                "no record was accepted for {intervals} s, at a lag of {lag}"
            )));
        }
        Ok(())
    }

    async fn consume(self: Rc<Self>, client: Client, mut consumer: Consumer) -> Result<(), BenchError> {
        let mut result = Ok(());
        while result.is_ok() && !self.is_stopping.get() {
            let reconnects = consumer.reconnects();
            result = self.fetch_and_accept(&client, &mut consumer).await;
            self.timeline.current().reconnects += consumer.reconnects() - reconnects;
        }
        self.is_stopping.set(true);
        self.summary.borrow_mut().has_reconnected |= consumer.reconnects() > 0;
        // A failure is reported when the group is deleted.
        let _ = consumer.close(&client).await;
        result
    }

    async fn fetch_and_accept(&self, client: &Client, consumer: &mut Consumer) -> Result<(), BenchError> {
        let mut delivery = Delivery::default();
        let accept = |acquired: ShareRecord<'_>| {
            self.receive(&acquired, &mut delivery);
            Ok::<_, Infallible>(Acknowledgement::Accept)
        };
        match consumer.poll(client, self.plan.options, accept).await {
            Ok(()) => {}
            Err(ConsumeError::Client(error)) => return Err(error.into()),
            Err(error) => return Err(BenchError::Verification(error.to_string())),
        }
        let sent_ns = self.clock.now_ns();
        let result = consumer.acknowledge().await;
        Ok(self.on_acknowledged(&delivery, sent_ns, result)?)
    }

    #[inline]
    fn receive(&self, acquired: &ShareRecord<'_>, delivery: &mut Delivery) {
        let arrived_ns = *delivery.arrived_ns.get_or_insert_with(|| self.clock.now_ns());
        let consumed = &mut self.summary.borrow_mut().consumed;
        let stamp = match self.plan.args.fetch.no_verify {
            true => payload::stamp(acquired.record.value.unwrap_or_default()),
            false => delivery.verify(acquired, consumed),
        };
        match stamp {
            None => consumed.unstamped += 1,
            Some(_) if self.plan.args.from == StartPosition::Beginning => {}
            // The record was produced before the start, while the consumers were joining.
            Some(stamp) if stamp.intended_unix_ns < self.clock.unix_ns(0) => return,
            Some(stamp) => {
                let latency_ns = self.clock.unix_ns(arrived_ns).saturating_sub(stamp.intended_unix_ns);
                self.interval_at(arrived_ns).latency.saturating_record(latency_ns);
            }
        }
        delivery.count(acquired);
    }

    fn on_acknowledged(
        &self,
        delivery: &Delivery,
        sent_ns: u64,
        result: Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let now_ns = self.clock.now_ns();
        let (mut summary, mut interval) = (self.summary.borrow_mut(), self.interval_at(now_ns));
        let mut tracker = self.plan.tracker.lock().expect("no worker panics");
        for (sequence, numbers) in &delivery.numbers {
            tracker.add(*sequence, numbers, result.is_ok(), &mut summary.consumed.verification);
        }
        match result {
            Ok(()) if delivery.records == 0 || self.is_stopping.get() => {}
            Ok(()) => {
                delivery.add_to(&mut interval);
                summary.consumed.last_arrival_ns = now_ns;
                if now_ns >= self.warmup_ns {
                    summary.acknowledgement.saturating_record(now_ns - sent_ns);
                }
            }
            Err(error) if error.is_retriable() || error.code() == Some(ErrorCode::INVALID_RECORD_STATE) => {
                interval.count_error(error_name(&error), delivery.records);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

//! A consumer with one or more connections per leader. Each has a fetch session, which is reopened when
//! leaders change.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use broker_runtime::sleep;
use futures::future::join_all;
use kafka_client::{ClientError, OffsetSpec, Subscription};
use protocol::error::ErrorCode;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::wire::{Few, Message};

use super::partition_checker::{Checks, FetchedPartition, PartitionChecker, next_offset};
use super::session::FetchSession;
use super::verification::Verification;
use super::{FetchArgs, StartPosition};
use crate::client::{
    Brokers, CLIENT_ID, Client, Connection, FramedSocket, REQUEST_TIMEOUT, Socket, Topic, connect_to_broker,
    leaders, list_offsets,
};
use crate::clock::Clock;
use crate::error::{BenchError, error_name};
use crate::executor;
use crate::load::TargetArgs;
use crate::member::Member;
use crate::runner::IntervalSender;
use crate::stats::Interval;
use crate::timeline::Timeline;

/// Kafka error codes that the consumer handles specially.
mod code {
    pub(crate) const OFFSET_OUT_OF_RANGE: i16 = 1;
    pub(crate) const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    pub(crate) const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
}
const TICK: Duration = Duration::from_millis(100);
const RESTART_BACKOFF: Duration = Duration::from_millis(100);
/// How long the end of a run waits for the log end offsets.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);
/// Kafka's default `auto.commit.interval.ms`.
const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;
/// Older records are not from a running producer, and are excluded from the total latency.
const MAX_STAMP_AGE_NS: u64 = 3_600_000_000_000;

#[derive(Debug, Clone)]
pub(crate) enum StopCondition {
    /// Stop when the run's duration has elapsed.
    Time,
    /// Stop at the log end offsets from before the run.
    LogEnd {
        /// The consumer fails if no broker responds for this long.
        give_up_after: Duration,
    },
    /// Stop at the log end after the run's producers have finished, or at the latest twice `drain` after the
    /// end of the schedule.
    ProducersDone {
        /// The number of producers that are still running.
        running: Arc<AtomicUsize>,
        /// The producers' drain timeout.
        drain: Duration,
    },
}

/// The group of a run's consumers.
#[derive(Debug, Clone)]
pub(crate) struct GroupConfig {
    pub group: String,
    /// The number of consumers in the run.
    pub members: usize,
}

/// The configuration of a consumer, which is sent to its thread.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerSetup {
    pub target: TargetArgs,
    pub brokers: Brokers,
    pub fetch: FetchArgs,
    /// The partitions to read. A group's assignment replaces them.
    pub partitions: Vec<i32>,
    pub group: Option<GroupConfig>,
    pub start: StartPosition,
    pub stop_condition: StopCondition,
    /// The end of the warm-up, since the start of the run.
    pub warmup_ns: u64,
    /// Whether to measure latency.
    pub latency: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerSummary {
    /// When the last records arrived, since the start of the run.
    pub last_arrival_ns: u64,
    /// Whether a consumer of the run's producers stopped before the log end.
    pub stopped_early: bool,
    /// The offsets left to read at the end of a timed run; 0 if the brokers did not respond.
    pub lag: u64,
    /// Records without a stamp.
    pub unstamped: u64,
    pub verification: Verification,
    /// The number of distinct records read, by partition and source.
    pub distinct: BTreeMap<(i32, u32), u64>,
}

impl ConsumerSummary {
    pub(crate) fn merge(&mut self, other: ConsumerSummary) {
        self.last_arrival_ns = self.last_arrival_ns.max(other.last_arrival_ns);
        self.stopped_early |= other.stopped_early;
        self.lag += other.lag;
        self.unstamped += other.unstamped;
        self.verification.merge(other.verification);
        self.distinct.extend(other.distinct);
    }
}

/// A consumer that has resolved its offsets and waits for the start.
pub(crate) struct ReadyConsumer {
    setup: ConsumerSetup,
    topic: Topic,
    client: Client,
    member: Option<Member>,
    positions: BTreeMap<i32, i64>,
    end_offsets: Option<BTreeMap<i32, i64>>,
}

/// The state of a running consumer.
struct Consumer {
    setup: ConsumerSetup,
    /// For metadata and offsets. Fetches use their own connections.
    client: Client,
    clock: Clock,
    checks: Checks,
    /// The time of the latest fetch response, since the start of the run.
    last_response_ns: Cell<u64>,
    /// The next offset to fetch, by partition.
    positions: RefCell<BTreeMap<i32, i64>>,
    /// The offsets at which to stop, once they are known.
    end_offsets: RefCell<Option<BTreeMap<i32, i64>>>,
    checkers: RefCell<BTreeMap<i32, PartitionChecker>>,
    summary: RefCell<ConsumerSummary>,
    timeline: Timeline,
    stopped: Cell<bool>,
    /// Set when a connection fails or a leader changes. All fetch loops then end and are restarted.
    restart: Cell<bool>,
}

impl ConsumerSetup {
    /// Joins the group, if any, and resolves the start offsets and, if they are known, the end offsets.
    pub(crate) async fn prepare(mut self) -> Result<ReadyConsumer, BenchError> {
        let client = self.brokers.client();
        let member = self.join(&client).await?;
        if let Some(member) = &member {
            self.partitions = member.assigned().to_vec();
        }
        let spec = self.latest();
        let (topic, latest) =
            client.retry(async || self.offsets(&client, spec).await, ClientError::is_leaderless).await?;
        let (mut positions, end_offsets) = match self.start {
            StartPosition::Tail => (latest, None),
            StartPosition::Beginning => {
                let end_offsets =
                    matches!(self.stop_condition, StopCondition::LogEnd { .. }).then_some(latest);
                (list_offsets(&client, &topic, &self.partitions, OffsetSpec::Earliest).await?, end_offsets)
            }
        };
        if let Some(member) = &member {
            positions.extend(member.committed().await?);
        }
        Ok(ReadyConsumer { setup: self, topic, client, member, positions, end_offsets })
    }

    /// The last offset that is visible at the consumer's isolation level.
    fn latest(&self) -> OffsetSpec {
        if self.fetch.is_read_committed() { OffsetSpec::LatestCommitted } else { OffsetSpec::Latest }
    }

    /// Joins the group, if any, and waits until all consumers of the run are members.
    async fn join(&self, client: &Client) -> Result<Option<Member>, ClientError> {
        let Some(config) = &self.group else {
            return Ok(None);
        };
        let topic = client.topic(&self.target.topic, false).await?;
        let partitions = topic.partitions.iter().map(|info| info.index).collect();
        let subscription = Subscription { topic: topic.name, partitions };
        Member::join(&self.brokers, &config.group, subscription, config.members).await.map(Some)
    }

    /// Fresh metadata of the topic, and an offset of each of this consumer's partitions.
    async fn offsets(
        &self,
        client: &Client,
        spec: OffsetSpec,
    ) -> Result<(Topic, BTreeMap<i32, i64>), ClientError> {
        let topic = client.topic(&self.target.topic, false).await?;
        let offsets = list_offsets(client, &topic, &self.partitions, spec).await?;
        Ok((topic, offsets))
    }
}

impl ReadyConsumer {
    /// Reads until the stop condition is met.
    pub(crate) async fn run(
        self,
        clock: Clock,
        intervals: IntervalSender,
    ) -> Result<ConsumerSummary, BenchError> {
        let ReadyConsumer { setup, topic, client, member, positions, end_offsets } = self;
        // The run's own producers share its schedule, so their warm-up records are excluded exactly. External
        // producers may be behind theirs.
        let latency_from_ns = match setup.stop_condition {
            StopCondition::ProducersDone { .. } => clock.unix_ns(setup.warmup_ns),
            StopCondition::Time | StopCondition::LogEnd { .. } => {
                clock.unix_ns(setup.warmup_ns).saturating_sub(MAX_STAMP_AGE_NS)
            }
        };
        let checker =
            |(partition, offset): (&i32, &i64)| (*partition, PartitionChecker::new(*partition, *offset == 0));
        let consumer = Rc::new(Consumer {
            checks: Checks {
                latency_from: setup.latency.then_some(latency_from_ns),
                verify: !setup.fetch.no_verify,
                read_committed: setup.fetch.is_read_committed(),
            },
            clock,
            last_response_ns: Cell::new(0),
            checkers: RefCell::new(positions.iter().map(checker).collect()),
            positions: RefCell::new(positions),
            end_offsets: RefCell::new(end_offsets),
            summary: RefCell::default(),
            timeline: Timeline::new(intervals),
            stopped: Cell::new(false),
            restart: Cell::new(false),
            client,
            setup,
        });
        sleep(clock.until(0)).await;
        broker_runtime::spawn(consumer.clone().tick());
        let commit_task =
            member.map(|member| broker_runtime::spawn_task(consumer.clone().commit_while_reading(member)));
        let outcome = consumer.read(topic).await;
        consumer.stopped.set(true);
        let finished_ns = clock.now_ns();
        // Measure the lag immediately, because the logs continue to grow.
        let is_timed = outcome.is_ok() && matches!(consumer.setup.stop_condition, StopCondition::Time);
        let lag = if is_timed { consumer.lag().await } else { 0 };
        if let Some(commit_task) = commit_task {
            commit_task.await;
        }
        outcome?;
        consumer.timeline.finish(finished_ns, 0);
        let stopped_early = matches!(consumer.setup.stop_condition, StopCondition::ProducersDone { .. })
            && !consumer.has_reached_end();
        let mut summary = ConsumerSummary { stopped_early, lag, ..consumer.summary.take() };
        for (partition, checker) in consumer.checkers.borrow().iter() {
            let sources = checker.sequences.distinct();
            summary.distinct.extend(sources.map(|(source, distinct)| ((*partition, source), distinct)));
        }
        Ok(summary)
    }
}

/// Groups the partitions by leader and connection index, with at most `connections` groups per leader.
fn by_connection(topic: &Topic, partitions: &[i32], connections: usize) -> BTreeMap<(i32, usize), Vec<i32>> {
    let leaders = leaders(topic);
    let mut groups: BTreeMap<(i32, usize), Vec<i32>> = BTreeMap::new();
    for (position, partition) in partitions.iter().enumerate() {
        let leader = leaders.get(partition).copied().unwrap_or(-1);
        groups.entry((leader, position % connections)).or_default().push(*partition);
    }
    groups
}

impl Consumer {
    /// Reads until the stop condition is met, in rounds. A round lasts until a connection fails or a leader
    /// changes.
    async fn read(&self, mut topic: Topic) -> Result<(), ClientError> {
        loop {
            self.restart.set(false);
            let partitions = self.unfinished_partitions();
            let groups = by_connection(&topic, &partitions, usize::from(self.setup.target.connections));
            let fetch_loops =
                groups.into_iter().map(|((leader, _), group)| self.read_connection(&topic, leader, group));
            let mut last_error = None;
            for outcome in join_all(fetch_loops).await {
                match outcome {
                    Ok(()) => {}
                    Err(error) if error.is_retriable() => {
                        self.interval().count_error(error_name(&error), 1);
                        last_error = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            if let Some(error) = last_error.filter(|_| self.has_timed_out()) {
                return Err(error);
            }
            if self.stopped.get() || self.has_reached_end() {
                self.stopped.set(true);
                return Ok(());
            }
            self.interval().reconnects += 1;
            sleep(RESTART_BACKOFF).await;
            if let Ok(refreshed) = self.client.topic(&topic.name, false).await {
                topic = refreshed;
            }
        }
    }

    async fn read_connection(
        &self,
        topic: &Topic,
        leader: i32,
        partitions: Vec<i32>,
    ) -> Result<(), ClientError> {
        let outcome = self.fetch_loop(topic, leader, &partitions).await;
        // A connection that has reached its end offsets does not restart the others.
        if !self.are_all_at_end(self.positions_of(&partitions)) {
            self.restart.set(true);
        }
        outcome
    }

    /// Whether a run without a time limit has received no response for `give_up_after`.
    fn has_timed_out(&self) -> bool {
        let silence = Duration::from_nanos(self.clock.now_ns().saturating_sub(self.last_response_ns.get()));
        matches!(self.setup.stop_condition, StopCondition::LogEnd { give_up_after } if silence > give_up_after)
    }

    fn is_round_over(&self) -> bool {
        self.stopped.get() || self.restart.get()
    }

    async fn fetch_loop(&self, topic: &Topic, leader: i32, partitions: &[i32]) -> Result<(), ClientError> {
        if let (true, Some(partition)) = (leader < 0, partitions.first()) {
            // Fails, with the reason why the partition is offline.
            self.client.leader(topic, *partition).await?;
        }
        let mut connection = connect_to_broker(&self.client, leader).await?;
        let mut session = FetchSession::new(self.positions_of(partitions));
        while self.pipeline(topic, &mut connection, &mut session).await? {
            connection.renew_session().await?;
        }
        Ok(())
    }

    /// Fetches until the round is over, or until the SASL session has to be renewed, in which case it returns
    /// true.
    async fn pipeline(
        &self,
        topic: &Topic,
        connection: &mut Connection,
        session: &mut FetchSession,
    ) -> Result<bool, ClientError> {
        let version = connection.require_version::<FetchRequest<'_>>(FetchRequest::VERSIONS)?;
        let renewal_time = connection.renewal_time();
        let FramedSocket { socket, reader } = connection.stream_mut();
        let socket = &*socket;
        let mut correlation_id = 0i32;
        let mut next_request = |session: &mut FetchSession| {
            correlation_id = correlation_id.wrapping_add(1);
            encode_request(correlation_id, Some(CLIENT_ID), &self.request(topic, session), version)
                .map_err(|error| socket.protocol_error(error))
        };
        socket.write_frame(next_request(session)?).await?;
        loop {
            let timeout = REQUEST_TIMEOUT + Duration::from_millis(self.setup.fetch.max_wait_ms.into());
            let frame = socket.with_timeout(timeout, reader.next(socket)).await?;
            let arrived_ns = self.clock.now_ns();
            self.last_response_ns.set(arrived_ns);
            let (_, response) = decode_response::<FetchResponse<'_>>(frame, version)
                .map_err(|error| socket.protocol_error(error))?;
            self.timeline.roll(arrived_ns);
            self.timeline.current().requests += 1;
            if !self.update_session(session, &response) {
                return Ok(false);
            }
            // Send the next request before processing this response, so that the broker works concurrently.
            let previous_positions: BTreeMap<i32, i64> = self.advance(socket, session, &response)?;
            let is_done = self.is_round_over() || self.is_session_at_end(session);
            let is_last = is_done || renewal_time.is_some_and(|time| Instant::now() >= time);
            if !is_last {
                socket.write_frame(next_request(session)?).await?;
            }
            for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
                if let Some(position) = previous_positions.get(&data.partition_index) {
                    self.count(socket, data, *position, arrived_ns)?;
                }
            }
            self.positions.borrow_mut().extend(session.positions());
            if is_last {
                return Ok(!is_done);
            }
        }
    }

    fn request<'a>(&self, topic: &'a Topic, session: &mut FetchSession) -> FetchRequest<'a> {
        let (session_id, session_epoch) = session.id_and_epoch();
        let partitions: Few<FetchPartition<'a>> = session
            .take_changed_partitions()
            .into_iter()
            .map(|(partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: self.setup.fetch.partition_max_bytes as i32,
                ..Default::default()
            })
            .collect();
        let topics = match partitions.is_empty() {
            true => Few::new(),
            false => Few::one(FetchTopic {
                topic: topic.name.as_str().into(),
                topic_id: topic.id,
                partitions,
                ..Default::default()
            }),
        };
        FetchRequest {
            max_wait_ms: self.setup.fetch.max_wait_ms as i32,
            min_bytes: self.setup.fetch.min_bytes as i32,
            max_bytes: self.setup.fetch.fetch_max_bytes as i32,
            isolation_level: self.setup.fetch.isolation_level(),
            session_id,
            session_epoch,
            topics,
            ..Default::default()
        }
    }

    /// Applies the top-level error code and the session id of a response. Returns false if the fetch loop
    /// must restart.
    fn update_session(&self, session: &mut FetchSession, response: &FetchResponse<'_>) -> bool {
        match response.error_code {
            0 => session.on_response(response.session_id),
            code::FETCH_SESSION_ID_NOT_FOUND | code::INVALID_FETCH_SESSION_EPOCH => session.reopen(),
            error_code => {
                self.interval().count_error(ErrorCode(error_code).name(), 1);
                return false;
            }
        }
        true
    }

    /// Advances the session past the fetched batches. Returns the previous positions of the partitions that
    /// had data.
    fn advance(
        &self,
        socket: &Socket,
        session: &mut FetchSession,
        response: &FetchResponse<'_>,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut previous_positions = BTreeMap::new();
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let Some(position) = session.position(data.partition_index) else {
                continue;
            };
            match data.error_code {
                0 => {
                    let records =
                        data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
                    let next =
                        next_offset(&records, position).map_err(|error| socket.protocol_error(error))?;
                    if next > position {
                        previous_positions.insert(data.partition_index, position);
                        session.advance(data.partition_index, next);
                    }
                }
                code::OFFSET_OUT_OF_RANGE => {
                    // Retention has deleted the requested offset. Continue at the log start offset.
                    self.interval().count_error(ErrorCode(data.error_code).name(), 1);
                    session.advance(data.partition_index, data.log_start_offset.max(0));
                }
                error_code => {
                    self.interval().count_error(ErrorCode(error_code).name(), 1);
                    self.restart.set(true);
                }
            }
        }
        Ok(previous_positions)
    }

    fn count(
        &self,
        socket: &Socket,
        data: &PartitionData<'_>,
        position: i64,
        arrived_ns: u64,
    ) -> Result<(), ClientError> {
        let records = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
        let fetched =
            FetchedPartition { bytes: &records, position, aborted: data.aborted_transactions.as_deref() };
        let arrived_unix_ns = self.clock.unix_ns(arrived_ns);
        let mut checkers = self.checkers.borrow_mut();
        let Some(checker) = checkers.get_mut(&data.partition_index) else {
            return Err(socket.protocol_error("fetch response contains a partition that was not requested"));
        };
        let (mut current, mut summary) = (self.timeline.current(), self.summary.borrow_mut());
        let counts = checker
            .count(&fetched, self.checks, arrived_unix_ns, &mut current, &mut summary.verification)
            .map_err(|error| socket.protocol_error(error))?;
        summary.last_arrival_ns = summary.last_arrival_ns.max(arrived_ns);
        summary.unstamped += counts.unstamped;
        Ok(())
    }

    fn is_session_at_end(&self, session: &FetchSession) -> bool {
        self.are_all_at_end(session.positions())
    }

    fn has_reached_end(&self) -> bool {
        self.are_all_at_end(self.positions.borrow().iter().map(|(partition, offset)| (*partition, *offset)))
    }

    fn are_all_at_end(&self, mut positions: impl Iterator<Item = (i32, i64)>) -> bool {
        self.end_offsets.borrow().is_some()
            && positions.all(|(partition, offset)| self.is_at_end(partition, offset))
    }

    /// Whether the end offsets are known and `offset` has reached that of the partition.
    fn is_at_end(&self, partition: i32, offset: i64) -> bool {
        let end_offsets = self.end_offsets.borrow();
        end_offsets
            .as_ref()
            .is_some_and(|end_offsets| end_offsets.get(&partition).is_none_or(|end| offset >= *end))
    }

    /// The partitions that have not reached their end offsets.
    fn unfinished_partitions(&self) -> Vec<i32> {
        let positions = self.positions.borrow();
        let unread = positions.iter().filter(|(partition, offset)| !self.is_at_end(**partition, **offset));
        unread.map(|(partition, _)| *partition).collect()
    }

    fn positions_of(&self, partitions: &[i32]) -> impl Iterator<Item = (i32, i64)> {
        let positions = self.positions.borrow();
        partitions.iter().map(move |partition| (*partition, positions[partition]))
    }

    /// Publishes intervals while no records arrive, and checks the stop condition.
    async fn tick(self: Rc<Self>) {
        while !self.stopped.get() {
            let end_ns = self.timeline.end_ns();
            let now = self.clock.now_ns();
            self.timeline.roll(now);
            let mut delay = TICK.min(Duration::from_nanos(end_ns.saturating_sub(now).max(1)));
            if now >= end_ns {
                delay = TICK;
                match &self.setup.stop_condition {
                    StopCondition::Time | StopCondition::LogEnd { .. } => self.stopped.set(true),
                    StopCondition::ProducersDone { drain, .. }
                        if now >= end_ns + 2 * drain.as_nanos() as u64 =>
                    {
                        self.stopped.set(true);
                    }
                    StopCondition::ProducersDone { running, .. } => {
                        if running.load(Ordering::Acquire) == 0 && self.end_offsets.borrow().is_none() {
                            // On failure, the next tick retries.
                            let end_offsets = self.fetch_end_offsets().await.ok();
                            self.end_offsets.replace(end_offsets);
                        }
                    }
                }
            }
            sleep(delay).await;
        }
    }

    /// Commits the positions periodically and at the end, then leaves the group.
    async fn commit_while_reading(self: Rc<Self>, mut member: Member) {
        loop {
            let next_ns = self.clock.now_ns() + COMMIT_INTERVAL_NS;
            while !self.stopped.get() && self.clock.now_ns() < next_ns {
                sleep(TICK).await;
            }
            let offsets: Vec<(i32, i64)> =
                self.positions.borrow().iter().map(|(partition, offset)| (*partition, *offset)).collect();
            if let Err(error) = member.commit(&offsets).await {
                self.timeline.current().count_error(&format!("commit: {}", error_name(&error)), 1);
            }
            if self.stopped.get() {
                return member.leave().await;
            }
        }
    }

    /// Returns the high watermarks, even with `read_committed`: the last stable offset excludes committed
    /// transactions whose markers are still pending.
    async fn fetch_end_offsets(&self) -> Result<BTreeMap<i32, i64>, ClientError> {
        Ok(self.setup.offsets(&self.client, OffsetSpec::Latest).await?.1)
    }

    /// The offsets between the positions and the log ends; 0 if the brokers do not respond.
    async fn lag(&self) -> u64 {
        let latest =
            executor::with_timeout(LAG_TIMEOUT, self.setup.offsets(&self.client, self.setup.latest())).await;
        let Some(Ok((_, end_offsets))) = latest else { return 0 };
        let positions = self.positions.borrow();
        let lag = |(partition, end): (&i32, &i64)| u64::try_from(end - positions.get(partition)?).ok();
        end_offsets.iter().filter_map(lag).sum()
    }

    /// Advances the timeline and returns the current interval.
    fn interval(&self) -> RefMut<'_, Interval> {
        self.timeline.roll(self.clock.now_ns());
        self.timeline.current()
    }
}

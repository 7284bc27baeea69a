//! Fetches a mirror's partitions from one source broker.
//!
//! Each round appends the previous response while the next fetch is in flight. After any error, a partition
//! leaves the fetch session, waits, and is [verified](super::verify) again before anything is appended.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::budget::Charge;
use coord::metadata::mirror::{Divergence, LeaderEvent, Problem, ProblemKind};
use futures::FutureExt;
use futures::future::{join, join_all};
use protocol::ErrorCode;
use protocol::records::iter_batches;
use storage::{LeaderEpoch, MonotonicMs, Offset, TopicIdPartition, WakeSignal};

use super::link::Link;
use super::partition::Partition;
use super::{Task, reports, ticks_ms};
use crate::mirror::MirrorHost;
use crate::mirror::source::{FetchPosition, FetchedPartition, SourceError, SourceFetch};

const LOGGER: &str = "broker::mirror";

/// The size of a long poll. It shrinks towards the minimum as other fetchers use up the shard's share.
const POLL_BYTES_MAX: usize = 1 << 20;
const POLL_BYTES_MIN: usize = 16 << 10;
/// A long poll waits one tick per this many partitions, from half a tick to two and a half.
const PARTITIONS_PER_POLL_TICK: usize = 4_000;
/// Enough for 100 MB/s at a round trip of 300 ms.
const FETCH_BYTES_MAX: usize = 32 << 20;
/// All fetchers of a shard grow only within this fraction (1/n) of its budget.
const BUDGET_DIVISOR: u64 = 3;
/// After this many bytes, the fetcher waits until the previous window is replicated.
const WINDOW_BYTES: usize = 16 << 20;

/// How the link hands partitions to a fetcher.
#[derive(Default)]
pub(super) struct Inbox {
    entries: RefCell<Vec<Entry>>,
    added: WakeSignal,
    round_start_ms: Cell<Option<MonotonicMs>>,
}

impl Inbox {
    pub(super) fn add(&self, partition: &Rc<Partition>, source_epoch: LeaderEpoch) {
        self.entries.borrow_mut().push(Entry {
            partition: Rc::clone(partition),
            assignment: partition.assignment.get(),
            source_epoch,
            position: None,
            end: Offset::ZERO,
            retry_ms: MonotonicMs::default(),
            failures: 0,
            is_epoch_confirmed: false,
            probe: Offset::ZERO,
            target: None,
        });
        self.added.wake();
    }

    /// Whether the current round began before `time_ms`.
    pub(super) fn is_fetching_since(&self, time_ms: MonotonicMs) -> bool {
        self.round_start_ms.get().is_some_and(|start_ms| start_ms < time_ms)
    }
}

/// A partition in a fetcher.
pub(super) struct Entry {
    pub partition: Rc<Partition>,
    assignment: u64,
    pub source_epoch: LeaderEpoch,
    /// The next fetch offset; `None` while the partition waits outside the session.
    pub position: Option<Offset>,
    /// The log end offset, unless something else has changed the log.
    pub end: Offset,
    pub retry_ms: MonotonicMs,
    failures: u32,
    /// Whether the source has confirmed the epoch of the last record.
    pub is_epoch_confirmed: bool,
    /// The offset from which records are fetched to verify the log.
    pub probe: Offset,
    /// An end offset of the source, and the wall-clock time at which it was seen.
    pub target: Option<(Offset, i64)>,
}

impl Entry {
    pub(super) fn is_assigned(&self) -> bool {
        self.partition.assignment.get() == self.assignment
    }
}

/// Why a partition leaves the session.
pub(super) enum Failure {
    /// It is verified again after a backoff.
    Retry(Option<Problem>),
    Diverged(Divergence),
}

impl Failure {
    pub(super) fn diverged(description: impl ToString) -> Failure {
        Failure::Diverged(Divergence::Records(description.to_string()))
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure::Retry(Some(problem))
    }
}

/// Memory for a response, from the request until its records are appended.
struct Reservation {
    bytes: usize,
    charge: Charge,
    shard_bytes: Rc<Cell<usize>>,
}

impl Reservation {
    fn set(&mut self, bytes: usize) {
        self.shard_bytes.set(self.shard_bytes.get() - self.bytes + bytes);
        self.bytes = bytes;
        self.charge.set(bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

pub(super) struct Fetcher<H> {
    pub host: Rc<H>,
    pub link: Rc<Link>,
    pub leader: i32,
    /// By source id.
    pub entries: BTreeMap<TopicIdPartition, Entry>,
    /// The changes for the next request. A response to an earlier one is outdated for these partitions.
    changes: BTreeMap<TopicIdPartition, Option<FetchPosition>>,
    /// The number of entries that have a position.
    active: usize,
    /// The earliest `retry_ms` of the waiting entries.
    pub next_retry_ms: Option<MonotonicMs>,
    next_sweep_ms: MonotonicMs,
    /// The wall-clock times of the latest response, and of the latest one that is processed. A delayed response
    /// counts from the end of its request's wait, and a bucket's from its restore point.
    pub received_ms: i64,
    processed_ms: i64,
    /// See [`FetchSession::point_ms`](crate::mirror::source::FetchSession::point_ms).
    pub point_ms: Option<i64>,
    /// The bytes of the current window.
    pub window_bytes: usize,
    /// The uncommitted log ends after the previous window.
    window_ends: Vec<(TopicIdPartition, Offset)>,
}

pub(super) fn start<H: MirrorHost>(host: &Rc<H>, link: &Rc<Link>, leader: i32) -> (Rc<Inbox>, Task) {
    let fetcher = Fetcher {
        host: Rc::clone(host),
        link: Rc::clone(link),
        leader,
        entries: BTreeMap::new(),
        changes: BTreeMap::new(),
        active: 0,
        next_retry_ms: None,
        next_sweep_ms: host.now_ms(),
        received_ms: host.wall_clock_ms().0,
        processed_ms: host.wall_clock_ms().0,
        point_ms: None,
        window_bytes: 0,
        window_ends: Vec::new(),
    };
    let inbox = Rc::new(Inbox::default());
    (Rc::clone(&inbox), Task::spawn(&**host, fetcher.run(inbox).boxed_local()))
}

impl<H: MirrorHost> Fetcher<H> {
    async fn run(mut self, inbox: Rc<Inbox>) {
        let (host, link) = (Rc::clone(&self.host), Rc::clone(&self.link));
        let tick = host.mirrors().tick;
        let mut session = link.source.fetch_session(self.leader);
        let (mut fetched, mut held) = (Vec::new(), self.reserve(0));
        loop {
            self.adopt(inbox.entries.take());
            let start_ms = host.now_ms();
            let until_retry = self.next_retry_ms.map(|retry_ms| millis(retry_ms - start_ms));
            let throttle = Duration::from_millis(link.limiter.wait_ms(start_ms));
            if self.active == 0 || !throttle.is_zero() {
                self.process(std::mem::take(&mut fetched)).await;
                held.set(0);
                if self.active == 0 {
                    let until_retry =
                        self.next_retry_ms.map_or(tick, |retry_ms| millis(retry_ms - host.now_ms()));
                    host.timeout(until_retry, inbox.added.wait()).await;
                } else if !throttle.is_zero() {
                    host.sleep(throttle.min(tick)).await;
                    if throttle >= tick {
                        self.observe_ends().await;
                    }
                }
                continue;
            }
            // A large fetch does not wait for long, so an idle source holds little memory.
            let mut reserved = self.reserve(self.fetch_bytes(&fetched));
            let has_errors = fetched.iter().any(|data| data.error != ErrorCode::NONE);
            let is_brief = reserved.bytes > POLL_BYTES_MAX || has_errors;
            let max_wait = if is_brief { tick / 50 } else { self.poll_time(tick) };
            let max_wait = until_retry.map_or(max_wait, |until_retry| max_wait.min(until_retry));
            let mut request = SourceFetch { max_bytes: reserved.bytes, max_wait, ..SourceFetch::default() };
            for (id, change) in std::mem::take(&mut self.changes) {
                match change {
                    Some(position) => request.changed.push(position),
                    None => request.removed.push(id),
                }
            }
            let is_repeated = request.changed.is_empty();
            inbox.round_start_ms.set(Some(start_ms));
            let due_ms = host.wall_clock_ms().0 + max_wait.as_millis() as i64;
            let processed = async {
                self.process(std::mem::take(&mut fetched)).await;
                held.set(0);
            };
            let (response, ()) = join(session.fetch(request), processed).await;
            inbox.round_start_ms.set(None);
            match response {
                Ok(partitions) => {
                    reserved.set(partitions.iter().map(|data| data.records.len()).sum());
                    link.limiter.consume(reserved.bytes);
                    (held, self.point_ms) = (reserved, session.point_ms());
                    self.received_ms = self.point_ms.unwrap_or(host.wall_clock_ms().0.min(due_ms));
                    self.sweep();
                    fetched = partitions;
                    fetched.retain(|data| self.accept(data));
                    // A source that responds at once without news must not cause a busy loop.
                    if is_repeated
                        && self.changes.is_empty()
                        && millis(host.now_ms() - start_ms) < max_wait / 2
                    {
                        host.sleep(tick / 100).await;
                    }
                }
                Err(error) => {
                    let active = self.entries.iter().filter(|(_, entry)| entry.position.is_some());
                    self.fail_all(&active.map(|(id, _)| *id).collect::<Vec<_>>(), &error);
                    self.changes.clear();
                    session = link.source.fetch_session(self.leader);
                }
            }
        }
    }

    fn adopt(&mut self, entries: Vec<Entry>) {
        for entry in entries.into_iter().filter(Entry::is_assigned) {
            let id = entry.partition.source_id;
            self.seek(id, None);
            self.entries.insert(id, entry);
            self.next_retry_ms = Some(MonotonicMs::default());
        }
    }

    /// The wait of a long poll. Each poll costs the source time per partition, but delays partitions that are added.
    fn poll_time(&self, tick: Duration) -> Duration {
        let partitions = self.active.clamp(PARTITIONS_PER_POLL_TICK / 2, PARTITIONS_PER_POLL_TICK * 5 / 2);
        tick * partitions as u32 / PARTITIONS_PER_POLL_TICK as u32
    }

    /// The size of the next fetch: as large as memory and the rate allow while the previous response leaves a
    /// backlog, and otherwise a multiple of that response.
    fn fetch_bytes(&self, previous: &[FetchedPartition]) -> usize {
        let has_backlog = previous.iter().any(|data| {
            let position = self.entries.get(&data.id).and_then(|entry| entry.position);
            !data.records.is_empty() && position.is_some_and(|position| position < data.high_watermark)
        });
        let previous_bytes = match has_backlog {
            true => FETCH_BYTES_MAX,
            false => previous.iter().map(|data| data.records.len()).sum(),
        };
        let (budget, used) = (self.host.fetch_budget(), self.host.mirrors().leader.fetch_bytes.get());
        let share = (budget.total_bytes() / BUDGET_DIVISOR) as usize;
        // The other half is for the response that is being appended.
        let wanted = (previous_bytes * 4).min(FETCH_BYTES_MAX).min(share / 2).min(share.saturating_sub(used));
        let poll_bytes = (share.saturating_sub(used) / 16).clamp(POLL_BYTES_MIN, POLL_BYTES_MAX);
        let bytes = if budget.has_available(wanted) { wanted.max(poll_bytes) } else { poll_bytes };
        if self.link.limiter.is_limited() { bytes.min(self.link.limiter.read_bytes_max()) } else { bytes }
    }

    fn reserve(&self, bytes: usize) -> Reservation {
        let shard_bytes = Rc::clone(&self.host.mirrors().leader.fetch_bytes);
        let mut reservation =
            Reservation { bytes: 0, charge: self.host.fetch_budget().charge(), shard_bytes };
        reservation.set(bytes);
        reservation
    }

    /// Moves a partition's position past a response. Returns whether the response needs processing.
    fn accept(&mut self, data: &FetchedPartition) -> bool {
        let entry = self.entries.get(&data.id).filter(|_| !self.changes.contains_key(&data.id));
        let Some(position) = entry.and_then(|entry| entry.position) else { return false };
        match data.error {
            ErrorCode::NONE => {
                let last = iter_batches(&data.records).map_while(Result::ok).last();
                if let Some(next) =
                    last.map(|batch| Offset(batch.next_offset())).filter(|next| *next > position)
                {
                    self.seek(data.id, Some(next));
                }
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {}
            code => {
                self.reject(data.id, code);
                return false;
            }
        }
        true
    }

    async fn process(&mut self, mut fetched: Vec<FetchedPartition>) {
        fetched.retain(|data| self.entries.get(&data.id).is_some_and(|entry| entry.position.is_some()));
        let out_of_range =
            fetched.extract_if(.., |data| data.error != ErrorCode::NONE).map(|data| data.id).collect();
        self.relocate(out_of_range, &mut fetched).await;
        if self.window_bytes >= WINDOW_BYTES {
            self.await_replication().await;
        }
        self.append_all(fetched).await;
        self.processed_ms = self.received_ms;
        if self.next_retry_ms.is_some_and(|retry_ms| retry_ms <= self.host.now_ms()) {
            self.admit().await;
        }
    }

    /// Keeps the leaders within two windows of their followers. A partition whose followers are slow waits
    /// outside the session, so that it delays the others only once.
    async fn await_replication(&mut self) {
        let host = Rc::clone(&self.host);
        let waits = std::mem::take(&mut self.window_ends).into_iter().filter_map(|(id, end)| {
            let replica = host.replicas().get(&self.entries.get(&id)?.partition.id)?;
            Some(host.timeout(host.mirrors().tick, replica.committed(end)).map(move |outcome| (id, outcome)))
        });
        for (id, outcome) in join_all(waits.collect::<Vec<_>>()).await {
            if outcome.is_none() {
                self.fail(id, Failure::Retry(None));
            }
        }
        let uncommitted = self.entries.iter().filter_map(|(id, entry)| {
            let offsets = host.store().partition(&entry.partition.id)?.offsets();
            (entry.position.is_some() && offsets.high_watermark < entry.end).then_some((*id, entry.end))
        });
        (self.window_ends, self.window_bytes) = (uncommitted.collect(), 0);
    }

    /// Keeps the lag current while the rate allows no fetch.
    async fn observe_ends(&mut self) {
        let active = self.entries.iter().filter(|(_, entry)| entry.position.is_some());
        let ids: Vec<_> = active.map(|(id, _)| *id).collect();
        let ranges = match self.link.source.log_ranges(ids.clone()).await {
            Ok(ranges) => ranges,
            Err(error) => return self.fail_all(&ids, &error),
        };
        for (id, range) in ids.into_iter().zip(ranges) {
            match (range, self.entries.get(&id).filter(|entry| entry.is_assigned())) {
                (Ok(range), Some(entry)) => entry.partition.source_end.set(Some(range.high_watermark)),
                (Ok(_), None) => {}
                (Err(code), _) => self.reject(id, code),
            }
        }
        self.sweep();
    }

    /// Once per tick, drops the reassigned partitions, and notes that the others are in contact.
    fn sweep(&mut self) {
        let now_ms = self.host.now_ms();
        if now_ms < self.next_sweep_ms {
            return;
        }
        self.next_sweep_ms = now_ms + ticks_ms(&*self.host, 1);
        let mut reassigned = Vec::new();
        for (id, entry) in &mut self.entries {
            let partition = &entry.partition;
            if !entry.is_assigned() {
                reassigned.push(*id);
            } else if partition.is_verified.get() {
                partition.contact_ms.set(Some(now_ms));
                if entry.end == Offset::ZERO && entry.retry_ms + ticks_ms(&*self.host, 2) < now_ms {
                    // The session may have no response that ends the problem.
                    partition.problem.take();
                }
                // A local leader change may drop uncommitted records, and a first copy has no earlier progress.
                let log = partition.first_copy.get().and_then(|_| self.host.store().partition(&partition.id));
                let copied = log.map_or(entry.end, |log| log.offsets().high_watermark);
                let latest = partition.source_end.get().map(|end| (end, self.processed_ms));
                let is_reached = |(end, _): &(Offset, i64)| *end <= copied;
                if let Some((_, seen_ms)) = [latest, entry.target].into_iter().flatten().find(is_reached) {
                    partition.caught_up_ms.set(Some(seen_ms));
                    partition.first_copy.set(None);
                }
                entry.target = [entry.target, latest].into_iter().flatten().find(|it| !is_reached(it));
            }
        }
        for id in reassigned {
            self.seek(id, None);
            self.entries.remove(&id);
        }
    }

    /// Sets a partition's fetch offset, or takes it out of the session.
    pub(super) fn seek(&mut self, id: TopicIdPartition, position: Option<Offset>) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let was_active = std::mem::replace(&mut entry.position, position).is_some();
        self.active = self.active + usize::from(position.is_some()) - usize::from(was_active);
        if was_active || position.is_some() {
            let current_leader_epoch = entry.source_epoch;
            self.changes
                .insert(id, position.map(|offset| FetchPosition { id, offset, current_leader_epoch }));
        }
    }

    /// Records that a response was appended completely.
    pub(super) fn succeed(&mut self, id: TopicIdPartition) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.is_assigned()) {
            entry.failures = 0;
            entry.partition.problem.take();
        }
    }

    pub(super) fn fail(&mut self, id: TopicIdPartition, failure: Failure) {
        self.seek(id, None);
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.is_assigned()) else {
            self.entries.remove(&id);
            return;
        };
        let partition = Rc::clone(&entry.partition);
        partition.is_verified.set(false);
        match failure {
            Failure::Retry(problem) => {
                if problem.is_some() {
                    partition.problem.replace(problem);
                }
                // From a 32nd of a tick to two ticks.
                let backoff_ms = (ticks_ms(&*self.host, 1 << entry.failures.min(6)) / 32).max(1);
                (entry.retry_ms, entry.failures) =
                    (self.host.now_ms() + backoff_ms, entry.failures.saturating_add(1));
                self.next_retry_ms =
                    Some(self.next_retry_ms.map_or(entry.retry_ms, |next| next.min(entry.retry_ms)));
            }
            Failure::Diverged(reason) => {
                broker_log::warn!(
                    topic = %partition.topic.name,
                    partition = partition.id.partition.0,
                    "the partition is no longer mirrored: {reason}"
                );
                self.entries.remove(&id);
                partition.unassign();
                partition.divergence.replace(Some(reason.clone()));
                reports::send(&*self.host, &partition, LeaderEvent::Diverged(reason));
            }
        }
    }

    /// Handles the source's error for one partition.
    pub(super) fn reject(&mut self, id: TopicIdPartition, code: ErrorCode) {
        let message = match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                format!("the source denies fetching ({code}): grant the mirror's user READ on the topic")
            }
            _ => {
                self.link.reroute.wake();
                format!("cannot fetch from broker {} of the source: {code}", self.leader)
            }
        };
        let problem =
            self.entries.get(&id).map(|entry| entry.partition.problem(ProblemKind::Source, message));
        self.fail(id, Failure::Retry(problem));
    }

    /// Handles the failure of a request.
    pub(super) fn fail_all(&mut self, ids: &[TopicIdPartition], error: &SourceError) {
        self.link.reroute.wake();
        let problem = Problem::new(ProblemKind::Source, "", error);
        ids.iter().for_each(|id| self.fail(*id, problem.clone().into()));
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

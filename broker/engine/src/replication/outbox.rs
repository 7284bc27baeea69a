//! The outbox of one follower: schedules the partitions with data to send, and builds their frames.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use ahash::AHashSet;
use bytes::Bytes;
use coord::planted::PlantedBug;
use coord::replica::{Append, Role};
use coord::types::BrokerId;
use protocol::records;
use protocol::wire::Few;
use storage::remote::codec::Document;
use storage::{MonotonicMs, Offset, ReadError, TopicIdPartition, WakeSignal};

use super::frame_limit::{FrameLimit, SUSPECT_EXPIRY_MS};
use super::host::Host;
use super::hosted_replica::HostedReplica;
use super::log_start;
use super::message::{AppendsBuilder, PARTITION_HEADER_BYTES};
use super::rate_limiter::RateLimiter;
use super::replicas::update_log_start_if_idle;
use super::throttle::ThrottleSides;
use crate::invariants::invariant;

const LOGGER: &str = "broker::replication::outbox";

/// The size limits for sending to a follower, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct FrameSizes {
    /// The frame size at which no more partitions are added.
    pub frame_bytes: usize,
    /// The maximum per partition and frame, unless a single batch is larger.
    pub partition_bytes: usize,
    /// The flow control window: the unacknowledged bytes at which sending pauses.
    pub in_flight_bytes: usize,
}

impl Default for FrameSizes {
    /// The sizes for real brokers. The simulator uses smaller ones.
    fn default() -> Self {
        FrameSizes { frame_bytes: 1 << 20, partition_bytes: 512 << 10, in_flight_bytes: 8 << 20 }
    }
}

/// The backoff after a read that raced with retention.
const RETENTION_BACKOFF_MS: u64 = 5;
/// How long a high watermark update waits to be piggybacked on batches.
const WATERMARK_DELAY_MS: i64 = 5;

/// The retry interval for partitions whose next batch exceeds the follower's limit. Retention may have
/// deleted the batch by then.
const OVERSIZED_RETRY_MS: i64 = SUSPECT_EXPIRY_MS;

/// How often the throttled rates are recomputed, because the number of senders that share them changes.
const RATES_REFRESH_MS: i64 = 1_000;
/// The maximum encoded size of a seed, the initial state of a restarted tiered log. Enough for a few thousand
/// producers.
const SEED_BYTES_MAX: usize = 1 << 20;

/// A FIFO queue of distinct partitions.
#[derive(Default)]
struct PartitionQueue {
    order: VecDeque<TopicIdPartition>,
    members: AHashSet<TopicIdPartition>,
}

impl PartitionQueue {
    /// Appends a partition. Returns false if it is already queued.
    fn push(&mut self, id: TopicIdPartition) -> bool {
        let is_new = self.members.insert(id);
        if is_new {
            self.order.push_back(id);
        }
        is_new
    }

    fn push_front(&mut self, id: TopicIdPartition) {
        if self.members.insert(id) {
            self.order.push_front(id);
        }
    }

    fn pop(&mut self) -> Option<TopicIdPartition> {
        let id = self.order.pop_front()?;
        self.members.remove(&id);
        invariant!(always, self.order.len() == self.members.len(), "a partition is queued at most once");
        Some(id)
    }

    fn contains(&self, id: &TopicIdPartition) -> bool {
        self.members.contains(id)
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

/// The partitions that have data to send to one follower.
pub struct Outbox {
    follower: BrokerId,
    sizes: FrameSizes,
    /// The follower-side throttle, for throttled partitions in which the follower is out of sync.
    throttle: RateLimiter,
    rates_refreshed_ms: Cell<Option<MonotonicMs>>,
    ready: RefCell<PartitionQueue>,
    /// The partitions whose next batches are not readable yet, or whose read failed. They are retried when
    /// the next journal commit starts.
    unreadable: RefCell<PartitionQueue>,
    /// The partitions with only a new high watermark to send.
    watermark_only: RefCell<Vec<TopicIdPartition>>,
    /// The time at which `watermark_only` became non-empty.
    watermark_only_since_ms: Cell<MonotonicMs>,
    in_flight_bytes: Cell<usize>,
    limit: Cell<FrameLimit>,
    /// The partitions whose next batch exceeds the follower's frame limit.
    oversized: RefCell<PartitionQueue>,
    /// The time at which `oversized` became non-empty.
    oversized_since_ms: Cell<MonotonicMs>,
    signal: Rc<WakeSignal>,
}

/// The space in a frame for one partition's batches.
#[derive(Clone, Copy)]
struct FrameBudget {
    /// The soft limit, exceeded only by a single larger batch.
    target_bytes: usize,
    /// The hard limit, derived from the follower's maximum frame size.
    limit_bytes: usize,
    /// Whether the frame is still empty.
    is_first: bool,
}

/// One partition's message, ready to be added to a frame.
struct OutgoingAppend {
    append: Append,
    consumer_start_offset: Offset,
    batches: Few<Bytes>,
    seed: Option<Bytes>,
}

/// The next step for one partition.
enum NextAction {
    Idle,
    /// The batches cannot be read yet.
    Unreadable,
    WatermarkOnly,
    /// The read must wait this many milliseconds, for a rate limit or a retry.
    Delayed(u64),
    /// The next batch or the seed does not fit in the frame. Carries its size in bytes, or 0 if it was not
    /// read.
    TooLarge(usize),
    Send(OutgoingAppend),
}

impl Outbox {
    pub(super) fn new(follower: BrokerId, sizes: FrameSizes) -> Self {
        Outbox {
            follower,
            sizes,
            throttle: RateLimiter::default(),
            rates_refreshed_ms: Cell::new(None),
            ready: RefCell::default(),
            unreadable: RefCell::default(),
            watermark_only: RefCell::default(),
            watermark_only_since_ms: Cell::default(),
            in_flight_bytes: Cell::new(0),
            limit: Cell::default(),
            oversized: RefCell::default(),
            oversized_since_ms: Cell::new(MonotonicMs::default()),
            signal: WakeSignal::new(),
        }
    }

    /// Schedules a partition that has data to send, unless it is parked as unreadable or oversized.
    pub(super) fn mark_ready(&self, id: TopicIdPartition) {
        // An unreadable partition is retried when a commit starts, not on every append.
        let is_parked = self.unreadable.borrow().contains(&id) || self.oversized.borrow().contains(&id);
        if !is_parked && self.ready.borrow_mut().push(id) {
            self.signal.wake();
        }
    }

    /// Reschedules the unreadable partitions. Called when a commit starts, which makes its batches readable.
    pub(super) fn on_readable(&self) {
        let unreadable = self.unreadable.take();
        unreadable.order.into_iter().for_each(|id| self.mark_ready(id));
    }

    /// Forces a refresh of the throttled rates.
    pub(super) fn on_rates_changed(&self) {
        self.rates_refreshed_ms.set(None);
        self.signal.wake();
    }

    /// Resets flow control and reschedules the parked partitions for a new link.
    pub(super) fn reset(&self) {
        self.in_flight_bytes.set(0);
        self.on_readable();
        self.retry_oversized();
        self.signal.wake();
    }

    /// Updates the follower's frame size limit.
    pub(super) fn update_limit(&self, update: impl FnOnce(&mut FrameLimit)) {
        let mut limit = self.limit.get();
        update(&mut limit);
        self.limit.set(limit);
    }

    fn park_oversized(&self, id: TopicIdPartition, now_ms: MonotonicMs) {
        let mut oversized = self.oversized.borrow_mut();
        if oversized.is_empty() {
            self.oversized_since_ms.set(now_ms);
        }
        oversized.push(id);
    }

    fn retry_oversized(&self) {
        let oversized = self.oversized.take();
        oversized.order.into_iter().for_each(|id| self.mark_ready(id));
    }

    /// Applies flow control credit from the follower.
    pub fn on_credit(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.in_flight_bytes.set(self.in_flight_bytes.get().saturating_sub(bytes));
        if self.in_flight_bytes.get() == 0 {
            self.update_limit(FrameLimit::on_all_acked);
        }
        self.signal.wake();
    }

    /// Returns whether the flow control window is full.
    pub fn is_full(&self) -> bool {
        self.in_flight_bytes.get() >= self.sizes.in_flight_bytes
    }

    fn pop_ready(&self) -> Option<TopicIdPartition> {
        self.ready.borrow_mut().pop()
    }

    /// Waits for data and window space, and returns the next frame as slices. The frame counts as sent, so
    /// the caller must close the link if sending fails.
    pub async fn next_frame<H: Host>(&self, host: &Rc<H>) -> Vec<Bytes> {
        loop {
            if self.is_full() {
                self.signal.wait().await;
                continue;
            }
            let (frame, read_delay_ms) = self.build_frame(host).await;
            if let Some(frame) = frame {
                return frame;
            }
            let watermark_ms =
                (!self.watermark_only.borrow().is_empty()).then_some(WATERMARK_DELAY_MS as u64);
            let oversized_ms = (!self.oversized.borrow().is_empty()).then_some(OVERSIZED_RETRY_MS as u64);
            let Some(delay_ms) = [read_delay_ms, watermark_ms, oversized_ms].into_iter().flatten().min()
            else {
                self.signal.wait().await;
                continue;
            };
            // Cap the sleep, so that a raised rate takes effect promptly.
            let timer = host.sleep(Duration::from_millis(delay_ms.min(RATES_REFRESH_MS as u64)));
            let signal = std::pin::pin!(self.signal.wait());
            futures::future::select(signal, timer).await;
        }
    }

    /// Schedules the deferred high watermark updates if their delay has passed. Returns whether it has.
    fn flush_due_watermarks(&self, now_ms: MonotonicMs) -> bool {
        let waited_ms = now_ms - self.watermark_only_since_ms.get();
        let is_due = !self.watermark_only.borrow().is_empty() && waited_ms >= WATERMARK_DELAY_MS;
        if is_due {
            let watermark_only = self.watermark_only.take();
            watermark_only.into_iter().for_each(|id| self.mark_ready(id));
        }
        is_due
    }

    fn defer_watermark(&self, id: TopicIdPartition, now_ms: MonotonicMs) {
        let mut watermark_only = self.watermark_only.borrow_mut();
        if watermark_only.is_empty() {
            self.watermark_only_since_ms.set(now_ms);
        }
        watermark_only.push(id);
    }

    /// Builds a frame from the ready partitions, if any. Also returns the shortest delay in ms of those that
    /// must wait for a rate limit or a retry.
    pub(super) async fn build_frame<H: Host>(&self, host: &Rc<H>) -> (Option<Vec<Bytes>>, Option<u64>) {
        let sends_watermarks = self.flush_due_watermarks(host.now_ms());
        self.refresh_rates(host);
        self.update_limit(|limit| limit.tick(host.now_ms()));
        if !self.oversized.borrow().is_empty()
            && host.now_ms() - self.oversized_since_ms.get() >= OVERSIZED_RETRY_MS
        {
            self.retry_oversized();
        }
        let limit_bytes = match host.replicas().planted().has(PlantedBug::FrameTooLarge) {
            true => usize::MAX,
            false => self.limit.get().max_bytes(),
        };
        let frame_bytes = self.sizes.frame_bytes.min(limit_bytes);
        let mut builder = AppendsBuilder::default();
        let (mut served, mut delayed) = (Vec::new(), Vec::new());
        let mut read_delay_ms = None;
        while builder.bytes() + PARTITION_HEADER_BYTES < frame_bytes
            && let Some(id) = self.pop_ready()
        {
            let Some(hosted) = host.replicas().get(&id) else { continue };
            let used = builder.bytes() + PARTITION_HEADER_BYTES;
            let target_bytes = (frame_bytes - used).min(self.sizes.partition_bytes);
            let budget =
                FrameBudget { target_bytes, limit_bytes: limit_bytes - used, is_first: builder.is_empty() };
            match self.next_action(host, &hosted, budget, sends_watermarks).await {
                NextAction::Idle => {}
                NextAction::Unreadable => drop(self.unreadable.borrow_mut().push(id)),
                NextAction::WatermarkOnly => self.defer_watermark(id, host.now_ms()),
                NextAction::Delayed(ms) => {
                    read_delay_ms = Some(ms.min(read_delay_ms.unwrap_or(u64::MAX)));
                    delayed.push(id);
                }
                NextAction::TooLarge(bytes) if budget.is_first => {
                    broker_log::warn!(
                        partition = %id, follower = self.follower.0, bytes, allowed = budget.limit_bytes,
                        "batch exceeds the follower's size limit; replication of the partition to it is paused"
                    );
                    self.park_oversized(id, host.now_ms());
                }
                // Put the partition first in the next frame.
                NextAction::TooLarge(_) => {
                    self.ready.borrow_mut().push_front(id);
                    break;
                }
                NextAction::Send(OutgoingAppend { append, consumer_start_offset, batches, seed }) => {
                    let bytes = batches.iter().map(Bytes::len).sum::<usize>();
                    host.replicas().counters.bytes_out.add(bytes as u64);
                    builder.put(id, &append, consumer_start_offset, batches);
                    seed.iter().for_each(|seed| builder.put_seed(seed));
                    served.push(id);
                }
            }
        }
        // Requeue the partitions that have more to send, at the back for fairness.
        for id in served.into_iter().chain(delayed) {
            let hosted = host.replicas().get(&id);
            let has_more =
                hosted.is_some_and(|hosted| hosted.replica.borrow().next_message(self.follower).is_some());
            if has_more {
                self.ready.borrow_mut().push(id);
            }
        }
        if builder.is_empty() {
            return (None, read_delay_ms);
        }
        invariant!(builder.bytes() <= limit_bytes, "a frame fits the follower's size limit");
        self.in_flight_bytes.set(self.in_flight_bytes.get() + builder.bytes());
        self.update_limit(|limit| limit.on_sent(builder.bytes()));
        (Some(builder.finish()), read_delay_ms)
    }

    /// Refreshes the throttled rates. A config change applies immediately, and a change in the number of
    /// senders within `RATES_REFRESH_MS`.
    fn refresh_rates<H: Host>(&self, host: &Rc<H>) {
        let now_ms = host.now_ms();
        if self.rates_refreshed_ms.get().is_some_and(|at_ms| now_ms - at_ms < RATES_REFRESH_MS) {
            return;
        }
        self.rates_refreshed_ms.set(Some(now_ms));
        let rates = host.throttled_rates(self.follower);
        host.replicas().throttle.set_rate(rates.leader);
        self.throttle.set_rate(rates.follower);
    }

    /// Returns which throttles apply to a partition. None does while the follower is in sync.
    fn throttled_sides<H: Host>(&self, host: &Rc<H>, hosted: &HostedReplica<H::Disk>) -> ThrottleSides<bool> {
        let limited = ThrottleSides {
            leader: host.replicas().throttle.is_limited(),
            follower: self.throttle.is_limited(),
        };
        if limited == ThrottleSides::default() {
            return limited;
        }
        let configured = host.throttled_sides(&hosted.id, self.follower);
        let active = ThrottleSides {
            leader: limited.leader && configured.leader,
            follower: limited.follower && configured.follower,
        };
        let is_in_sync = || {
            let replica = hosted.replica.borrow();
            replica.followers(host.now_ms()).any(|status| status.id == self.follower && status.is_in_sync)
        };
        if active == ThrottleSides::default() || is_in_sync() { ThrottleSides::default() } else { active }
    }

    async fn next_action<H: Host>(
        &self,
        host: &Rc<H>,
        hosted: &Rc<HostedReplica<H::Disk>>,
        budget: FrameBudget,
        sends_watermarks: bool,
    ) -> NextAction {
        update_log_start_if_idle(hosted);
        let readable_end = hosted.log.readable_end();
        let next = hosted.replica.borrow().next_message(self.follower);
        let Some(next) = next else { return NextAction::Idle };
        let can_read = next.from < readable_end;
        let is_cold = can_read && !hosted.log.is_in_memory(next.from);
        let throttled = if can_read { self.throttled_sides(host, hosted) } else { ThrottleSides::default() };
        let replicas = host.replicas();
        let throttles = [(throttled.leader, &replicas.throttle), (throttled.follower, &self.throttle)];
        let throttles = throttles.iter().filter(|(applies, _)| *applies).map(|(_, limiter)| *limiter);
        let limiters = is_cold.then_some(&replicas.catch_up_limiter).into_iter().chain(throttles.clone());
        if !next.is_probe {
            // If retention has deleted all records that the follower lacks, it only needs the new log start
            // offset.
            if next.has_batches && !can_read && next.from < hosted.log.offsets().log_end_offset {
                return NextAction::Unreadable;
            }
            if !next.has_batches && !sends_watermarks {
                return NextAction::WatermarkOnly;
            }
            match limiters.clone().map(|limiter| limiter.wait_ms(host.now_ms())).max() {
                None | Some(0) => {}
                Some(ms) => return NextAction::Delayed(ms),
            }
        }
        let append = hosted.replica.borrow_mut().next_append(self.follower);
        let Some(append) = append else { return NextAction::Idle };
        let local_start = hosted.log.local_start_offset();
        let consumer_start_offset = match log_start::is_confirmation_enabled(&**host) {
            true => local_start,
            // Older followers apply this offset to records that they have not yet matched against the
            // leader's log.
            false => local_start.min(append.high_watermark),
        };
        let from = append.previous_end;
        let seed_bytes_max = SEED_BYTES_MAX.min(self.limit.get().max_bytes() / 4 * 3);
        let seed = (from == append.log_start_offset)
            .then(|| hosted.log.seed(from, seed_bytes_max))
            .flatten()
            .map(|seed| seed.to_bytes());
        let seed_bytes = seed.as_ref().map_or(0, |seed| super::message::SEED_HEADER_BYTES + seed.len());
        let Some(limit_bytes) = budget.limit_bytes.checked_sub(seed_bytes) else {
            hosted.replica.borrow_mut().on_send_failed(self.follower);
            return NextAction::TooLarge(seed_bytes);
        };
        let budget =
            FrameBudget { limit_bytes, target_bytes: budget.target_bytes.min(limit_bytes), ..budget };
        if !can_read {
            return NextAction::Send(OutgoingAppend {
                append,
                consumer_start_offset,
                batches: Few::new(),
                seed,
            });
        }
        // The first partition of a frame reads at least one batch. A probe carries little data, because the
        // logs usually do not match at its offset.
        let max_bytes = if next.is_probe { budget.target_bytes.min(64 << 10) } else { budget.target_bytes };
        let max_bytes = throttles.map(RateLimiter::read_bytes_max).fold(max_bytes, usize::min);
        let at_least_one = budget.is_first || next.is_probe;
        let read = match hosted.log.read_for_replica(from, readable_end, max_bytes, at_least_one).await {
            Ok(read) => read,
            Err(error) => {
                hosted.replica.borrow_mut().on_send_failed(self.follower);
                if let ReadError::OffsetOutOfRange { log_start_offset, .. } = error {
                    // Retention deleted the records, or a repair omitted them. The retry starts after them.
                    let mut replica = hosted.replica.borrow_mut();
                    if replica.leader_epoch() == append.leader_epoch
                        && !hosted.is_busy.get()
                        && log_start_offset > replica.log().start()
                    {
                        replica.on_log_start_advanced(log_start_offset);
                    }
                    return NextAction::Delayed(RETENTION_BACKOFF_MS);
                }
                broker_log::warn!(partition = %hosted.id, offset = from.0, %error, "cannot read the records that a follower needs");
                return NextAction::Unreadable;
            }
        };
        // An empty read means that the next batch did not fit. Report it as too large, so that busy
        // partitions cannot starve it.
        let does_not_fit = !at_least_one && read.bytes == 0 && read.next_offset <= from;
        if read.bytes > budget.limit_bytes || does_not_fit {
            hosted.replica.borrow_mut().on_send_failed(self.follower);
            return NextAction::TooLarge(read.bytes);
        }
        limiters.for_each(|limiter| limiter.consume(read.bytes));
        let mut replica = hosted.replica.borrow_mut();
        let is_still_leader =
            matches!(replica.role(), Role::Leader { .. }) && replica.leader_epoch() == append.leader_epoch;
        if !is_still_leader {
            return NextAction::Idle;
        }
        let first = read.slices.first().and_then(|slice| records::iter_batches(slice).next()?.ok());
        // The read returns the whole batch that contains `from`, even if it starts earlier. Replicas must
        // agree on batch boundaries.
        let is_aligned = first.is_none_or(|first| Offset(first.base_offset()) >= from);
        let batches = if is_aligned {
            replica.on_sent(self.follower, read.next_offset.max(from));
            read.slices
        } else if next.is_probe && from > append.log_start_offset {
            // The follower's log has diverged within a gap. An empty probe makes it truncate to its last
            // batch. At the log start offset, it could instead restart its log inside this batch.
            Few::new()
        } else {
            replica.on_send_failed(self.follower);
            return NextAction::Idle;
        };
        NextAction::Send(OutgoingAppend { append, consumer_start_offset, batches, seed })
    }
}

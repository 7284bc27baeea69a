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

use super::frame_limit::{DOUBT_MS, FrameLimit};
use super::host::Host;
use super::hosted::Hosted;
use super::log_start;
use super::message::{APPEND_HEAD_BYTES, AppendsBuilder};
use super::pace::Pace;
use super::replicas::follow_log_start;
use super::throttle::Ends;

const LOGGER: &str = "broker::replication::outbox";

/// The size limits for sending to a follower, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct FrameSizes {
    /// The frame size at which no more partitions are added.
    pub frame: usize,
    /// The maximum per partition and frame, unless a single batch is larger.
    pub partition: usize,
    /// The flow control window: the unacknowledged bytes at which sending pauses.
    pub in_flight: usize,
}

impl Default for FrameSizes {
    /// The sizes for real brokers. The simulator uses smaller ones.
    fn default() -> Self {
        FrameSizes { frame: 1 << 20, partition: 512 << 10, in_flight: 8 << 20 }
    }
}

/// The backoff after a read that raced with retention.
const RETENTION_PAUSE_MS: u64 = 5;
/// How long a high watermark update waits to be piggybacked on batches.
const LONE_WATERMARK_DELAY_MS: i64 = 5;

/// The retry interval for partitions whose next batch exceeds the follower's limit. Retention may have
/// deleted the batch by then.
const HELD_MS: i64 = DOUBT_MS;

/// How often the throttled rates are recomputed, because the number of senders that share them changes.
const RATES_KEPT_MS: i64 = 1_000;
/// Enough for a few thousand producers.
const SEED_BYTES_MAX: usize = 1 << 20;

/// A FIFO queue of distinct partitions.
#[derive(Default)]
struct Queue {
    order: VecDeque<TopicIdPartition>,
    members: AHashSet<TopicIdPartition>,
}

impl Queue {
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
    throttle: Pace,
    rates_of_ms: Cell<Option<MonotonicMs>>,
    ready: RefCell<Queue>,
    /// The partitions whose next batches cannot be read until the next journal commit starts.
    unreadable: RefCell<Queue>,
    /// The partitions with only a new high watermark to send.
    lone: RefCell<Vec<TopicIdPartition>>,
    /// The time at which `watermark_only` became non-empty.
    lone_since_ms: Cell<MonotonicMs>,
    in_flight: Cell<usize>,
    limit: Cell<FrameLimit>,
    /// The partitions whose next batch exceeds the follower's frame limit.
    held: RefCell<Queue>,
    /// The time at which `oversized` became non-empty.
    held_since_ms: Cell<MonotonicMs>,
    signal: Rc<WakeSignal>,
}

/// The space in a frame for one partition's batches.
#[derive(Clone, Copy)]
struct Room {
    /// The soft limit, exceeded only by a single larger batch.
    wanted: usize,
    /// The hard limit, derived from the follower's maximum frame size.
    most: usize,
    /// Whether the frame is still empty.
    is_first: bool,
}

/// One partition's message, ready to be added to a frame.
struct Said {
    append: Append,
    consumers_from: Offset,
    batches: Few<Bytes>,
    seed: Option<Bytes>,
}

/// The next step for one partition.
enum Next {
    Nothing,
    /// The batches cannot be read yet.
    Unreadable,
    LoneWatermark,
    /// The read must wait this many milliseconds, for a rate limit or a retry.
    Paced(u64),
    /// The next batch, of this size in bytes, does not fit in the frame.
    TooLarge(usize),
    Say(Said),
}

impl Outbox {
    pub(super) fn new(follower: BrokerId, sizes: FrameSizes) -> Self {
        Outbox {
            follower,
            sizes,
            throttle: Pace::default(),
            rates_of_ms: Cell::new(None),
            ready: RefCell::default(),
            unreadable: RefCell::default(),
            lone: RefCell::default(),
            lone_since_ms: Cell::default(),
            in_flight: Cell::new(0),
            limit: Cell::default(),
            held: RefCell::default(),
            held_since_ms: Cell::new(MonotonicMs::default()),
            signal: WakeSignal::new(),
        }
    }

    /// Schedules a partition that has data to send.
    pub(super) fn note(&self, id: TopicIdPartition) {
        // An unreadable partition is retried when a commit starts, not on every append.
        let has_to_wait = self.unreadable.borrow().contains(&id) || self.held.borrow().contains(&id);
        if !has_to_wait && self.ready.borrow_mut().push(id) {
            self.signal.wake();
        }
    }

    /// Reschedules the unreadable partitions. Called when a commit starts, which makes its batches readable.
    pub(super) fn readable(&self) {
        let unreadable = self.unreadable.take();
        unreadable.order.into_iter().for_each(|id| self.note(id));
    }

    /// Forces a refresh of the throttled rates.
    pub(super) fn rates_changed(&self) {
        self.rates_of_ms.set(None);
        self.signal.wake();
    }

    /// Resets flow control and reschedules the parked partitions for a new link.
    pub(super) fn forget(&self) {
        self.in_flight.set(0);
        self.readable();
        self.release_held();
        self.signal.wake();
    }

    /// Updates the follower's frame size limit.
    pub(super) fn update_limit(&self, update: impl FnOnce(&mut FrameLimit)) {
        let mut limit = self.limit.get();
        update(&mut limit);
        self.limit.set(limit);
    }

    fn hold(&self, id: TopicIdPartition, now_ms: MonotonicMs) {
        let mut held = self.held.borrow_mut();
        if held.is_empty() {
            self.held_since_ms.set(now_ms);
        }
        held.push(id);
    }

    fn release_held(&self) {
        let held = self.held.take();
        held.order.into_iter().for_each(|id| self.note(id));
    }

    /// Applies flow control credit from the follower.
    pub fn stored(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.in_flight.set(self.in_flight.get().saturating_sub(bytes));
        if self.in_flight.get() == 0 {
            self.update_limit(FrameLimit::all_taken);
        }
        self.signal.wake();
    }

    /// Returns whether the flow control window is full.
    pub fn is_full(&self) -> bool {
        self.in_flight.get() >= self.sizes.in_flight
    }

    fn take(&self) -> Option<TopicIdPartition> {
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
            let (frame, paced_ms) = self.gather(host).await;
            if let Some(frame) = frame {
                return frame;
            }
            let lone_ms = (!self.lone.borrow().is_empty()).then_some(LONE_WATERMARK_DELAY_MS as u64);
            let held_ms = (!self.held.borrow().is_empty()).then_some(HELD_MS as u64);
            let Some(delay_ms) = [paced_ms, lone_ms, held_ms].into_iter().flatten().min() else {
                self.signal.wait().await;
                continue;
            };
            // Cap the sleep, so that a raised rate takes effect promptly.
            let timer = host.sleep(Duration::from_millis(delay_ms.min(RATES_KEPT_MS as u64)));
            let signal = std::pin::pin!(self.signal.wait());
            futures::future::select(signal, timer).await;
        }
    }

    /// Schedules the deferred high watermark updates if their delay has passed. Returns whether it has.
    fn lone_is_due(&self, now_ms: MonotonicMs) -> bool {
        let waited_ms = now_ms - self.lone_since_ms.get();
        let is_due = !self.lone.borrow().is_empty() && waited_ms >= LONE_WATERMARK_DELAY_MS;
        if is_due {
            let lone = self.lone.take();
            lone.into_iter().for_each(|id| self.note(id));
        }
        is_due
    }

    fn note_lone(&self, id: TopicIdPartition, now_ms: MonotonicMs) {
        let mut lone = self.lone.borrow_mut();
        if lone.is_empty() {
            self.lone_since_ms.set(now_ms);
        }
        lone.push(id);
    }

    /// Builds a frame from the ready partitions, if any. Also returns the delay in ms if a partition is rate
    /// limited.
    pub(super) async fn gather<H: Host>(&self, host: &Rc<H>) -> (Option<Vec<Bytes>>, Option<u64>) {
        let lone_too = self.lone_is_due(host.now_ms());
        self.look_up_rates(host);
        self.update_limit(|limit| limit.tick(host.now_ms()));
        if !self.held.borrow().is_empty() && host.now_ms() - self.held_since_ms.get() >= HELD_MS {
            self.release_held();
        }
        let most = match host.replicas().planted().has(PlantedBug::FrameTooLarge) {
            true => usize::MAX,
            false => self.limit.get().bytes(),
        };
        let frame_bytes = self.sizes.frame.min(most);
        let mut builder = AppendsBuilder::default();
        let (mut again, mut paced) = (Vec::new(), Vec::new());
        let mut paced_ms = None;
        while builder.bytes() + APPEND_HEAD_BYTES < frame_bytes
            && let Some(id) = self.take()
        {
            let Some(hosted) = host.replicas().get(&id) else { continue };
            let used = builder.bytes() + APPEND_HEAD_BYTES;
            let wanted = (frame_bytes - used).min(self.sizes.partition);
            let room = Room { wanted, most: most - used, is_first: builder.is_empty() };
            match self.next(host, &hosted, room, lone_too).await {
                Next::Nothing => {}
                Next::Unreadable => drop(self.unreadable.borrow_mut().push(id)),
                Next::LoneWatermark => self.note_lone(id, host.now_ms()),
                Next::Paced(ms) => {
                    paced_ms = Some(ms);
                    paced.push(id);
                }
                Next::TooLarge(bytes) if room.is_first => {
                    broker_log::warn!(
                        partition = %id, follower = self.follower.0, bytes, allowed = room.most,
                        "batch exceeds the follower's size limit; replication of the partition to it is paused"
                    );
                    self.hold(id, host.now_ms());
                }
                // Put the partition first in the next frame.
                Next::TooLarge(_) => {
                    self.ready.borrow_mut().push_front(id);
                    break;
                }
                Next::Say(Said { append, consumers_from, batches, seed }) => {
                    let bytes = batches.iter().map(Bytes::len).sum::<usize>();
                    host.replicas().counters.bytes_out.add(bytes as u64);
                    builder.put(id, &append, consumers_from, batches);
                    seed.iter().for_each(|seed| builder.put_seed(seed));
                    again.push(id);
                }
            }
        }
        // Requeue the partitions that have more to send, at the back for fairness.
        for id in again.into_iter().chain(paced) {
            let hosted = host.replicas().get(&id);
            let has_more =
                hosted.is_some_and(|hosted| hosted.replica.borrow().next_message(self.follower).is_some());
            if has_more {
                self.ready.borrow_mut().push(id);
            }
        }
        if builder.is_empty() {
            return (None, paced_ms);
        }
        self.in_flight.set(self.in_flight.get() + builder.bytes());
        self.update_limit(|limit| limit.sent(builder.bytes()));
        (Some(builder.finish()), paced_ms)
    }

    /// Refreshes the throttled rates. A config change applies immediately, and a change in the number of
    /// senders within `RATES_REFRESH_MS`.
    fn look_up_rates<H: Host>(&self, host: &Rc<H>) {
        let now_ms = host.now_ms();
        if self.rates_of_ms.get().is_some_and(|at_ms| now_ms - at_ms < RATES_KEPT_MS) {
            return;
        }
        self.rates_of_ms.set(Some(now_ms));
        let rates = host.throttled_rates(self.follower);
        host.replicas().throttle.set_rate(rates.leader);
        self.throttle.set_rate(rates.follower);
    }

    /// Returns which throttles apply to a partition. None does while the follower is in sync.
    fn throttled<H: Host>(&self, host: &Rc<H>, hosted: &Hosted<H::Disk>) -> Ends<bool> {
        let limited =
            Ends { leader: host.replicas().throttle.is_limited(), follower: self.throttle.is_limited() };
        if limited == Ends::default() {
            return limited;
        }
        let named = host.throttled(&hosted.id, self.follower);
        let held =
            Ends { leader: limited.leader && named.leader, follower: limited.follower && named.follower };
        let is_in_sync = || {
            let replica = hosted.replica.borrow();
            replica.followers(host.now_ms()).any(|status| status.id == self.follower && status.is_in_sync)
        };
        if held == Ends::default() || is_in_sync() { Ends::default() } else { held }
    }

    async fn next<H: Host>(
        &self,
        host: &Rc<H>,
        hosted: &Rc<Hosted<H::Disk>>,
        room: Room,
        lone_too: bool,
    ) -> Next {
        follow_log_start(hosted);
        let readable_end = hosted.log.readable_end();
        let next = hosted.replica.borrow().next_message(self.follower);
        let Some(next) = next else { return Next::Nothing };
        let can_read = next.from < readable_end;
        let is_cold = can_read && !hosted.log.is_in_memory(next.from);
        let throttled = if can_read { self.throttled(host, hosted) } else { Ends::default() };
        let replicas = host.replicas();
        let throttles = [(throttled.leader, &replicas.throttle), (throttled.follower, &self.throttle)];
        let throttles = throttles.iter().filter(|(applies, _)| *applies).map(|(_, pace)| *pace);
        let paces = is_cold.then_some(&replicas.pace).into_iter().chain(throttles.clone());
        if !next.is_probe {
            // If retention has deleted all records that the follower lacks, it only needs the new log start
            // offset.
            if next.has_batches && !can_read && next.from < hosted.log.offsets().log_end_offset {
                return Next::Unreadable;
            }
            if !next.has_batches && !lone_too {
                return Next::LoneWatermark;
            }
            match paces.clone().map(|pace| pace.wait_ms(host.now_ms())).max() {
                None | Some(0) => {}
                Some(ms) => return Next::Paced(ms),
            }
        }
        let append = hosted.replica.borrow_mut().next_append(self.follower);
        let Some(append) = append else { return Next::Nothing };
        let local_start = hosted.log.local_start_offset();
        let consumers_from = match log_start::is_confirmed(&**host) {
            true => local_start,
            // Older releases apply it to records that they have not compared yet.
            false => local_start.min(append.high_watermark),
        };
        let from = append.previous_end;
        let seed_bytes_max = SEED_BYTES_MAX.min(self.limit.get().bytes() / 4 * 3);
        let seed = (from == append.log_start_offset)
            .then(|| hosted.log.seed(from, seed_bytes_max))
            .flatten()
            .map(|seed| seed.to_bytes());
        let seed_bytes = seed.as_ref().map_or(0, |seed| super::message::SEED_HEAD_BYTES + seed.len());
        let Some(most) = room.most.checked_sub(seed_bytes) else {
            hosted.replica.borrow_mut().not_sent(self.follower);
            return Next::TooLarge(seed_bytes);
        };
        let room = Room { most, wanted: room.wanted.min(most), ..room };
        if !can_read {
            return Next::Say(Said { append, consumers_from, batches: Few::new(), seed });
        }
        // The first partition of a frame always makes progress. A probe carries little data, because the logs
        // usually do not match at its offset.
        let max_bytes = if next.is_probe { room.wanted.min(64 << 10) } else { room.wanted };
        let max_bytes = throttles.map(Pace::read_bytes_max).fold(max_bytes, usize::min);
        let at_least_one = room.is_first || next.is_probe;
        let read = match hosted.log.read_for_replica(from, readable_end, max_bytes, at_least_one).await {
            Ok(read) => read,
            Err(error) => {
                hosted.replica.borrow_mut().not_sent(self.follower);
                if let ReadError::OffsetOutOfRange { .. } = error {
                    // Retention deleted the records. The retry starts at the new log start offset.
                    return Next::Paced(RETENTION_PAUSE_MS);
                }
                broker_log::warn!(partition = %hosted.id, offset = from.0, %error, "cannot read the records that a follower needs");
                return Next::Unreadable;
            }
        };
        // An empty read means that the next batch did not fit. Report it as too large, so that busy
        // partitions cannot starve it.
        let has_no_room = !at_least_one && read.bytes == 0 && read.next_offset <= from;
        if read.bytes > room.most || has_no_room {
            hosted.replica.borrow_mut().not_sent(self.follower);
            return Next::TooLarge(read.bytes);
        }
        paces.for_each(|pace| pace.took(read.bytes));
        let mut replica = hosted.replica.borrow_mut();
        let leads_still =
            matches!(replica.role(), Role::Leader { .. }) && replica.leader_epoch() == append.leader_epoch;
        let first = read.slices.first().and_then(|slice| records::iter_batches(slice).next()?.ok());
        // The read returns the whole batch that contains `from`, even if it starts earlier. Replicas must
        // agree on batch boundaries.
        let begins_there = first.is_none_or(|first| Offset(first.base_offset()) >= from);
        if !leads_still || !begins_there {
            return Next::Nothing;
        }
        replica.sent(self.follower, read.next_offset.max(from));
        Next::Say(Said { append, consumers_from, batches: read.slices, seed })
    }
}

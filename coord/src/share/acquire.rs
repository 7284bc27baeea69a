//! Selects the records that a fetch acquires. The caller reads the range that
//! [`SharePartition::next_acquirable`] returns, and passes each batch to `acquire`.

use std::ops::Range;

use storage::MonotonicMs;

use super::window::{Event, HolderId, RecordState, SharePartition};
use crate::coordinator::Now;
use crate::group::share::state::ArchiveCause;

/// The maximum number of records by which batch alignment may exceed `max_in_flight`.
const OVERSHOOT_MAX: i64 = 4_096;
/// The maximum interval between checks of the delivery delay, which follows the wall clock and so may jump.
const DELAY_CHECK_MS: i64 = 10_000;
/// The interval for rechecking a batch that has expired by the wall clock while the validated clock lags.
const EXPIRY_CHECK_MS: i64 = 500;
/// The maximum lag of the validated clock (`Now::validated`) at which batches still expire by the wall clock.
/// That clock is updated only periodically, and waiting for it would stall a share partition whose backlog is
/// as old as its TTL.
const VALIDATED_CLOCK_LAG_MAX_MS: i64 = 60_000;

/// The remaining acquisition limits of one fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchBudget {
    /// The fetch's share session.
    pub holder: HolderId,
    /// The number of records that the fetch may still acquire.
    pub records: i64,
    /// Whether `records` is a strict limit, and not rounded up to the end of a batch (KIP-1206).
    pub is_strict: bool,
    /// The target record count of an acquired range. Ignored if `is_strict`.
    pub batch_size: i64,
    /// Whether the fetch has acquired nothing so far.
    pub is_first_acquisition: bool,
}

/// A batch of deliverable records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub offsets: Range<i64>,
    /// The batch's largest timestamp; negative if it has none.
    pub timestamp_ms: i64,
}

/// Records that a fetch has locked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: Range<i64>,
    /// The delivery count, including this delivery.
    pub delivery_count: i16,
}

impl SharePartition {
    /// The number of records beyond the share-partition end offset that may be acquired. Acknowledged and
    /// archived records do not count against the limit, so a slow record does not stall the partition.
    fn capacity(&self) -> i64 {
        if self.delayed_until.is_some() { 0 } else { self.config.max_in_flight - self.in_flight }
    }

    /// The first run within `offsets` that can be acquired.
    pub fn next_acquirable(&self, mut offsets: Range<i64>) -> Option<Range<i64>> {
        if let Some((first_delayed, _)) = self.delayed_until {
            offsets.end = offsets.end.min(first_delayed).max(offsets.start);
        }
        let end = self.states.end();
        let available = self
            .states
            .within(offsets.clone())
            .find(|(_, state)| matches!(state, RecordState::Available { .. }));
        let run = available.map_or(end..offsets.end.min(end + self.capacity()), |(range, _)| range);
        Some(run).filter(|run| !run.is_empty() && run.start >= offsets.start && !self.config.is_paused)
    }

    /// The available runs within `offsets`, including records beyond the share-partition end offset, with
    /// their delivery counts.
    fn available(&self, offsets: Range<i64>) -> Vec<(Range<i64>, i16)> {
        let above = offsets.contains(&self.states.end()).then(|| (self.states.end()..offsets.end, 0));
        let within = self.states.within(offsets).filter_map(|(range, state)| match state {
            RecordState::Available { delivery_count } => Some((range, delivery_count)),
            _ => None,
        });
        within.chain(above).collect()
    }

    /// Archives offsets that have nothing to deliver: gaps, control batches and aborted records.
    pub fn skip(&mut self, offsets: Range<i64>) {
        for (range, _) in self.available(offsets) {
            self.set(range, RecordState::Finished);
        }
    }

    /// Archives the available records below the log start offset.
    pub fn skip_deleted(&mut self, log_start_offset: i64) {
        for (range, _) in self.available(0..log_start_offset) {
            self.count(Event::Deleted, &range);
            self.set(range, RecordState::Finished);
        }
    }

    /// Locks available records of a batch and adds them to `acquired`, but discards those that have expired
    /// or reached the delivery limit. Returns whether any were locked.
    pub fn acquire(
        &mut self,
        batch: &Batch,
        budget: &mut FetchBudget,
        acquired: &mut Vec<AcquiredRange>,
        now: Now,
    ) -> bool {
        let is_expired = self.config.ttl_ms > 0
            && batch.timestamp_ms >= 0
            && now.wall.0.saturating_sub(batch.timestamp_ms) > self.config.ttl_ms;
        // After a long outage or a clock jump the expiry is uncertain, so neither deliver nor drop the batch
        // yet.
        if is_expired && now.wall.0 - now.validated.0 > VALIDATED_CLOCK_LAG_MAX_MS {
            self.delay(batch.offsets.start, now.monotonic + EXPIRY_CHECK_MS);
            return false;
        }
        let mut has_acquired = false;
        for (mut range, delivery_count) in self.available(batch.offsets.clone()) {
            if range.start == self.states.end() {
                range.end = range.end.min(range.start + self.capacity_for_batch(batch, budget, now));
            }
            if range.is_empty() || budget.records <= 0 || self.config.is_paused {
                break;
            }
            if is_expired || delivery_count >= self.config.delivery_limit {
                self.discard(
                    range,
                    delivery_count,
                    if is_expired { ArchiveCause::Expired } else { ArchiveCause::Exhausted },
                );
                continue;
            }
            range.end = range.start + self.take_from_budget(range.end - range.start, delivery_count, budget);
            if range.is_empty() {
                break;
            }
            let (delivery_count, until) =
                (delivery_count + 1, now.monotonic + i64::from(self.config.lock_duration_ms));
            self.count(Event::Delivered, &range);
            self.set(range.clone(), RecordState::Acquired { delivery_count, holder: budget.holder, until });
            match acquired
                .last_mut()
                .filter(|last| (last.offsets.end, last.delivery_count) == (range.start, delivery_count))
            {
                Some(last)
                    if budget.is_strict || last.offsets.end - last.offsets.start < budget.batch_size =>
                {
                    last.offsets.end = range.end
                }
                _ => acquired.push(AcquiredRange { offsets: range, delivery_count }),
            }
            has_acquired = true;
        }
        has_acquired
    }

    fn delay(&mut self, from: i64, until: MonotonicMs) {
        let earlier = self.delayed_until.unwrap_or((from, until));
        self.delayed_until = Some((from.min(earlier.0), until.min(earlier.1)));
    }

    /// The maximum number of a batch's records that may become in-flight; negative if the limit is already
    /// exceeded. Starts the delivery delay if the batch is too recent.
    fn capacity_for_batch(&mut self, batch: &Batch, budget: &FetchBudget, now: Now) -> i64 {
        let remaining_delay_ms =
            batch.timestamp_ms.saturating_add(self.config.delay_ms).saturating_sub(now.wall.0);
        if self.config.delay_ms > 0 && remaining_delay_ms > 0 {
            self.delay(self.states.end(), now.monotonic + remaining_delay_ms.min(DELAY_CHECK_MS));
        }
        match self.capacity() {
            capacity if capacity <= 0 || budget.is_strict => capacity,
            capacity => capacity + OVERSHOOT_MAX,
        }
    }

    /// Returns the number of records of a run that the fetch acquires, and charges them to `budget`. Records
    /// that keep failing are delivered in ever smaller groups, and alone on their last attempt, so that a
    /// poison record does not exhaust the delivery attempts of its neighbors. This applies only if the
    /// delivery limit is above 2.
    fn take_from_budget(&self, length: i64, delivery_count: i16, budget: &mut FetchBudget) -> i64 {
        let limit = self.config.delivery_limit;
        let halvings = delivery_count - (limit - limit / 2).max(2) + 1;
        let length = if budget.is_strict { length.min(budget.records) } else { length };
        let taken = match halvings {
            ..=0 => length,
            _ if !budget.is_first_acquisition => 0,
            _ if delivery_count + 1 == limit => 1,
            _ => (length >> halvings.min(62)).max(1),
        };
        budget.records = if halvings > 0 { 0 } else { budget.records - taken };
        budget.is_first_acquisition = false;
        taken
    }
}

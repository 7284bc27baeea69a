//! Invariants of the coordinator, asserted in debug builds between decisions. Most importantly, all
//! unfinished work has a timer or a marker that will finish it.

use std::rc::Rc;

use super::coordinator::{Timer, TransactionCoordinator};
use super::limits::Memory;
use super::partitions::contains;
use super::state::{LAST_EPOCH, NO_PRODUCER_ID, TransactionState};

impl TransactionCoordinator {
    /// Asserts the invariants of all ids.
    pub(super) fn check(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.ids.keys().for_each(|id| self.check_id(id));
        let sizes = self.ids.iter().map(|(id, entry)| Memory::estimate(id, &entry.transaction.partitions));
        let sum = sizes.fold(Memory::default(), |sum, size| sum.replaced(Memory::default(), size));
        assert_eq!(self.memory.own, sum, "memory is accounted for");
    }

    /// Asserts the invariants of one id.
    pub(super) fn check_id(&self, id: &str) {
        if !cfg!(debug_assertions) {
            return;
        }
        let Some((id, entry)) = self.ids.get_key_value(id) else { return };
        let transaction = &entry.transaction;
        let has_timer =
            |timer: fn(Rc<str>) -> Timer| self.timers.deadline_ms(&timer(Rc::clone(id))).is_some();
        let is_ongoing = transaction.state == TransactionState::Ongoing;
        let is_prepared = transaction.state.prepared_outcome().is_some();

        assert!(transaction.producer.id >= 0 && transaction.producer.epoch >= 0, "{id}: {entry:?}");
        assert!(
            transaction.state != TransactionState::Empty || transaction.producer.epoch <= LAST_EPOCH,
            "an epoch is left for the markers of a producer's transaction: {id}: {entry:?}"
        );
        assert!(
            transaction.next_producer_id == NO_PRODUCER_ID
                || is_prepared && transaction.producer.epoch > LAST_EPOCH,
            "the producer id changes only when its epochs are exhausted: {id}: {entry:?}"
        );
        assert!(
            !is_ongoing || transaction.last_producer().is_none(),
            "an earlier epoch cannot resume over an open transaction: {id}: {entry:?}"
        );
        assert!(
            is_ongoing || is_prepared || transaction.partitions.is_empty(),
            "only an unfinished transaction has partitions: {id}: {entry:?}"
        );
        assert!(
            contains(&transaction.partitions, &entry.pending_markers)
                && (is_prepared || entry.pending_markers.is_empty()),
            "markers go to the partitions of a prepared transaction: {id}: {entry:?}"
        );
        assert!(
            entry.pending_markers.values().all(|indexes| !indexes.is_empty()),
            "every awaited marker has a partition: {id}: {entry:?}"
        );
        assert_eq!(is_ongoing, has_timer(Timer::Timeout), "an open transaction times out: {id}: {entry:?}");
        assert!(
            !self.all_markers_written(id) || has_timer(Timer::Completion),
            "a transaction with all its markers completes: {id}: {entry:?}"
        );
        assert!(
            entry.waiters.is_empty() || has_timer(Timer::Waiters),
            "a waiting request gets a response: {id}: {entry:?}"
        );
    }
}

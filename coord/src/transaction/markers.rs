//! Tracks pending markers, and completes a transaction when all are written.
//!
//! A partition can be ahead of the coordinator: it has seen a producer epoch that the coordinator has lost or
//! never issued, and rejects the markers. The producer id is then retired: abort markers with the highest
//! epoch end any transaction that is open under it, and the next producer gets a new id. Retirement requires
//! a record like any other decision, so a replaced coordinator cannot perform it.

use std::rc::Rc;

use storage::clock::WallClockMs;

use super::api::{Marker, Output, Partitions};
use super::coordinator::TransactionCoordinator;
use super::state::{LAST_EPOCH, NO_PRODUCER_ID, Producer, Transaction, TransactionState};
use crate::coordinator::Now;
use crate::planted::PlantedBug;

impl TransactionCoordinator {
    /// Handles partitions that have written this producer's marker, or whose topics were deleted. Completes
    /// the transaction when none is pending.
    pub fn on_markers_written(
        &mut self,
        id: &str,
        producer: Producer,
        partitions: &Partitions,
        now: Now,
    ) -> Output {
        self.now = now;
        self.check_id(id);
        let Some(entry) = self.ids.get_mut(id) else { return Output::default() };
        // Ignore a late confirmation for a completed transaction.
        if entry.transaction.producer != producer || entry.transaction.state.prepared_outcome().is_none() {
            return Output::default();
        }
        for (topic, written) in partitions {
            if let Some(pending) = entry.pending_markers.get_mut(topic) {
                pending.retain(|partition| !written.contains(partition));
                if pending.is_empty() {
                    entry.pending_markers.remove(topic);
                }
            }
        }
        if self.config.planted.has(PlantedBug::CompleteBeforeMarkers) {
            entry.pending_markers.clear();
        }
        self.complete(id)
    }

    /// Handles partitions that rejected this producer's marker because they have seen a later epoch. The
    /// transaction is not open in them.
    pub fn on_markers_fenced(
        &mut self,
        id: &str,
        producer: Producer,
        partitions: &Partitions,
        now: Now,
    ) -> Output {
        if let Some(entry) = self.ids.get_mut(id)
            && entry.transaction.producer == producer
            && entry.transaction.state.prepared_outcome().is_some()
        {
            entry.is_superseded = true;
        }
        self.on_markers_written(id, producer, partitions, now)
    }

    /// Whether the transaction is prepared and has no pending markers.
    pub(super) fn all_markers_written(&self, id: &str) -> bool {
        let is_prepared =
            |entry: &&super::coordinator::Entry| entry.transaction.state.prepared_outcome().is_some();
        self.ids.get(id).filter(is_prepared).is_some_and(|entry| entry.pending_markers.is_empty())
    }

    /// Records the completion of a transaction if all its markers are written, or first retires a superseded
    /// producer id.
    pub(super) fn complete(&mut self, id: &str) -> Output {
        if !self.all_markers_written(id) {
            return Output::default();
        }
        let stored = self.ids[id].transaction.clone();
        if self.ids[id].is_superseded && stored.producer.epoch <= LAST_EPOCH {
            let producer = Producer { epoch: LAST_EPOCH + 1, ..stored.producer };
            return self.prepare(id, Transaction { producer, ..stored }, false);
        }
        let is_commit = stored.state == TransactionState::PrepareCommit;
        let record = self.state_record(id, self.completed_state(stored, is_commit));
        // Waiters resume on the next tick, because their replies depend on this record.
        if !self.ids[id].waiters.is_empty() {
            let id = Rc::clone(self.ids.get_key_value(id).expect("looked up above").0);
            self.timers.schedule(super::coordinator::Timer::Waiters(id), self.now.monotonic);
        }
        Output { records: vec![record], ..Output::default() }
    }

    /// Returns the state of an id after its transaction has completed.
    pub(super) fn completed_state(&self, transaction: Transaction, is_commit: bool) -> Transaction {
        let producer = transaction.next_producer(self.config.first_epoch);
        let has_new_id = transaction.next_producer_id != NO_PRODUCER_ID;
        Transaction {
            state: if is_commit { TransactionState::CompleteCommit } else { TransactionState::CompleteAbort },
            previous_producer_id: match has_new_id {
                true => transaction.producer.id,
                false => transaction.previous_producer_id,
            },
            next_producer_id: NO_PRODUCER_ID,
            producer,
            partitions: Partitions::new(),
            started_ms: WallClockMs(-1),
            ..transaction
        }
    }

    /// Returns the marker for the partitions that are still pending, if any.
    pub fn marker(&self, id: &str) -> Option<Marker> {
        let entry = self.ids.get(id)?;
        Self::build_marker(id, &entry.transaction, entry.pending_markers.clone())
    }

    pub(super) fn build_marker(
        id: &str,
        transaction: &Transaction,
        partitions: Partitions,
    ) -> Option<Marker> {
        let is_commit = transaction.state.prepared_outcome()?;
        (!partitions.is_empty()).then_some(Marker {
            transactional_id: id.to_owned(),
            producer: transaction.producer,
            is_commit,
            // No epoch is higher than the reserved one, so its markers use transaction version 0, in which a
            // marker also ends a transaction whose batches have the marker's own epoch.
            version: if transaction.producer.epoch > LAST_EPOCH { 0 } else { transaction.version },
            partitions,
        })
    }
}

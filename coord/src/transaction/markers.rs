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
    pub fn marked(&mut self, id: &str, producer: Producer, partitions: &Partitions, now: Now) -> Output {
        self.now = now;
        self.check_id(id);
        let Some(entry) = self.ids.get_mut(id) else { return Output::default() };
        // Ignore a late confirmation for a completed transaction.
        if entry.transaction.producer != producer || entry.transaction.state.prepared().is_none() {
            return Output::default();
        }
        for (topic, marked) in partitions {
            if let Some(unmarked) = entry.unmarked.get_mut(topic) {
                unmarked.retain(|partition| !marked.contains(partition));
                if unmarked.is_empty() {
                    entry.unmarked.remove(topic);
                }
            }
        }
        if self.config.planted.has(PlantedBug::CompleteBeforeMarkers) {
            entry.unmarked.clear();
        }
        self.complete(id)
    }

    /// Handles partitions that rejected this producer's marker because they have seen a later epoch. The
    /// transaction is not open in them.
    pub fn superseded(&mut self, id: &str, producer: Producer, partitions: &Partitions, now: Now) -> Output {
        if let Some(entry) = self.ids.get_mut(id)
            && entry.transaction.producer == producer
            && entry.transaction.state.prepared().is_some()
        {
            entry.is_superseded = true;
        }
        self.marked(id, producer, partitions, now)
    }

    /// Whether the transaction is prepared and has no pending markers.
    pub(super) fn is_marked(&self, id: &str) -> bool {
        let ends = |entry: &&super::coordinator::Entry| entry.transaction.state.prepared().is_some();
        self.ids.get(id).filter(ends).is_some_and(|entry| entry.unmarked.is_empty())
    }

    /// Records the completion of a transaction if all its markers are written, or first retires a superseded
    /// producer id.
    pub(super) fn complete(&mut self, id: &str) -> Output {
        if !self.is_marked(id) {
            return Output::default();
        }
        let stored = self.ids[id].transaction.clone();
        if self.ids[id].is_superseded && stored.producer.epoch <= LAST_EPOCH {
            let producer = Producer { epoch: LAST_EPOCH + 1, ..stored.producer };
            return self.prepare(id, Transaction { producer, ..stored }, false);
        }
        let is_commit = stored.state == TransactionState::PrepareCommit;
        let record = self.changed(id, self.completed(stored, is_commit));
        // Waiters resume on the next tick, because their replies depend on this record.
        if !self.ids[id].waiting.is_empty() {
            let id = Rc::clone(self.ids.get_key_value(id).expect("looked up above").0);
            self.timers.schedule(super::coordinator::Timer::Patience(id), self.now.monotonic);
        }
        Output { records: vec![record], ..Output::default() }
    }

    /// Returns the state of an id after its transaction has completed.
    pub(super) fn completed(&self, transaction: Transaction, is_commit: bool) -> Transaction {
        let producer = transaction.successor(self.config.first_epoch);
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
        Self::marker_of(id, &entry.transaction, entry.unmarked.clone())
    }

    pub(super) fn marker_of(id: &str, transaction: &Transaction, partitions: Partitions) -> Option<Marker> {
        let is_commit = transaction.state.prepared()?;
        (!partitions.is_empty()).then_some(Marker {
            transactional_id: id.to_owned(),
            producer: transaction.producer,
            is_commit,
            // No epoch is higher than the reserved one, so its markers must also end batches of the same
            // epoch, as those of version 0 do.
            version: if transaction.producer.epoch > LAST_EPOCH { 0 } else { transaction.version },
            partitions,
        })
    }
}

//! Tracks the transactions of one producer: their schedule, the progress of the open one, and their outcomes.

use std::cell::{Cell, RefCell};

use hdrhistogram::Histogram;

use super::super::accumulator::{Accumulator, Batch, NextBatch, Pace};
use crate::schedule::ScheduleSlice;
use crate::signal::Signal;
use crate::stats::{Interval, new_histogram};

/// Transaction statistics, excluding the warm-up.
#[derive(Debug, Clone)]
pub(crate) struct TransactionStats {
    pub committed: u64,
    pub aborted: u64,
    /// Time from the start of a transaction until all its records are acknowledged.
    pub produce_latency: Histogram<u64>,
    /// Latency of the EndTxn request.
    pub end_txn_latency: Histogram<u64>,
}

impl Default for TransactionStats {
    fn default() -> Self {
        TransactionStats {
            committed: 0,
            aborted: 0,
            produce_latency: new_histogram(),
            end_txn_latency: new_histogram(),
        }
    }
}

impl TransactionStats {
    pub(crate) fn merge(&mut self, other: &TransactionStats) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.produce_latency.add(&other.produce_latency).expect("all histograms have the same bounds");
        self.end_txn_latency.add(&other.end_txn_latency).expect("all histograms have the same bounds");
    }
}

/// The progress of the open transaction.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Records that have not been acknowledged.
    unacknowledged: u64,
    batches: u64,
    payload_bytes: u64,
    wire_bytes: u64,
}

/// The transaction state of one producer, which has at most one open transaction.
pub(crate) struct TransactionTracker {
    /// Schedules the transactions, treating each as one record.
    accumulator: RefCell<Accumulator>,
    /// Records per transaction.
    records: u64,
    /// The intended start time of the open transaction, since the start of the run.
    start_ns: Cell<u64>,
    progress: RefCell<Progress>,
    /// Notified when all records of the open transaction are acknowledged.
    pub all_acknowledged: Signal,
    pub stats: RefCell<TransactionStats>,
}

impl TransactionTracker {
    /// `records` is the number of records per transaction.
    pub(crate) fn new(records: u32) -> TransactionTracker {
        TransactionTracker {
            accumulator: RefCell::new(Accumulator::new(ScheduleSlice::new(1, vec![0]))),
            records: records.into(),
            start_ns: Cell::new(0),
            progress: RefCell::default(),
            all_acknowledged: Signal::default(),
            stats: RefCell::default(),
        }
    }

    /// Starts the next transaction if it is due at `now_ns`.
    pub(crate) fn next(&self, pace: &Pace, now_ns: u64) -> NextBatch {
        let mut accumulator = self.accumulator.borrow_mut();
        let next = accumulator.next(pace, now_ns, |_| 1, false);
        if let NextBatch::Ready(transaction) = &next {
            self.start_ns.set(pace.intended_ns(&accumulator.slice, transaction, 0));
            self.progress.replace(Progress { unacknowledged: self.records, ..Progress::default() });
        }
        next
    }

    /// The indexes of a transaction's records among all records of the producer.
    pub(crate) fn records_of(&self, transaction: &Batch) -> std::ops::Range<u64> {
        transaction.first * self.records..(transaction.first + 1) * self.records
    }

    /// The intended start time of the open transaction, since the start of the run.
    pub(crate) fn start_ns(&self) -> u64 {
        self.start_ns.get()
    }

    /// Counts an acknowledged batch of the open transaction.
    pub(crate) fn on_acknowledged(&self, records: u32, payload_bytes: u64, wire_bytes: usize) {
        let mut progress = self.progress.borrow_mut();
        progress.unacknowledged -= u64::from(records);
        progress.batches += 1;
        progress.payload_bytes += payload_bytes;
        progress.wire_bytes += wire_bytes as u64;
        if progress.unacknowledged == 0 {
            self.all_acknowledged.notify();
        }
    }

    /// Completes the open transaction and adds its counts to `interval`.
    pub(crate) fn complete(&self, transaction: &Batch, interval: &mut Interval) {
        self.accumulator.borrow_mut().complete(transaction);
        let Progress { batches, payload_bytes, wire_bytes, .. } = self.progress.take();
        interval.records += self.records;
        interval.batches += batches;
        interval.payload_bytes += payload_bytes;
        interval.wire_bytes += wire_bytes;
    }

    /// Records of transactions that are due at `now_ns` and have not ended.
    pub(crate) fn backlog(&self, pace: &Pace, now_ns: u64) -> u64 {
        self.records * self.accumulator.borrow().backlog(pace, now_ns)
    }

    /// Records of scheduled or started transactions that have not ended.
    pub(crate) fn unfinished(&self, pace: &Pace) -> u64 {
        let accumulator = self.accumulator.borrow();
        let total = match pace {
            Pace::OpenLoop { schedule, .. } => schedule.total(),
            Pace::ClosedLoop { .. } | Pace::Granted { .. } => accumulator.taken(),
        };
        // After an interrupt, more transactions may have ended than the shortened schedule contains.
        self.records * total.saturating_sub(accumulator.written())
    }

    /// See [`Accumulator::record_unwritten_latency`].
    pub(crate) fn record_unfinished_latency(
        &self,
        pace: &Pace,
        from_ns: u64,
        end_ns: u64,
        latency: &mut Histogram<u64>,
    ) -> u64 {
        self.accumulator.borrow().record_unwritten_latency(pace, from_ns, end_ns, latency)
    }
}

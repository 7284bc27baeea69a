//! Tracks the transactions of one producer: their schedule, the progress of the open one, and their outcomes.

use std::cell::{Cell, RefCell};

use hdrhistogram::Histogram;

use super::super::feed::{Batch, Feed, Next, Pace};
use crate::schedule::Share;
use crate::signal::Signal;
use crate::stats::{Interval, new_histogram};

/// Transaction statistics, excluding the warm-up.
#[derive(Debug, Clone)]
pub struct TransactionsEnd {
    pub committed: u64,
    pub aborted: u64,
    /// Time from the start of a transaction until all its records are acknowledged.
    pub writing: Histogram<u64>,
    /// Latency of the EndTxn request.
    pub ending: Histogram<u64>,
}

impl Default for TransactionsEnd {
    fn default() -> Self {
        TransactionsEnd { committed: 0, aborted: 0, writing: new_histogram(), ending: new_histogram() }
    }
}

impl TransactionsEnd {
    pub fn add(&mut self, other: &TransactionsEnd) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.writing.add(&other.writing).expect("all histograms have the same bounds");
        self.ending.add(&other.ending).expect("all histograms have the same bounds");
    }
}

/// The progress of the open transaction.
#[derive(Debug, Default)]
pub struct Written {
    /// Records that have not been acknowledged.
    left: u64,
    batches: u64,
    payload_bytes: u64,
    wire_bytes: u64,
}

/// The transaction state of one producer, which has at most one open transaction.
pub struct Ledger {
    /// Schedules the transactions, treating each as one record.
    feed: RefCell<Feed>,
    /// Records per transaction.
    records: u64,
    /// The intended start time of the open transaction, since the start of the run.
    begun_ns: Cell<u64>,
    written: RefCell<Written>,
    /// Notified when all records of the open transaction are acknowledged.
    pub is_written: Signal,
    pub end: RefCell<TransactionsEnd>,
}

impl Ledger {
    /// `records` is the number of records per transaction.
    pub fn new(records: u32) -> Ledger {
        Ledger {
            feed: RefCell::new(Feed::new(Share::new(1, vec![0]))),
            records: records.into(),
            begun_ns: Cell::new(0),
            written: RefCell::default(),
            is_written: Signal::default(),
            end: RefCell::default(),
        }
    }

    /// Starts the next transaction if it is due at `now_ns`.
    pub fn next(&self, pace: &Pace, now_ns: u64) -> Next {
        let mut feed = self.feed.borrow_mut();
        let next = feed.next(pace, now_ns, |_| 1, false);
        if let Next::Ready(transaction) = &next {
            self.begun_ns.set(pace.intended_ns(&feed.share, transaction, 0));
            self.written.replace(Written { left: self.records, ..Written::default() });
        }
        next
    }

    /// The indexes of a transaction's records among all records of the producer.
    pub fn records_of(&self, transaction: &Batch) -> std::ops::Range<u64> {
        transaction.first * self.records..(transaction.first + 1) * self.records
    }

    /// The intended start time of the open transaction, since the start of the run.
    pub fn begun_ns(&self) -> u64 {
        self.begun_ns.get()
    }

    /// Counts an acknowledged batch of the open transaction.
    pub fn acknowledged(&self, records: u32, payload_bytes: u64, wire_bytes: usize) {
        let mut written = self.written.borrow_mut();
        written.left -= u64::from(records);
        written.batches += 1;
        written.payload_bytes += payload_bytes;
        written.wire_bytes += wire_bytes as u64;
        if written.left == 0 {
            self.is_written.raise();
        }
    }

    /// Completes the open transaction and adds its counts to `interval`.
    pub fn settle(&self, transaction: &Batch, interval: &mut Interval) {
        self.feed.borrow_mut().settle(transaction);
        let Written { batches, payload_bytes, wire_bytes, .. } = self.written.take();
        interval.records += self.records;
        interval.batches += batches;
        interval.payload_bytes += payload_bytes;
        interval.wire_bytes += wire_bytes;
    }

    /// Records of transactions that are due at `now_ns` and have not ended.
    pub fn backlog(&self, pace: &Pace, now_ns: u64) -> u64 {
        self.records * self.feed.borrow().backlog(pace, now_ns)
    }

    /// Records of scheduled or started transactions that have not ended.
    pub fn unfinished(&self, pace: &Pace) -> u64 {
        let feed = self.feed.borrow();
        let all = match pace {
            Pace::Open { schedule, .. } => schedule.total(),
            Pace::Closed { .. } | Pace::Granted { .. } => feed.taken(),
        };
        // After an interrupt, more transactions may have ended than the shortened schedule contains.
        self.records * all.saturating_sub(feed.written())
    }

    /// See [`Feed::charge_unwritten`].
    pub fn charge_unfinished(
        &self,
        pace: &Pace,
        from_ns: u64,
        end_ns: u64,
        latency: &mut Histogram<u64>,
    ) -> u64 {
        self.feed.borrow().charge_unwritten(pace, from_ns, end_ns, latency)
    }
}

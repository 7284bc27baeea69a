//! The coordinator of one partition of `__transaction_state`: its ids, its replay, its timers, and requests
//! that wait for the end of a transaction.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ErrorCode;
use storage::clock::MonotonicMs;

use super::api::{Marker, Output, Partitions, Request, TransactionReply};
use super::config::TransactionConfig;
use super::limits::{Memory, MemoryShare, MemoryUsage, TRANSACTIONAL_ID_BYTES_MAX};
use super::record::TransactionRecord;
use super::state::{Transaction, TransactionState};
use crate::coordinator::{Coordinator, Now, ReplyToken, handle_due_timers};
use crate::names::TRANSACTION_STATE_TOPIC;
use crate::planted::PlantedBug;
use crate::security::Principal;
use crate::timers::Timers;

/// The backoff before background work is retried after a rejected append.
const APPEND_BACKOFF_MS: i64 = 10_000;
/// The maximum number of ids that expire in one batch.
const EXPIRY_BATCH_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The timeout of an open transaction.
    Timeout(Rc<str>),
    /// Resumes or times out the requests that wait for a transaction to complete.
    Waiters(Rc<str>),
    /// Completes a transaction without pending markers: it has no partitions, or its completion record was
    /// rejected.
    Completion(Rc<str>),
    /// The scan for expired ids.
    Expiry,
}

/// One transactional id.
#[derive(Debug)]
pub(super) struct Entry {
    /// The persistent state.
    pub transaction: Transaction,
    /// Partitions whose marker is not confirmed yet.
    pub pending_markers: Partitions,
    /// Requests that wait for the transaction to complete, with their deadlines.
    pub waiters: Vec<(ReplyToken, Request, MonotonicMs)>,
    /// Whether a partition rejected the marker because it has seen a later producer epoch.
    pub is_superseded: bool,
}

/// All transactional ids of one partition of `__transaction_state`.
///
/// Persistent state changes only in [`Coordinator::replay`]; see [`crate::coordinator`].
#[derive(Debug)]
pub struct TransactionCoordinator {
    pub(super) config: Rc<TransactionConfig>,
    pub(super) ids: BTreeMap<Rc<str>, Entry>,
    pub(super) timers: Timers<Timer>,
    pub(super) memory: MemoryShare,
    /// The time of the latest call.
    pub(super) now: Now,
    /// The sender of the current request, if known.
    pub(super) principal: Option<Principal>,
    /// Whether the partition has been loaded. Timers start only then.
    is_loaded: bool,
}

impl TransactionCoordinator {
    /// A coordinator without ids, whose memory counts towards `usage`.
    pub fn new(config: Rc<TransactionConfig>, usage: MemoryUsage) -> Self {
        TransactionCoordinator {
            config,
            ids: BTreeMap::new(),
            timers: Timers::default(),
            memory: MemoryShare { total: usage, own: Memory::default() },
            now: Now::default(),
            principal: None,
            is_loaded: false,
        }
    }

    pub fn transaction(&self, transactional_id: &str) -> Option<&Transaction> {
        self.ids.get(transactional_id).map(|entry| &entry.transaction)
    }

    /// The number of transactional ids.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Handles a request. The reply may be part of a later output.
    pub fn request(
        &mut self,
        transactional_id: &str,
        request: Request,
        token: ReplyToken,
        now: Now,
    ) -> Output {
        self.advance_clock(now);
        self.check_id(transactional_id);
        if transactional_id.is_empty() || transactional_id.len() > TRANSACTIONAL_ID_BYTES_MAX {
            return Output::reply(token, TransactionReply::Rejected(ErrorCode::INVALID_REQUEST));
        }
        let deadline_ms = now.monotonic + self.config.wait_timeout_ms;
        self.dispatch(transactional_id, request, token, deadline_ms)
    }

    /// As [`request`](Self::request), but if transactional ids have reached their memory limit, a new id may
    /// still be charged to the memory reserve of `principal`.
    pub fn request_as(
        &mut self,
        principal: Option<Principal>,
        transactional_id: &str,
        request: Request,
        token: ReplyToken,
        now: Now,
    ) -> Output {
        self.principal = principal;
        let output = self.request(transactional_id, request, token, now);
        self.principal = None;
        output
    }

    /// Aborts an id's open transaction as its timeout would, so that its producer cannot commit it.
    pub fn abort(&mut self, transactional_id: &str, token: ReplyToken, now: Now) -> Output {
        self.advance_clock(now);
        let mut output = self.time_out(transactional_id);
        output.replies.push((token, TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED)));
        output
    }

    /// Handles a request, or queues it while a transaction is completing.
    fn dispatch(
        &mut self,
        id: &str,
        request: Request,
        token: ReplyToken,
        deadline_ms: MonotonicMs,
    ) -> Output {
        // Verification is read-only, so it need not wait.
        if let Request::Verify { producer, partitions } = &request {
            return Output::reply(token, self.verify(id, *producer, partitions));
        }
        if let Some((id, entry)) = self.ids.get_key_value(id)
            && entry.transaction.state.prepared_outcome().is_some()
        {
            let id = Rc::clone(id);
            return self.wait(id, request, token, deadline_ms);
        }
        match request {
            Request::Init { timeout_ms, expected, spare_producer_id } => {
                self.init(id, timeout_ms, expected, spare_producer_id, token, deadline_ms)
            }
            Request::Add { producer, partitions, version } => {
                self.add(id, producer, partitions, version, token)
            }
            Request::End { producer, is_commit, version, spare_producer_id } => {
                self.end(id, producer, is_commit, version, spare_producer_id, token)
            }
            Request::Verify { .. } => unreachable!("handled above"),
        }
    }

    pub(super) fn wait(
        &mut self,
        id: Rc<str>,
        request: Request,
        token: ReplyToken,
        deadline_ms: MonotonicMs,
    ) -> Output {
        if deadline_ms <= self.now.monotonic {
            return Output::reply(token, TransactionReply::Rejected(ErrorCode::CONCURRENT_TRANSACTIONS));
        }
        let entry = self.ids.get_mut(&id).expect("the id has an unfinished transaction");
        entry.waiters.push((token, request, deadline_ms));
        let earliest = entry
            .waiters
            .iter()
            .map(|(.., deadline_ms)| *deadline_ms)
            .min()
            .expect("a waiter was just added");
        self.timers.schedule(Timer::Waiters(id), earliest);
        Output::default()
    }

    /// Handles the requests that waited for a transaction to complete. The completion record precedes their
    /// records.
    pub(super) fn resume_waiters(&mut self, id: &str) -> Output {
        let Some(entry) = self.ids.get_mut(id) else { return Output::default() };
        let mut waiters = std::mem::take(&mut entry.waiters).into_iter();
        let mut output = Output::default();
        while output.records.is_empty()
            && let Some((token, request, deadline_ms)) = waiters.next()
        {
            output.extend(self.dispatch(id, request, token, deadline_ms));
        }
        // The remaining waiters depend on the new record, so they resume right after it is replayed.
        if waiters.len() > 0 {
            self.timers.schedule(Timer::Waiters(Rc::from(id)), self.now.monotonic);
            self.ids.get_mut(id).expect("looked up above").waiters.extend(waiters);
        }
        output
    }

    /// Resumes the waiters if the transaction is complete. Otherwise fails the expired ones with the
    /// retriable CONCURRENT_TRANSACTIONS.
    fn poll_waiters(&mut self, id: &Rc<str>) -> Output {
        let now_ms = self.now.monotonic;
        let Some(entry) = self.ids.get_mut(id) else { return Output::default() };
        if entry.transaction.state.prepared_outcome().is_none() {
            return self.resume_waiters(id);
        }
        let (expired, waiters) = std::mem::take(&mut entry.waiters)
            .into_iter()
            .partition(|(.., deadline_ms)| *deadline_ms <= now_ms);
        entry.waiters = waiters;
        let next = entry.waiters.iter().map(|(.., deadline_ms)| *deadline_ms).min();
        if let Some(next) = next {
            self.timers.schedule(Timer::Waiters(Rc::clone(id)), next);
        }
        let expired: Vec<(ReplyToken, Request, MonotonicMs)> = expired;
        let replies = expired
            .into_iter()
            .map(|(token, ..)| (token, TransactionReply::Rejected(ErrorCode::CONCURRENT_TRANSACTIONS)));
        Output { replies: replies.collect(), ..Output::default() }
    }

    /// Returns the record that stores `transaction` as the state of `id`.
    pub(super) fn state_record(&self, id: &str, transaction: Transaction) -> TransactionRecord {
        let transaction = Transaction { updated_ms: self.now.wall, ..transaction };
        TransactionRecord { transactional_id: id.to_owned(), transaction: Some(transaction) }
    }

    /// Aborts an open transaction that has timed out. Its producer needs a new epoch to continue.
    fn time_out(&mut self, id: &str) -> Output {
        let Some(entry) = self.ids.get(id) else { return Output::default() };
        if entry.transaction.state != TransactionState::Ongoing {
            return Output::default();
        }
        if self.config.planted.has(PlantedBug::TimeoutKeepsEpoch) {
            return self.prepare(id, entry.transaction.clone(), false);
        }
        self.fence(id, true)
    }

    /// Writes tombstones for idle ids, except those with an unfinished transaction or waiting requests.
    fn expire(&mut self) -> Output {
        let oldest_ms = self.now.validated.0 - self.config.transactional_id_expiration_ms;
        let is_idle = |entry: &&Entry| {
            let transaction = &entry.transaction;
            let is_inactive = transaction.state != TransactionState::Ongoing
                && transaction.state.prepared_outcome().is_none();
            is_inactive && entry.waiters.is_empty() && transaction.updated_ms.0 <= oldest_ms
        };
        let idle = self.ids.iter().filter(|(_, entry)| is_idle(entry)).map(|(id, _)| id.to_string());
        let idle: Vec<String> = idle.take(EXPIRY_BATCH_MAX).collect();
        let delay_ms =
            if idle.len() == EXPIRY_BATCH_MAX { 0 } else { self.config.expiration_check_interval_ms };
        self.timers.schedule(Timer::Expiry, self.now.monotonic + delay_ms);
        let records = idle
            .into_iter()
            .map(|transactional_id| TransactionRecord { transactional_id, transaction: None });
        Output { records: records.collect(), ..Output::default() }
    }

    fn advance_clock(&mut self, now: Now) {
        debug_assert!(now.monotonic >= self.now.monotonic, "the monotonic clock never goes back");
        self.now = now;
    }

    /// Schedules the timeout of an open transaction. Time that elapsed before loading counts towards it.
    fn start_timeout(&mut self, id: &Rc<str>) {
        let transaction = &self.ids[id].transaction;
        let open_for_ms =
            (self.now.wall.0 - transaction.started_ms.0).clamp(0, i64::from(transaction.timeout_ms));
        let remaining_ms = i64::from(transaction.timeout_ms) - open_for_ms;
        self.timers.schedule(Timer::Timeout(Rc::clone(id)), self.now.monotonic + remaining_ms);
    }
}

impl Coordinator for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_STATE_TOPIC;
    type Record<'a> = TransactionRecord;
    type Reply = TransactionReply;
    type Message = Marker;

    fn replay(&mut self, record: &TransactionRecord) {
        let id: Rc<str> = record.transactional_id.as_str().into();
        let size = |transaction: &Transaction| Memory::estimate(&id, &transaction.partitions);
        let before = self.transaction(&id).map(size).unwrap_or_default();
        self.memory.replace(before, record.transaction.as_ref().map(size).unwrap_or_default());
        let Some(transaction) = &record.transaction else {
            self.ids.remove(&id);
            return;
        };
        let entry = self.ids.entry(Rc::clone(&id)).or_insert_with(|| Entry {
            transaction: transaction.clone(),
            pending_markers: Partitions::new(),
            waiters: Vec::new(),
            is_superseded: false,
        });
        entry.is_superseded = false;
        entry.transaction = transaction.clone();
        entry.pending_markers = match transaction.state.prepared_outcome() {
            Some(_) => transaction.partitions.clone(),
            None => Partitions::new(),
        };
        if !self.is_loaded {
            return;
        }
        // A transaction without partitions has no markers to wait for.
        if self.all_markers_written(&id) {
            self.timers.schedule(Timer::Completion(Rc::clone(&id)), self.now.monotonic);
        }
        match transaction.state {
            // Adding partitions does not extend the timeout.
            TransactionState::Ongoing
                if self.timers.deadline_ms(&Timer::Timeout(Rc::clone(&id))).is_none() =>
            {
                self.start_timeout(&id);
            }
            TransactionState::Ongoing => {}
            _ => self.timers.cancel(&Timer::Timeout(id)),
        }
    }

    fn on_loaded(&mut self, now: Now) -> Output {
        self.advance_clock(now);
        self.is_loaded = true;
        self.timers.schedule(Timer::Expiry, now.monotonic + self.config.expiration_check_interval_ms);
        let mut output = Output::default();
        for id in self.ids.keys().cloned().collect::<Vec<_>>() {
            if self.ids[&id].transaction.state == TransactionState::Ongoing {
                self.start_timeout(&id);
            }
            // Marker progress is not persisted, so resend to all partitions.
            if !self.config.planted.has(PlantedBug::PreparedNotResumed) {
                output.messages.extend(self.marker(&id));
            }
            if self.all_markers_written(&id) {
                self.timers.schedule(Timer::Completion(id), now.monotonic);
            }
        }
        self.check();
        output
    }

    fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        self.timers.next_ms()
    }

    fn tick(&mut self, now: Now) -> Output {
        self.advance_clock(now);
        self.check();
        handle_due_timers(
            self,
            now.monotonic,
            |this| &mut this.timers,
            |this, timer| match timer {
                Timer::Timeout(id) => this.time_out(&id),
                Timer::Waiters(id) => this.poll_waiters(&id),
                Timer::Completion(id) => this.complete(&id),
                Timer::Expiry => this.expire(),
            },
        )
    }

    fn on_append_rejected(&mut self, output: Output, code: ErrorCode, now: Now) -> Output {
        self.advance_clock(now);
        // Drop the markers, because their decision was not recorded.
        let replies = output.replies.into_iter().map(|(token, _)| (token, TransactionReply::Rejected(code)));
        let mut rejected = Output { replies: replies.collect(), ..Output::default() };
        for record in &output.records {
            if record.transaction.is_none() {
                self.timers.schedule(Timer::Expiry, now.monotonic + APPEND_BACKOFF_MS);
            }
            let Some((id, _)) = self.ids.get_key_value(record.transactional_id.as_str()) else { continue };
            let (id, retry_at_ms) = (Rc::clone(id), now.monotonic + APPEND_BACKOFF_MS);
            let entry = self.ids.get_mut(&id).expect("looked up above");
            if entry.transaction.state.prepared_outcome().is_some() {
                self.timers.schedule(Timer::Completion(id), retry_at_ms);
                continue;
            }
            // The transaction was not prepared, so the completion that the waiters expect will not happen.
            let waiters = std::mem::take(&mut entry.waiters).into_iter();
            rejected.replies.extend(waiters.map(|(token, ..)| (token, TransactionReply::Rejected(code))));
            let timeout = Timer::Timeout(Rc::clone(&id));
            if entry.transaction.state == TransactionState::Ongoing
                && self.timers.deadline_ms(&timeout).is_none()
            {
                self.timers.schedule(timeout, retry_at_ms);
            }
        }
        rejected
    }
}

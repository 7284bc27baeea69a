//! Tests of the transaction coordinator with an in-memory log and a simulated clock.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use protocol::ErrorCode;
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};

use super::api::{Output, Partitions};
use super::state::LAST_EPOCH;
use super::*;
use crate::coordinator::{Coordinator, CoordinatorRecord, Now, ReplyToken};

mod limits;

const ID: &str = "payments";
const TIMEOUT_MS: i32 = 60_000;
/// Close to `LAST_EPOCH`, so that a few epoch bumps exhaust the epochs.
const FIRST_EPOCH: i16 = LAST_EPOCH - 3;

struct Harness {
    coordinator: TransactionCoordinator,
    log: Vec<(Bytes, Option<Bytes>)>,
    replies: BTreeMap<ReplyToken, TransactionReply>,
    markers: Vec<Marker>,
    now_ms: i64,
    next_token: u64,
    next_producer_id: i64,
    append_error: Option<ErrorCode>,
}

fn coordinator() -> TransactionCoordinator {
    let config = TransactionConfig { first_epoch: FIRST_EPOCH, ..TransactionConfig::default() };
    TransactionCoordinator::new(Rc::new(config), MemoryUsage::default())
}

impl Harness {
    fn new() -> Self {
        let mut harness = Harness {
            coordinator: coordinator(),
            log: Vec::new(),
            replies: BTreeMap::new(),
            markers: Vec::new(),
            now_ms: 1_000_000,
            next_token: 0,
            next_producer_id: 1_000,
            append_error: None,
        };
        let output = harness.coordinator.on_loaded(harness.now());
        harness.apply(output);
        harness
    }

    fn now(&self) -> Now {
        Now {
            monotonic: MonotonicMs(self.now_ms),
            wall: WallClockMs(self.now_ms),
            validated: ValidatedWallClockMs(self.now_ms),
        }
    }

    fn apply(&mut self, mut output: Output) {
        if let Some(code) = self.append_error.filter(|_| !output.records.is_empty()) {
            output = self.coordinator.on_append_rejected(output, code, self.now());
        }
        for record in &output.records {
            let (key, value) = record.encode().unwrap();
            assert_eq!(TransactionRecord::decode(&key, value.as_deref()).unwrap(), *record);
            self.coordinator.replay(record);
            self.log.push((key, value));
        }
        self.replies.extend(output.replies);
        self.markers.extend(output.messages);
        self.coordinator.check();
    }

    /// Sends a request, and retries it with a new producer id if one is needed. The reply is `None` while the
    /// request waits.
    fn call(&mut self, request: Request) -> (ReplyToken, Option<TransactionReply>) {
        let token = self.send(request.clone());
        if self.replies.get(&token) != Some(&TransactionReply::NeedsProducerId) {
            return (token, self.replies.get(&token).copied());
        }
        self.next_producer_id += 1;
        let token = self.send(request.with_producer_id(self.next_producer_id));
        (token, self.replies.get(&token).copied())
    }

    fn send(&mut self, request: Request) -> ReplyToken {
        let token = ReplyToken(self.next_token);
        self.next_token += 1;
        let output = self.coordinator.request(ID, request, token, self.now());
        self.apply(output);
        token
    }

    /// Confirms all markers in flight.
    fn write_markers(&mut self) {
        for marker in std::mem::take(&mut self.markers) {
            self.write_marker(&marker);
        }
    }

    fn write_marker(&mut self, marker: &Marker) {
        let now = self.now();
        let output = self.coordinator.on_markers_written(ID, marker.producer, &marker.partitions, now);
        self.apply(output);
        self.run_due_timers();
    }

    fn run_due_timers(&mut self) {
        for _ in 0..100 {
            if self.coordinator.next_deadline_ms().is_none_or(|due_ms| due_ms.0 > self.now_ms) {
                return;
            }
            let output = self.coordinator.tick(self.now());
            self.apply(output);
        }
        panic!("timers keep firing");
    }

    fn advance(&mut self, ms: i64) {
        self.now_ms += ms;
        self.run_due_timers();
    }

    /// Loads a new coordinator from the log. Markers in flight are lost.
    fn reload(&mut self) {
        self.coordinator = coordinator();
        for (key, value) in &self.log {
            self.coordinator.replay(&TransactionRecord::decode(key, value.as_deref()).unwrap());
        }
        self.markers.clear();
        let output = self.coordinator.on_loaded(self.now());
        self.apply(output);
        self.run_due_timers();
    }

    fn init(&mut self) -> Producer {
        match self.call(init(None)) {
            (_, Some(TransactionReply::Done(producer))) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, partition: i32, version: i16) -> TransactionReply {
        let partitions = partitions([partition]);
        self.call(Request::Add { producer, partitions, version }).1.expect("the reply is immediate")
    }

    fn end(&mut self, producer: Producer, is_commit: bool, version: i16) -> Option<TransactionReply> {
        self.call(Request::End { producer, is_commit, version, spare_producer_id: None }).1
    }

    fn state(&self) -> TransactionState {
        self.coordinator.transaction(ID).expect("the id exists").state
    }
}

fn init(expected: Option<Producer>) -> Request {
    Request::Init { timeout_ms: TIMEOUT_MS, expected, spare_producer_id: None }
}

fn partitions(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    [("topic".to_owned(), indexes.into_iter().collect::<BTreeSet<i32>>())].into()
}

fn rejected(code: ErrorCode) -> Option<TransactionReply> {
    Some(TransactionReply::Rejected(code))
}

#[test]
fn a_transaction_completes_when_all_markers_are_written() {
    for version in [0, 2] {
        let mut harness = Harness::new();
        let producer = harness.init();
        assert_eq!(harness.add(producer, 1, version), TransactionReply::Done(producer));
        assert_eq!(harness.add(producer, 2, version), TransactionReply::Done(producer));
        let records = harness.log.len();
        assert_eq!(harness.add(producer, 1, version), TransactionReply::Done(producer), "already added");
        assert_eq!(harness.log.len(), records);
        let next = Producer { epoch: producer.epoch + i16::from(version == 2), ..producer };
        assert_eq!(harness.end(producer, true, version), Some(TransactionReply::Done(next)));
        assert_eq!(harness.state(), TransactionState::PrepareCommit);
        let marker = harness.markers.pop().expect("a marker was sent");
        assert_eq!(
            (marker.producer, marker.is_commit, &marker.partitions),
            (next, true, &partitions([1, 2]))
        );
        harness.write_marker(&Marker { partitions: partitions([1]), ..marker.clone() });
        assert_eq!(harness.state(), TransactionState::PrepareCommit, "one marker is pending");
        harness.write_marker(&Marker { partitions: partitions([2]), ..marker });
        assert_eq!(harness.state(), TransactionState::CompleteCommit);
    }
}

#[test]
fn waiting_requests_resume_as_soon_as_the_transaction_completes() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.add(producer, 1, 2);
    let Some(TransactionReply::Done(next)) = harness.end(producer, true, 2) else {
        panic!("the commit failed")
    };
    let add = |partition| Request::Add { producer: next, partitions: partitions([partition]), version: 2 };
    let waiting: Vec<_> = (1..=4).map(|partition| harness.call(add(partition))).collect();
    assert!(waiting.iter().all(|(_, reply)| reply.is_none()), "{waiting:?}");
    harness.write_markers();
    for (token, _) in waiting {
        assert_eq!(harness.replies.get(&token), Some(&TransactionReply::Done(next)));
    }
    let transaction = harness.coordinator.transaction(ID).expect("the id exists");
    assert_eq!(transaction.partitions, partitions([1, 2, 3, 4]));
}

#[test]
fn a_new_producer_fences_the_previous_one_and_aborts_its_transaction() {
    let mut harness = Harness::new();
    let old = harness.init();
    harness.add(old, 1, 2);
    let (token, reply) = harness.call(init(None));
    assert_eq!(reply, None, "the old transaction has to end first");
    assert_eq!(harness.add_error(old), ErrorCode::CONCURRENT_TRANSACTIONS);
    let marker = harness.markers[0].clone();
    assert!(!marker.is_commit && marker.producer.epoch == old.epoch + 1);
    harness.write_markers();
    let Some(TransactionReply::Done(new)) = harness.replies.get(&token).copied() else {
        panic!("{:?}", harness.replies)
    };
    assert_eq!(new, Producer { epoch: old.epoch + 2, ..old }, "the epoch of the markers is skipped");
    assert_eq!(harness.add(old, 1, 2), TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED));
    assert_eq!(harness.end(old, true, 2), rejected(ErrorCode::PRODUCER_FENCED));
}

impl Harness {
    /// Adds a partition on a copy of the coordinator while markers are pending, and returns the error after
    /// the wait times out.
    fn add_error(&mut self, producer: Producer) -> ErrorCode {
        let mut other = Harness { coordinator: coordinator(), log: self.log.clone(), ..Harness::new() };
        other.now_ms = self.now_ms;
        other.reload();
        let (token, reply) = other.call(Request::Add { producer, partitions: partitions([1]), version: 2 });
        assert_eq!(reply, None);
        other.advance(TransactionConfig::default().wait_timeout_ms);
        match other.replies.get(&token) {
            Some(TransactionReply::Rejected(code)) => *code,
            reply => panic!("{reply:?}"),
        }
    }
}

/// The result of EndTxn with transaction version 2 in each state without pending markers, for the current
/// epoch and for a retry.
#[test]
fn a_retried_end_txn_is_distinguished_from_a_stale_one() {
    use TransactionState::*;
    let done = |harness: &Harness| {
        Some(TransactionReply::Done(harness.coordinator.transaction(ID).unwrap().producer))
    };
    let fenced = rejected(ErrorCode::PRODUCER_FENCED);
    let invalid = rejected(ErrorCode::INVALID_TXN_STATE);
    for state in [Empty, Ongoing, CompleteCommit, CompleteAbort] {
        for (is_retry, is_commit) in [(true, false), (false, false), (true, true), (false, true)] {
            let mut harness = Harness::new();
            let mut producer = harness.init();
            if state == Ongoing || state == Empty {
                // Bump the epoch, so that there is one below the stored epoch.
                producer = harness.init();
            }
            if state != Empty {
                harness.add(producer, 1, 2);
            }
            if state == CompleteCommit || state == CompleteAbort {
                let Some(TransactionReply::Done(next)) = harness.end(producer, state == CompleteCommit, 2)
                else {
                    panic!()
                };
                producer = next;
                harness.write_markers();
            }
            assert_eq!(harness.state(), state);
            let sender = Producer { epoch: producer.epoch - i16::from(is_retry), ..producer };
            let reply = harness.end(sender, is_commit, 2);
            let next = Some(TransactionReply::Done(Producer { epoch: producer.epoch + 1, ..producer }));
            let expected = match (state, is_retry, is_commit) {
                (Ongoing, true, _) => fenced,
                (Ongoing, false, _) => next,
                (Empty, true, _) => fenced,
                (CompleteAbort, true, false) | (CompleteCommit, true, true) => done(&harness),
                (CompleteAbort, true, true) => fenced,
                (CompleteCommit, true, false) => invalid,
                (_, false, false) => next,
                (_, false, true) => invalid,
                other => panic!("{other:?}"),
            };
            assert_eq!(reply, expected, "{state:?}, retry: {is_retry}, commit: {is_commit}");
        }
    }
}

#[test]
fn epoch_exhaustion_leads_to_a_new_producer_id() {
    let mut harness = Harness::new();
    let mut producer = harness.init();
    let first = producer;
    for _ in FIRST_EPOCH..=LAST_EPOCH {
        assert_eq!(producer.id, first.id);
        harness.add(producer, 1, 2);
        let sender = producer;
        let Some(TransactionReply::Done(next)) = harness.end(sender, true, 2) else { panic!("{producer:?}") };
        let marker = harness.markers[0].clone();
        assert_eq!(marker.producer, Producer { epoch: sender.epoch + 1, ..sender });
        harness.write_markers();
        assert_eq!(harness.end(sender, true, 2), Some(TransactionReply::Done(next)), "the response was lost");
        producer = next;
    }
    assert_ne!(producer.id, first.id);
    assert_eq!(producer.epoch, FIRST_EPOCH);
    assert_eq!(harness.add(producer, 1, 2), TransactionReply::Done(producer));
}

#[test]
fn a_timed_out_transaction_is_aborted_and_its_producer_fenced() {
    for (version, is_reloaded) in [(0, false), (2, false), (2, true)] {
        let mut harness = Harness::new();
        let producer = harness.init();
        harness.add(producer, 1, version);
        harness.advance(i64::from(TIMEOUT_MS) - 1);
        assert_eq!(
            harness.add(producer, 2, version),
            TransactionReply::Done(producer),
            "the transaction has not timed out yet"
        );
        if is_reloaded {
            harness.reload();
        }
        assert_eq!(harness.state(), TransactionState::Ongoing);
        harness.advance(1);
        assert_eq!(harness.state(), TransactionState::PrepareAbort);
        harness.write_markers();
        assert_eq!(harness.state(), TransactionState::CompleteAbort);
        assert_eq!(harness.end(producer, true, version), rejected(ErrorCode::PRODUCER_FENCED));
        harness.advance(i64::from(TIMEOUT_MS) * 2);
        assert_eq!(harness.state(), TransactionState::CompleteAbort);
    }
}

#[test]
fn a_new_coordinator_resends_the_markers() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.add(producer, 1, 2);
    harness.end(producer, true, 2);
    let sent = harness.markers.clone();
    harness.reload();
    assert_eq!(harness.markers, sent);
    harness.write_markers();
    assert_eq!(harness.state(), TransactionState::CompleteCommit);
    // The previous coordinator's marker is confirmed late.
    harness.write_marker(&sent[0]);
    assert_eq!(harness.state(), TransactionState::CompleteCommit);
}

#[test]
fn the_producer_id_changes_on_epoch_exhaustion_in_every_transaction_version() {
    for version in [0, 2] {
        let mut harness = Harness::new();
        let first = harness.init();
        let mut last = first;
        for _ in 0..6 {
            last = harness.init();
            harness.add(last, 1, version);
            assert!(matches!(harness.end(last, true, version), Some(TransactionReply::Done(_))));
            harness.write_markers();
        }
        assert_ne!(last.id, first.id);
        let before = harness.coordinator.transaction(ID).cloned();
        harness.reload();
        assert_eq!(harness.coordinator.transaction(ID).cloned(), before);
    }
}

#[test]
fn a_retried_init_gets_the_same_epoch_and_a_replaced_producer_is_fenced() {
    let mut harness = Harness::new();
    let first = harness.init();
    let (_, reply) = harness.call(init(Some(first)));
    let next = Producer { epoch: first.epoch + 1, ..first };
    assert_eq!(reply, Some(TransactionReply::Done(next)));
    assert_eq!(
        harness.call(init(Some(first))).1,
        Some(TransactionReply::Done(next)),
        "the response was lost"
    );
    let third = harness.init();
    assert_eq!(third.epoch, next.epoch + 1);
    assert_eq!(harness.call(init(Some(first))).1, rejected(ErrorCode::PRODUCER_FENCED));
    assert_eq!(harness.call(init(Some(next))).1, rejected(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn a_rejected_append_leaves_the_state_unchanged() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.add(producer, 1, 2);
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(harness.end(producer, true, 2), rejected(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert!(harness.markers.is_empty());
    assert_eq!(harness.call(init(Some(producer))).1, rejected(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    harness.append_error = None;
    assert_eq!(harness.state(), TransactionState::Ongoing);
    assert!(matches!(harness.end(producer, true, 2), Some(TransactionReply::Done(_))));
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    harness.write_markers();
    assert_eq!(harness.state(), TransactionState::PrepareCommit, "the completion record was rejected");
    harness.append_error = None;
    harness.advance(20_000);
    assert_eq!(harness.state(), TransactionState::CompleteCommit);
}

#[test]
fn idle_ids_expire_unless_their_transaction_is_unfinished() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.advance(6 * 24 * 3_600_000);
    harness.add(producer, 1, 0);
    harness.end(producer, true, 0);
    harness.advance(9 * 24 * 3_600_000);
    assert_eq!(harness.state(), TransactionState::PrepareCommit, "the marker is pending");
    harness.write_markers();
    harness.advance(8 * 24 * 3_600_000);
    assert_eq!(harness.coordinator.transaction(ID), None);
    harness.reload();
    assert!(harness.coordinator.is_empty());
}

#[test]
fn invalid_requests_are_rejected() {
    let mut harness = Harness::new();
    let unknown = Producer { id: 5, epoch: 0 };
    assert_eq!(
        harness.add(unknown, 1, 2),
        TransactionReply::Rejected(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    );
    assert_eq!(harness.end(unknown, true, 2), rejected(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
    let excessive_timeout = Request::Init { timeout_ms: 900_001, expected: None, spare_producer_id: None };
    assert_eq!(harness.call(excessive_timeout).1, rejected(ErrorCode::INVALID_TRANSACTION_TIMEOUT));
    let producer = harness.init();
    let verify = Request::Verify { producer, partitions: partitions([1]) };
    assert_eq!(harness.call(verify.clone()).1, rejected(ErrorCode::INVALID_TXN_STATE));
    harness.add(producer, 1, 0);
    assert_eq!(harness.call(verify).1, Some(TransactionReply::Done(producer)));
    assert_eq!(harness.end(producer, true, 0), Some(TransactionReply::Done(producer)));
    harness.write_markers();
    assert_eq!(
        harness.end(producer, true, 0),
        Some(TransactionReply::Done(producer)),
        "the response was lost"
    );
    assert_eq!(harness.end(producer, false, 0), rejected(ErrorCode::INVALID_TXN_STATE));
}

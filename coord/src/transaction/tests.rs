//! Tests of the transaction coordinator with an in-memory log and a simulated clock.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use protocol::ErrorCode;
use storage::clock::{MonotonicMs, ProvenWallClockMs, WallClockMs};

use super::api::{Output, Partitions};
use super::state::LAST_EPOCH;
use super::*;
use crate::coordinator::{Coordinator, CoordinatorRecord, Now, ReplyToken};

mod limits;

const ID: &str = "payments";
const TIMEOUT_MS: i32 = 60_000;
/// Close to `LAST_EPOCH`, so that every code path reaches epoch exhaustion.
const FIRST_EPOCH: i16 = LAST_EPOCH - 3;

struct Shell {
    coordinator: TransactionCoordinator,
    log: Vec<(Bytes, Option<Bytes>)>,
    answers: BTreeMap<ReplyToken, Answer>,
    markers: Vec<Marker>,
    now_ms: i64,
    next_token: u64,
    next_producer_id: i64,
    refuses: Option<ErrorCode>,
}

fn coordinator() -> TransactionCoordinator {
    let config = TransactionConfig { first_epoch: FIRST_EPOCH, ..TransactionConfig::default() };
    TransactionCoordinator::new(Rc::new(config), MemoryUsage::default())
}

impl Shell {
    fn new() -> Self {
        let mut shell = Shell {
            coordinator: coordinator(),
            log: Vec::new(),
            answers: BTreeMap::new(),
            markers: Vec::new(),
            now_ms: 1_000_000,
            next_token: 0,
            next_producer_id: 1_000,
            refuses: None,
        };
        let output = shell.coordinator.loaded(shell.now());
        shell.carry_out(output);
        shell
    }

    fn now(&self) -> Now {
        Now {
            monotonic: MonotonicMs(self.now_ms),
            wall: WallClockMs(self.now_ms),
            proven: ProvenWallClockMs(self.now_ms),
        }
    }

    fn carry_out(&mut self, mut output: Output) {
        if let Some(code) = self.refuses.filter(|_| !output.records.is_empty()) {
            output = self.coordinator.append_refused(output, code, self.now());
        }
        for record in &output.records {
            let (key, value) = record.encode().unwrap();
            assert_eq!(TransactionRecord::decode(&key, value.as_deref()).unwrap(), *record);
            self.coordinator.replay(record);
            self.log.push((key, value));
        }
        self.answers.extend(output.replies);
        self.markers.extend(output.messages);
        self.coordinator.check();
    }

    /// Sends a request, and retries it with a new producer id if one is needed. The reply is `None` while the
    /// request waits.
    fn ask(&mut self, request: Request) -> (ReplyToken, Option<Answer>) {
        let token = self.send(request.clone());
        if self.answers.get(&token) != Some(&Answer::WantsProducerId) {
            return (token, self.answers.get(&token).copied());
        }
        self.next_producer_id += 1;
        let token = self.send(request.with_producer_id(self.next_producer_id));
        (token, self.answers.get(&token).copied())
    }

    fn send(&mut self, request: Request) -> ReplyToken {
        let token = ReplyToken(self.next_token);
        self.next_token += 1;
        let output = self.coordinator.request(ID, request, token, self.now());
        self.carry_out(output);
        token
    }

    /// Confirms all markers in flight.
    fn mark(&mut self) {
        for marker in std::mem::take(&mut self.markers) {
            self.mark_one(&marker);
        }
    }

    fn mark_one(&mut self, marker: &Marker) {
        let now = self.now();
        let output = self.coordinator.marked(ID, marker.producer, &marker.partitions, now);
        self.carry_out(output);
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            if self.coordinator.next_deadline_ms().is_none_or(|due_ms| due_ms.0 > self.now_ms) {
                return;
            }
            let output = self.coordinator.tick(self.now());
            self.carry_out(output);
        }
        panic!("timers keep firing");
    }

    fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
        self.settle();
    }

    /// Loads a new coordinator from the log. Markers in flight are lost.
    fn reload(&mut self) {
        self.coordinator = coordinator();
        for (key, value) in &self.log {
            self.coordinator.replay(&TransactionRecord::decode(key, value.as_deref()).unwrap());
        }
        self.markers.clear();
        let output = self.coordinator.loaded(self.now());
        self.carry_out(output);
        self.settle();
    }

    fn init(&mut self) -> Producer {
        match self.ask(init(None)) {
            (_, Some(Answer::Done(producer))) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, partition: i32, version: i16) -> Answer {
        let partitions = partitions([partition]);
        self.ask(Request::Add { producer, partitions, version }).1.expect("the reply is immediate")
    }

    fn end(&mut self, producer: Producer, is_commit: bool, version: i16) -> Option<Answer> {
        self.ask(Request::End { producer, is_commit, version, spare_producer_id: None }).1
    }

    fn state(&self) -> TransactionState {
        self.coordinator.transaction(ID).expect("the id exists").state
    }
}

fn init(expected: Option<Producer>) -> Request {
    Request::Init { timeout_ms: TIMEOUT_MS, expected, spare_producer_id: None }
}

fn partitions(of: impl IntoIterator<Item = i32>) -> Partitions {
    [("topic".to_owned(), of.into_iter().collect::<BTreeSet<i32>>())].into()
}

fn refused(code: ErrorCode) -> Option<Answer> {
    Some(Answer::Refused(code))
}

#[test]
fn a_transaction_is_complete_when_all_partitions_know_how_it_ended() {
    for version in [0, 2] {
        let mut shell = Shell::new();
        let producer = shell.init();
        assert_eq!(shell.add(producer, 1, version), Answer::Done(producer));
        assert_eq!(shell.add(producer, 2, version), Answer::Done(producer));
        let records = shell.log.len();
        assert_eq!(shell.add(producer, 1, version), Answer::Done(producer), "already added");
        assert_eq!(shell.log.len(), records);
        let next = Producer { epoch: producer.epoch + i16::from(version == 2), ..producer };
        assert_eq!(shell.end(producer, true, version), Some(Answer::Done(next)));
        assert_eq!(shell.state(), TransactionState::PrepareCommit);
        let marker = shell.markers.pop().expect("a marker was sent");
        assert_eq!(
            (marker.producer, marker.is_commit, &marker.partitions),
            (next, true, &partitions([1, 2]))
        );
        shell.mark_one(&Marker { partitions: partitions([1]), ..marker.clone() });
        assert_eq!(shell.state(), TransactionState::PrepareCommit, "one marker is pending");
        shell.mark_one(&Marker { partitions: partitions([2]), ..marker });
        assert_eq!(shell.state(), TransactionState::CompleteCommit);
    }
}

#[test]
fn all_who_wait_for_the_end_of_a_transaction_are_served_right_after_it() {
    let mut shell = Shell::new();
    let producer = shell.init();
    shell.add(producer, 1, 2);
    let Some(Answer::Done(next)) = shell.end(producer, true, 2) else { panic!("the commit failed") };
    let add = |partition| Request::Add { producer: next, partitions: partitions([partition]), version: 2 };
    let waiting: Vec<_> = (1..=4).map(|partition| shell.ask(add(partition))).collect();
    assert!(waiting.iter().all(|(_, answer)| answer.is_none()), "{waiting:?}");
    shell.mark();
    for (token, _) in waiting {
        assert_eq!(shell.answers.get(&token), Some(&Answer::Done(next)));
    }
    let transaction = shell.coordinator.transaction(ID).expect("the id exists");
    assert_eq!(transaction.partitions, partitions([1, 2, 3, 4]));
}

#[test]
fn who_begins_fences_the_one_before_and_aborts_its_transaction() {
    let mut shell = Shell::new();
    let old = shell.init();
    shell.add(old, 1, 2);
    let (token, answer) = shell.ask(init(None));
    assert_eq!(answer, None, "the old transaction has to end first");
    assert_eq!(shell.add_refusal(old), ErrorCode::CONCURRENT_TRANSACTIONS);
    let marker = shell.markers[0].clone();
    assert!(!marker.is_commit && marker.producer.epoch == old.epoch + 1);
    shell.mark();
    let Some(Answer::Done(new)) = shell.answers.get(&token).copied() else { panic!("{:?}", shell.answers) };
    assert_eq!(new, Producer { epoch: old.epoch + 2, ..old }, "the epoch of the markers is skipped");
    assert_eq!(shell.add(old, 1, 2), Answer::Refused(ErrorCode::PRODUCER_FENCED));
    assert_eq!(shell.end(old, true, 2), refused(ErrorCode::PRODUCER_FENCED));
}

impl Shell {
    /// Adds a partition on a copy of the coordinator while markers are pending, and returns the error after
    /// the wait times out.
    fn add_refusal(&mut self, producer: Producer) -> ErrorCode {
        let mut other = Shell { coordinator: coordinator(), log: self.log.clone(), ..Shell::new() };
        other.now_ms = self.now_ms;
        other.reload();
        let (token, answer) = other.ask(Request::Add { producer, partitions: partitions([1]), version: 2 });
        assert_eq!(answer, None);
        other.pass(TransactionConfig::default().patience_ms);
        match other.answers.get(&token) {
            Some(Answer::Refused(code)) => *code,
            answer => panic!("{answer:?}"),
        }
    }
}

/// The result of EndTxn with transaction version 2 in each state, for the current epoch and for a retry.
#[test]
fn an_end_that_is_repeated_is_told_apart_from_one_that_comes_too_late() {
    use TransactionState::*;
    let done = |shell: &Shell| Some(Answer::Done(shell.coordinator.transaction(ID).unwrap().producer));
    let fenced = refused(ErrorCode::PRODUCER_FENCED);
    let invalid = refused(ErrorCode::INVALID_TXN_STATE);
    for state in [Empty, Ongoing, CompleteCommit, CompleteAbort] {
        for (is_retry, is_commit) in [(true, false), (false, false), (true, true), (false, true)] {
            let mut shell = Shell::new();
            let mut producer = shell.init();
            if state == Ongoing || state == Empty {
                // Bump the epoch, so that there is one below the stored epoch.
                producer = shell.init();
            }
            if state != Empty {
                shell.add(producer, 1, 2);
            }
            if state == CompleteCommit || state == CompleteAbort {
                let Some(Answer::Done(next)) = shell.end(producer, state == CompleteCommit, 2) else {
                    panic!()
                };
                producer = next;
                shell.mark();
            }
            assert_eq!(shell.state(), state);
            let asked = Producer { epoch: producer.epoch - i16::from(is_retry), ..producer };
            let answer = shell.end(asked, is_commit, 2);
            let next = Some(Answer::Done(Producer { epoch: producer.epoch + 1, ..producer }));
            let right = match (state, is_retry, is_commit) {
                (Ongoing, true, _) => fenced,
                (Ongoing, false, _) => next,
                (Empty, true, _) => fenced,
                (CompleteAbort, true, false) | (CompleteCommit, true, true) => done(&shell),
                (CompleteAbort, true, true) => fenced,
                (CompleteCommit, true, false) => invalid,
                (_, false, false) => next,
                (_, false, true) => invalid,
                other => panic!("{other:?}"),
            };
            assert_eq!(answer, right, "{state:?}, retry: {is_retry}, commit: {is_commit}");
        }
    }
}

#[test]
fn epochs_run_out_and_a_new_producer_id_follows() {
    let mut shell = Shell::new();
    let mut producer = shell.init();
    let first = producer;
    for _ in FIRST_EPOCH..=LAST_EPOCH {
        assert_eq!(producer.id, first.id);
        shell.add(producer, 1, 2);
        let asked = producer;
        let Some(Answer::Done(next)) = shell.end(asked, true, 2) else { panic!("{producer:?}") };
        let marker = shell.markers[0].clone();
        assert_eq!(marker.producer, Producer { epoch: asked.epoch + 1, ..asked });
        shell.mark();
        assert_eq!(shell.end(asked, true, 2), Some(Answer::Done(next)), "the response was lost");
        producer = next;
    }
    assert_ne!(producer.id, first.id);
    assert_eq!(producer.epoch, FIRST_EPOCH);
    assert_eq!(shell.add(producer, 1, 2), Answer::Done(producer));
}

#[test]
fn an_open_transaction_is_aborted_after_its_time_and_its_producer_fenced() {
    for (version, is_reloaded) in [(0, false), (2, false), (2, true)] {
        let mut shell = Shell::new();
        let producer = shell.init();
        shell.add(producer, 1, version);
        shell.pass(i64::from(TIMEOUT_MS) - 1);
        assert_eq!(
            shell.add(producer, 2, version),
            Answer::Done(producer),
            "the transaction has not timed out yet"
        );
        if is_reloaded {
            shell.reload();
        }
        assert_eq!(shell.state(), TransactionState::Ongoing);
        shell.pass(1);
        assert_eq!(shell.state(), TransactionState::PrepareAbort);
        shell.mark();
        assert_eq!(shell.state(), TransactionState::CompleteAbort);
        assert_eq!(shell.end(producer, true, version), refused(ErrorCode::PRODUCER_FENCED));
        shell.pass(i64::from(TIMEOUT_MS) * 2);
        assert_eq!(shell.state(), TransactionState::CompleteAbort);
    }
}

#[test]
fn a_new_coordinator_tells_the_partitions_again() {
    let mut shell = Shell::new();
    let producer = shell.init();
    shell.add(producer, 1, 2);
    shell.end(producer, true, 2);
    let told = shell.markers.clone();
    shell.reload();
    assert_eq!(shell.markers, told);
    shell.mark();
    assert_eq!(shell.state(), TransactionState::CompleteCommit);
    // The previous coordinator's marker is confirmed late.
    shell.mark_one(&told[0]);
    assert_eq!(shell.state(), TransactionState::CompleteCommit);
}

#[test]
fn whoever_runs_out_of_epochs_gets_another_id_whatever_version_it_speaks() {
    for version in [0, 2] {
        let mut shell = Shell::new();
        let first = shell.init();
        let mut last = first;
        for _ in 0..6 {
            last = shell.init();
            shell.add(last, 1, version);
            assert!(matches!(shell.end(last, true, version), Some(Answer::Done(_))));
            shell.mark();
        }
        assert_ne!(last.id, first.id);
        let known = shell.coordinator.transaction(ID).cloned();
        shell.reload();
        assert_eq!(shell.coordinator.transaction(ID).cloned(), known);
    }
}

#[test]
fn a_producer_that_goes_on_gets_the_same_answer_twice_and_a_stranger_none() {
    let mut shell = Shell::new();
    let first = shell.init();
    let (_, answer) = shell.ask(init(Some(first)));
    let next = Producer { epoch: first.epoch + 1, ..first };
    assert_eq!(answer, Some(Answer::Done(next)));
    assert_eq!(shell.ask(init(Some(first))).1, Some(Answer::Done(next)), "the response was lost");
    let third = shell.init();
    assert_eq!(third.epoch, next.epoch + 1);
    assert_eq!(shell.ask(init(Some(first))).1, refused(ErrorCode::PRODUCER_FENCED));
    assert_eq!(shell.ask(init(Some(next))).1, refused(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn what_cannot_be_appended_has_not_happened() {
    let mut shell = Shell::new();
    let producer = shell.init();
    shell.add(producer, 1, 2);
    shell.refuses = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(shell.end(producer, true, 2), refused(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert!(shell.markers.is_empty());
    assert_eq!(shell.ask(init(Some(producer))).1, refused(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    shell.refuses = None;
    assert_eq!(shell.state(), TransactionState::Ongoing);
    assert!(matches!(shell.end(producer, true, 2), Some(Answer::Done(_))));
    shell.refuses = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    shell.mark();
    assert_eq!(
        shell.state(),
        TransactionState::PrepareCommit,
        "the completion record was rejected"
    );
    shell.refuses = None;
    shell.pass(20_000);
    assert_eq!(shell.state(), TransactionState::CompleteCommit);
}

#[test]
fn ids_that_nobody_uses_are_forgotten_but_none_with_a_transaction() {
    let mut shell = Shell::new();
    let producer = shell.init();
    shell.pass(6 * 24 * 3_600_000);
    shell.add(producer, 1, 0);
    shell.end(producer, true, 0);
    shell.pass(9 * 24 * 3_600_000);
    assert_eq!(shell.state(), TransactionState::PrepareCommit, "the marker is pending");
    shell.mark();
    shell.pass(8 * 24 * 3_600_000);
    assert_eq!(shell.coordinator.transaction(ID), None);
    shell.reload();
    assert!(shell.coordinator.is_empty());
}

#[test]
fn what_makes_no_sense_is_refused() {
    let mut shell = Shell::new();
    let stranger = Producer { id: 5, epoch: 0 };
    assert_eq!(shell.add(stranger, 1, 2), Answer::Refused(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
    assert_eq!(shell.end(stranger, true, 2), refused(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
    let endless = Request::Init { timeout_ms: 900_001, expected: None, spare_producer_id: None };
    assert_eq!(shell.ask(endless).1, refused(ErrorCode::INVALID_TRANSACTION_TIMEOUT));
    let producer = shell.init();
    let verify = Request::Verify { producer, partitions: partitions([1]) };
    assert_eq!(shell.ask(verify.clone()).1, refused(ErrorCode::INVALID_TXN_STATE));
    shell.add(producer, 1, 0);
    assert_eq!(shell.ask(verify).1, Some(Answer::Done(producer)));
    assert_eq!(shell.end(producer, true, 0), Some(Answer::Done(producer)));
    shell.mark();
    assert_eq!(shell.end(producer, true, 0), Some(Answer::Done(producer)), "the response was lost");
    assert_eq!(shell.end(producer, false, 0), refused(ErrorCode::INVALID_TXN_STATE));
}

//! Tests of epoch exhaustion, memory limits and lost responses.

use proptest::prelude::*;

use super::*;

impl Shell {
    fn done(&mut self, request: Request) -> Producer {
        match self.ask(request) {
            (_, Some(Answer::Done(producer))) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn init_at(&mut self, epoch: i16) -> Producer {
        std::iter::repeat_with(|| self.init()).find(|producer| producer.epoch == epoch).expect("the iterator is infinite")
    }

    fn time_out(&mut self, producer: Producer, version: i16) {
        assert_eq!(self.add(producer, 1, version), Answer::Done(producer));
        self.pass(i64::from(TIMEOUT_MS));
        self.mark();
    }
}

fn abort(producer: Producer) -> Request {
    Request::End { producer, is_commit: false, version: 2, spare_producer_id: None }
}

#[test]
fn a_timeout_at_the_last_epoch_leads_to_a_new_producer_id() {
    for resume in [abort, |producer| init(Some(producer))] {
        let mut shell = Shell::new();
        let last = shell.init_at(LAST_EPOCH);
        shell.time_out(last, 2);
        let reserved = Producer { epoch: i16::MAX, ..last };
        assert_eq!(shell.add(reserved, 1, 2), Answer::Refused(ErrorCode::PRODUCER_FENCED));
        let next = shell.done(resume(last));
        assert_eq!((next.id == last.id, next.epoch), (false, FIRST_EPOCH));
        shell.reload();
        assert_eq!(shell.done(resume(last)), next, "the response was lost");
    }
}

#[test]
fn a_producer_resumes_after_a_timeout_unless_another_has_started() {
    for version in [0, 2] {
        for epoch in FIRST_EPOCH..=LAST_EPOCH {
            let mut shell = Shell::new();
            let producer = shell.init_at(epoch);
            shell.time_out(producer, version);
            shell.reload();
            let next = shell.done(init(Some(producer)));
            assert!(next > producer && next.epoch <= LAST_EPOCH, "{next:?}");
            shell.reload();
            assert_eq!(shell.done(init(Some(producer))), next, "the response was lost");

            shell.time_out(next, version);
            shell.init();
            for zombie in [producer, next] {
                assert_eq!(shell.ask(init(Some(zombie))).1, refused(ErrorCode::PRODUCER_FENCED));
            }
        }
    }
}

#[test]
fn an_init_that_aborts_its_own_transaction_can_be_repeated() {
    for version in [0, 2] {
        for epoch in FIRST_EPOCH..=LAST_EPOCH {
            let mut shell = Shell::new();
            let producer = shell.init_at(epoch);
            shell.add(producer, 1, version);
            let (token, _) = shell.ask(init(Some(producer)));
            shell.pass(TransactionConfig::default().patience_ms);
            assert_eq!(shell.answers[&token], Answer::Refused(ErrorCode::CONCURRENT_TRANSACTIONS));
            shell.mark();
            let next = shell.done(init(Some(producer)));
            assert_eq!(shell.done(init(Some(producer))), next);
            assert_eq!(shell.add(next, 1, version), Answer::Done(next));
            assert_eq!(shell.ask(init(Some(producer))).1, refused(ErrorCode::PRODUCER_FENCED));
            assert_eq!(shell.state(), TransactionState::Ongoing, "a late duplicate aborts nothing");
        }
    }
}

#[test]
fn a_partition_that_is_ahead_retires_the_producer_id_after_the_others_have_their_markers() {
    let mut shell = Shell::new();
    let producer = shell.init();
    shell.add(producer, 1, 2);
    shell.add(producer, 2, 2);
    shell.end(producer, true, 2);
    let marker = shell.markers.pop().expect("a marker was sent");
    let output = shell.coordinator.superseded(ID, marker.producer, &partitions([1]), shell.now());
    shell.carry_out(output);
    assert_eq!((shell.state(), shell.markers.len()), (TransactionState::PrepareCommit, 0));
    shell.mark_one(&Marker { partitions: partitions([2]), ..marker.clone() });
    let reserved = Producer { epoch: i16::MAX, ..producer };
    assert_eq!(shell.markers, [Marker { producer: reserved, is_commit: false, version: 0, ..marker }]);
    shell.mark();
    assert_eq!(shell.state(), TransactionState::CompleteAbort);
    assert_ne!(shell.init().id, producer.id);
}

#[test]
fn a_transaction_without_partitions_completes() {
    for partitions in [Partitions::new(), partitions([])] {
        let mut shell = Shell::new();
        let producer = shell.init();
        shell.done(Request::Add { producer, partitions, version: 0 });
        assert_eq!(shell.end(producer, true, 0), Some(Answer::Done(producer)));
        shell.mark();
        shell.settle();
        assert_eq!(shell.state(), TransactionState::CompleteCommit);
    }
}

#[test]
fn a_transaction_that_would_not_fit_its_record_is_refused() {
    let mut shell = Shell::new();
    let producer = shell.init();
    let add = |count| Request::Add { producer, partitions: partitions(0..count), version: 2 };
    assert_eq!(shell.ask(add(250_000)).1, refused(ErrorCode::POLICY_VIOLATION));
    assert_eq!(shell.state(), TransactionState::Empty);
}

#[test]
fn an_empty_or_oversized_id_is_invalid() {
    let (mut shell, token) = (Shell::new(), ReplyToken(0));
    for id in [String::new(), "x".repeat(1 << 15)] {
        for request in [init(None), abort(Producer { id: 1, epoch: 0 })] {
            let output = shell.coordinator.request(&id, request, token, shell.now());
            assert_eq!(output.replies, [(token, Answer::Refused(ErrorCode::INVALID_REQUEST))]);
        }
    }
}

#[test]
fn coordinators_of_a_shard_share_the_memory_limits() {
    let memory_max = Memory::of(ID, &partitions([1]));
    let config = Rc::new(TransactionConfig { memory_max, ..TransactionConfig::default() });
    let usage = MemoryUsage::default();
    let shell = || {
        let mut coordinator = TransactionCoordinator::new(Rc::clone(&config), usage.clone());
        assert!(coordinator.loaded(Shell::new().now()).is_empty());
        Shell { coordinator, ..Shell::new() }
    };
    let (mut first, mut second) = (shell(), shell());
    let producer = first.init();
    assert_eq!(second.ask(init(None)).1, refused(ErrorCode::POLICY_VIOLATION));
    assert_eq!(first.add(producer, 1, 0), Answer::Done(producer), "known ids continue");
    assert_eq!(first.add(producer, 2, 0), Answer::Refused(ErrorCode::POLICY_VIOLATION));
    first.end(producer, true, 0);
    first.mark();
    first.pass(8 * 24 * 3_600_000);
    second.init();
    drop(second);
    assert_eq!(usage.get(), Memory::default());
}

#[test]
fn expiry_pauses_while_tombstones_cannot_be_appended() {
    let mut shell = Shell::new();
    shell.init();
    let transaction = shell.coordinator.transaction(ID).cloned();
    for number in 0..1_000 {
        let record =
            TransactionRecord { transactional_id: number.to_string(), transaction: transaction.clone() };
        shell.coordinator.replay(&record);
    }
    shell.refuses = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    shell.pass(8 * 24 * 3_600_000);
    shell.refuses = None;
    shell.pass(10_000);
    assert!(shell.coordinator.is_empty());
}

proptest! {
    /// Current and stale producers send random requests, interleaved with markers, timeouts and reloads. The
    /// coordinator checks its invariants after each step.
    #[test]
    fn no_producer_gets_the_reserved_epoch_and_every_transaction_ends(
        steps in prop::collection::vec((0u8..10, 0usize..3, any::<bool>(), prop_oneof![Just(0i16), Just(2)]), 1..80),
    ) {
        let mut shell = Shell::new();
        shell.init();
        for (kind, back, flag, version) in steps {
            let given = shell.answers.values().filter_map(|answer| match answer {
                Answer::Done(producer) => Some(*producer),
                _ => None,
            });
            let given: BTreeSet<Producer> = given.collect();
            prop_assert!(given.iter().all(|producer| producer.epoch <= LAST_EPOCH), "{given:?}");
            let producer = *given.iter().rev().take(back + 1).next_back().expect("a producer was issued");
            match kind {
                0 => _ = shell.ask(init(flag.then_some(producer))),
                1..=3 => _ = shell.ask(Request::Add { producer, partitions: partitions([back as i32]), version }),
                4 | 5 => _ = shell.end(producer, flag, version),
                6 => shell.mark(),
                7 => shell.pass(i64::from(TIMEOUT_MS)),
                8 => shell.reload(),
                _ => shell.refuses = flag.then_some(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            }
        }
        shell.refuses = None;
        for _ in 0..3 {
            shell.pass(i64::from(TIMEOUT_MS));
            shell.mark();
        }
        prop_assert!(shell.state() != TransactionState::Ongoing && shell.state().prepared().is_none());
    }
}

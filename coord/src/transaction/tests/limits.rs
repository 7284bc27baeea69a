//! Tests of epoch exhaustion, memory limits and lost responses.

use proptest::prelude::*;

use super::*;

impl Harness {
    fn call_ok(&mut self, request: Request) -> Producer {
        match self.call(request) {
            (_, Some(TransactionReply::Done(producer))) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn init_at(&mut self, epoch: i16) -> Producer {
        std::iter::repeat_with(|| self.init())
            .find(|producer| producer.epoch == epoch)
            .expect("the iterator is infinite")
    }

    fn time_out(&mut self, producer: Producer, version: i16) {
        assert_eq!(self.add(producer, 1, version), TransactionReply::Done(producer));
        self.advance(i64::from(TIMEOUT_MS));
        self.write_markers();
    }
}

fn abort(producer: Producer) -> Request {
    Request::End { producer, is_commit: false, version: 2, spare_producer_id: None }
}

#[test]
fn a_timeout_at_the_last_epoch_leads_to_a_new_producer_id() {
    for resume in [abort, |producer| init(Some(producer))] {
        let mut harness = Harness::new();
        let last = harness.init_at(LAST_EPOCH);
        harness.time_out(last, 2);
        let reserved = Producer { epoch: i16::MAX, ..last };
        assert_eq!(harness.add(reserved, 1, 2), TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED));
        let next = harness.call_ok(resume(last));
        assert_eq!((next.id == last.id, next.epoch), (false, FIRST_EPOCH));
        harness.reload();
        assert_eq!(harness.call_ok(resume(last)), next, "the response was lost");
    }
}

#[test]
fn a_producer_resumes_after_a_timeout_unless_another_has_started() {
    for version in [0, 2] {
        for epoch in FIRST_EPOCH..=LAST_EPOCH {
            let mut harness = Harness::new();
            let producer = harness.init_at(epoch);
            harness.time_out(producer, version);
            harness.reload();
            let next = harness.call_ok(init(Some(producer)));
            assert!(next > producer && next.epoch <= LAST_EPOCH, "{next:?}");
            harness.reload();
            assert_eq!(harness.call_ok(init(Some(producer))), next, "the response was lost");

            harness.time_out(next, version);
            harness.init();
            for zombie in [producer, next] {
                assert_eq!(harness.call(init(Some(zombie))).1, rejected(ErrorCode::PRODUCER_FENCED));
            }
        }
    }
}

#[test]
fn an_init_that_aborts_its_own_transaction_can_be_retried() {
    for version in [0, 2] {
        for epoch in FIRST_EPOCH..=LAST_EPOCH {
            let mut harness = Harness::new();
            let producer = harness.init_at(epoch);
            harness.add(producer, 1, version);
            let (token, _) = harness.call(init(Some(producer)));
            harness.advance(TransactionConfig::default().wait_timeout_ms);
            assert_eq!(
                harness.replies[&token],
                TransactionReply::Rejected(ErrorCode::CONCURRENT_TRANSACTIONS)
            );
            harness.write_markers();
            let next = harness.call_ok(init(Some(producer)));
            assert_eq!(harness.call_ok(init(Some(producer))), next);
            assert_eq!(harness.add(next, 1, version), TransactionReply::Done(next));
            assert_eq!(harness.call(init(Some(producer))).1, rejected(ErrorCode::PRODUCER_FENCED));
            assert_eq!(harness.state(), TransactionState::Ongoing, "a late duplicate aborts nothing");
        }
    }
}

#[test]
fn a_partition_that_is_ahead_retires_the_producer_id_after_the_others_have_their_markers() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.add(producer, 1, 2);
    harness.add(producer, 2, 2);
    harness.end(producer, true, 2);
    let marker = harness.markers.pop().expect("a marker was sent");
    let output = harness.coordinator.on_markers_fenced(ID, marker.producer, &partitions([1]), harness.now());
    harness.apply(output);
    assert_eq!((harness.state(), harness.markers.len()), (TransactionState::PrepareCommit, 0));
    harness.write_marker(&Marker { partitions: partitions([2]), ..marker.clone() });
    let reserved = Producer { epoch: i16::MAX, ..producer };
    assert_eq!(harness.markers, [Marker { producer: reserved, is_commit: false, version: 0, ..marker }]);
    harness.write_markers();
    assert_eq!(harness.state(), TransactionState::CompleteAbort);
    assert_ne!(harness.init().id, producer.id);
}

#[test]
fn a_transaction_without_partitions_completes() {
    for partitions in [Partitions::new(), partitions([])] {
        let mut harness = Harness::new();
        let producer = harness.init();
        harness.call_ok(Request::Add { producer, partitions, version: 0 });
        assert_eq!(harness.end(producer, true, 0), Some(TransactionReply::Done(producer)));
        harness.write_markers();
        harness.run_due_timers();
        assert_eq!(harness.state(), TransactionState::CompleteCommit);
    }
}

#[test]
fn a_transaction_that_would_not_fit_its_record_is_rejected() {
    let mut harness = Harness::new();
    let producer = harness.init();
    let add = |count| Request::Add { producer, partitions: partitions(0..count), version: 2 };
    assert_eq!(harness.call(add(250_000)).1, rejected(ErrorCode::POLICY_VIOLATION));
    assert_eq!(harness.state(), TransactionState::Empty);
}

#[test]
fn an_empty_or_oversized_id_is_invalid() {
    let (mut harness, token) = (Harness::new(), ReplyToken(0));
    for id in [String::new(), "x".repeat(1 << 15)] {
        for request in [init(None), abort(Producer { id: 1, epoch: 0 })] {
            let output = harness.coordinator.request(&id, request, token, harness.now());
            assert_eq!(output.replies, [(token, TransactionReply::Rejected(ErrorCode::INVALID_REQUEST))]);
        }
    }
}

#[test]
fn coordinators_of_a_shard_share_the_memory_limits() {
    let memory_max = Memory::estimate(ID, &partitions([1]));
    let config = Rc::new(TransactionConfig { memory_max, ..TransactionConfig::default() });
    let usage = MemoryUsage::default();
    let harness = || {
        let mut coordinator = TransactionCoordinator::new(Rc::clone(&config), usage.clone());
        assert!(coordinator.on_loaded(Harness::new().now()).is_empty());
        Harness { coordinator, ..Harness::new() }
    };
    let (mut first, mut second) = (harness(), harness());
    let producer = first.init();
    assert_eq!(second.call(init(None)).1, rejected(ErrorCode::POLICY_VIOLATION));
    assert_eq!(first.add(producer, 1, 0), TransactionReply::Done(producer), "known ids continue");
    assert_eq!(first.add(producer, 2, 0), TransactionReply::Rejected(ErrorCode::POLICY_VIOLATION));
    first.end(producer, true, 0);
    first.write_markers();
    first.advance(8 * 24 * 3_600_000);
    second.init();
    drop(second);
    assert_eq!(usage.get(), Memory::default());
}

#[test]
fn expiry_pauses_while_tombstones_cannot_be_appended() {
    let mut harness = Harness::new();
    harness.init();
    let transaction = harness.coordinator.transaction(ID).cloned();
    for number in 0..1_000 {
        let record =
            TransactionRecord { transactional_id: number.to_string(), transaction: transaction.clone() };
        harness.coordinator.replay(&record);
    }
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    harness.advance(8 * 24 * 3_600_000);
    harness.append_error = None;
    harness.advance(10_000);
    assert!(harness.coordinator.is_empty());
}

proptest! {
    /// Current and stale producers send random requests, interleaved with markers, timeouts and reloads. The
    /// coordinator checks its invariants after each step.
    #[test]
    fn no_producer_gets_the_reserved_epoch_and_every_transaction_ends(
        steps in prop::collection::vec((0u8..10, 0usize..3, any::<bool>(), prop_oneof![Just(0i16), Just(2)]), 1..80),
    ) {
        let mut harness = Harness::new();
        harness.init();
        for (kind, back, flag, version) in steps {
            let issued = harness.replies.values().filter_map(|reply| match reply {
                TransactionReply::Done(producer) => Some(*producer),
                _ => None,
            });
            let issued: BTreeSet<Producer> = issued.collect();
            prop_assert!(issued.iter().all(|producer| producer.epoch <= LAST_EPOCH), "{issued:?}");
            let producer = *issued.iter().rev().take(back + 1).next_back().expect("a producer was issued");
            match kind {
                0 => _ = harness.call(init(flag.then_some(producer))),
                1..=3 => _ = harness.call(Request::Add { producer, partitions: partitions([back as i32]), version }),
                4 | 5 => _ = harness.end(producer, flag, version),
                6 => harness.write_markers(),
                7 => harness.advance(i64::from(TIMEOUT_MS)),
                8 => harness.reload(),
                _ => harness.append_error = flag.then_some(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            }
        }
        harness.append_error = None;
        for _ in 0..3 {
            harness.advance(i64::from(TIMEOUT_MS));
            harness.write_markers();
        }
        prop_assert!(harness.state() != TransactionState::Ongoing && harness.state().prepared_outcome().is_none());
    }
}

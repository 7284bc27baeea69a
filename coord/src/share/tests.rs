//! Tests of a share partition with a simulated log, state store and clock.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proptest::prelude::*;
use protocol::ErrorCode;
use storage::{MonotonicMs, ValidatedWallClockMs, WallClockMs};

use super::AckType::{Accept, Reject, Release, Renew};
use super::*;
use crate::config::group::GroupCoordinatorConfig;
use crate::config::group::share::ShareConfig;
use crate::coordinator::Now;
use crate::group::share::ranges::Ranges;
use crate::group::share::state::{ArchiveCause, Progress, ShareState};

const LOG_END: i64 = 100;
const NOT_HELD: Result<(), ErrorCode> = Err(ErrorCode::INVALID_RECORD_STATE);

/// The leader of a log with batches of ten records, whose timestamps are their base offsets.
struct Leader {
    partition: SharePartition,
    stored: Ranges<Progress>,
    now: MonotonicMs,
    validated_lag_ms: i64,
}

impl Leader {
    fn new(configure: impl FnOnce(&mut ShareConfig)) -> Self {
        let mut config = ShareConfig::from_configs(&BTreeMap::new(), &GroupCoordinatorConfig::default());
        configure(&mut config);
        let (stored, now) = (Ranges::new(0), MonotonicMs(0));
        Leader { partition: SharePartition::new(&stored, config, now), stored, now, validated_lag_ms: 0 }
    }

    fn fetch_as(&mut self, holder: u64, records: i64, is_strict: bool) -> Vec<(Range<i64>, i16)> {
        let now = Now {
            monotonic: self.now,
            wall: WallClockMs(self.now.0),
            validated: ValidatedWallClockMs(self.now.0 - self.validated_lag_ms),
        };
        let mut budget = FetchBudget {
            holder: HolderId(holder),
            records,
            is_strict,
            batch_size: 20,
            is_first_acquisition: true,
        };
        let (mut acquired, mut from) = (Vec::new(), 0);
        self.partition.tick(self.now);
        while let Some(run) = self.partition.next_acquirable(from..LOG_END) {
            let base = run.start / 10 * 10;
            from = base + 10;
            self.partition.acquire(
                &Batch { offsets: base..from, timestamp_ms: base },
                &mut budget,
                &mut acquired,
                now,
            );
        }
        acquired.into_iter().map(|range| (range.offsets, range.delivery_count)).collect()
    }

    fn fetch(&mut self, records: i64) -> Vec<(Range<i64>, i16)> {
        self.fetch_as(1, records, true)
    }

    fn ack(&mut self, holder: u64, offsets: Range<i64>, kind: AckType) -> Result<(), ErrorCode> {
        let acks =
            Acknowledgements::parse([(offsets.start, offsets.end - 1, &[kind as i8][..])], true).unwrap();
        self.partition.acknowledge(HolderId(holder), &acks, self.now)
    }

    fn write(&mut self) {
        if let Some(records) = self.partition.begin_write() {
            self.stored.merge(
                &ShareState::from_value(&ShareState { records, ..Default::default() }.to_value()).records,
            );
            self.partition.write_succeeded();
        }
    }

    fn advance(&mut self, ms: i64) {
        self.now += ms;
        self.partition.tick(self.now);
        self.write();
    }

    fn fail_over(&mut self) {
        self.partition = SharePartition::new(&self.stored, self.partition.config().clone(), self.now);
    }
}

#[test]
fn only_the_batch_optimized_mode_rounds_up() {
    let mut leader = Leader::new(|_| {});
    assert_eq!(leader.fetch_as(1, 25, false), [(0..20, 1), (20..30, 1)]);
    assert_eq!(leader.fetch_as(2, 25, true), [(30..55, 1)]);
}

#[test]
fn a_slow_record_does_not_stall_the_window_and_a_full_window_still_redelivers() {
    let mut leader = Leader::new(|config| config.max_in_flight = 10);
    assert_eq!(leader.fetch(50), [(0..10, 1)]);
    leader.ack(1, 1..10, Accept).unwrap();
    assert_eq!(leader.fetch(50), [(10..19, 1)]);
    leader.ack(1, 12..13, Release).unwrap();
    assert_eq!(leader.fetch(50), [], "the release is not durable");
    leader.write();
    assert_eq!(leader.fetch(50), [(12..13, 2)]);
    assert_eq!((leader.stored.start(), leader.stored.finished_count()), (0, 9));
}

#[test]
fn acknowledgements_apply_to_all_records_or_none() {
    let mut leader = Leader::new(|_| {});
    leader.fetch(5);
    leader.fetch_as(2, 5, true);
    assert_eq!(leader.ack(1, 0..6, Accept), NOT_HELD);
    assert_eq!(leader.ack(2, 5..11, Accept), Err(ErrorCode::INVALID_REQUEST));
    assert_eq!([leader.ack(2, 5..10, Accept), leader.ack(2, 5..10, Accept)], [Ok(()), NOT_HELD]);
    assert_eq!([leader.ack(1, 0..5, Accept), leader.ack(1, 0..5, Accept)], [Ok(()); 2]);
}

#[test]
fn malformed_acknowledgements_are_rejected() {
    let cases: [&[(i64, i64, &[i8])]; 8] = [
        &[(1, 0, &[1])],
        &[(0, 0, &[])],
        &[(0, 2, &[1, 1])],
        &[(0, 0, &[5])],
        &[(0, 0, &[4])],
        &[(i64::MIN, 0, &[1])],
        &[(0, i64::MAX, &[1])],
        &[(0, 1, &[1]), (1, 2, &[1])],
    ];
    for batches in cases {
        assert_eq!(Acknowledgements::parse(batches.iter().copied(), false), None, "{batches:?}");
    }
}

#[test]
fn a_renewed_lock_outlasts_the_others() {
    let mut leader = Leader::new(|_| {});
    leader.fetch(2);
    leader.advance(29_999);
    leader.ack(1, 0..1, Renew).unwrap();
    leader.advance(1);
    assert_eq!(leader.fetch_as(2, 2, true), [(1..2, 2), (2..3, 1)]);
}

#[test]
fn a_poison_record_is_isolated_and_its_dead_letter_survives_a_failover() {
    let mut leader = Leader::new(|config| config.dead_letter_topic = Some("dlq.t".into()));
    for expected in [(0..10, 1), (0..10, 2), (0..10, 3), (0..5, 4), (0..1, 5)] {
        assert_eq!(leader.fetch(10), [expected]);
        leader.partition.release_all(HolderId(1), leader.now);
        assert_eq!(leader.partition.dead_letters().count(), 0);
        leader.write();
    }
    leader.fail_over();
    assert_eq!(leader.partition.dead_letters().collect::<Vec<_>>(), [(0..1, 5, ArchiveCause::Exhausted)]);
}

#[test]
fn a_reject_on_the_last_delivery_is_stored_as_a_reject() {
    let mut leader =
        Leader::new(|config| (config.dead_letter_topic, config.delivery_limit) = (Some("dlq.t".into()), 2));
    for kind in [Release, Reject] {
        leader.fetch(1);
        leader.ack(1, 0..1, kind).unwrap();
        leader.write();
    }
    leader.fail_over();
    assert_eq!(leader.partition.dead_letters().collect::<Vec<_>>(), [(0..1, 2, ArchiveCause::Rejected)]);
}

#[test]
fn records_that_expired_during_an_outage_wait_until_the_clock_is_validated() {
    let mut leader = Leader::new(|config| config.ttl_ms = 1_000);
    leader.fetch(5);
    leader.validated_lag_ms = 7_200_000;
    leader.advance(7_200_000);
    assert_eq!(
        (leader.fetch(50), leader.partition.next_acquirable(0..LOG_END), leader.partition.in_flight()),
        (vec![], None, 5)
    );
    leader.validated_lag_ms = 0;
    leader.advance(1_000);
    assert_eq!(leader.fetch(50), []);
    assert_eq!(leader.partition.take_events()[Event::Expired as usize], 100);
}

#[test]
fn the_backoff_doubles_up_to_its_limit() {
    let mut leader = Leader::new(|config| {
        (config.backoff_ms, config.backoff_max_ms, config.max_in_flight) = (100, 300, 1)
    });
    leader.fetch(1);
    for (wait_ms, delivery_count) in [(100, 2), (200, 3), (300, 4)] {
        leader.ack(1, 0..1, Release).unwrap();
        leader.advance(wait_ms - 1);
        assert_eq!(leader.fetch(1), []);
        leader.advance(wait_ms / 5 + 1);
        assert_eq!(leader.fetch(1), [(0..1, delivery_count)]);
    }
}

#[test]
fn records_are_delivered_between_their_delay_and_their_ttl() {
    let mut leader = Leader::new(|config| (config.delay_ms, config.ttl_ms) = (100, 115));
    assert_eq!((leader.fetch(50), leader.partition.tick(leader.now)), (vec![], MonotonicMs(100)));
    leader.advance(130);
    assert_eq!(leader.fetch(50), [(20..40, 1)]);
    assert_eq!(leader.partition.take_events()[Event::Expired as usize], 20);
}

#[test]
fn deleted_records_are_skipped_unless_they_are_locked() {
    let mut leader = Leader::new(|_| {});
    leader.fetch(5);
    leader.partition.skip_deleted(42);
    assert_eq!(leader.fetch(3), [(42..45, 1)]);
    assert_eq!((leader.partition.in_flight(), leader.ack(1, 0..5, Accept)), (8, Ok(())));
}

proptest! {
    #[test]
    fn every_record_is_finished_once_despite_failed_writes_and_failovers(steps in prop::collection::vec((0..12u8, 1..4u64, 1..12i64), 0..150)) {
        let mut leader = Leader::new(|config| (config.max_in_flight, config.dead_letter_topic) = (30, Some("dlq.t".into())));
        let (mut locks, mut finished, mut durable) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let drain = [(9, 1, 1), (0, 1, 1), (3, 1, 0), (7, 1, 1)].repeat(LOG_END as usize + 2);
        for (step, holder, number) in steps.into_iter().chain(drain) {
            match step {
                0..=2 => for offset in leader.fetch_as(holder, number, step < 2).into_iter().flat_map(|(range, _)| range) {
                    prop_assert!(locks.insert(offset, holder).is_none() && !finished.contains(&offset));
                },
                3..=6 => if let Some((&offset, &owner)) = locks.iter().nth(number as usize) {
                    let kind = [Accept, Accept, Release, Reject][usize::from(step - 3)];
                    prop_assert_eq!(leader.ack(owner + 1, offset..offset + 1, kind), NOT_HELD);
                    prop_assert_eq!(leader.ack(owner, offset..offset + 1, kind), Ok(()));
                    locks.remove(&offset);
                    finished.extend((kind == Accept).then_some(offset));
                },
                7 | 8 => {
                    for (range, ..) in leader.partition.dead_letters().collect::<Vec<_>>() {
                        prop_assert!(range.clone().all(|offset| finished.insert(offset)));
                        leader.partition.archive(range);
                    }
                    leader.write();
                    durable = finished.clone();
                }
                9 => {
                    leader.advance(30_000);
                    (locks, durable) = (BTreeMap::new(), finished.clone());
                }
                10 => if let Some(changes) = leader.partition.begin_write() { leader.partition.write_failed(&changes); },
                _ => {
                    leader.fail_over();
                    (locks, finished) = (BTreeMap::new(), durable.clone());
                }
            }
            prop_assert_eq!(leader.stored.finished_count(), durable.len() as i64);
        }
        prop_assert_eq!((leader.stored.start(), leader.partition.in_flight()), (LOG_END, 0));
    }
}

//! Tests of log state transitions.

use super::*;
use crate::partition::truncate::Truncation;

/// Batches of ten records and 100 bytes, one in each commit.
fn batch(number: i64) -> PlacedBatch {
    let tail = TailBatch {
        base_offset: Offset(10 * number),
        commit: 1 + number.unsigned_abs(),
        max_timestamp: number,
        last_offset_delta: 9,
        at: 0,
        size: 100,
        appended_s: 0,
    };
    PlacedBatch { tail, leader_epoch: LeaderEpoch(0), producer: None }
}

fn log(mode: HighWatermarkMode, batches: i64) -> LogState {
    let mut state = LogState::new(Rc::default(), mode);
    (0..batches).for_each(|number| state.appended(&batch(number)));
    state
}

#[test]
fn the_high_watermark_of_the_only_replica_is_its_durable_end() {
    let mut state = log(HighWatermarkMode::FollowsDurableEnd, 3);
    assert_eq!((state.high_watermark, state.log_end), (Offset(0), Offset(30)));
    state.made_durable(Offset(20));
    assert_eq!((state.durable_end, state.high_watermark), (Offset(20), Offset(20)));
}

#[test]
fn what_is_committed_but_not_durable_here_waits_for_the_sync() {
    let mut state = log(HighWatermarkMode::Replicated, 3);
    state.made_durable(Offset(10));
    assert_eq!(state.high_watermark, Offset(0), "nothing is committed yet");
    assert!(state.committed(Offset(30)));
    assert_eq!(state.high_watermark, Offset(10));
    assert!(!state.committed(Offset(20)), "it never moves back");
    state.made_durable(Offset(30));
    assert_eq!(state.high_watermark, Offset(30));
}

#[test]
fn a_log_in_segments_goes_on_after_a_truncation_where_that_says() {
    let mut state = log(HighWatermarkMode::Replicated, 3);
    state.segment_opened();
    for number in 0..3 {
        state.written_to_segment(&batch(number).tail, None);
    }
    state.made_durable(Offset(30));
    state.committed(Offset(30));
    state.truncation_began();
    state.truncation_announced(PartitionCheckpoint { journal_from: 3, ..PartitionCheckpoint::of(&state) });
    let first = SegmentMeta { size: 100, ..state.segments[0] };
    state.truncated(Truncation {
        end: Offset(10),
        log_start: Offset(0),
        segments: vec![first],
        is_last_shorter: true,
        epochs: state.leader_epochs.clone(),
        producers: ProducerStates::default(),
        transactions: None,
    });
    state.truncation_ended();
    assert_eq!((state.log_end, state.high_watermark, state.size_bytes()), (Offset(10), Offset(10), 100));
    state.appended(&batch(1));
    assert_eq!((state.log_end, state.unwritten_bytes), (Offset(20), 100));
}

#[test]
#[should_panic(expected = "batches are appended in order")]
fn a_batch_that_is_there_already_is_not_appended_again() {
    log(HighWatermarkMode::Replicated, 2).appended(&batch(1));
}

#[test]
#[should_panic(expected = "nothing is durable that was not appended")]
fn nothing_is_durable_that_the_log_does_not_have() {
    log(HighWatermarkMode::Replicated, 2).made_durable(Offset(21));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "the log start is within the log")]
fn after_each_change_the_state_is_checked() {
    log(HighWatermarkMode::Replicated, 2).log_start_moved(Offset(21));
}

//! Tests of log state transitions.

use super::*;
use crate::partition::transactions::UndoEntry;
use crate::partition::write::truncate::Truncation;
use crate::types::ProducerId;

/// Batches of ten records and 100 bytes, one in each commit.
fn batch(number: i64) -> AppendedBatch {
    let tail = TailBatch {
        base_offset: Offset(10 * number),
        commit: 1 + number.unsigned_abs(),
        max_timestamp: number,
        last_offset_delta: 9,
        location: 0,
        size: 100,
        appended_s: 0,
    };
    AppendedBatch { tail, leader_epoch: LeaderEpoch(0), producer: None }
}

fn log(mode: HighWatermarkMode, batches: i64) -> LogState {
    let mut state = LogState::new(Rc::default(), mode);
    (0..batches).for_each(|number| state.on_appended(&batch(number)));
    state
}

#[test]
fn the_high_watermark_of_the_only_replica_is_its_durable_end() {
    let mut state = log(HighWatermarkMode::FollowsDurableEnd, 3);
    assert_eq!((state.high_watermark, state.log_end), (Offset(0), Offset(30)));
    state.advance_durable_end(Offset(20));
    assert_eq!((state.durable_end, state.high_watermark), (Offset(20), Offset(20)));
}

#[test]
fn the_high_watermark_waits_for_the_local_sync() {
    let mut state = log(HighWatermarkMode::Replicated, 3);
    state.advance_durable_end(Offset(10));
    assert_eq!(state.high_watermark, Offset(0), "nothing is committed yet");
    assert!(state.advance_high_watermark(Offset(30)));
    assert_eq!(state.high_watermark, Offset(10));
    assert!(!state.advance_high_watermark(Offset(20)), "the high watermark never moves back");
    state.advance_durable_end(Offset(30));
    assert_eq!(state.high_watermark, Offset(30));
}

#[test]
fn appends_continue_at_the_truncation_offset() {
    let mut state = log(HighWatermarkMode::Replicated, 3);
    state.on_segment_opened();
    for number in 0..3 {
        state.on_batch_written(&batch(number).tail, None);
    }
    state.advance_durable_end(Offset(30));
    state.advance_high_watermark(Offset(30));
    state.begin_truncation();
    state.prepare_truncation(PartitionCheckpoint {
        replay_after_commit: 3,
        ..PartitionCheckpoint::from_state(&state)
    });
    let first = SegmentMeta { size: 100, ..state.segments[0] };
    state.apply_truncation(Truncation {
        end: Offset(10),
        log_start: Offset(0),
        segments: vec![first],
        is_last_shorter: true,
        epochs: state.leader_epochs.clone(),
        producers: ProducerStates::default(),
        transactions: None,
    });
    state.end_truncation();
    assert_eq!((state.log_end, state.high_watermark, state.size_bytes()), (Offset(10), Offset(10), 100));
    state.on_appended(&batch(1));
    assert_eq!((state.log_end, state.unwritten_bytes), (Offset(20), 100));
}

#[test]
fn a_checkpoint_is_restored_without_the_undo_entries_below_its_high_watermark() {
    let mut state = log(HighWatermarkMode::Replicated, 0);
    let undo = vec![UndoEntry { offset: Offset(5), producer_id: ProducerId(1), before: None }];
    let end = Offset(10);
    let empty = PartitionCheckpoint::from_state(&state);
    state.restore_checkpoint(&PartitionCheckpoint { flushed_end: end, high_watermark: end, undo, ..empty });
    assert!(state.transactions.is_none());
}

#[test]
#[should_panic(expected = "batches are appended in order")]
fn appending_a_batch_twice_panics() {
    log(HighWatermarkMode::Replicated, 2).on_appended(&batch(1));
}

#[test]
#[should_panic(expected = "nothing is durable that was not appended")]
fn a_durable_end_beyond_the_log_end_panics() {
    log(HighWatermarkMode::Replicated, 2).advance_durable_end(Offset(21));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "the log start is within the log")]
fn invariants_are_checked_after_a_transition() {
    log(HighWatermarkMode::Replicated, 2).advance_log_start(Offset(21));
}

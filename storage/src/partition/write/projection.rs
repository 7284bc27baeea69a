//! Projects the segments that a log will have once all its durable batches are flushed. No I/O.
//!
//! New batches stay in the journal and in memory for up to 30 seconds, whereas Kafka writes them to segments
//! immediately. Retention and compaction therefore evaluate the projected segments. If they find work that is
//! not in segment files yet, the log is flushed early.

use crate::partition::{
    segment::{SegmentMeta, should_roll},
    state::LogState,
};

impl LogState {
    /// Returns the projected segments, or `None` if no durable batch awaits a flush. See [`should_roll`] for
    /// `jitter_seed`.
    pub(crate) fn projected_segments(&self, jitter_seed: u64) -> Option<Vec<SegmentMeta>> {
        let mut unflushed = self.tail.iter_from(self.written_end).peekable();
        unflushed.peek().filter(|batch| batch.end_offset() <= self.durable_end)?;
        let mut segments = self.segments.clone();
        if let Some(active) = segments.last_mut() {
            // A roll that is only due to a backup must not trigger retention or compaction.
            active.is_hard_linked = false;
        }
        let (mut index_entries, mut end) = (self.active_index.len(), self.written_end);
        for batch in unflushed.take_while(|batch| batch.end_offset() <= self.durable_end) {
            let rolls = |active: &SegmentMeta| {
                should_roll(active, index_entries, batch.into(), &self.config, jitter_seed)
            };
            if segments.last().is_none_or(rolls) {
                segments.push(SegmentMeta::new(end));
                index_entries = 0;
            }
            let active = segments.last_mut().expect("pushed above");
            let intervals = |size: u64| size / self.config.index_interval_bytes.max(1);
            let before = intervals(active.size);
            active.add_batch(batch.size, batch.max_timestamp, batch.appended_ms());
            index_entries += usize::from(intervals(active.size) > before);
            end = batch.end_offset();
        }
        Some(segments)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::config::LogConfig;
    use crate::partition::state::AppendedBatch;
    use crate::partition::tail::TailBatch;
    use crate::store::HighWatermarkMode;
    use crate::types::{LeaderEpoch, Offset};

    #[test]
    fn unflushed_batches_count_toward_their_future_segments() {
        let config = LogConfig { segment_bytes: 250, ..LogConfig::default() };
        let mut state = LogState::new(Rc::new(config), HighWatermarkMode::default());
        assert_eq!(state.projected_segments(0), None);
        for i in 0..5 {
            let tail = TailBatch {
                base_offset: Offset(10 * i),
                commit: 1 + i as u64,
                max_timestamp: i,
                last_offset_delta: 9,
                location: 0,
                size: 100,
                appended_s: 7,
            };
            state.on_appended(&AppendedBatch { tail, leader_epoch: LeaderEpoch(0), producer: None });
        }
        assert_eq!(state.projected_segments(0), None, "nothing is durable");
        state.advance_durable_end(Offset(40));
        let projected = |state: &LogState| {
            let segments = state.projected_segments(0).unwrap();
            segments.iter().map(|s| (s.base_offset.0, s.size, s.max_timestamp.unwrap())).collect::<Vec<_>>()
        };
        assert_eq!(projected(&state), [(0, 200, 1), (20, 200, 3)]);
        state.on_segment_opened();
        let first = *state.tail.iter_from(Offset(0)).next().unwrap();
        state.on_batch_written(&first, None);
        assert_eq!(projected(&state), [(0, 200, 1), (20, 200, 3)], "a partial flush changes nothing");
        state.advance_durable_end(Offset(50));
        assert_eq!(projected(&state), [(0, 200, 1), (20, 200, 3), (40, 100, 4)]);
    }
}

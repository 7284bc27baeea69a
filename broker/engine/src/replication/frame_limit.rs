//! Tracks the largest frame that a follower accepts. Performs no I/O.
//!
//! An advertised limit is trusted. A follower that advertises none applies its own settings, which may differ
//! from this node's. If its link closes while an unusually large frame is in flight, that size is temporarily
//! treated as too large, so that one large batch does not close the link repeatedly.

use broker_transport::cluster::Limits;
use storage::MonotonicMs;

/// Frames up to this size are never suspected of exceeding the limit.
const USUAL_BYTES: usize = 2 << 20;
/// The time after which a suspect frame size is tried again.
pub(super) const DOUBT_MS: i64 = 60_000;

/// The frame size limit of one follower.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FrameLimit {
    /// The limits of the current link. `None` before the first link.
    limits: Option<Limits>,
    /// The size of a large frame that was in flight when a link closed, and the time of the close.
    doubted: Option<(usize, MonotonicMs)>,
    /// The size of the largest frame that may still be unacknowledged.
    under_way: usize,
}

impl FrameLimit {
    /// Returns the largest frame size that the follower is expected to accept.
    pub fn bytes(&self) -> usize {
        let there = self.limits.map_or(usize::MAX, |limits| limits.there);
        self.doubted.map_or(there, |(bytes, _)| there.min(bytes - 1))
    }

    pub fn link_opened(&mut self, limits: Limits) {
        self.limits = Some(limits);
        self.under_way = 0;
        if limits.is_said {
            self.doubted = None;
        }
    }

    pub fn link_ended(&mut self, now_ms: MonotonicMs) {
        let is_said = self.limits.is_some_and(|limits| limits.is_said);
        if !is_said && self.under_way > USUAL_BYTES {
            self.doubted = Some((self.under_way, now_ms));
        }
        self.under_way = 0;
    }

    pub fn sent(&mut self, bytes: usize) {
        self.under_way = self.under_way.max(bytes);
    }

    /// Records that the follower has acknowledged all frames sent.
    pub fn all_taken(&mut self) {
        self.under_way = 0;
    }

    /// Expires the suspect frame size.
    pub fn tick(&mut self, now_ms: MonotonicMs) {
        self.doubted = self.doubted.filter(|(_, since_ms)| now_ms - *since_ms < DOUBT_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Limits = Limits { here: 1 << 30, there: 100 << 20, is_said: false };

    #[test]
    fn a_large_frame_that_may_have_ended_the_link_is_not_sent_again_for_a_while() {
        let mut limit = FrameLimit::default();
        assert_eq!(limit.bytes(), usize::MAX);
        limit.link_opened(SILENT);
        assert_eq!(limit.bytes(), 100 << 20);
        limit.sent(40 << 20);
        limit.sent(1 << 20);
        limit.link_ended(MonotonicMs(1_000));
        limit.link_opened(SILENT);
        assert_eq!(limit.bytes(), (40 << 20) - 1);
        limit.tick(MonotonicMs(1_000 + DOUBT_MS - 1));
        assert_eq!(limit.bytes(), (40 << 20) - 1);
        limit.tick(MonotonicMs(1_000 + DOUBT_MS));
        assert_eq!(limit.bytes(), 100 << 20);
    }

    #[test]
    fn nothing_is_concluded_from_usual_frames_those_that_were_taken_and_followers_that_say_what_they_take() {
        let mut limit = FrameLimit::default();
        limit.link_opened(SILENT);
        limit.sent(USUAL_BYTES);
        limit.link_ended(MonotonicMs(0));
        limit.link_opened(SILENT);
        limit.sent(40 << 20);
        limit.all_taken();
        limit.link_ended(MonotonicMs(0));
        assert_eq!(limit.bytes(), 100 << 20);
        limit.link_opened(Limits { is_said: true, ..SILENT });
        limit.sent(40 << 20);
        limit.link_ended(MonotonicMs(0));
        assert_eq!(limit.bytes(), 100 << 20);
    }
}

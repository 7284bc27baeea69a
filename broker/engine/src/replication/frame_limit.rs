//! How large a frame a follower takes. Pure.
//!
//! One that says so is believed. One that does not goes by its own settings, which may be others than here: then a link that ends while an unusually large frame
//! is on it is taken for its answer, for a while, so that one large batch does not end the link again and again.

use broker_transport::cluster::Limits;
use storage::MonotonicMs;

/// Frames up to this size are usual.
const USUAL_BYTES: usize = 2 << 20;
/// After so long a frame is tried again that may have been refused. Milliseconds.
pub(super) const DOUBT_MS: i64 = 60_000;

/// What is known of one follower.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FrameLimit {
    /// Of the present link; none before there is one.
    limits: Option<Limits>,
    /// A frame of so many bytes was on a link that has ended, and when.
    doubted: Option<(usize, MonotonicMs)>,
    /// The largest frame that the follower has not taken yet, as far as is known.
    under_way: usize,
}

impl FrameLimit {
    /// The largest frame that is worth sending. Bytes.
    pub fn bytes(&self) -> usize {
        let there = self.limits.map_or(usize::MAX, |limits| limits.there);
        self.doubted.map_or(there, |(bytes, _)| there.min(bytes - 1))
    }

    /// There is another link.
    pub fn link_opened(&mut self, limits: Limits) {
        self.limits = Some(limits);
        self.under_way = 0;
        if limits.is_said {
            self.doubted = None;
        }
    }

    /// The link has ended.
    pub fn link_ended(&mut self, now_ms: MonotonicMs) {
        let is_said = self.limits.is_some_and(|limits| limits.is_said);
        if !is_said && self.under_way > USUAL_BYTES {
            self.doubted = Some((self.under_way, now_ms));
        }
        self.under_way = 0;
    }

    /// A frame goes out.
    pub fn sent(&mut self, bytes: usize) {
        self.under_way = self.under_way.max(bytes);
    }

    /// The follower has taken all that was sent.
    pub fn all_taken(&mut self) {
        self.under_way = 0;
    }

    /// Time has passed.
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

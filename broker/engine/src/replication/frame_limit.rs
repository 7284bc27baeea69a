//! Tracks the largest frame that a follower accepts. Performs no I/O.
//!
//! An advertised limit is trusted. A follower that advertises none applies its own settings, which may differ
//! from this node's. If its link closes while an unusually large frame is in flight, that size is temporarily
//! treated as too large, so that one large batch does not close the link repeatedly.

use broker_transport::cluster::FrameLimits;
use storage::MonotonicMs;

/// The largest frame size that is never suspected of exceeding the follower's limit.
const NORMAL_FRAME_BYTES: usize = 2 << 20;
/// The time after which a suspect frame size is tried again.
pub(super) const SUSPECT_EXPIRY_MS: i64 = 60_000;

/// The frame size limit of one follower.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FrameLimit {
    /// The limits of the current link. `None` before the first link.
    limits: Option<FrameLimits>,
    /// The size of a large frame that was in flight when a link closed, and the time of the close.
    suspect: Option<(usize, MonotonicMs)>,
    /// The size of the largest frame that may still be unacknowledged.
    largest_in_flight: usize,
}

impl FrameLimit {
    /// Returns the largest frame size that the follower is expected to accept.
    pub(crate) fn max_bytes(&self) -> usize {
        let peer_limit = self.limits.map_or(usize::MAX, |limits| limits.peer);
        self.suspect.map_or(peer_limit, |(bytes, _)| peer_limit.min(bytes - 1))
    }

    pub(crate) fn on_link_opened(&mut self, limits: FrameLimits) {
        self.limits = Some(limits);
        self.largest_in_flight = 0;
        if limits.is_advertised {
            self.suspect = None;
        }
    }

    pub(crate) fn on_link_closed(&mut self, now_ms: MonotonicMs) {
        let is_advertised = self.limits.is_some_and(|limits| limits.is_advertised);
        if !is_advertised && self.largest_in_flight > NORMAL_FRAME_BYTES {
            self.suspect = Some((self.largest_in_flight, now_ms));
        }
        self.largest_in_flight = 0;
    }

    pub(crate) fn on_sent(&mut self, bytes: usize) {
        self.largest_in_flight = self.largest_in_flight.max(bytes);
    }

    /// Records that the follower has acknowledged all frames sent.
    pub(crate) fn on_all_acked(&mut self) {
        self.largest_in_flight = 0;
    }

    /// Expires the suspect frame size.
    pub(crate) fn tick(&mut self, now_ms: MonotonicMs) {
        self.suspect = self.suspect.filter(|(_, since_ms)| now_ms - *since_ms < SUSPECT_EXPIRY_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNADVERTISED: FrameLimits = FrameLimits { local: 1 << 30, peer: 100 << 20, is_advertised: false };

    #[test]
    fn a_large_frame_that_may_have_closed_the_link_lowers_the_limit_temporarily() {
        let mut limit = FrameLimit::default();
        assert_eq!(limit.max_bytes(), usize::MAX);
        limit.on_link_opened(UNADVERTISED);
        assert_eq!(limit.max_bytes(), 100 << 20);
        limit.on_sent(40 << 20);
        limit.on_sent(1 << 20);
        limit.on_link_closed(MonotonicMs(1_000));
        limit.on_link_opened(UNADVERTISED);
        assert_eq!(limit.max_bytes(), (40 << 20) - 1);
        limit.tick(MonotonicMs(1_000 + SUSPECT_EXPIRY_MS - 1));
        assert_eq!(limit.max_bytes(), (40 << 20) - 1);
        limit.tick(MonotonicMs(1_000 + SUSPECT_EXPIRY_MS));
        assert_eq!(limit.max_bytes(), 100 << 20);
    }

    #[test]
    fn the_limit_is_not_lowered_for_normal_frames_acked_frames_or_advertised_limits() {
        let mut limit = FrameLimit::default();
        limit.on_link_opened(UNADVERTISED);
        limit.on_sent(NORMAL_FRAME_BYTES);
        limit.on_link_closed(MonotonicMs(0));
        limit.on_link_opened(UNADVERTISED);
        limit.on_sent(40 << 20);
        limit.on_all_acked();
        limit.on_link_closed(MonotonicMs(0));
        assert_eq!(limit.max_bytes(), 100 << 20);
        limit.on_link_opened(FrameLimits { is_advertised: true, ..UNADVERTISED });
        limit.on_sent(40 << 20);
        limit.on_link_closed(MonotonicMs(0));
        assert_eq!(limit.max_bytes(), 100 << 20);
    }
}

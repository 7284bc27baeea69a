//! Prevents a voter that may have been rolled back from electing a leader while a voter with a more complete
//! log is reachable.
//!
//! A node that has not followed a leader since its start cannot know that its disk is current, so its
//! pre-vote is *unverified*. A candidate that needs such a vote, its own included, first waits for the
//! responses of the other voters. If a voter rejects the candidate, the candidate yields the round, so that
//! the rejecting voter can win. The wait and the number of yielded rounds are bounded, which preserves Raft's
//! liveness.

use std::collections::BTreeSet;

use raft::eraftpb::Message;

/// Marks a granted pre-vote as unverified. Sent in `reject_hint`, which older releases ignore.
pub(super) const UNVERIFIED: u64 = 1;

/// The maximum number of rounds that a candidate yields. The rejecting voter's election timeout expires at
/// least once in that time.
const YIELDED_ROUNDS_MAX: u32 = 3;

/// The responses to this node's current request for pre-votes.
#[derive(Debug, Default)]
pub(super) struct PreVotes {
    responders: BTreeSet<u64>,
    held: Vec<Message>,
    is_rejected: bool,
    yielded_rounds: u32,
}

impl PreVotes {
    /// Starts a round, after this node has sent new pre-vote requests.
    pub(super) fn begin_round(&mut self) {
        let yielded_rounds = self.yielded_rounds + u32::from(self.is_rejected && !self.held.is_empty());
        *self = PreVotes { yielded_rounds, ..PreVotes::default() };
    }

    /// Records a response, and returns it unless it must be held back.
    pub(super) fn receive(&mut self, response: Message, is_candidate_verified: bool) -> Option<Message> {
        self.responders.insert(response.from);
        self.is_rejected |= response.reject;
        if response.reject || is_candidate_verified && response.reject_hint != UNVERIFIED {
            return Some(response);
        }
        self.held.retain(|held| held.from != response.from);
        self.held.push(response);
        None
    }

    /// Returns the held votes once they may be counted.
    pub(super) fn release(&mut self, other_voters: usize, has_timed_out: bool) -> Vec<Message> {
        let yields = self.is_rejected && self.yielded_rounds < YIELDED_ROUNDS_MAX;
        match !yields && (has_timed_out || self.responders.len() >= other_voters) {
            true => std::mem::take(&mut self.held),
            false => Vec::new(),
        }
    }
}

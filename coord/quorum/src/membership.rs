//! Who belongs to the quorum.

use coord_base::types::BrokerId;

/// The members of a quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// Vote, and count for a majority.
    pub voters: Vec<BrokerId>,
    /// Receive the log only.
    pub learners: Vec<BrokerId>,
}

impl Members {
    pub(super) fn apply(&mut self, change: MemberChange) {
        use MemberChange::{AddLearner, Demote, Promote, Remove};
        let (AddLearner(id) | Promote(id) | Demote(id) | Remove(id)) = change;
        self.voters.retain(|voter| *voter != id);
        self.learners.retain(|learner| *learner != id);
        match change {
            Promote(_) => self.voters.push(id),
            AddLearner(_) | Demote(_) => self.learners.push(id),
            Remove(_) => {}
        }
    }
}

/// One change; the next may follow when it is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// A new controller begins to receive the log.
    AddLearner(BrokerId),
    /// A learner that has caught up votes from now on.
    Promote(BrokerId),
    /// A voter votes no more, and goes on receiving the log. The leader does not demote itself: it hands over first.
    Demote(BrokerId),
    /// A controller leaves. The leader does not remove itself: it hands over first.
    Remove(BrokerId),
}

/// A member as the leader sees it (DescribeQuorum).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStatus {
    /// Which controller.
    pub id: BrokerId,
    /// Whether it votes.
    pub is_voter: bool,
    /// The last entry that it is known to have on disk.
    pub matched: u64,
    /// Whether the leader has heard from it lately.
    pub is_active: bool,
    /// Whether it has committed entries that the leader lacks, and has therefore stopped following.
    pub has_diverged: bool,
    /// Whether it has reported the last membership change as committed. Until then it would hold an election among the former voters.
    pub knows_members: bool,
}

impl MemberStatus {
    /// Whether the quorum can count on it if the leader fails now.
    pub fn is_responding(&self) -> bool {
        self.is_active && self.knows_members
    }
}

//! Session, join and sync timeouts of classic groups.

use tracing::{debug, info};

use super::operation::ClassicOperation;
use super::state::ClassicGroupState;

const LOGGER: &str = "coord::group::classic::expiry";

impl ClassicOperation<'_> {
    /// Removes a member whose session has timed out, unless a waiting request keeps it alive.
    pub(crate) fn on_session_timeout(&mut self, member_id: &str) {
        if self.group.pending_join_members.contains(member_id) {
            debug!(target: LOGGER, group = %self.group.group_id, member = %member_id, "pending member did not join in time");
            self.group.remove(member_id);
            if self.group.state == ClassicGroupState::PreparingRebalance
                && self.group.has_all_members_joined()
            {
                self.complete_join();
            }
            return;
        }
        let failed = self.group.member(member_id).is_some_and(|member| !member.has_satisfied_heartbeat());
        if failed {
            info!(target: LOGGER, group = %self.group.group_id, member = %member_id, "member session timed out");
            self.remove_member(member_id, "member session timed out");
        }
    }

    /// Handles the end of the join phase or of the initial rebalance delay.
    pub(crate) fn on_join_timeout(&mut self) {
        if self.group.state != ClassicGroupState::PreparingRebalance {
            return;
        }
        match self.group.initial_delay {
            Some(delay) => self.on_initial_delay_expired(delay),
            None => self.complete_join(),
        }
    }

    /// Removes the members that have not sent SyncGroup in time, and starts a rebalance.
    pub(crate) fn on_sync_timeout(&mut self) {
        let expects_sync =
            matches!(self.group.state, ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable);
        if !expects_sync || self.group.pending_sync_members.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.group.pending_sync_members) {
            info!(target: LOGGER, group = %self.group.group_id, member = %member_id, "removing member that did not send SyncGroup");
            self.drop_member(&member_id);
        }
        self.prepare_rebalance("members did not send SyncGroup in time");
    }
}

//! The minimum time between two target assignments of a group, which turns a burst of joins into few
//! assignments.
//!
//! The timer is not persisted, so a coordinator that has just loaded assigns immediately.

use super::coordinator::GroupCoordinator;
use super::timers::Timer;

impl GroupCoordinator {
    /// The time until the group may get its next target assignment, or `None` if it may now. An empty group
    /// never waits.
    pub(super) fn assignment_delay_ms(&self, group_id: &str) -> Option<i32> {
        let (group_id, _) = self.groups.get_key_value(group_id).filter(|(_, group)| !group.is_empty())?;
        let deadline = self.timers.deadline_ms(&Timer::AssignmentInterval(group_id.clone()))?;
        i32::try_from(deadline - self.now.monotonic).ok().filter(|delay_ms| *delay_ms > 0)
    }

    /// Starts the interval after an assignment. `config` is the name of the group config that sets the
    /// interval's length.
    pub(super) fn start_assignment_interval(&mut self, group_id: &str, config: &str) {
        let interval_ms = self.group_overrides(group_id).bounded_value(config, &self.config);
        if interval_ms > 0 {
            self.timers.schedule(
                Timer::AssignmentInterval(group_id.into()),
                self.now.monotonic + i64::from(interval_ms),
            );
        }
    }
}

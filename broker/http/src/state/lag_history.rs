//! The lag history of recently viewed groups. They are sampled whether or not their page is still open.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use broker_runtime::clock::wall_clock_ms;
use serde::Serialize;

/// How long a group is sampled after it was last viewed.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const MAX_GROUPS: usize = 32;
/// 30 minutes at one sample every 10 seconds.
const MAX_POINTS: usize = 180;

/// The lag samples of the watched groups.
#[derive(Debug, Default)]
pub struct LagHistory(Mutex<BTreeMap<String, WatchedGroup>>);

#[derive(Debug)]
struct WatchedGroup {
    last_viewed: Instant,
    points: VecDeque<Point>,
}

/// One sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Point {
    /// Milliseconds since the epoch.
    at: i64,
    lag: i64,
}

impl LagHistory {
    /// Starts or extends the sampling of a group. At the limit, this evicts the least recently viewed group.
    pub fn watch(&self, id: &str, current_lag: i64) {
        let mut groups = self.groups();
        if let Some(group) = groups.get_mut(id) {
            group.last_viewed = Instant::now();
            return;
        }
        if groups.len() >= MAX_GROUPS {
            let oldest = groups.iter().min_by_key(|(_, group)| group.last_viewed).map(|(id, _)| id.clone());
            oldest.and_then(|id| groups.remove(&id));
        }
        let points = VecDeque::from([Point { at: wall_clock_ms().0, lag: current_lag }]);
        groups.insert(id.to_owned(), WatchedGroup { last_viewed: Instant::now(), points });
    }

    /// A group's samples, oldest first.
    pub fn points(&self, id: &str) -> Vec<Point> {
        self.groups().get(id).map(|group| group.points.iter().copied().collect()).unwrap_or_default()
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<String, WatchedGroup>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the groups whose watch has expired and returns the ids of the others.
    pub fn watched(&self) -> Vec<String> {
        let mut groups = self.groups();
        groups.retain(|_, group| group.last_viewed.elapsed() < WATCH_TIMEOUT);
        groups.keys().cloned().collect()
    }

    /// Adds a sample, if the group is still watched.
    pub fn record(&self, id: &str, lag: i64) {
        if let Some(group) = self.groups().get_mut(id) {
            group.points.push_back(Point { at: wall_clock_ms().0, lag });
            let excess = group.points.len().saturating_sub(MAX_POINTS);
            group.points.drain(..excess);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_viewed_groups_are_evicted() {
        let history = LagHistory::default();
        (0..MAX_GROUPS + 3).for_each(|group| history.watch(&group.to_string(), 1));
        history.record("0", 5);
        assert_eq!((history.watched().len(), history.points("0").len()), (MAX_GROUPS, 0));
        let latest = (MAX_GROUPS + 2).to_string();
        history.record(&latest, 5);
        assert_eq!(history.points(&latest).iter().map(|point| point.lag).collect::<Vec<_>>(), [1, 5]);
    }
}

//! The recent lag of a bounded number of groups, with the topics that each total covers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;

/// How long samples are kept, and how long a group counts as recently viewed.
const RETENTION_MS: i64 = 30 * 60_000;
/// Samples of a group are at least this far apart, which bounds their number.
const MIN_INTERVAL_MS: i64 = 10_000;
const MAX_GROUPS: usize = 256;
/// The number of topics remembered per group. Only super users see the history of a group with more.
const MAX_TOPICS: usize = 256;

/// The lag samples of groups, by group id. Times are in ms since the epoch.
#[derive(Debug, Default)]
pub struct LagHistory(Mutex<BTreeMap<String, GroupHistory>>);

#[derive(Debug, Default)]
struct GroupHistory {
    viewed_at: Option<i64>,
    points: VecDeque<Point>,
    /// When each topic last contributed to a point.
    topics: BTreeMap<String, i64>,
    /// When a topic last contributed that did not fit into `topics`.
    overflowed_at: Option<i64>,
}

/// One sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Point {
    /// Milliseconds since the epoch.
    at: i64,
    lag: i64,
}

impl GroupHistory {
    fn expire(&mut self, now: i64) {
        let is_recent = |at: i64| now - at < RETENTION_MS;
        // Points from the future are those before a clock jump.
        self.points.retain(|point| is_recent(point.at) && point.at <= now);
        self.topics.retain(|_, at| is_recent(*at));
        self.overflowed_at.take_if(|at| !is_recent(*at));
    }

    fn is_due(&self, now: i64) -> bool {
        self.points.back().is_none_or(|last| !(0..MIN_INTERVAL_MS).contains(&(now - last.at)))
    }
}

impl LagHistory {
    /// Whether [`record`](Self::record) would accept a sample of the group.
    pub fn is_due(&self, id: &str, now: i64) -> bool {
        self.groups().get(id).is_none_or(|group| group.is_due(now))
    }

    /// Adds a group's total lag in `topics`. At the limit, this evicts the least recently sampled group.
    pub fn record(&self, id: &str, lag: i64, topics: &BTreeSet<&str>, now: i64) {
        let mut groups = self.groups();
        if groups.len() >= MAX_GROUPS && !groups.contains_key(id) {
            let oldest = groups.iter().min_by_key(|(_, group)| group.points.back().map(|point| point.at));
            oldest.map(|(id, _)| id.clone()).and_then(|id| groups.remove(&id));
        }
        let group = groups.entry(id.to_owned()).or_default();
        group.expire(now);
        if !group.is_due(now) {
            return;
        }
        group.points.push_back(Point { at: now, lag });
        for &topic in topics {
            if group.topics.len() < MAX_TOPICS || group.topics.contains_key(topic) {
                group.topics.insert(topic.to_owned(), now);
            } else {
                group.overflowed_at = Some(now);
            }
        }
    }

    /// A group's samples, oldest first. They are sums over topics, so this is `None` unless the viewer may
    /// describe all of those. `may_describe` is `None` for a super user.
    pub fn view(
        &self,
        id: &str,
        may_describe: Option<&dyn Fn(&str) -> bool>,
        now: i64,
    ) -> Option<Vec<Point>> {
        let mut groups = self.groups();
        let group = groups.get_mut(id)?;
        group.expire(now);
        let is_visible = may_describe.is_none_or(|may_describe| {
            group.overflowed_at.is_none() && group.topics.keys().all(|topic| may_describe(topic))
        });
        is_visible.then(|| {
            group.viewed_at = Some(now);
            group.points.iter().copied().collect()
        })
    }

    /// When each recently viewed group was last viewed.
    pub fn viewed(&self, now: i64) -> BTreeMap<String, i64> {
        let groups = self.groups();
        let viewed = groups.iter().filter_map(|(id, group)| Some((id.clone(), group.viewed_at?)));
        viewed.filter(|(_, at)| now - at < RETENTION_MS).collect()
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<String, GroupHistory>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_and_points_are_bounded() {
        let (history, topics) = (LagHistory::default(), BTreeSet::new());
        (0..=MAX_GROUPS).for_each(|group| history.record(&group.to_string(), 1, &topics, group as i64));
        assert_eq!(history.groups().len(), MAX_GROUPS);
        assert_eq!(history.view("0", None, 1_000), None);
        (1..=3_600).for_each(|second| history.record("g", 1, &topics, second * 1_000));
        assert_eq!(history.view("g", None, 3_600_000).unwrap().len(), 180);
    }

    #[test]
    fn a_viewer_needs_every_topic_that_contributed_to_a_point() {
        let history = LagHistory::default();
        let view = |now| history.view("g", Some(&|topic| topic != "secret"), now).map(|points| points.len());
        history.record("g", 7, &["open", "secret"].into(), 0);
        history.record("g", 1, &["open"].into(), MIN_INTERVAL_MS);
        assert_eq!((view(MIN_INTERVAL_MS), view(RETENTION_MS)), (None, Some(1)));

        let names: Vec<String> = (0..MAX_TOPICS).map(|index| index.to_string()).collect();
        history.record("g", 1, &names.iter().map(String::as_str).chain(["secret"]).collect(), RETENTION_MS);
        assert_eq!(view(RETENTION_MS), None);
        assert!(history.view("g", None, RETENTION_MS).is_some());
    }
}

//! How far groups are behind, now and in the last minutes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use broker_runtime::clock::wall_clock_ms;
use serde::Serialize;

use super::coordinator::Committed;
use crate::Admin;
use crate::ask::Operator;
use crate::console::places::{EARLIEST, LATEST, Learnt, Led, Place};
use crate::console::view::View;

/// What some groups have committed, beside what there is.
pub struct Lags {
    committed: BTreeMap<String, BTreeMap<Place, Committed>>,
    start: Learnt<i64>,
    end: Learnt<i64>,
}

/// A partition that a group reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Which.
    pub place: Place,
    /// Where the group goes on.
    pub committed: i64,
    /// What it has written beside it.
    pub metadata: String,
    /// The first offset that is there, if the leader says so.
    pub start: Option<i64>,
    /// The end.
    pub end: Option<i64>,
}

impl Row {
    /// How many offsets are to be read. What retention has removed cannot be.
    pub fn lag(&self) -> Option<i64> {
        Some((self.end? - self.committed.max(self.start.unwrap_or(0))).max(0))
    }
}

impl Lags {
    /// Asks the leaders of all partitions for which something is committed.
    pub async fn of(
        operator: Operator<'_>,
        view: &View,
        committed: BTreeMap<String, BTreeMap<Place, Committed>>,
    ) -> Lags {
        let mut partitions: BTreeMap<Arc<str>, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in committed.values().flat_map(|group| group.keys()) {
            partitions.entry(Arc::clone(topic)).or_default().insert(*partition);
        }
        let mut led = Led::default();
        for topic in view.topics.iter() {
            led.add(topic, partitions.get(&topic.name).into_iter().flatten().copied());
        }
        let (start, end) = futures::join!(operator.offsets(&led, EARLIEST), operator.offsets(&led, LATEST));
        Lags { committed, start, end }
    }

    /// The partitions of a group.
    pub fn partitions(&self, group: &str) -> impl Iterator<Item = Row> + '_ {
        self.committed.get(group).into_iter().flatten().map(|(place, committed)| Row {
            place: place.clone(),
            committed: committed.offset,
            metadata: committed.metadata.clone(),
            start: self.start.found.get(place).copied(),
            end: self.end.found.get(place).copied(),
        })
    }

    /// The lag of a group in all of its partitions whose end is known; none if its coordinator did not answer.
    pub fn total(&self, group: &str) -> Option<i64> {
        self.committed.get(group)?;
        Some(self.partitions(group).filter_map(|row| row.lag()).sum())
    }

    /// Leaders that did not answer.
    pub fn silent(&self) -> Vec<i32> {
        self.start.silent.union(&self.end.silent).copied().collect()
    }
}

const INTERVAL: Duration = Duration::from_secs(10);
/// For so long a group is watched after somebody has looked at it.
const INTEREST: Duration = Duration::from_secs(30 * 60);
/// More groups are not watched at once.
const GROUPS_MAX: usize = 32;
/// Half an hour.
const POINTS_MAX: usize = 180;

/// Groups that somebody has looked at: their lag is noted for a while, whether or not the page stays open.
#[derive(Debug, Default)]
pub struct Watched(Mutex<BTreeMap<String, Watch>>);

#[derive(Debug)]
struct Watch {
    looked: Instant,
    points: VecDeque<Point>,
}

/// The lag at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Point {
    /// Milliseconds since 1970.
    at: i64,
    lag: i64,
}

impl Watched {
    fn groups(&self) -> MutexGuard<'_, BTreeMap<String, Watch>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Somebody looks at a group.
    pub fn look(&self, id: &str, lag: Option<i64>) {
        let mut groups = self.groups();
        if !groups.contains_key(id) {
            if groups.len() >= GROUPS_MAX {
                let oldest = groups.iter().min_by_key(|(_, watch)| watch.looked).map(|(id, _)| id.clone());
                oldest.and_then(|id| groups.remove(&id));
            }
            let first = lag.map(|lag| Point { at: wall_clock_ms().0, lag });
            groups
                .insert(id.to_owned(), Watch { looked: Instant::now(), points: first.into_iter().collect() });
        } else if let Some(watch) = groups.get_mut(id) {
            watch.looked = Instant::now();
        }
    }

    /// What is known of its lag.
    pub fn history(&self, id: &str) -> Vec<Point> {
        self.groups().get(id).map(|watch| watch.points.iter().copied().collect()).unwrap_or_default()
    }

    /// Forgets what nobody looks at any more; the rest.
    fn interesting(&self) -> Vec<String> {
        let mut groups = self.groups();
        groups.retain(|_, watch| watch.looked.elapsed() < INTEREST);
        groups.keys().cloned().collect()
    }

    fn add(&self, id: &str, lag: i64) {
        if let Some(watch) = self.groups().get_mut(id) {
            watch.points.push_back(Point { at: wall_clock_ms().0, lag });
            let surplus = watch.points.len().saturating_sub(POINTS_MAX);
            watch.points.drain(..surplus);
        }
    }
}

/// Notes the lag of the watched groups, for ever.
pub async fn keep(admin: Arc<Admin>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        admin.topics.tidy();
        let operator = Operator { admin: &admin, address: Ipv4Addr::LOCALHOST.into() };
        for id in admin.watched.interesting() {
            if let Some(lag) = lag(operator, &id).await {
                admin.watched.add(&id, lag);
            }
        }
    }
}

async fn lag(operator: Operator<'_>, id: &str) -> Option<i64> {
    let coordinator = operator.coordinator_of_group(id).await.ok()?;
    let committed = operator.committed(coordinator, &[id]).await.ok()?;
    let view = operator.view().await.ok()?;
    Lags::of(operator, &view, committed.into_iter().collect()).await.total(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_what_is_there_after_the_committed_offset() {
        let row = |committed, start, end| {
            Row { place: ("t".into(), 0), committed, metadata: String::new(), start, end }.lag()
        };
        assert_eq!(row(10, Some(0), Some(15)), Some(5));
        assert_eq!(row(3, Some(5), Some(9)), Some(4), "two of the records are gone");
        assert_eq!(row(20, Some(0), Some(9)), Some(0));
        assert_eq!(row(20, None, None), None);
    }

    #[test]
    fn as_many_groups_are_watched_as_there_is_room_for() {
        let watched = Watched::default();
        (0..GROUPS_MAX + 3).for_each(|group| watched.look(&group.to_string(), Some(1)));
        watched.add("0", 5);
        assert_eq!((watched.interesting().len(), watched.history("0").len()), (GROUPS_MAX, 0));
        let latest = (GROUPS_MAX + 2).to_string();
        watched.add(&latest, 5);
        assert_eq!(watched.history(&latest).iter().map(|point| point.lag).collect::<Vec<_>>(), [1, 5]);
    }
}

//! Pages of long lists.

use std::collections::BTreeMap;

use coord::types::BrokerId;
use futures::future::join_all;
use serde::Serialize;

use crate::http::{Query, Response};

const LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;

/// Which part of a list is wanted: `from` and `limit` of the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// So many are left out.
    pub from: usize,
    /// So many are shown at most.
    pub limit: usize,
}

impl Window {
    /// What the query asks for.
    pub fn of(query: &Query) -> Result<Window, Response> {
        let limit = query.number("limit")?.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
        Ok(Window { from: query.number("from")?.unwrap_or(0), limit })
    }

    /// The part, and how many there are in all.
    pub fn cut<T>(self, all: impl IntoIterator<Item = T>) -> (Vec<T>, usize) {
        let mut total = 0;
        let mut shown = Vec::new();
        for item in all {
            if total >= self.from && shown.len() < self.limit {
                shown.push(item);
            }
            total += 1;
        }
        (shown, total)
    }
}

/// A part of a list, as JSON.
#[derive(Debug, Serialize)]
pub struct Listed<T> {
    /// How many there are in all.
    pub total: usize,
    /// Of which so many stand before these.
    pub from: usize,
    /// The part.
    pub items: Vec<T>,
    /// Brokers that did not answer: what they know is missing.
    pub silent_brokers: Vec<i32>,
}

/// Asks all brokers at once for what each has of a list; with those that did not answer.
pub async fn of_all<T, F>(brokers: &[BrokerId], ask: impl Fn(BrokerId) -> F) -> (Vec<T>, Vec<i32>)
where
    F: Future<Output = Result<Vec<T>, Response>>,
{
    let answers = join_all(brokers.iter().map(|broker| ask(*broker))).await;
    let (mut all, mut silent) = (Vec::new(), Vec::new());
    for (broker, answer) in brokers.iter().zip(answers) {
        match answer {
            Ok(found) => all.extend(found),
            Err(_) => silent.push(broker.0),
        }
    }
    (all, silent)
}

/// What a coordinator keeps under an id: a group, or the transactions of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coordinated<T> {
    /// Its name, which may be any text.
    pub id: String,
    /// In Kafka's words.
    pub state: String,
    /// The broker that coordinates it.
    pub coordinator: BrokerId,
    /// What else is listed of it.
    pub details: T,
}

/// The part of all that coordinators keep that somebody wants to see.
#[derive(Debug)]
pub struct Found<T> {
    /// The part, by id.
    pub shown: Vec<Coordinated<T>>,
    window: Window,
    total: usize,
    silent_brokers: Vec<i32>,
}

/// Asks all brokers for what they coordinate, and keeps what the query asks for: `search`, `state`, `from`, `limit`.
pub async fn coordinated<T, F>(
    brokers: &[BrokerId],
    query: &Query,
    ask: impl Fn(BrokerId) -> F,
) -> Result<Found<T>, Response>
where
    F: Future<Output = Result<Vec<Coordinated<T>>, Response>>,
{
    let window = Window::of(query)?;
    let (mut all, silent_brokers) = of_all(brokers, ask).await;
    all.sort_by(|one, other| one.id.cmp(&other.id));
    let (search, state) = (query.get("search"), query.get("state"));
    let wanted = all.into_iter().filter(|one| {
        matches(&one.id, search) && state.is_none_or(|state| one.state.eq_ignore_ascii_case(state))
    });
    let (shown, total) = window.cut(wanted);
    Ok(Found { shown, window, total, silent_brokers })
}

impl<T> Found<T> {
    /// The ids that are shown, by the broker to ask for more.
    pub fn by_coordinator(&self) -> BTreeMap<BrokerId, Vec<&str>> {
        let mut ids: BTreeMap<BrokerId, Vec<&str>> = BTreeMap::new();
        self.shown.iter().for_each(|one| ids.entry(one.coordinator).or_default().push(&one.id));
        ids
    }

    /// The list, with what `item` makes of each.
    pub fn listed<I>(&self, item: impl Fn(&Coordinated<T>) -> I) -> Listed<I> {
        Listed {
            total: self.total,
            from: self.window.from,
            items: self.shown.iter().map(item).collect(),
            silent_brokers: self.silent_brokers.clone(),
        }
    }
}

/// Whether a name has what somebody looks for, in whatever case.
pub fn matches(name: &str, search: Option<&str>) -> bool {
    search.is_none_or(|search| name.to_lowercase().contains(&search.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_bounded_and_knows_the_total() {
        let window = |text| Window::of(&Query::parse(text));
        assert_eq!(window(""), Ok(Window { from: 0, limit: LIMIT }));
        assert_eq!(window("from=3&limit=1000000"), Ok(Window { from: 3, limit: LIMIT_MAX }));
        assert!(window("limit=-1").is_err());
        assert_eq!(Window { from: 3, limit: 2 }.cut(0..10), (vec![3, 4], 10));
        assert_eq!(Window { from: 30, limit: 2 }.cut(0..10), (vec![], 10));
    }
}

//! The registry's memory limit, and its division among topics, which are the unit of authorization, and
//! users.

use std::collections::BTreeMap;

use super::record::Record;
use super::schema::object_bytes;
use super::state::{SCOPE_BYTES, State};
use super::subject::topic_of;

/// A topic may use this multiple of the remaining free capacity, that is, at most three quarters of what
/// other topics leave.
const MAX_USED_TO_FREE_RATIO: usize = 3;
/// Contexts keep their highest id forever, so their names are limited to the capacity divided by this.
const CONTEXT_CAPACITY_DIVISOR: usize = 8;

/// The limit that a change would exceed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Overflow {
    /// The registry's total capacity.
    Registry,
    /// The share of this topic's subjects, in all contexts.
    Topic(String),
    /// The share of all the topics whose subjects the user may change.
    User,
    /// The memory allowed for the names of all contexts that have ever existed.
    Contexts,
}

impl State {
    /// Checks that `records` fit into `capacity` bytes. Changes that need no more memory always do.
    ///
    /// The topics that `is_user_topic` accepts have one share together. Otherwise a user with a prefixed ACL
    /// could take another share for each new name.
    pub fn check_capacity(
        &self,
        records: &[Record],
        capacity: usize,
        is_user_topic: &dyn Fn(&str) -> bool,
    ) -> Result<(), Overflow> {
        let Ok(growth @ 1..) =
            usize::try_from(records.iter().map(|record| self.growth(record)).sum::<isize>())
        else {
            return Ok(());
        };
        let adds_context = |record: &Record| match record {
            Record::Schema(version) => {
                !version.context().is_empty() && !self.max_ids.contains_key(version.context())
            }
            _ => false,
        };
        if self.context_bytes > capacity / CONTEXT_CAPACITY_DIVISOR && records.iter().any(adds_context) {
            return Err(Overflow::Contexts);
        }
        let total = self.memory_bytes() + growth;
        let share = MAX_USED_TO_FREE_RATIO * capacity.checked_sub(total).ok_or(Overflow::Registry)?;
        // No topic uses more than the total, so the scan is needed only above three quarters of the capacity.
        if total <= share {
            return Ok(());
        }
        let mut growing: BTreeMap<&str, isize> = BTreeMap::new();
        for record in records {
            if let (Some(topic), growth @ 1..) = (topic_in(record), self.growth(record)) {
                *growing.entry(topic).or_default() += growth;
            }
        }
        let mut user_bytes: usize =
            growing.iter().filter(|(topic, _)| is_user_topic(topic)).map(|(_, bytes)| *bytes as usize).sum();
        let mut user_topics = BTreeMap::new();
        for (scope, bytes) in self.scope_sizes() {
            if *user_topics.entry(topic_of(scope)).or_insert_with_key(|topic| is_user_topic(topic)) {
                user_bytes += bytes;
            }
            if let Some(topic_bytes) = growing.get_mut(topic_of(scope)) {
                *topic_bytes += bytes as isize;
            }
        }
        match growing.into_iter().find(|(_, topic_bytes)| *topic_bytes as usize > share) {
            Some((topic, _)) => Err(Overflow::Topic(topic.to_owned())),
            None if user_bytes > share => Err(Overflow::User),
            None => Ok(()),
        }
    }

    /// The `count` subjects and contexts whose schemas and settings take the most memory, with their bytes.
    pub fn largest_scopes(&self, count: usize) -> Vec<(&str, usize)> {
        let mut by_scope: BTreeMap<&str, usize> = BTreeMap::new();
        self.scope_sizes().for_each(|(scope, bytes)| *by_scope.entry(scope).or_default() += bytes);
        let mut largest: Vec<_> = by_scope.into_iter().collect();
        largest.sort_unstable_by_key(|(scope, bytes)| (std::cmp::Reverse(*bytes), *scope));
        largest.truncate(count);
        largest
    }

    /// The scope and the memory of each version, config and mode.
    fn scope_sizes(&self) -> impl Iterator<Item = (&str, usize)> {
        let versions = self.versions.values().map(|version| (&*version.subject, version.memory_bytes()));
        let configs =
            self.configs.iter().map(|(scope, config)| (&**scope, scope.len() + object_bytes(config)));
        versions.chain(configs).chain(self.modes.keys().map(|scope| (&**scope, SCOPE_BYTES + scope.len())))
    }
}

/// The topic that a record's memory is charged to.
fn topic_in(record: &Record) -> Option<&str> {
    match record {
        Record::Schema(version) => Some(topic_of(&version.subject)),
        Record::Config(scope, _) | Record::Mode(scope, _) => Some(topic_of(scope)),
        _ => None,
    }
}

//! Partitions whose leaders are not there, do not answer, or have not been asked yet: they are waited for, and read when they can be.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::text::printable;

use super::from::From;
use super::reader::{Position, Reader};
use crate::client::{Client, ClientError, Topic, TopicPartition};
use crate::ctl::CtlError;

/// Between two looks for a leader.
const PAUSE: Duration = Duration::from_millis(200);
/// How often whoever follows looks for partitions that a topic has been given.
const GROWTH_PAUSE: Duration = Duration::from_secs(10);
/// An election is over before; what takes longer is worth a line.
const SILENCE: Duration = Duration::from_secs(3);

/// Which partitions cannot be read, and since when.
#[derive(Debug)]
pub struct Search {
    /// Partitions whose leaders have not told yet where they begin and end; with the offset to begin at if that is known.
    pub waiting: BTreeMap<TopicPartition, Option<i64>>,
    /// Since when, without a break, some partition has no leader.
    leaderless_since: Option<Instant>,
    /// Since when, without a break, some leader has not answered as it should.
    failing_since: Option<Instant>,
    was_told: bool,
    last_look: Instant,
    /// Why the last look told nothing.
    failed_look: Option<ClientError>,
}

impl Search {
    /// Nothing is waited for.
    pub fn new() -> Search {
        Search {
            waiting: BTreeMap::new(),
            leaderless_since: None,
            failing_since: None,
            was_told: false,
            last_look: Instant::now(),
            failed_look: None,
        }
    }
}

impl Reader<'_> {
    /// The broker that leads a partition, as far as metadata tells.
    pub fn leader(&self, partition: &TopicPartition) -> Option<i32> {
        let found = self.topics.get(&partition.topic)?.partition(partition.partition)?;
        Some(found.leader).filter(|leader| *leader >= 0)
    }

    /// Asks the leaders of partitions that wait where these begin and end. Gives a failure that may pass.
    pub fn place(&mut self, client: &mut Client) -> Result<Option<ClientError>, ClientError> {
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for partition in self.search.waiting.keys() {
            if let Some(leader) = self.leader(partition) {
                by_leader.entry(leader).or_default().push(partition.clone());
            }
        }
        let mut failure = self.search.failed_look.take();
        for partitions in by_leader.into_values() {
            match self.place_at_leader(client, &partitions) {
                Err(error) if error.is_retriable() => failure = Some(error),
                outcome => outcome?,
            }
        }
        Ok(failure)
    }

    fn place_at_leader(
        &mut self,
        client: &mut Client,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let latest = client.offsets(self.topics.values(), partitions, self.args.isolation.end())?;
        let ends = ends(client, self.topics.values(), partitions, &latest, self.args.until)?;
        let known = |partition: &TopicPartition| self.search.waiting.get(partition).copied().flatten();
        let unknown: Vec<TopicPartition> =
            partitions.iter().filter(|partition| known(partition).is_none()).cloned().collect();
        let mut begin = match unknown.is_empty() {
            true => BTreeMap::new(),
            false => self.args.from.resolve(client, self.topics.values(), &unknown, &latest)?,
        };
        begin.extend(partitions.iter().filter_map(|partition| Some((partition.clone(), known(partition)?))));
        for (partition, next) in begin {
            if let Some(end) = ends.get(&partition).copied() {
                self.search.waiting.remove(&partition);
                self.offsets_in_all += (end - next).max(0);
                self.positions.insert(partition, Position { next, end });
            }
        }
        Ok(())
    }

    /// Partitions that are still to be read and that nobody leads.
    fn leaderless(&self) -> Vec<TopicPartition> {
        let unread = self.positions.iter().filter(|(_, position)| self.is_unread(position));
        let wanted = self.search.waiting.keys().chain(unread.map(|(partition, _)| partition));
        wanted.filter(|partition| self.leader(partition).is_none()).cloned().collect()
    }

    /// After a round with `failure`: looks for leaders again, and gives up when a request's time is over without them. What has a leader is read to its
    /// end before that; whoever follows waits for a leader as long as it takes. `is_idle`: there was nothing to read.
    pub fn look_for_leaders(
        &mut self,
        client: &mut Client,
        failure: Option<ClientError>,
        is_idle: bool,
    ) -> Result<(), CtlError> {
        let missing = self.leaderless();
        let now = Instant::now();
        let since = |is_wanted: bool, since: Option<Instant>| is_wanted.then(|| since.unwrap_or(now));
        self.search.failing_since = since(failure.is_some(), self.search.failing_since);
        self.search.leaderless_since = since(!missing.is_empty(), self.search.leaderless_since);
        let has_lasted = |since: Option<Instant>, limit| since.is_some_and(|since| now - since >= limit);
        if has_lasted(self.search.failing_since, client.timeout())
            && let Some(failure) = failure
        {
            return Err(failure.into());
        }
        let gives_up = has_lasted(self.search.leaderless_since, client.timeout());
        if gives_up
            && is_idle
            && !self.args.follow
            && let Err(error) = client.require_leaders(self.topics.values(), &missing)
        {
            return Err(error.into());
        }
        let is_worth_a_line = has_lasted(self.search.leaderless_since, SILENCE);
        if is_worth_a_line
            && !self.search.was_told
            && let Err(error) = client.require_leaders(self.topics.values(), &missing)
        {
            eprintln!("brokerctl: {}; waiting for a leader", printable(&error.to_string()));
        }
        self.search.was_told = is_worth_a_line;
        if failure.is_some() {
            client.reset();
        }
        let pause = if missing.is_empty() { GROWTH_PAUSE } else { PAUSE };
        if failure.is_some() || is_idle {
            sleep(PAUSE);
        } else if now < self.search.last_look + pause {
            return Ok(());
        }
        self.look_again(client);
        self.search.last_look = Instant::now();
        Ok(())
    }

    /// Asks for the leaders again, and for partitions that are new.
    fn look_again(&mut self, client: &mut Client) {
        let names: Vec<&str> = self.topics.keys().map(String::as_str).collect();
        match client.topics_named(&names) {
            Ok(found) => self.topics.extend(found),
            Err(error) => {
                client.reset();
                self.search.failed_look = Some(error);
            }
        }
        // A member of a group is given new partitions by its coordinator.
        if self.args.follow && self.args.partition.is_empty() && self.args.group.is_none() {
            let all = self.topics.values().flat_map(Topic::topic_partitions);
            let new = all.filter(|partition| !self.positions.contains_key(partition));
            for partition in new {
                // Nothing of it has been seen: it is read from its first record.
                self.search.waiting.entry(partition).or_insert(Some(0));
            }
        }
    }
}

/// Ends of partitions, where reading that does not follow stops: what is there now, or `until` if that comes before.
fn ends<'a>(
    client: &mut Client,
    topics: impl IntoIterator<Item = &'a Topic> + Clone,
    partitions: &[TopicPartition],
    latest: &BTreeMap<TopicPartition, i64>,
    until: Option<From>,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let mut ends = latest.clone();
    if let Some(until) = until {
        for (partition, offset) in until.resolve(client, topics, partitions, latest)? {
            if let Some(end) = ends.get_mut(&partition) {
                *end = offset.min(*end);
            }
        }
    }
    Ok(ends)
}

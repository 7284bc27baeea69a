//! Error recovery at the end of a poll: failing, backing off or refreshing the metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ConsumeError, Consumer, ConsumerEvent};
use crate::{Client, ClientError, LogPosition, Topic, TopicPartition, Transport, is_recreated};

/// The pause after a failure, and the metadata refresh interval while a partition is offline.
const BACKOFF: Duration = Duration::from_millis(200);
/// The metadata refresh interval otherwise, which bounds how late new partitions are found.
const METADATA_MAX_AGE: Duration = Duration::from_secs(10);
/// Longer than a leader election takes.
const OFFLINE_REPORT_DELAY: Duration = Duration::from_secs(3);

/// The retry state of a consumer. Times are on the transport's clock.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The start of the current run of polls that found an offline partition.
    offline_since: Option<Duration>,
    /// The start of the current run of polls that had a retriable error or followed a failed refresh.
    failing_since: Option<Duration>,
    is_outage_reported: bool,
    refreshed_at: Option<Duration>,
    refresh_error: Option<ClientError>,
}

impl Recovery {
    /// A failed metadata refresh counts as a failure of the next poll.
    pub(super) fn take_refresh_error(&mut self) -> Option<ClientError> {
        self.refresh_error.take()
    }
}

impl Consumer {
    /// `failure` is the poll's last retriable error, or else the error of the previous metadata refresh.
    /// `is_idle` means that the poll had nothing to fetch.
    pub(super) async fn recover<E>(
        &mut self,
        client: &Client<impl Transport>,
        failure: Option<ClientError>,
        is_idle: bool,
        handle: &mut impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
    ) -> Result<(), ConsumeError<E>> {
        let offline = self.offline_partitions();
        let (now, timeout) = (client.transport().now(), client.config().retry_timeout);
        let has_failed = failure.is_some();
        let state = &mut self.recovery;
        state.failing_since = has_failed.then(|| state.failing_since.unwrap_or(now));
        state.offline_since = (!offline.is_empty()).then(|| state.offline_since.unwrap_or(now));
        let has_lasted = |since: Option<Duration>, limit| since.is_some_and(|since| now - since >= limit);
        if let Some(failure) = failure.filter(|_| has_lasted(state.failing_since, timeout)) {
            return Err(failure.into());
        }
        let topics = || self.leaders.topics().values();
        if is_idle && !self.config.follow && has_lasted(state.offline_since, timeout) {
            client.require_leaders(topics(), &offline).await?;
        }
        let is_outage = has_lasted(state.offline_since, OFFLINE_REPORT_DELAY);
        if is_outage
            && !state.is_outage_reported
            && let Err(error) = client.require_leaders(topics(), &offline).await
        {
            handle(ConsumerEvent::WaitingForLeader(&error)).map_err(ConsumeError::Handler)?;
        }
        state.is_outage_reported = is_outage;
        if has_failed {
            client.reset();
        }
        let refresh_interval = if offline.is_empty() { METADATA_MAX_AGE } else { BACKOFF };
        if has_failed || is_idle {
            client.transport().sleep(BACKOFF).await;
        } else if now < *state.refreshed_at.get_or_insert(now) + refresh_interval {
            return Ok(());
        }
        let names: Vec<&str> = self.leaders.topics().keys().map(String::as_str).collect();
        let topics = client.topics_named(&names).await.unwrap_or_else(|error| {
            client.reset();
            self.recovery.refresh_error = Some(error);
            BTreeMap::new()
        });
        for topic in self.update_metadata(topics, client.transport().now()) {
            handle(ConsumerEvent::TopicRecreated(&topic)).map_err(ConsumeError::Handler)?;
        }
        Ok(())
    }

    /// The unfinished partitions that have no leader.
    fn offline_partitions(&self) -> Vec<TopicPartition> {
        let unfinished =
            self.unresolved.keys().cloned().chain(self.fetchable().map(|(partition, _)| partition));
        unfinished.filter(|partition| self.leaders.leader(partition).is_none()).collect()
    }

    /// Refreshes the metadata and returns the topics that were recreated, whose assigned partitions start
    /// over. Call it before assigning committed offsets, or they may be mistaken for offsets of the deleted
    /// topic.
    ///
    /// # Errors
    /// A retriable error after the client's retry timeout. Any other error immediately.
    pub async fn refresh_metadata(
        &mut self,
        client: &Client<impl Transport>,
    ) -> Result<Vec<String>, ClientError> {
        let names: Vec<&str> = self.topics().keys().map(String::as_str).collect();
        let attempt = async || client.topics_named(&names).await.inspect_err(|_| client.reset());
        let topics = client.retry(attempt, ClientError::is_retriable).await?;
        Ok(self.update_metadata(topics, client.transport().now()))
    }

    /// Returns the topics that were recreated. A deleted topic keeps its last metadata, so that its former
    /// leader reports the error.
    fn update_metadata(&mut self, topics: BTreeMap<String, Topic>, now: Duration) -> Vec<String> {
        let mut recreated = Vec::new();
        for (name, topic) in &topics {
            if self.topics().get(name).is_some_and(|known| is_recreated(known.id, topic)) {
                self.restart(topic);
                recreated.push(name.clone());
            }
        }
        self.leaders.update(topics);
        self.recovery.refreshed_at = Some(now);
        if self.config.assign_new_partitions {
            let all = self.leaders.topics().values().flat_map(Topic::topic_partitions);
            for partition in all.filter(|partition| !self.positions.contains_key(partition)) {
                self.unresolved.entry(partition).or_insert(LogPosition::Offset(0));
            }
        }
        recreated
    }
}

//! A share consumer. It visits the leaders of its partitions in rounds, with one fetch per poll.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use protocol::error::ErrorCode;

use super::acquired::{Acknowledgement, ShareRecord};
use super::member::ShareMember;
use super::session::{Partitions, ShareFetchOptions, ShareSession};
use crate::consumer::MULTI_LEADER_MAX_WAIT_MS;
use crate::{
    Client, ClientError, ConsumeError, LeaderCache, RETRY_BACKOFF, Stream, TopicPartition, Transport,
};

/// One fetch from each leader.
#[derive(Default)]
struct Round {
    remaining: BTreeMap<i32, Partitions>,
    leader_count: usize,
    /// Whether offsets were acquired, even if only gaps.
    has_records: bool,
    /// A retriable error.
    failure: Option<ClientError>,
}

/// A member of a share group. Alternate [`ShareConsumer::poll`] and [`ShareConsumer::acknowledge`], and end
/// with [`ShareConsumer::close`].
pub struct ShareConsumer<S> {
    member: ShareMember,
    leaders: LeaderCache,
    sessions: BTreeMap<i32, ShareSession<S>>,
    round: Round,
    /// Since when rounds have failed without any records, on the transport's clock.
    failing_since: Option<Duration>,
    is_idle: bool,
    /// Whether a session has ended with unsent acknowledgements.
    has_lost_acknowledgements: bool,
    reconnects: u64,
    acquiring_fetches: u64,
}

impl<S: Stream> ShareConsumer<S> {
    /// A consumer of `topics` that has not joined yet.
    pub fn new(group: &str, topics: Vec<String>) -> Self {
        ShareConsumer {
            member: ShareMember::new(group, topics),
            leaders: LeaderCache::default(),
            sessions: BTreeMap::new(),
            round: Round::default(),
            failing_since: None,
            is_idle: false,
            has_lost_acknowledgements: false,
            reconnects: 0,
            acquiring_fetches: 0,
        }
    }

    /// Whether every leader has responded without offsets or errors since the last acquired offset.
    pub fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// The number of share sessions that were lost.
    pub fn reconnects(&self) -> u64 {
        self.reconnects
    }

    /// The number of fetches that acquired offsets. In a compacted topic, those may all be gaps.
    pub fn acquiring_fetches(&self) -> u64 {
        self.acquiring_fetches
    }

    /// How long records stay locked. Unknown until some were acquired.
    pub fn lock_duration(&self) -> Option<Duration> {
        self.sessions.values().filter_map(|session| session.lock_duration).min()
    }

    /// Joins the group and waits for partitions, without acquiring records. Optional: a poll also joins.
    pub async fn join(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        client.retry(async || self.update_assignment(client).await, ClientError::is_retriable).await
    }

    /// Fetches from the next leader, and passes the acquired records to `handle`. Its results are kept for
    /// [`ShareConsumer::acknowledge`].
    ///
    /// # Errors
    /// A retriable error once rounds have failed without any records for the client's retry timeout; polling
    /// may continue. Any other error immediately.
    pub async fn poll<E>(
        &mut self,
        client: &Client<impl Transport<Stream = S>>,
        options: ShareFetchOptions,
        mut handle: impl FnMut(ShareRecord<'_>) -> Result<Acknowledgement, E>,
    ) -> Result<(), ConsumeError<E>> {
        let result = self.fetch_next(client, options, &mut handle).await;
        self.remove_broken_sessions();
        self.is_idle &= !self.round.has_records && result.is_ok();
        match result {
            Err(ConsumeError::Client(error)) if error.is_retriable() => self.round.failure = Some(error),
            result => result?,
        }
        if self.round.remaining.is_empty() {
            self.end_round(client).await?;
        }
        Ok(())
    }

    /// Sends the acknowledgements of earlier polls, and waits for their confirmation. After an error, the
    /// records may be delivered again.
    pub async fn acknowledge(&mut self) -> Result<(), ClientError> {
        let mut result = Ok(());
        for session in self.sessions.values_mut() {
            result = result.and(session.acknowledge(&self.member).await);
        }
        self.remove_broken_sessions();
        if std::mem::take(&mut self.has_lost_acknowledgements) {
            return Err(self.error(
                ErrorCode::SHARE_SESSION_NOT_FOUND,
                "The share session ended before its records were acknowledged.",
            ));
        }
        result
    }

    /// Acknowledges only the offsets without a record, which would otherwise use up the partition's locks.
    pub async fn acknowledge_gaps(&mut self) -> Result<(), ClientError> {
        let mut result = Ok(());
        for session in self.sessions.values_mut() {
            result = result.and(session.acknowledge_gaps(&self.member).await);
        }
        self.remove_broken_sessions();
        result
    }

    /// Leaves the group. Unsent acknowledgements are discarded, and their records released.
    pub async fn close(self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        for session in self.sessions.into_values() {
            session.close(&self.member).await;
        }
        self.member.leave(client).await
    }

    async fn update_assignment(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        self.member.heartbeat_if_due(client).await?;
        if self.member.assignment.is_empty() {
            return Err(self.error(
                ErrorCode::REQUEST_TIMED_OUT,
                "No partitions were assigned; the topics may have been deleted.",
            ));
        }
        let names: Vec<&str> = self.member.topics.iter().map(String::as_str).collect();
        client.refresh_leaders(&mut self.leaders, &names).await
    }

    async fn begin_round(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        self.update_assignment(client).await?;
        for &(id, index) in &self.member.assignment {
            let Some(topic) = self.leaders.topics().values().find(|topic| topic.id == id) else {
                self.round.failure =
                    Some(self.error(
                        ErrorCode::UNKNOWN_TOPIC_ID,
                        "An assigned topic is not in the cluster metadata.",
                    ));
                continue;
            };
            let partition = TopicPartition::new(&topic.name, index);
            if let Some(leader) = self.leaders.leader(&partition) {
                self.round.remaining.entry(leader).or_default().insert((id, index), partition);
            } else if self.round.failure.is_none() {
                self.round.failure = client.leader(topic, index).await.err();
            }
        }
        self.round.leader_count = self.round.remaining.len();
        self.sessions
            .retain(|leader, session| self.round.remaining.contains_key(leader) || session.has_unsent());
        Ok(())
    }

    async fn fetch_next<E>(
        &mut self,
        client: &Client<impl Transport<Stream = S>>,
        mut options: ShareFetchOptions,
        handle: &mut impl FnMut(ShareRecord<'_>) -> Result<Acknowledgement, E>,
    ) -> Result<(), ConsumeError<E>> {
        if self.round.remaining.is_empty() {
            self.begin_round(client).await?;
        }
        let Some((leader, partitions)) = self.round.remaining.pop_first() else { return Ok(()) };
        if self.round.leader_count > 1 {
            options.max_wait_ms = options.max_wait_ms.min(MULTI_LEADER_MAX_WAIT_MS);
        }
        let session = match self.sessions.entry(leader) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(ShareSession::new(
                client.broker(leader).await?.detach(),
                client.config().request_timeout,
            )),
        };
        let result = session.fetch(&self.member, &partitions, options, handle).await;
        self.round.has_records |= session.has_acquired;
        self.acquiring_fetches += u64::from(session.has_acquired);
        result
    }

    async fn end_round(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        let Round { has_records, failure, .. } = std::mem::take(&mut self.round);
        self.is_idle = !has_records && failure.is_none();
        if failure.is_some() {
            self.leaders.invalidate();
        }
        let now = client.transport().now();
        let since = self.failing_since.take().unwrap_or(now);
        let Some(error) = failure.filter(|_| !has_records) else { return Ok(()) };
        if now - since >= client.config().retry_timeout {
            return Err(error);
        }
        self.failing_since = Some(since);
        client.transport().sleep(RETRY_BACKOFF).await;
        Ok(())
    }

    fn remove_broken_sessions(&mut self) {
        self.sessions.retain(|_, session| {
            self.has_lost_acknowledgements |= session.is_broken && session.has_unsent();
            self.reconnects += u64::from(session.is_broken);
            !session.is_broken
        });
    }

    fn error(&self, code: ErrorCode, message: &str) -> ClientError {
        ClientError::Rejected {
            action: format!("share group '{}'", self.member.group),
            code,
            message: Some(message.to_owned()),
        }
    }
}

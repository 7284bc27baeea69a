//! Fetch sessions (KIP-227) with one of the source's brokers. Records are slices of the buffer that the socket
//! was read into.
//!
//! A session has its own connection, and never replaces it without reporting an error: the source may have
//! restarted and lost records.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_engine::mirror::source::{
    FetchPosition, FetchSession, FetchedPartition, SourceError, SourceFetch, SourceFuture,
};
use bytes::Bytes;
use kafka_client::{ClientError, check};
use protocol::ErrorCode;
use protocol::frame::decode_response;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic};
use protocol::wire::Records;
use storage::{Offset, PartitionId, TopicIdPartition};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::clients::REQUEST_TIMEOUT;
use crate::error::convert;
use crate::topics::{Names, Topics};
use crate::transport::{Connection, RESPONSE_BYTES_MAX};
use crate::worker::{Worker, stopped};

/// The version of Kafka 2.8.
const MIN_VERSION: i16 = 12;
/// The first version with topic ids (Kafka 3.1). Older brokers are fetched without a session.
const TOPIC_IDS_VERSION: i16 = 13;
/// The session epoch that requests no session.
const SESSIONLESS: i32 = -1;
/// Limits a fetch whose response keeps arriving. A silent source is detected much sooner.
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The minimum time between small fetches. Each costs both clusters a wakeup, and this one a commit.
const SMALL_FETCH_INTERVAL: Duration = Duration::from_millis(3);
const SMALL_FETCH_BYTES: usize = 256 << 10;

type Positions = BTreeMap<TopicIdPartition, FetchPosition>;

/// The shard's side of a session.
pub(crate) struct Session {
    worker: Rc<Worker>,
    leader: i32,
    positions: Arc<Positions>,
    link: Option<Box<Link>>,
    /// Set while the thread has the link, so that it stays set if that fetch is canceled.
    is_link_lent: bool,
}

/// A connection, and the state of the session on it.
struct Link {
    connection: Connection,
    session: SessionState,
    /// How long the source ignores the connection because of a quota.
    throttle: Duration,
    /// The earliest time of the next fetch, if the previous one was small.
    next_fetch: Option<Instant>,
}

#[derive(Debug, Default)]
struct SessionState {
    /// 0 without a session.
    id: i32,
    epoch: i32,
    /// The last partition that returned records. A full fetch starts after it, so that none starves.
    last_served: Option<TopicIdPartition>,
}

impl Session {
    pub(crate) fn new(worker: Rc<Worker>, leader: i32) -> Session {
        Session { worker, leader, positions: Arc::default(), link: None, is_link_lent: false }
    }

    async fn exchange(&mut self, request: SourceFetch) -> Result<Vec<FetchedPartition>, SourceError> {
        let mut link = match self.link.take() {
            Some(link) => link,
            None => self.connect().await?,
        };
        self.is_link_lent = true;
        let (positions, (sender, result)) = (Arc::clone(&self.positions), oneshot::channel());
        let done = self.worker.submit(
            FETCH_TIMEOUT,
            Box::new(move |clients| {
                Box::pin(async move {
                    if let Some(time) = link.next_fetch.filter(|time| *time > Instant::now()) {
                        sleep_until(time).await;
                    }
                    let start = Instant::now();
                    let fetched = link.fetch(&clients.topics, &positions, &request).await.map_err(convert)?;
                    let bytes = fetched.iter().map(|partition| partition.records.len()).sum();
                    link.next_fetch =
                        is_small(bytes, request.max_bytes).then(|| start + SMALL_FETCH_INTERVAL);
                    drop(sender.send((link, fetched)));
                    Ok(())
                })
            }),
        );
        let outcome = done.await;
        self.is_link_lent = false;
        outcome?;
        let (link, fetched) = result.await.map_err(stopped)?;
        self.link = Some(link);
        Ok(fetched)
    }

    fn connect(&self) -> SourceFuture<'static, Box<Link>> {
        let leader = self.leader;
        self.worker.call(async move |clients, client| {
            let address = clients.topics.locate(client, leader).await?;
            let connection = Connection::open(client.transport(), client.config(), &address).await?;
            let session = SessionState::default();
            Ok(Box::new(Link { connection, session, throttle: Duration::ZERO, next_fetch: None }))
        })
    }
}

impl FetchSession for Session {
    fn fetch(&mut self, request: SourceFetch) -> SourceFuture<'_, Vec<FetchedPartition>> {
        Box::pin(async move {
            let positions = Arc::make_mut(&mut self.positions);
            for id in &request.removed {
                positions.remove(id);
            }
            positions.extend(request.changed.iter().map(|position| (position.id, *position)));
            match std::mem::take(&mut self.is_link_lent) {
                true => {
                    Err(SourceError::Unreachable("a canceled fetch has closed the connection".to_owned()))
                }
                false => self.exchange(request).await,
            }
        })
    }
}

impl SessionState {
    /// The next request, with topic ids.
    fn request(&self, positions: &Positions, fetch: &SourceFetch) -> FetchRequest<'static> {
        let mut request = FetchRequest {
            max_wait_ms: i32::try_from(fetch.max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: fetch.max_bytes.clamp(1, RESPONSE_BYTES_MAX / 2) as i32,
            session_id: self.id,
            session_epoch: self.epoch,
            ..Default::default()
        };
        let mut listed: Vec<&FetchPosition> = Vec::new();
        if self.id == 0 {
            listed.extend(positions.values());
            let served = listed.partition_point(|position| Some(position.id) <= self.last_served);
            listed.rotate_left(served);
            // A session for one partition would only take a slot in the source's cache.
            request.session_epoch = if listed.len() > 1 { 0 } else { SESSIONLESS };
        } else {
            listed.extend(&fetch.changed);
            let removed = fetch.removed.iter().filter(|id| !positions.contains_key(id));
            request.forgotten_topics_data.extend(removed.map(|id| ForgottenTopic {
                topic_id: id.topic_id,
                partitions: vec![id.partition.0],
                ..Default::default()
            }));
        }
        let partition = |position: &&FetchPosition| FetchPartition {
            partition: position.id.partition.0,
            current_leader_epoch: position.current_leader_epoch.0,
            fetch_offset: position.offset.0,
            // The session would keep it, whereas the limit of the request varies.
            partition_max_bytes: (RESPONSE_BYTES_MAX / 2) as i32,
            ..Default::default()
        };
        request.topics.extend(listed.chunk_by(|a, b| a.id.topic_id == b.id.topic_id).map(|run| FetchTopic {
            topic_id: run[0].id.topic_id,
            partitions: run.iter().map(partition).collect(),
            ..Default::default()
        }));
        request
    }

    fn on_response(&mut self, id: i32) {
        self.epoch = if id == self.id { self.epoch.checked_add(1).unwrap_or(1) } else { 1 };
        self.id = id;
    }
}

impl Link {
    async fn fetch(
        &mut self,
        topics: &Topics,
        positions: &Positions,
        fetch: &SourceFetch,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let version = self.connection.require_version::<FetchRequest<'_>>(MIN_VERSION..=i16::MAX)?;
        let mut request = self.session.request(positions, fetch);
        if version < TOPIC_IDS_VERSION {
            return self.fetch_by_name(topics, positions, request, fetch.max_wait).await;
        }
        loop {
            match self.send(&request, version, fetch.max_wait, positions, &Names::new()).await {
                // The source has evicted the session.
                Err(error) if self.session.id != 0 && error.code().is_some_and(is_session_error) => {
                    self.session.id = 0;
                    request = self.session.request(positions, fetch);
                }
                result => return result,
            }
        }
    }

    async fn fetch_by_name(
        &mut self,
        topics: &Topics,
        positions: &Positions,
        mut request: FetchRequest<'static>,
        max_wait: Duration,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let ids: BTreeSet<_> = positions.keys().map(|id| id.topic_id).collect();
        let names = topics.names(&mut self.connection, &ids).await?;
        let named = std::mem::take(&mut request.topics).into_iter().filter_map(|topic| {
            Some(FetchTopic { topic: names.get(&topic.topic_id)?.clone().into(), ..topic })
        });
        request = FetchRequest { topics: named.collect(), session_epoch: SESSIONLESS, ..request };
        let mut fetched = self.send(&request, MIN_VERSION, max_wait, positions, &names).await?;
        let current = topics.current_ids(&mut self.connection, names.into_values().collect()).await?;
        fetched.retain(|partition| current.contains(&partition.id.topic_id));
        fetched.extend(positions.keys().filter(|id| !current.contains(&id.topic_id)).map(|id| {
            FetchedPartition {
                id: *id,
                error: ErrorCode::UNKNOWN_TOPIC_ID,
                log_start_offset: Offset(-1),
                high_watermark: Offset(-1),
                records: Bytes::new(),
            }
        }));
        Ok(fetched)
    }

    /// `names` is empty unless the request names its topics.
    async fn send(
        &mut self,
        request: &FetchRequest<'_>,
        version: i16,
        max_wait: Duration,
        positions: &Positions,
        names: &Names,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let timeout = REQUEST_TIMEOUT + max_wait + self.throttle;
        let frame = self.connection.call_for_frame(request, version, timeout).await?;
        let address = self.connection.address();
        let (_, response) = decode_response::<FetchResponse<'_>>(&frame, version).map_err(|error| {
            ClientError::Protocol { address: address.to_owned(), reason: error.to_string() }
        })?;
        check(|| format!("fetching from {address}"), response.error_code, None)?;
        self.throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        self.session.on_response(if request.session_epoch == SESSIONLESS { 0 } else { response.session_id });
        let ids: BTreeMap<&str, _> = names.iter().map(|(id, name)| (name.as_str(), *id)).collect();
        let (mut fetched, mut seen) = (Vec::new(), BTreeSet::new());
        for topic in &response.responses {
            let topic_id = ids.get(&*topic.topic).copied().unwrap_or(topic.topic_id);
            for data in &topic.partitions {
                let id = TopicIdPartition::new(topic_id, PartitionId(data.partition_index));
                if !positions.contains_key(&id) || !seen.insert(id) {
                    continue;
                }
                let records = match &data.records {
                    Some(Records::Borrowed(records)) if !records.is_empty() => {
                        self.session.last_served = Some(id);
                        frame.slice_ref(records)
                    }
                    _ => Bytes::new(),
                };
                fetched.push(FetchedPartition {
                    id,
                    error: ErrorCode(data.error_code),
                    log_start_offset: Offset(data.log_start_offset),
                    high_watermark: Offset(data.high_watermark),
                    records,
                });
            }
        }
        Ok(fetched)
    }
}

/// A response that may have been cut off by its limit is not small, so that a backlog is copied without pauses.
fn is_small(bytes: usize, max_bytes: usize) -> bool {
    bytes < SMALL_FETCH_BYTES.min(max_bytes / 2)
}

fn is_session_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
            | ErrorCode::INVALID_FETCH_SESSION_EPOCH
            | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
    )
}

#[cfg(test)]
mod tests {
    use storage::LeaderEpoch;
    use uuid::Uuid;

    use super::*;

    fn position(index: i32) -> FetchPosition {
        let id = TopicIdPartition::new(Uuid::from_u128(1), PartitionId(index));
        FetchPosition { id, offset: Offset(0), current_leader_epoch: LeaderEpoch(0) }
    }

    /// The session id and epoch, and the listed and forgotten partitions.
    fn summary(request: &FetchRequest<'_>) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let listed = request.topics.iter().flat_map(|topic| &topic.partitions).map(|row| row.partition);
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone());
        (request.session_id, request.session_epoch, listed.collect(), forgotten.collect())
    }

    #[test]
    fn a_response_that_may_leave_a_backlog_is_not_small() {
        assert!(is_small(0, 16 << 10) && is_small(100 << 10, 1 << 20));
        assert!(!is_small(9 << 10, 16 << 10), "the next batch may not have fitted");
        assert!(!is_small(600 << 10, 32 << 20), "the source may limit a response to 1 MiB");
    }

    #[test]
    fn only_a_fetch_without_a_session_lists_all_partitions_and_it_rotates_them() {
        let positions: Positions = (0..3).map(|index| (position(index).id, position(index))).collect();
        let removed = vec![position(2).id, position(7).id];
        let fetch = SourceFetch { changed: vec![position(2)], removed, ..Default::default() };
        let mut session = SessionState::default();
        assert_eq!(summary(&session.request(&positions, &fetch)), (0, 0, vec![0, 1, 2], vec![]));
        session.on_response(9);
        assert_eq!(summary(&session.request(&positions, &fetch)), (9, 1, vec![2], vec![7]));
        session.on_response(9);
        assert_eq!(session.request(&positions, &fetch).session_epoch, 2);
        session.on_response(0);
        session.last_served = Some(position(0).id);
        assert_eq!(summary(&session.request(&positions, &fetch)), (0, 0, vec![1, 2, 0], vec![]));
    }
}

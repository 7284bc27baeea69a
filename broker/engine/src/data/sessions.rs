//! Fetch sessions (KIP-227), which cache a consumer's partitions between requests.
//!
//! A consumer lists its partitions once. Later requests and responses carry only the partitions that have
//! changed. [`FetchSessions::begin`] turns a request into the list of partitions to read, and
//! [`FetchSessions::finish`] selects the results for the response. [`FetchSessions`] does no I/O, and the
//! caller supplies the time.
//!
//! Each shard holds the sessions of its own connections, and a session moves with its connection. A client
//! that reconnects to another shard gets `FETCH_SESSION_ID_NOT_FOUND` and creates a new session, as the
//! protocol specifies. The numbers of sessions and of cached partitions are limited. When the cache is full
//! and eviction cannot free enough, a new session is declined with id 0, which the protocol allows.
//!
//! Source: KIP-227, `org.apache.kafka.server.FetchSession`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;
use coord::names::MAX_NAME_LENGTH;
use protocol::error::ErrorCode;
use protocol::wire::Few;
use storage::MonotonicMs;
use uuid::Uuid;

/// How a request names a topic: by name up to version 12, by id from version 13.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicRef {
    Name(Arc<str>),
    Id(Uuid),
}

/// One partition of a fetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPartition {
    /// The topic, as the client named it.
    pub topic: TopicRef,
    pub partition: i32,
    /// The leader epoch that the client knows; -1: unknown.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// Epoch of the last record that the client holds (KIP-595); -1: unknown.
    pub last_fetched_epoch: i32,
    pub max_bytes: i32,
}

impl FetchPartition {
    /// Whether a session may cache this partition. Sessions are limited by their number of partitions, which
    /// bounds their memory only if topic names are short.
    fn is_cacheable(&self) -> bool {
        !matches!(&self.topic, TopicRef::Name(name) if name.len() > MAX_NAME_LENGTH)
    }
}

/// The parts of a partition's result that determine whether an incremental response includes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionSummary {
    pub error: ErrorCode,
    /// The high watermark in the response; -1 with an error.
    pub high_watermark: i64,
    /// The log start offset in the response; -1 with an error.
    pub log_start_offset: i64,
    /// The size of the records in the response.
    pub bytes: usize,
    /// Whether the response has a diverging epoch or a preferred read replica.
    pub has_hint: bool,
}

/// Identifies a session within the broker.
pub type SessionId = i32;

/// The partitions to read for a request, and the session context for [`FetchSessions::finish`].
#[derive(Debug)]
pub struct FetchPlan {
    /// The partitions, in read order.
    pub partitions: Few<FetchPartition>,
    kind: PlanKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlanKind {
    /// The response includes all partitions, and has session id 0.
    Sessionless,
    /// A full fetch that may start a session.
    Full,
    /// The response includes only changed partitions.
    Incremental(SessionId),
}

impl FetchPlan {
    /// The session that the request continues, or 0.
    pub fn session_id(&self) -> SessionId {
        match self.kind {
            PlanKind::Incremental(session_id) => session_id,
            PlanKind::Sessionless | PlanKind::Full => 0,
        }
    }

    /// Whether the response omits unchanged partitions.
    #[cfg(test)]
    fn is_incremental(&self) -> bool {
        matches!(self.kind, PlanKind::Incremental(_))
    }
}

/// Limits of a shard's session cache.
#[derive(Debug, Clone, Copy)]
pub struct SessionLimits {
    /// The maximum number of sessions: the shard's share of `max.incremental.fetch.session.cache.slots`.
    pub slots: usize,
    /// The maximum number of cached partitions across all sessions.
    pub partitions: usize,
    /// The idle time, in ms, after which any new session may evict a session (Kafka: 120,000).
    pub evict_idle_ms: i64,
}

/// The parts of a request that concern sessions.
#[derive(Debug)]
pub struct SessionRequest {
    /// `session_id` of the request.
    pub session_id: SessionId,
    /// `session_epoch` of the request: 0 full, -1 final, else incremental.
    pub epoch: i32,
    /// Whether topics are named by id.
    pub uses_topic_ids: bool,
    /// Partitions named in the request.
    pub partitions: Few<FetchPartition>,
    /// Partitions to remove from the session.
    pub forgotten: Vec<(TopicRef, i32)>,
}

type Key = (TopicRef, i32);

#[derive(Debug)]
struct CachedPartition {
    request: FetchPartition,
    high_watermark: i64,
    log_start_offset: i64,
}

#[derive(Debug)]
struct Session {
    /// Epoch that the next request must carry.
    next_epoch: i32,
    uses_topic_ids: bool,
    last_used_ms: MonotonicMs,
    /// The read order. Partitions that return data move to the end.
    order: BTreeMap<u64, CachedPartition>,
    positions: AHashMap<Key, u64>,
    next_position: u64,
}

impl Session {
    fn upsert(&mut self, request: FetchPartition) {
        let key = (request.topic.clone(), request.partition);
        if let Some(cached) = self.positions.get(&key).and_then(|p| self.order.get_mut(p)) {
            cached.request = request;
            return;
        }
        self.positions.insert(key, self.next_position);
        self.order.insert(
            self.next_position,
            CachedPartition { request, high_watermark: -1, log_start_offset: -1 },
        );
        self.next_position += 1;
    }

    fn forget(&mut self, key: &Key) {
        if let Some(position) = self.positions.remove(key) {
            self.order.remove(&position);
        }
    }

    /// Records a partition's result, and returns whether the response must include it.
    fn observe(&mut self, key: &Key, result: &PartitionSummary) -> bool {
        let Some(&position) = self.positions.get(key) else {
            return true;
        };
        let cached = self.order.get_mut(&position).expect("positions and order name the same partitions");
        let has_changed = result.bytes > 0
            || result.error != ErrorCode::NONE
            || result.has_hint
            || result.high_watermark != cached.high_watermark
            || result.log_start_offset != cached.log_start_offset;
        // Reset the offsets after an error, so that the partition is included again when it recovers.
        let failed = result.error != ErrorCode::NONE;
        cached.high_watermark = if failed { -1 } else { result.high_watermark };
        cached.log_start_offset = if failed { -1 } else { result.log_start_offset };
        if result.bytes > 0 {
            let cached = self.order.remove(&position).expect("looked up above");
            self.order.insert(self.next_position, cached);
            self.positions.insert(key.clone(), self.next_position);
            self.next_position += 1;
        }
        has_changed
    }
}

/// A session that is moving to another shard.
#[derive(Debug)]
pub struct MovedSession {
    id: SessionId,
    session: Session,
}

/// The sessions of one shard's connections.
#[derive(Debug)]
pub struct FetchSessions {
    limits: SessionLimits,
    sessions: AHashMap<SessionId, Session>,
    cached_partitions: usize,
    evictions: u64,
    /// Ids are `shard + n * shards`, so that they are unique across shards.
    next_id: SessionId,
    stride: SessionId,
}

impl FetchSessions {
    /// An empty cache for shard `shard` of `shards`.
    pub fn new(limits: SessionLimits, shard: usize, shards: usize) -> Self {
        let stride = SessionId::try_from(shards).expect("a machine has fewer than 2^31 cores");
        let first = SessionId::try_from(shard).expect("shard < shards") + stride;
        Self { limits, sessions: AHashMap::new(), cached_partitions: 0, evictions: 0, next_id: first, stride }
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The number of cached partitions across all sessions.
    pub fn cached_partitions(&self) -> usize {
        self.cached_partitions
    }

    /// The number of sessions that were evicted to make room for others.
    pub fn evictions(&self) -> u64 {
        self.evictions
    }

    /// Determines which partitions a request reads. An error is the top-level code of an otherwise empty
    /// response: `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH` or
    /// `FETCH_SESSION_TOPIC_ID_ERROR`.
    pub fn begin(&mut self, request: SessionRequest, now_ms: MonotonicMs) -> Result<FetchPlan, ErrorCode> {
        const INITIAL_EPOCH: i32 = 0;
        const FINAL_EPOCH: i32 = -1;
        if request.epoch == INITIAL_EPOCH || request.epoch == FINAL_EPOCH {
            self.remove(request.session_id);
            let kind = if request.epoch == FINAL_EPOCH { PlanKind::Sessionless } else { PlanKind::Full };
            return Ok(FetchPlan { partitions: request.partitions, kind });
        }

        let session =
            self.sessions.get_mut(&request.session_id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.next_epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        let (before, is_cacheable) =
            (session.order.len(), request.partitions.iter().all(FetchPartition::is_cacheable));
        for partition in request.partitions {
            session.upsert(partition);
        }
        for key in &request.forgotten {
            session.forget(key);
        }
        session.next_epoch = next_epoch(session.next_epoch);
        session.last_used_ms = now_ms;
        let after = session.order.len();
        let partitions: Few<_> = session.order.values().map(|cached| cached.request.clone()).collect();
        self.cached_partitions = self.cached_partitions + after - before;
        if after == 0 || !is_cacheable || self.cached_partitions > self.limits.partitions {
            // The session is empty or exceeds the cache's limits: close it and send a full response.
            self.remove(request.session_id);
            return Ok(FetchPlan { partitions, kind: PlanKind::Sessionless });
        }
        Ok(FetchPlan { partitions, kind: PlanKind::Incremental(request.session_id) })
    }

    /// Determines the response's session id and the partitions that it includes. `results` and `include` are
    /// in the order of `plan.partitions`.
    pub fn finish(
        &mut self,
        plan: &FetchPlan,
        results: &[PartitionSummary],
        uses_topic_ids: bool,
        now_ms: MonotonicMs,
    ) -> FinishedFetch {
        assert_eq!(plan.partitions.len(), results.len(), "one result for each requested partition");
        match plan.kind {
            PlanKind::Sessionless => FinishedFetch { session_id: 0, include: include_all(results) },
            PlanKind::Full => {
                let session_id = self.try_create(plan, results, uses_topic_ids, now_ms);
                FinishedFetch { session_id, include: include_all(results) }
            }
            PlanKind::Incremental(session_id) => {
                let include = match self.sessions.get_mut(&session_id) {
                    Some(session) => plan
                        .partitions
                        .iter()
                        .zip(results)
                        .map(|(p, result)| session.observe(&(p.topic.clone(), p.partition), result))
                        .collect(),
                    // The session was evicted while the request was delayed. Send a full response; the client
                    // then creates a new session.
                    None => include_all(results),
                };
                FinishedFetch { session_id, include }
            }
        }
    }

    fn try_create(
        &mut self,
        plan: &FetchPlan,
        results: &[PartitionSummary],
        uses_topic_ids: bool,
        now_ms: MonotonicMs,
    ) -> SessionId {
        let partition_count = plan.partitions.len();
        if partition_count == 0
            || !plan.partitions.iter().all(FetchPartition::is_cacheable)
            || !self.evict_for(partition_count, now_ms)
        {
            return 0;
        }
        let id = self.allocate_id();
        let mut session = Session {
            next_epoch: 1,
            uses_topic_ids,
            last_used_ms: now_ms,
            order: BTreeMap::new(),
            positions: AHashMap::with_capacity(partition_count),
            next_position: 0,
        };
        for (partition, result) in plan.partitions.iter().zip(results) {
            session.upsert(partition.clone());
            session.observe(&(partition.topic.clone(), partition.partition), result);
        }
        self.cached_partitions += session.order.len();
        self.sessions.insert(id, session);
        id
    }

    /// Frees capacity for a new session by evicting least recently used sessions, as long as they are idle or
    /// smaller than the new one. Returns whether it fits.
    fn evict_for(&mut self, partition_count: usize, now_ms: MonotonicMs) -> bool {
        if partition_count > self.limits.partitions || self.limits.slots == 0 {
            return false;
        }
        while self.sessions.len() >= self.limits.slots
            || self.cached_partitions + partition_count > self.limits.partitions
        {
            #[expect(clippy::disallowed_methods, reason = "the id breaks ties")]
            let oldest = self.sessions.iter().min_by_key(|(id, session)| (session.last_used_ms, **id));
            let Some((&id, session)) = oldest else { return false };
            let idle = now_ms - session.last_used_ms > self.limits.evict_idle_ms;
            if !idle && session.order.len() >= partition_count {
                return false;
            }
            self.remove(id);
            self.evictions += 1;
        }
        true
    }

    fn allocate_id(&mut self) -> SessionId {
        loop {
            let id = self.next_id;
            self.next_id = id.checked_add(self.stride).unwrap_or(self.next_id % self.stride + self.stride);
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// Removes and returns a session, to close it or to move it to another shard.
    pub fn release(&mut self, id: SessionId) -> Option<MovedSession> {
        let session = self.sessions.remove(&id)?;
        self.cached_partitions -= session.order.len();
        Some(MovedSession { id, session })
    }

    /// Inserts a session from another shard under the same id. If it does not fit, it is dropped and the
    /// client has to create a new one.
    pub fn adopt(&mut self, moved: MovedSession, now_ms: MonotonicMs) {
        let partitions = moved.session.order.len();
        if self.evict_for(partitions, now_ms) {
            self.cached_partitions += partitions;
            self.sessions.insert(moved.id, moved.session);
        }
    }

    fn remove(&mut self, id: SessionId) {
        drop(self.release(id));
    }
}

/// The session's contribution to a fetch response.
#[derive(Debug, PartialEq, Eq)]
pub struct FinishedFetch {
    /// The response's `session_id`; 0 without a session.
    pub session_id: SessionId,
    /// Whether the response includes each of the plan's partitions.
    pub include: Few<bool>,
}

fn include_all(results: &[PartitionSummary]) -> Few<bool> {
    results.iter().map(|_| true).collect()
}

/// Epochs count 1, 2, … and wrap to 1.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: SessionLimits = SessionLimits { slots: 2, partitions: 100, evict_idle_ms: 120_000 };

    fn partition(n: i32, offset: i64) -> FetchPartition {
        FetchPartition {
            topic: TopicRef::Id(Uuid::from_u128(1)),
            partition: n,
            current_leader_epoch: -1,
            fetch_offset: offset,
            last_fetched_epoch: -1,
            max_bytes: 1024,
        }
    }

    #[test]
    fn a_moved_session_keeps_its_id_and_epoch() {
        let [mut source, mut target] = [0, 1].map(|shard| FetchSessions::new(LIMITS, shard, 2));
        let id = open(&mut source, 3, 0);
        target.adopt(source.release(id).expect("open"), MonotonicMs(0));
        assert!(source.is_empty() && source.cached_partitions() == 0 && source.release(id).is_none());
        let plan = target.begin(request(id, 1, vec![]), MonotonicMs(0)).expect("the next epoch");
        assert_eq!((plan.is_incremental(), plan.partitions.len()), (true, 3));
        let finished =
            target.finish(&plan, &[no_records(0), no_records(0), no_records(5)], true, MonotonicMs(0));
        assert_eq!(finished.include, [false, false, true], "the cached offsets moved with the session");
        assert_eq!(
            source.begin(request(id, 2, vec![]), MonotonicMs(0)).unwrap_err(),
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
        );
    }

    #[test]
    fn a_moved_session_is_dropped_if_the_target_cache_is_full() {
        let [mut source, mut target] = [0, 1].map(|shard| FetchSessions::new(LIMITS, shard, 2));
        let id = open(&mut source, 3, 0);
        open(&mut target, 90, 0);
        open(&mut target, 10, 0);
        target.adopt(source.release(id).expect("open"), MonotonicMs(0));
        assert_eq!((target.len(), target.cached_partitions()), (2, 100));
    }

    fn request(session_id: i32, epoch: i32, partitions: Vec<FetchPartition>) -> SessionRequest {
        SessionRequest {
            session_id,
            epoch,
            uses_topic_ids: true,
            partitions: partitions.into(),
            forgotten: vec![],
        }
    }

    fn no_records(high_watermark: i64) -> PartitionSummary {
        PartitionSummary {
            error: ErrorCode::NONE,
            high_watermark,
            log_start_offset: 0,
            bytes: 0,
            has_hint: false,
        }
    }

    fn open(sessions: &mut FetchSessions, count: i32, now_ms: i64) -> SessionId {
        let plan = sessions
            .begin(request(0, 0, (0..count).map(|n| partition(n, 0)).collect()), MonotonicMs(now_ms))
            .unwrap();
        let results = vec![no_records(0); plan.partitions.len()];
        sessions.finish(&plan, &results, true, MonotonicMs(now_ms)).session_id
    }

    #[test]
    fn a_full_fetch_opens_a_session_and_returns_all_partitions() {
        let mut sessions = FetchSessions::new(LIMITS, 1, 4);
        let plan =
            sessions.begin(request(0, 0, vec![partition(0, 0), partition(1, 5)]), MonotonicMs(0)).unwrap();
        let finished = sessions.finish(&plan, &[no_records(0), no_records(5)], true, MonotonicMs(0));
        assert_eq!(finished.include, vec![true, true]);
        assert_ne!(finished.session_id, 0);
        assert_eq!(finished.session_id % 4, 1);
    }

    #[test]
    fn an_incremental_fetch_reads_all_partitions_and_returns_only_changed_ones() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let id = open(&mut sessions, 3, 0);
        let plan = sessions.begin(request(id, 1, vec![]), MonotonicMs(1)).unwrap();
        assert_eq!(plan.partitions.len(), 3);
        let with_data = PartitionSummary { bytes: 10, high_watermark: 1, ..no_records(1) };
        let finished =
            sessions.finish(&plan, &[no_records(0), with_data, no_records(0)], true, MonotonicMs(1));
        assert_eq!(finished.include, vec![false, true, false]);
        // The partition that returned data is read last in the next fetch.
        let plan = sessions.begin(request(id, 2, vec![]), MonotonicMs(2)).unwrap();
        assert_eq!(plan.partitions.iter().map(|p| p.partition).collect::<Vec<_>>(), vec![0, 2, 1]);
    }

    #[test]
    fn updated_and_forgotten_partitions_change_the_session() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let id = open(&mut sessions, 2, 0);
        let mut update = request(id, 1, vec![partition(1, 42), partition(7, 0)]);
        update.forgotten.push((TopicRef::Id(Uuid::from_u128(1)), 0));
        let plan = sessions.begin(update, MonotonicMs(1)).unwrap();
        let offsets: Vec<_> = plan.partitions.iter().map(|p| (p.partition, p.fetch_offset)).collect();
        assert_eq!(offsets, vec![(1, 42), (7, 0)]);
        assert_eq!(sessions.cached_partitions(), 2);
    }

    #[test]
    fn a_failed_partition_is_included_again_when_it_recovers() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let id = open(&mut sessions, 1, 0);
        let plan = sessions.begin(request(id, 1, vec![]), MonotonicMs(1)).unwrap();
        let failed = PartitionSummary { error: ErrorCode::NOT_LEADER_OR_FOLLOWER, ..no_records(-1) };
        assert_eq!(sessions.finish(&plan, &[failed], true, MonotonicMs(1)).include, vec![true]);
        let plan = sessions.begin(request(id, 2, vec![]), MonotonicMs(2)).unwrap();
        assert_eq!(sessions.finish(&plan, &[no_records(0)], true, MonotonicMs(2)).include, vec![true]);
        let plan = sessions.begin(request(id, 3, vec![]), MonotonicMs(3)).unwrap();
        assert_eq!(sessions.finish(&plan, &[no_records(0)], true, MonotonicMs(3)).include, vec![false]);
    }

    #[test]
    fn wrong_epochs_unknown_ids_and_a_switch_from_topic_ids_to_names_are_rejected() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let id = open(&mut sessions, 1, 0);
        let code = |r: Result<FetchPlan, ErrorCode>| r.unwrap_err();
        assert_eq!(
            code(sessions.begin(request(id, 2, vec![]), MonotonicMs(0))),
            ErrorCode::INVALID_FETCH_SESSION_EPOCH
        );
        assert_eq!(
            code(sessions.begin(request(id + 1, 1, vec![]), MonotonicMs(0))),
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
        );
        let mut by_name = request(id, 1, vec![]);
        by_name.uses_topic_ids = false;
        assert_eq!(code(sessions.begin(by_name, MonotonicMs(0))), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        // The rejected requests have not advanced the session epoch.
        assert!(sessions.begin(request(id, 1, vec![]), MonotonicMs(0)).is_ok());
    }

    #[test]
    fn closing_a_session_and_emptying_one_both_free_it() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let id = open(&mut sessions, 1, 0);
        let plan = sessions.begin(request(id, -1, vec![]), MonotonicMs(0)).unwrap();
        assert_eq!(sessions.finish(&plan, &[], true, MonotonicMs(0)).session_id, 0);
        assert!(sessions.is_empty());
        let id = open(&mut sessions, 1, 0);
        let mut last = request(id, 1, vec![]);
        last.forgotten.push((TopicRef::Id(Uuid::from_u128(1)), 0));
        assert!(!sessions.begin(last, MonotonicMs(0)).unwrap().is_incremental());
        assert!(sessions.is_empty());
        assert_eq!(sessions.cached_partitions(), 0);
    }

    #[test]
    fn a_full_cache_declines_small_sessions_and_evicts_idle_or_smaller_ones() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        let first = open(&mut sessions, 5, 0);
        let second = open(&mut sessions, 5, 1);
        assert_eq!(open(&mut sessions, 5, 2), 0, "neither idle nor smaller: declined");
        assert_ne!(open(&mut sessions, 6, 3), 0, "larger than the oldest, which is evicted");
        assert!(sessions.begin(request(first, 1, vec![]), MonotonicMs(4)).is_err());
        assert!(sessions.begin(request(second, 1, vec![]), MonotonicMs(5)).is_ok());
        assert_ne!(open(&mut sessions, 1, 200_000), 0, "a session idle for two minutes is evicted");
    }

    #[test]
    fn the_total_number_of_cached_partitions_is_bounded() {
        let mut sessions = FetchSessions::new(LIMITS, 0, 1);
        assert_eq!(open(&mut sessions, 101, 0), 0);
        let id = open(&mut sessions, 90, 0);
        let grow = request(id, 1, (90..150).map(|n| partition(n, 0)).collect());
        let plan = sessions.begin(grow, MonotonicMs(1)).unwrap();
        assert_eq!(plan.partitions.len(), 150, "the request itself still gets a full response");
        assert!(!plan.is_incremental());
        assert_eq!(sessions.cached_partitions(), 0);
    }

    #[test]
    fn epochs_wrap_to_one() {
        assert_eq!(next_epoch(1), 2);
        assert_eq!(next_epoch(i32::MAX), 1);
    }
}

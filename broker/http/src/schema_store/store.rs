//! This node's copy of the registry. It catches up with the log on demand, and appends by compare-and-set.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::node::BrokerInfo;
use broker_engine::schemas::SchemaLogResult;
use broker_runtime::clock::wall_clock_ms;
use broker_runtime::mesh::MeshHandle;
use broker_server::api::exchange_schema_log;
use broker_server::shard::Shard;
use coord::security::{Operation, ResourceType};
use futures::FutureExt;
use futures::future::{Either, LocalBoxFuture, join, select};
use protocol::ErrorCode;
use protocol::messages::{SchemaLogRequest, SchemaLogResponse};
use schemas::registry::{Code, Error, Overflow, Position, Record, Replica, State};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::pool::Pool;
use crate::access::Caller;
use crate::limits;

const LOGGER: &str = "broker::admin::server";
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const CONTENTION_BACKOFF: Duration = Duration::from_millis(2);
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const RECENT_TIMEOUT: Duration = Duration::from_millis(250);
/// Limits the writes that lookups of unknown ids cause.
const PROOF_INTERVAL: Duration = Duration::from_millis(250);
const LOGGED_SUBJECTS: usize = 5;
const UNPOISONED: &str = "a panic ends the process";

/// How current the copy must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// At most a second old, unless the log has no leader.
    Recent,
    /// Includes everything committed. The other replicas or the metadata quorum have confirmed the leader.
    Current,
    /// A write has also proven that the leader has not been replaced.
    Proven,
}

enum ExchangeOutcome {
    Appended,
    CaughtUp,
    Behind,
    /// The records may still have been committed.
    Failed,
}

pub(crate) type Decision<'a> = dyn FnMut(&State) -> Result<Vec<Record>, Error> + 'a;

/// This node's copy of the registry's state.
pub struct SchemaStore {
    shards: MeshHandle<Shard>,
    node_id: i32,
    is_clustered: bool,
    /// The limit on the size of the state.
    pub memory_bytes_max: usize,
    replica: RwLock<Replica>,
    /// When the last read that reached the end of the log was sent.
    current_at: watch::Sender<Option<Instant>>,
    /// Held while reading the log.
    reading: tokio::sync::Mutex<()>,
    /// When the last successful append was sent. It is held while appending, which must not delay reads.
    proven_at: tokio::sync::Mutex<Option<Instant>>,
    last_error: Mutex<ErrorCode>,
    /// A read has failed or timed out, and none has reached the end of the log since.
    is_failing: AtomicBool,
    refreshed_at: Mutex<Option<Instant>>,
    /// Separate pools, so that slow schemas or searches do not delay produce requests.
    pub(super) schema_workers: Pool,
    pub(super) record_workers: Pool,
}

impl SchemaStore {
    pub(crate) fn new(broker: &BrokerInfo, shards: MeshHandle<Shard>) -> SchemaStore {
        let node_bytes = broker.shard_memory_bytes * broker.shard_count() as u64;
        let reclaimable_bytes = broker.shard_memory().reclaimable_bytes() * broker.shard_count() as u64;
        let [schema_workers, record_workers] = Pool::pair(node_bytes, reclaimable_bytes);
        SchemaStore {
            shards,
            node_id: broker.config.node_id,
            is_clustered: broker.cluster.is_some(),
            memory_bytes_max: limits::registry_bytes_max(node_bytes) as usize,
            replica: RwLock::default(),
            current_at: Default::default(),
            reading: Default::default(),
            proven_at: Default::default(),
            last_error: Mutex::new(ErrorCode::REQUEST_TIMED_OUT),
            is_failing: AtomicBool::new(false),
            refreshed_at: Mutex::default(),
            schema_workers,
            record_workers,
        }
    }

    fn replica(&self) -> RwLockReadGuard<'_, Replica> {
        self.replica.read().expect(UNPOISONED)
    }

    /// Reads the local copy without syncing.
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        read(&self.replica().state)
    }

    /// The cluster's mirrors, which may own contexts.
    pub(crate) async fn mirrors(&self) -> coord::metadata::mirror::Mirrors {
        self.shards.call(CONTROLLER_SHARD, |shard| std::future::ready(shard.image().mirrors().clone())).await
    }

    /// Terminates idle workers.
    pub fn expire(&self) {
        self.schema_workers.expire();
        self.record_workers.expire();
    }

    /// Reads the log as far as `freshness` requires.
    pub fn sync(&self, freshness: Freshness) -> LocalBoxFuture<'_, Result<(), Error>> {
        async move {
            let is_optional = self.may_be_stale(freshness);
            if is_optional && !self.begin_refresh() {
                return Ok(());
            }
            match timeout(if is_optional { RECENT_TIMEOUT } else { TIMEOUT }, self.catch_up(freshness)).await
            {
                _ if self.may_be_stale(freshness) => Ok(()),
                outcome => outcome.unwrap_or_else(|_| {
                    self.is_failing.fetch_or(freshness == Freshness::Current, Ordering::Relaxed);
                    Err(self.unavailable(Code::NoLeader, "The schema registry is unavailable"))
                }),
            }
        }
        .boxed_local()
    }

    /// Makes the copy current. While reads of the log are failing, succeeds as soon as the stale copy
    /// satisfies `is_enough`.
    pub async fn sync_or(&self, is_enough: &dyn Fn() -> bool) -> Result<(), Error> {
        let may_stop = || self.replica().is_loaded() && is_enough();
        let mut synced = self.sync(Freshness::Current);
        loop {
            match timeout(RETRY_BACKOFF, &mut synced).await {
                Ok(Err(_)) if may_stop() => return Ok(()),
                Ok(outcome) => return outcome,
                Err(_) if self.is_failing.load(Ordering::Relaxed) && may_stop() => return Ok(()),
                Err(_) => {}
            }
        }
    }

    fn may_be_stale(&self, freshness: Freshness) -> bool {
        freshness == Freshness::Recent && self.replica().is_loaded()
    }

    fn begin_refresh(&self) -> bool {
        let mut refreshed_at = self.refreshed_at.lock().expect(UNPOISONED);
        let is_due = refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            *refreshed_at = Some(Instant::now());
        }
        is_due
    }

    /// Concurrent callers share one request.
    async fn catch_up(&self, freshness: Freshness) -> Result<(), Error> {
        let requested_at = Some(Instant::now());
        self.follow(freshness).await?;
        if freshness != Freshness::Proven || !self.is_clustered || self.replica().next_offset() == 0 {
            return Ok(());
        }
        let proven_at = *self.proven_at.lock().await;
        sleep(proven_at.map_or(Duration::ZERO, |at| PROOF_INTERVAL.saturating_sub(at.elapsed()))).await;
        let mut proven_at = self.proven_at.lock().await;
        while *proven_at < requested_at {
            let request = self.request(&self.replica(), &[Record::Noop])?;
            self.append(&mut proven_at, request).await?;
        }
        Ok(())
    }

    /// Reads everything that was committed before this call.
    async fn follow(&self, freshness: Freshness) -> Result<(), Error> {
        let requested_at = Some(Instant::now());
        // All callers that a read satisfies wake together. Handing the lock on would cost one event loop
        // iteration per caller.
        let mut current_at = self.current_at.subscribe();
        let is_current = pin!(current_at.wait_for(|at| *at >= requested_at).map(drop));
        let Either::Right((_reading, _)) = select(is_current, pin!(self.reading.lock())).await else {
            return Ok(());
        };
        while *self.current_at.borrow() < requested_at {
            let (sent_at, request) = (Some(Instant::now()), self.request(&self.replica(), &[])?);
            match self.exchange(request).await? {
                ExchangeOutcome::CaughtUp => {
                    self.current_at.send_replace(sent_at);
                    self.is_failing.store(false, Ordering::Relaxed);
                }
                ExchangeOutcome::Failed => {
                    self.is_failing.store(true, Ordering::Relaxed);
                    if self.may_be_stale(freshness) {
                        break;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Commits the records of a decision, which is retried if another node has written first. The copy must
    /// be current.
    pub fn write<'a>(
        &'a self,
        caller: &'a Caller,
        decide: &'a mut Decision<'a>,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        let timed_out =
            |_| Err(self.unavailable(Code::Timeout, "The change timed out, and may still take effect"));
        timeout(TIMEOUT, self.commit(caller, decide))
            .map(move |outcome| outcome.unwrap_or_else(timed_out))
            .boxed_local()
    }

    async fn commit(&self, caller: &Caller, decide: &mut Decision<'_>) -> Result<(), Error> {
        let mut proven_at = match self.proven_at.try_lock() {
            Ok(proven_at) => proven_at,
            // A no-op change does not wait behind a write that cannot be committed.
            Err(_) if self.read(&mut *decide)?.is_empty() => return Ok(()),
            Err(_) => self.proven_at.lock().await,
        };
        let mut is_in_doubt = false;
        loop {
            // Holds one guard, so that the request has the offset of the state that the decision used.
            let request = {
                let replica = self.replica();
                match decide(&replica.state)
                    .and_then(|records| self.within_limit(caller, &replica.state, records))
                {
                    Ok(records) if records.is_empty() => return Ok(()),
                    // A delete whose response was lost.
                    Err(error) if is_in_doubt && error.code.status() == 404 => return Ok(()),
                    decided => self.request(&replica, &decided?)?,
                }
            };
            match self.append(&mut proven_at, request).await? {
                ExchangeOutcome::Appended => return Ok(()),
                outcome => is_in_doubt |= matches!(outcome, ExchangeOutcome::Failed),
            }
        }
    }

    /// Makes one append attempt. The copy is current afterward.
    async fn append(
        &self,
        proven_at: &mut Option<Instant>,
        request: SchemaLogRequest<'static>,
    ) -> Result<ExchangeOutcome, Error> {
        let (sent_at, outcome) = (Some(Instant::now()), self.exchange(request).await?);
        match outcome {
            ExchangeOutcome::Appended => *proven_at = sent_at,
            ExchangeOutcome::CaughtUp => {}
            ExchangeOutcome::Behind | ExchangeOutcome::Failed => self.follow(Freshness::Current).await?,
        }
        Ok(outcome)
    }

    fn within_limit(
        &self,
        caller: &Caller,
        state: &State,
        records: Vec<Record>,
    ) -> Result<Vec<Record>, Error> {
        // An administrator acts for all users, as in an import.
        let has_share = !caller.may_on_cluster(Operation::Alter);
        let is_user_topic = |topic: &str| {
            let may = |operation| caller.may(operation, ResourceType::Topic, topic);
            has_share && (may(Operation::Write) || may(Operation::AlterConfigs))
        };
        let Err(overflow) = state.check_capacity(&records, self.memory_bytes_max, &is_user_topic) else {
            return Ok(records);
        };
        // The caller may not be allowed to see these names.
        broker_log::warn!(
            largest_subjects = ?state.largest_scopes(LOGGED_SUBJECTS),
            "the schema registry has no memory for a change"
        );
        let cause = match overflow {
            Overflow::Contexts => {
                let message = "The registry has had too many contexts. Use an existing one, or raise the setting memory";
                return Err(Code::TooLarge.with_message(message));
            }
            Overflow::Registry => "The registry is full".to_owned(),
            Overflow::User => {
                "The subjects that this user may change have used their share of the registry".to_owned()
            }
            Overflow::Topic(topic) => {
                format!("The subjects of topic '{topic}' have used their share of the registry")
            }
        };
        Err(Code::TooLarge.with_message(format!(
            "{cause}. It has {} MiB (an eighth of the setting memory, at most 256 MiB). Delete configs, or delete \
             schemas permanently; the broker's log names the largest subjects",
            self.memory_bytes_max >> 20
        )))
    }

    fn request(&self, replica: &Replica, records: &[Record]) -> Result<SchemaLogRequest<'static>, Error> {
        replica.request(self.node_id, records, wall_clock_ms().0)
    }

    async fn exchange(&self, request: SchemaLogRequest<'static>) -> Result<ExchangeOutcome, Error> {
        let (is_write, mut position) = (!request.batch.is_empty(), Position::from_request(&request));
        let mut response = match self.send(request).await {
            Ok(response) => response,
            Err(ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE) => {
                return Err(Code::TooLarge.with_message("The change does not fit into one record batch"));
            }
            Err(ErrorCode::KAFKA_STORAGE_ERROR) => {
                return Err(Code::Storage.with_message(
                    "The disk of the registry's leader is full or has failed; see 'brokerctl cluster'",
                ));
            }
            Err(ErrorCode::UNSUPPORTED_VERSION) => {
                return Err(Code::NotPermitted.with_message(
                    "The schema registry needs format version 2; run 'brokerctl cluster finalize'",
                ));
            }
            Err(code) => {
                *self.last_error.lock().expect(UNPOISONED) = code;
                if code == ErrorCode::NOT_ENOUGH_REPLICAS && !is_write {
                    self.mark_loaded_up_to(position);
                }
                sleep(RETRY_BACKOFF).await;
                return Ok(ExchangeOutcome::Failed);
            }
        };
        *self.last_error.lock().expect(UNPOISONED) = ErrorCode::REQUEST_TIMED_OUT;
        // The leader reads the next part of the log while this one is replayed.
        while !is_write && !response.is_at_end {
            let after = Replica::request_after(&response, self.node_id);
            let from = std::mem::replace(&mut position, Position::from_request(&after));
            let (next, applied) = join(self.send(after), async { self.apply(from, &response) }).await;
            let (true, Ok(next)) = (applied?, next) else { return Ok(ExchangeOutcome::Behind) };
            response = next;
        }
        let is_at_end = self.apply(position, &response)? && response.is_at_end;
        if response.is_appended {
            return Ok(ExchangeOutcome::Appended);
        }
        // The leader is holding the next append for another node.
        if is_write && response.batches.is_empty() {
            sleep(CONTENTION_BACKOFF).await;
        }
        Ok(if is_at_end { ExchangeOutcome::CaughtUp } else { ExchangeOutcome::Behind })
    }

    async fn send(&self, request: SchemaLogRequest<'static>) -> SchemaLogResult {
        self.shards.call(CONTROLLER_SHARD, move |shard| exchange_schema_log(shard, request)).await
    }

    /// Applies a response. Returns false if a concurrent read or append has advanced the copy since the
    /// request.
    fn apply(&self, from: Position, response: &SchemaLogResponse<'_>) -> Result<bool, Error> {
        let mut replica = self.replica.write().expect(UNPOISONED);
        let is_next = replica.position() == from;
        if is_next {
            replica.apply(response)?;
            limits::REGISTRY_BYTES.store(replica.state.memory_bytes(), Ordering::Relaxed);
        }
        Ok(is_next)
    }

    /// Marks the copy as loaded when the leader cannot determine whether anything after `position` is
    /// committed. Earlier ids can be served.
    fn mark_loaded_up_to(&self, position: Position) {
        let mut replica = self.replica.write().expect(UNPOISONED);
        if replica.position() == position {
            replica.set_loaded();
        }
    }

    fn unavailable(&self, code: Code, text: &str) -> Error {
        code.with_message(format!(
            "{text}: {} on {}; check its replicas and the metadata quorum",
            self.last_error.lock().expect(UNPOISONED).name(),
            coord::names::SCHEMAS_TOPIC
        ))
    }
}

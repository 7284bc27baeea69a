//! Resync: the only code that removes committed records from the end of a log. It runs on the leader.
//!
//! | state | step | after a crash or leader change |
//! |---|---|---|
//! | Resyncing | `plan` finds the last record that the source or the cut has too. | It starts again. |
//! | Resyncing | `save` commits all later records in `NAME.diverged`. | It starts again, and may save duplicates. |
//! | Truncating | The controller has made the leader the only complete replica of a new epoch. The leader's replica stays stopped while `truncate` shortens the manifest and then the log. | Both steps are idempotent. An unclean leader truncates its own log. |
//! | Copying | The followers truncate as after an unclean election, whenever they return. | |

mod plan;
mod reader;
mod save;
mod transactions;
mod truncate;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::metadata::mirror::{
    LeaderEvent, LeaderReport, MirrorPartition, PartitionState, Problem, ProblemKind, Resync, Truncation,
};
use coord::planted::PlantedBug;
use coord::replica::Role;
use futures::channel::oneshot;
use futures::future::LocalBoxFuture;
use protocol::records::BatchError;
use storage::{LeaderEpoch, PartitionLog, ReadError, TopicIdPartition};
use tokio::sync::{Mutex, Semaphore};

use self::save::SharedCheckpoint;
use super::leader::followers_may_have_tail;
use super::source::{Source, SourceError};
use super::{MirrorHost, control};
use crate::remote::check_manifest_truncation;

const LOGGER: &str = "broker::mirror";

/// How many partitions of a shard compare their logs at once, and how many save their suffixes.
const CONCURRENCY: usize = 16;
/// How often a step that needs the controller or another broker is tried, a tenth of a tick apart.
const TRIES: usize = 200;

/// One shard's resyncs.
pub(super) struct State {
    /// Separate, so that a slow source does not delay a failover.
    comparing: Semaphore,
    saving: Semaphore,
    /// Held while batches are decompressed that are much larger than a read.
    expanding: Mutex<()>,
    /// The reports for the next request, each with the state that it is meant for.
    reports: RefCell<BTreeMap<TopicIdPartition, (LeaderReport, PartitionState)>>,
    is_reporting: Cell<bool>,
}

impl Default for State {
    fn default() -> Self {
        State {
            comparing: Semaphore::new(CONCURRENCY),
            saving: Semaphore::new(CONCURRENCY),
            expanding: Mutex::default(),
            reports: RefCell::default(),
            is_reporting: Cell::default(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum ResyncError {
    #[error("cannot compare the log with the source's: {0}")]
    Source(#[from] SourceError),
    #[error("cannot access the log: {0}")]
    Log(#[from] ReadError),
    #[error("cannot read a record batch: {0}")]
    Batch(#[from] BatchError),
    #[error("{0}")]
    Blocked(String),
    /// The metadata or the log has changed, so the next attempt starts from the new state.
    #[error("the partition has changed")]
    Outdated,
}

/// One attempt of a partition's leader, in one leader epoch and state.
struct Attempt<H: MirrorHost> {
    host: Rc<H>,
    mirror: String,
    log: PartitionLog<H::Disk>,
    leader_epoch: LeaderEpoch,
    partition: MirrorPartition,
    checkpoint: SharedCheckpoint,
}

/// Takes a partition that this shard leads out of the state Resyncing or Truncating. The future may be dropped
/// at any time. The caller retries with the same `checkpoint` while the state and the leader epoch last.
pub(super) fn run<H: MirrorHost>(
    host: &Rc<H>,
    mirror: &str,
    id: TopicIdPartition,
    source: Rc<dyn Source>,
    checkpoint: SharedCheckpoint,
) -> LocalBoxFuture<'static, Result<(), Problem>> {
    let (host, mirror) = (Rc::clone(host), mirror.to_owned());
    Box::pin(async move {
        let Some(attempt) = Attempt::new(host, mirror, id, checkpoint) else { return Ok(()) };
        let result = match attempt.partition.state {
            PartitionState::Resyncing(resync) => attempt.resync(resync, &*source).await,
            PartitionState::Truncating(truncation) => attempt.truncate(truncation).await,
            _ => Ok(()),
        };
        let kind = match &result {
            Ok(()) | Err(ResyncError::Outdated) => return Ok(()),
            Err(ResyncError::Source(_)) => ProblemKind::Source,
            Err(_) => ProblemKind::Diverged,
        };
        result.map_err(|error| {
            let message =
                format!("Partition {} keeps its records and retries its resync: {error}", id.partition);
            Problem::new(kind, attempt.log.topic(), message)
        })
    })
}

impl<H: MirrorHost> Attempt<H> {
    fn new(
        host: Rc<H>,
        mirror: String,
        id: TopicIdPartition,
        checkpoint: SharedCheckpoint,
    ) -> Option<Rc<Self>> {
        let image = host.image();
        let leader_epoch = image.partition(id).filter(|state| state.leader == host.broker_id())?.leader_epoch;
        let partition = image.mirrors().get(&mirror)?.partition(id)?.clone();
        Some(Rc::new(Attempt {
            log: host.store().partition(&id)?,
            host,
            mirror,
            leader_epoch,
            partition,
            checkpoint,
        }))
    }

    fn check_current(&self) -> Result<(), ResyncError> {
        let id = self.log.id();
        let is_current =
            self.host.image().partition(id).is_some_and(|state| state.leader_epoch == self.leader_epoch)
                && has_state(&*self.host, id, &self.partition.state);
        is_current.then_some(()).ok_or(ResyncError::Outdated)
    }

    /// Runs a step that writes to the log's files in its own task, so that it completes if the attempt is dropped.
    async fn uncanceled(
        &self,
        step: impl Future<Output = Result<(), ResyncError>> + 'static,
    ) -> Result<(), ResyncError> {
        let (sender, receiver) = oneshot::channel();
        self.host.spawn(Box::pin(async move { drop(sender.send(step.await)) }));
        receiver.await.unwrap_or(Err(ResyncError::Outdated))
    }

    async fn backoff(&self) -> Result<(), ResyncError> {
        self.host.sleep(self.host.mirrors().tick / 10).await;
        self.check_current()
    }

    /// Waits until the log is readable and its replica leads.
    async fn wait_until_ready(&self) -> Result<(), ResyncError> {
        let mut cause = "";
        for _ in 0..TRIES {
            cause = match (self.is_readable()?, self.is_leading()) {
                (true, true) => return Ok(()),
                (true, false) => "its leader is not ready",
                (false, _) => "tiered storage is unavailable",
            };
            self.backoff().await?;
        }
        Err(ResyncError::Blocked(cause.to_owned()))
    }

    /// Whether the replica has become the leader. Until then, it may still store a former leader's records.
    fn is_leading(&self) -> bool {
        !self.log.is_replicated()
            || self.host.replicas().get(&self.log.id()).is_some_and(|replica| {
                replica.leader_epoch() == self.leader_epoch && matches!(replica.role(), Role::Leader { .. })
            })
    }

    async fn resync(&self, resync: Resync, source: &dyn Source) -> Result<(), ResyncError> {
        self.wait_until_ready().await?;
        let version = || {
            let (log, tiered_end) = (&self.log, self.log.manifest().map(|manifest| manifest.end));
            (log.offsets().log_end_offset, log.truncations_and_repairs(), log.clean_end(), tiered_end)
        };
        let planned = version();
        self.host.store().all_durable().await.map_err(ReadError::from)?;
        let event = match self.find_end(resync, source).await? {
            // Only an unclean epoch makes followers drop the uncommitted records of this cluster's producers.
            None if matches!(resync, Resync::ToSource(_))
                && followers_may_have_tail(&self.host.image(), &self.log, self.leader_epoch) =>
            {
                let truncation = Truncation::at(self.log.offsets().log_end_offset, self.leader_epoch);
                self.check_intact(&truncation).await?;
                LeaderEvent::Saved(truncation)
            }
            None => LeaderEvent::Resynced,
            Some(end) => {
                let _permit = self.host.mirrors().resync.saving.acquire().await;
                let plan = self.plan(resync, end).await?;
                self.check_intact(&plan.truncation).await?;
                if !self.log.config().planted.has(PlantedBug::SuffixNotSaved) {
                    self.save(&plan).await?;
                }
                // Saving may take long.
                self.check_intact(&plan.truncation).await?;
                LeaderEvent::Saved(plan.truncation)
            }
        };
        // The partition is readable while it waits here, but not once it is truncating.
        if let LeaderEvent::Saved(truncation) = &event {
            check_manifest_truncation(&*self.host, &self.log, truncation)
                .await
                .map_err(|error| ResyncError::Blocked(format!("cannot read its tiered records: {error}")))?;
        }
        if version() != planned {
            return Err(ResyncError::Outdated);
        }
        self.complete(event).await
    }

    /// Fails if the kept records are damaged: a truncation makes this replica the only complete one.
    async fn check_intact(&self, truncation: &Truncation) -> Result<(), ResyncError> {
        if truncation.restarts {
            return Ok(());
        }
        if (self.log.local_start_offset()..self.log.offsets().log_end_offset).contains(&truncation.end) {
            let (host, id, end) = (Rc::clone(&self.host), self.log.id(), truncation.end);
            self.uncanceled(async move { Ok(host.store().check_truncation(&id, end).await?) }).await?;
        }
        // The followers of a compacted log may discard all of theirs, and copy this one again.
        let has_followers = self.log.config().cleanup_compact && self.log.is_replicated();
        let mut next = has_followers.then_some(storage::Offset::ZERO);
        while let Some(from) = next.filter(|from| *from < truncation.end) {
            next = self.log.verify_segment(from, async |_| storage::wake::yield_now().await).await?;
        }
        match self.log.is_damaged() {
            true => Err(ResyncError::Blocked("its log is damaged, and must be repaired first".to_owned())),
            false => Ok(()),
        }
    }

    /// Reports `event` until the partition's state changes.
    async fn complete(&self, event: LeaderEvent) -> Result<(), ResyncError> {
        for _ in 0..TRIES {
            self.check_current()?;
            self.report(event.clone());
            self.backoff().await?;
        }
        Err(ResyncError::Blocked("the controller does not respond".to_owned()))
    }

    /// Queues a report. One request is in flight per shard, and the next takes all that are queued.
    fn report(&self, event: LeaderEvent) {
        let (state, id) = (&self.host.mirrors().resync, self.log.id());
        let report = LeaderReport { id, leader_epoch: self.leader_epoch, event };
        state.reports.borrow_mut().insert(id, (report, self.partition.state.clone()));
        if state.is_reporting.replace(true) {
            return;
        }
        let host = Rc::clone(&self.host);
        self.host.spawn(Box::pin(async move {
            let state = &host.mirrors().resync;
            while !state.reports.borrow().is_empty() {
                let queued = state.reports.take().into_values();
                let current = queued.filter(|(report, state)| has_state(&*host, report.id, state));
                control::report(&host, current.map(|(report, _)| report).collect()).await;
            }
            state.is_reporting.set(false);
        }));
    }
}

fn has_state(host: &impl MirrorHost, id: TopicIdPartition, state: &PartitionState) -> bool {
    let image = host.image();
    let partition = image.mirrors().of_topic(id.topic_id).and_then(|mirror| mirror.partition(id));
    partition.is_some_and(|partition| partition.state == *state)
}

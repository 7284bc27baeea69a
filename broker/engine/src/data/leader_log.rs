//! Appends to a log that this broker leads, and waits for acknowledgement. Producers and coordinators share
//! this logic, and map its errors to their own codes.
//!
//! An append is committed when its journal commit is durable and, for a replicated partition, all in-sync
//! replicas have it.

use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use protocol::ErrorCode;
use protocol::records::ValidatedBatch;
use protocol::wire::Few;
use storage::disk::Disk;
use storage::journal::CommitSeq;
use storage::{AppendContext, AppendOutcome, LeaderEpoch, Offset, PartitionLog, StorageError};

use crate::replication::{CommitOutcome, Host, HostedReplica, LeaderAppendError, former_leader, replicas};

/// A log that this broker leads.
pub struct LeaderLog<D: Disk> {
    log: PartitionLog<D>,
    /// This broker's replica; `None` if the partition is not replicated.
    replica: Option<Rc<HostedReplica<D>>>,
}

impl<D: Disk> LeaderLog<D> {
    /// Binds `log` to its current replica, if the partition is replicated.
    ///
    /// # Errors
    /// The partition is replicated, but this broker's replica has not started yet.
    pub fn new(host: &impl Host<Disk = D>, log: PartitionLog<D>) -> Result<Self, LeaderAppendError> {
        let replica = match log.is_replicated() {
            false => None,
            true => {
                let replica = host.replicas().get(&log.id());
                Some(replica.ok_or(LeaderAppendError::Rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER))?)
            }
        };
        Ok(LeaderLog { log, replica })
    }

    pub fn log(&self) -> &PartitionLog<D> {
        &self.log
    }

    /// Whether `self` and `other` append through the same replica, or neither has one.
    pub fn has_same_replica(&self, other: &Self) -> bool {
        self.replica.as_ref().map(Rc::as_ptr) == other.replica.as_ref().map(Rc::as_ptr)
    }

    /// The log's last record as a pending append, if the high watermark has not passed it. A new leader uses
    /// it to wait for the records that it inherited.
    pub fn uncommitted_tail(&self) -> Option<Appended<D>> {
        let replica = self.replica.clone()?;
        let offsets = self.log.offsets();
        if offsets.high_watermark >= offsets.log_end_offset {
            return None;
        }
        let last_offset = Offset(offsets.log_end_offset.0 - 1);
        let outcome = AppendOutcome {
            base_offset: last_offset,
            last_offset,
            log_append_time_ms: -1,
            log_start_offset: offsets.log_start_offset,
            duplicate: true,
            commit: CommitSeq::default(),
        };
        Some(Appended { outcome, replica: Some(replica) })
    }

    /// Appends a batch. With `acks_all`, a replicated partition rejects it unless there are enough in-sync
    /// replicas.
    pub fn append<H: Host<Disk = D>>(
        &self,
        host: &Rc<H>,
        batch: &[u8],
        validated: &ValidatedBatch,
        context: AppendContext,
        acks_all: bool,
    ) -> Result<Appended<D>, LeaderAppendError> {
        let outcome = match &self.replica {
            None => self.log.append(batch, validated, context)?,
            Some(replica) => replicas::append(host, replica, batch, validated, context, acks_all)?,
        };
        Ok(Appended { outcome, replica: self.replica.clone() })
    }
}

/// A batch that is appended, but possibly not yet committed.
pub struct Appended<D: Disk> {
    pub outcome: AppendOutcome,
    replica: Option<Rc<HostedReplica<D>>>,
}

impl<D: Disk> Clone for Appended<D> {
    fn clone(&self) -> Self {
        Appended { outcome: self.outcome, replica: self.replica.clone() }
    }
}

impl<D: Disk> Appended<D> {
    /// Waits until the batch is committed. `timeout` limits the wait for replication.
    pub async fn acknowledged<H: Host<Disk = D>>(
        self,
        host: &Rc<H>,
        timeout: Duration,
    ) -> Result<(), AckError> {
        let mut pending = PendingAcks::new();
        pending.add(0, self, true);
        let failures = pending.acknowledged(host, timeout).await.map_err(AckError::Storage)?;
        failures.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }
}

/// Why an append was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AckError {
    /// The journal has failed: the broker is about to stop.
    #[error(transparent)]
    Storage(StorageError),
    /// This broker lost leadership. The next leader may or may not have the batch.
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The followers did not replicate the batch in time.
    #[error("timed out waiting for the in-sync replicas")]
    TimedOut,
    /// The ISR has become too small to commit the batch.
    #[error("not enough in-sync replicas")]
    NotEnoughReplicas,
}

/// The appends of one request that await acknowledgement.
pub(crate) struct PendingAcks<D: Disk> {
    /// The latest journal commit that must be durable locally.
    commit: Option<CommitSeq>,
    replicated: Few<ReplicatedAppend<D>>,
    /// Whether an append succeeds if the next leader commits it.
    follows_leader_change: bool,
}

/// An append that waits for the in-sync replicas.
struct ReplicatedAppend<D: Disk> {
    index: usize,
    epoch: LeaderEpoch,
    end: Offset,
    replica: Rc<HostedReplica<D>>,
    committed: LocalBoxFuture<'static, CommitOutcome>,
}

impl<D: Disk> PendingAcks<D> {
    pub(crate) fn new() -> Self {
        PendingAcks { commit: None, replicated: Few::new(), follows_leader_change: false }
    }

    /// For the batches of producers; see [`former_leader`].
    pub(crate) fn following_leader_change() -> Self {
        PendingAcks { follows_leader_change: true, ..PendingAcks::new() }
    }

    /// Adds an append with its `index` in the request. Without `acks_all`, it only has to be durable locally.
    pub(crate) fn add(&mut self, index: usize, appended: Appended<D>, acks_all: bool) {
        match appended.replica.filter(|_| acks_all) {
            None => self.commit = self.commit.max(Some(appended.outcome.commit)),
            Some(replica) => {
                let AppendOutcome { last_offset, duplicate, .. } = appended.outcome;
                let original_epoch = duplicate.then(|| replica.log.epoch_of_record(last_offset)).flatten();
                let epoch = original_epoch.unwrap_or_else(|| replica.leader_epoch());
                let end = last_offset.next();
                let committed = replica.committed(end).boxed_local();
                self.replicated.push(ReplicatedAppend { index, epoch, end, replica, committed });
            }
        }
    }

    /// Waits for all appends. Returns the index and error of each one that failed or was not replicated
    /// within `timeout`.
    ///
    /// # Errors
    /// The journal has failed, so the outcome of all appends is unknown.
    #[expect(clippy::disallowed_methods, reason = "the duration only feeds a metric")]
    pub(crate) fn acknowledged<H: Host<Disk = D>>(
        mut self,
        host: &Rc<H>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Few<(usize, AckError)>, StorageError>> + use<H, D> {
        let durable = self.commit.map(|commit| host.store().durable(commit));
        let host = (!self.replicated.is_empty()).then(|| (Rc::clone(host), Instant::now()));
        async move {
            if let Some(durable) = durable {
                durable.await?;
            }
            let Some((host, start)) = host else { return Ok(Few::new()) };
            let all_committed = join_all(self.replicated.iter_mut().map(|batch| &mut batch.committed));
            let mut outcomes = host.timeout(timeout, all_committed).await;
            if let Some(outcomes) = &mut outcomes
                && self.follows_leader_change
                && outcomes.contains(&CommitOutcome::NotLeader)
            {
                Box::pin(resolve_after_leader_change(&*host, &self.replicated, outcomes)).await;
            }
            let elapsed_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
            host.replicas().counters.replication_time_us.borrow_mut().record(elapsed_us);
            let mut failures = Few::new();
            for (position, batch) in self.replicated.iter().enumerate() {
                let error = match outcomes.as_ref().map(|outcomes| outcomes[position]) {
                    Some(CommitOutcome::Committed) => None,
                    Some(CommitOutcome::NotLeader) => Some(AckError::NotLeader),
                    None => batch.timeout_error(),
                };
                if let Some(error) = error {
                    failures.push((batch.index, error));
                }
            }
            Ok(failures)
        }
    }
}

/// Corrects the outcomes of the appends that the next leader has committed.
async fn resolve_after_leader_change<H: Host>(
    host: &H,
    appends: &[ReplicatedAppend<H::Disk>],
    outcomes: &mut [CommitOutcome],
) {
    let deadline_ms = host.now_ms() + former_leader::OUTCOME_TIMEOUT_MS;
    for (ReplicatedAppend { epoch, end, replica, .. }, outcome) in appends.iter().zip(outcomes) {
        if *outcome == CommitOutcome::NotLeader
            && former_leader::is_committed(host, replica, (*epoch, *end), deadline_ms).await
        {
            *outcome = CommitOutcome::Committed;
        }
    }
}

impl<D: Disk> Default for PendingAcks<D> {
    fn default() -> Self {
        PendingAcks::new()
    }
}

impl<D: Disk> ReplicatedAppend<D> {
    /// The append's error after the request has timed out; `None` if it is committed.
    fn timeout_error(&self) -> Option<AckError> {
        if self.replica.log.offsets().high_watermark >= self.end {
            return None;
        }
        Some(match self.replica.has_min_isr() {
            true => AckError::TimedOut,
            false => AckError::NotEnoughReplicas,
        })
    }
}

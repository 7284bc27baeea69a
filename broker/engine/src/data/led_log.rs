//! A log that this broker leads: append to it, then wait until that is acknowledged. "Is what I appended safe yet?" has its one answer here, for
//! producers and for coordinators; callers translate the errors.
//!
//! An append is safe when its commit in the journal is durable, and where other brokers have replicas, when all that are in sync have it.

use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use protocol::ErrorCode;
use protocol::records::ValidatedBatch;
use protocol::wire::Few;
use storage::disk::Disk;
use storage::journal::CommitSeq;
use storage::{AppendContext, AppendOutcome, Offset, PartitionLog, StorageError};

use crate::replication::{CommitOutcome, Host, Hosted, LeadError, replicas};

/// A log that this broker leads.
pub struct LedLog<D: Disk> {
    log: PartitionLog<D>,
    /// Where other brokers have replicas, too: this broker's.
    replica: Option<Rc<Hosted<D>>>,
}

impl<D: Disk> LedLog<D> {
    /// The log, as it is held now.
    ///
    /// # Errors
    /// Other brokers have replicas, and this broker's takes no part yet.
    pub fn of(host: &impl Host<Disk = D>, log: PartitionLog<D>) -> Result<Self, LeadError> {
        let replica = match log.is_replicated() {
            false => None,
            true => {
                let replica = host.replicas().get(&log.id());
                Some(replica.ok_or(LeadError::Refused(ErrorCode::NOT_LEADER_OR_FOLLOWER))?)
            }
        };
        Ok(LedLog { log, replica })
    }

    /// The log.
    pub fn log(&self) -> &PartitionLog<D> {
        &self.log
    }

    /// Whether both append by the same way.
    pub fn is_held_as(&self, other: &Self) -> bool {
        self.replica.as_ref().map(Rc::as_ptr) == other.replica.as_ref().map(Rc::as_ptr)
    }

    /// What the log ends with, if others have replicas and may not have it: a new leader finds there what is not safe yet.
    pub fn tail(&self) -> Option<Appended<D>> {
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

    /// Appends a batch. `acks_all` says that somebody wants to hear when all in-sync replicas have it: then there must be enough of them.
    pub fn append<H: Host<Disk = D>>(
        &self,
        host: &Rc<H>,
        batch: &[u8],
        validated: &ValidatedBatch,
        context: AppendContext,
        acks_all: bool,
    ) -> Result<Appended<D>, LeadError> {
        let outcome = match &self.replica {
            None => self.log.append(batch, validated, context)?,
            Some(replica) => replicas::append(host, replica, batch, validated, context, acks_all)?,
        };
        Ok(Appended { outcome, replica: self.replica.clone() })
    }
}

/// A batch that was appended.
pub struct Appended<D: Disk> {
    /// Where it has gone.
    pub outcome: AppendOutcome,
    replica: Option<Rc<Hosted<D>>>,
}

impl<D: Disk> Clone for Appended<D> {
    fn clone(&self) -> Self {
        Appended { outcome: self.outcome, replica: self.replica.clone() }
    }
}

impl<D: Disk> Appended<D> {
    /// Waits until it is safe; the other replicas may take so long.
    pub async fn acknowledged<H: Host<Disk = D>>(
        self,
        host: &Rc<H>,
        timeout: Duration,
    ) -> Result<(), NotAcknowledged> {
        let mut awaited = Awaited::new();
        awaited.add(0, self, true);
        let refused = awaited.acknowledged(host, timeout).await.map_err(NotAcknowledged::Lost)?;
        refused.into_iter().next().map_or(Ok(()), |(_, why)| Err(why))
    }
}

/// Why an append does not count as safe.
#[derive(Debug, thiserror::Error)]
pub enum NotAcknowledged {
    /// The journal has failed: the broker is about to stop.
    #[error(transparent)]
    Lost(StorageError),
    /// This broker leads no more; the next leader may have it or not.
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The other replicas need longer.
    #[error("timed out waiting for the in-sync replicas")]
    Late,
    /// So many replicas have fallen out of sync that it is not committed.
    #[error("not enough in-sync replicas")]
    NotEnoughReplicas,
}

/// Appends of one request that somebody waits for.
pub struct Awaited<D: Disk> {
    /// The last commit that has to be durable here.
    commit: Option<CommitSeq>,
    replicated: Few<Replicated<D>>,
}

/// One that the other in-sync replicas have to have.
struct Replicated<D: Disk> {
    place: usize,
    end: Offset,
    replica: Rc<Hosted<D>>,
    committed: LocalBoxFuture<'static, CommitOutcome>,
}

impl<D: Disk> Awaited<D> {
    /// None so far.
    pub fn new() -> Self {
        Awaited { commit: None, replicated: Few::new() }
    }

    /// Adds one, by the place that it has in the request. Without `acks_all` it is enough that it is durable here.
    pub fn add(&mut self, place: usize, appended: Appended<D>, acks_all: bool) {
        match appended.replica.filter(|_| acks_all) {
            None => self.commit = self.commit.max(Some(appended.outcome.commit)),
            Some(replica) => {
                let end = appended.outcome.last_offset.next();
                let committed = replica.committed(end).boxed_local();
                self.replicated.push(Replicated { place, end, replica, committed });
            }
        }
    }

    /// Waits until they are safe; the places of those that are not, because the other replicas took longer than `timeout`, or for good.
    ///
    /// # Errors
    /// The journal has failed: nothing is known of any of them.
    pub fn acknowledged<H: Host<Disk = D>>(
        mut self,
        host: &Rc<H>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Few<(usize, NotAcknowledged)>, StorageError>> + use<H, D> {
        let durable = self.commit.map(|commit| host.store().durable(commit));
        let host = (!self.replicated.is_empty()).then(|| (Rc::clone(host), Instant::now()));
        async move {
            if let Some(durable) = durable {
                durable.await?;
            }
            let Some((host, begun)) = host else { return Ok(Few::new()) };
            let waiting = join_all(self.replicated.iter_mut().map(|batch| &mut batch.committed));
            let outcomes = host.timeout(timeout, waiting).await;
            let took = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
            host.replicas().counters.replicated.borrow_mut().record(took);
            let mut refused = Few::new();
            for (at, batch) in self.replicated.iter().enumerate() {
                let why = match outcomes.as_ref().map(|outcomes| outcomes[at]) {
                    Some(CommitOutcome::Committed) => None,
                    Some(CommitOutcome::NotLeader) => Some(NotAcknowledged::NotLeader),
                    None => batch.overdue(),
                };
                if let Some(why) = why {
                    refused.push((batch.place, why));
                }
            }
            Ok(refused)
        }
    }
}

impl<D: Disk> Default for Awaited<D> {
    fn default() -> Self {
        Awaited::new()
    }
}

impl<D: Disk> Replicated<D> {
    /// What there is to say of it when it was waited for long enough.
    fn overdue(&self) -> Option<NotAcknowledged> {
        if self.replica.log.offsets().high_watermark >= self.end {
            return None;
        }
        Some(match self.replica.has_enough_in_sync() {
            true => NotAcknowledged::Late,
            false => NotAcknowledged::NotEnoughReplicas,
        })
    }
}

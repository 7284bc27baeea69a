//! Appends batches that are mirrored from another cluster, at their original offsets. Runs on the shard that
//! owns the log.
//!
//! An ordinary producer cannot choose offsets, so this path requires a broker's permissions. Each batch must
//! start at the log end offset. That makes retries harmless, and only one of two concurrent writers can
//! append a given batch. The sender fills gaps in the source, from compaction or transaction markers, with
//! empty batches like those that compaction leaves. The batches have no producer id and are not
//! transactional, because the other cluster's producer ids would collide with local ones.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use protocol::ErrorCode;
use protocol::records::{self, BatchView, Depth, Origin, ValidationLimits, iter_batches};
use storage::config::WriteAccess;
use storage::{AppendContext, LeaderEpoch, Offset, TopicIdPartition};

use super::append::ack_error_code;
use super::append_queue::AppendQueue;
use super::host::AppendHost;
use super::leader_log::{Appended, LeaderLog};
use crate::rejections::AppendFailure;

/// The batches to copy to one partition.
#[derive(Debug)]
pub struct PartitionCopy {
    pub id: TopicIdPartition,
    /// The leader epoch in the metadata that the request was routed with.
    pub leader_epoch: LeaderEpoch,
    /// Zero or more concatenated batches.
    pub records: Bytes,
    /// The new log start offset; negative to leave it unchanged.
    pub log_start_offset: i64,
    /// The replication timeout.
    pub timeout: Duration,
}

#[derive(Debug)]
pub struct CopyOutcome {
    /// `None` if the whole copy is committed.
    pub failure: Option<AppendFailure>,
    /// The log end offset after the copy; -1 if the log was not accessed.
    pub log_end_offset: i64,
}

impl CopyOutcome {
    /// A failure without a log end offset.
    pub fn rejected(failure: AppendFailure) -> Self {
        CopyOutcome { failure: Some(failure), log_end_offset: -1 }
    }
}

/// The error for a copy to a topic that is not a mirror, and therefore accepts records only from producers.
pub fn not_a_mirror() -> AppendFailure {
    let message = "The topic is not, or is no longer, a mirror of a topic in another cluster.";
    AppendFailure::with_message(ErrorCode::POLICY_VIOLATION, message)
}

/// Appends the batches once the store has capacity. When all in-sync replicas have them, advances the log
/// start offset with `delete_records` if the copy requests that.
pub fn copy<
    H: AppendHost,
    F: AsyncFnOnce(&Rc<H>, &storage::PartitionLog<H::Disk>, Offset) -> Result<Offset, ErrorCode>,
>(
    host: &Rc<H>,
    copy: PartitionCopy,
    delete_records: F,
) -> impl Future<Output = CopyOutcome> + use<H, F> {
    let (id, timeout, log_start_offset) = (copy.id, copy.timeout, copy.log_start_offset);
    let queued = AppendQueue::call(host, move |host| append(host, &copy));
    let host = Rc::clone(host);
    async move {
        let outcome = match queued.await {
            Ok(Some(last)) => last
                .acknowledged(&host, timeout)
                .await
                .map_err(|reason| AppendFailure::with_message(ack_error_code(&reason), reason)),
            Ok(None) => Ok(()),
            Err(failure) => Err(failure),
        };
        let Some(log) = host.store().partition(&id) else {
            return CopyOutcome::rejected(AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        };
        let outcome = match outcome {
            Ok(()) if Offset(log_start_offset) > log.offsets().log_start_offset => {
                delete_records(&host, &log, Offset(log_start_offset))
                    .await
                    .map(drop)
                    .map_err(AppendFailure::new)
            }
            outcome => outcome,
        };
        CopyOutcome { failure: outcome.err(), log_end_offset: log.offsets().log_end_offset.0 }
    }
}

/// Appends the batches in order, and stops at the first error. Returns the last append, if any.
fn append<H: AppendHost>(
    host: &Rc<H>,
    copy: &PartitionCopy,
) -> Result<Option<Appended<H::Disk>>, AppendFailure> {
    let not_leader = || AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let log = host.store().partition(&copy.id).ok_or_else(not_leader)?;
    let leader_log = LeaderLog::new(&**host, log).map_err(|error| AppendFailure::new(error.code()))?;
    if leader_log.log().config().access != WriteAccess::Migration {
        return Err(not_a_mirror());
    }
    let limits = ValidationLimits {
        origin: Origin::Replication,
        // The source cluster has validated the records.
        depth: Depth::Header,
        max_message_bytes: usize::MAX,
        ..ValidationLimits::default()
    };
    let now_ms = host.wall_clock_ms();
    let mut last = None;
    for batch in iter_batches(&copy.records) {
        let batch = batch?;
        check_batch(&batch, leader_log.log().offsets().log_end_offset)?;
        let validated = records::validate(batch.bytes(), &limits, now_ms.0)?;
        let context = AppendContext {
            leader_epoch: copy.leader_epoch,
            now_ms,
            origin: Origin::Replication,
            transaction_version: 0,
        };
        let appended = leader_log.append(host, batch.bytes(), &validated, context, true);
        last = Some(appended.map_err(|error| AppendFailure::with_message(error.code(), error))?);
        host.count_received(
            &copy.id,
            u64::try_from(validated.record_count).unwrap_or(0),
            batch.size() as u64,
        );
    }
    Ok(last)
}

/// Checks that a batch has no producer state and starts at the log end offset.
fn check_batch(batch: &BatchView<'_>, log_end: Offset) -> Result<(), AppendFailure> {
    if batch.has_producer_id() || batch.is_transactional() || batch.is_control() {
        let message = "A copied batch must not have a producer id, be transactional or be a control batch.";
        return Err(AppendFailure::with_message(ErrorCode::INVALID_RECORD, message));
    }
    if batch.base_offset() != log_end.0 {
        let message = format!(
            "The batch has base offset {}, but the log end offset is {log_end}.",
            batch.base_offset()
        );
        return Err(AppendFailure::with_message(ErrorCode::OFFSET_OUT_OF_RANGE, message));
    }
    Ok(())
}

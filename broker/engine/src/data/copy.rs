//! Batches of another cluster on the shard that owns their log: each goes to the offset that it has there.
//!
//! A plain producer cannot choose offsets, so this way is for who may act as a broker does. A batch has to begin where the log ends. That makes a repetition harmless,
//! and of two who copy at once only one gets a batch in. Where the original has a gap (after compaction, for a transaction's marker) the sender puts an
//! empty batch, as compaction leaves them. The batches belong to no producer and to no transaction: ids of producers in the other cluster mean others here.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use protocol::ErrorCode;
use protocol::records::{self, BatchView, Depth, Origin, ValidationLimits, iter_batches};
use storage::{AppendContext, LeaderEpoch, Offset, TopicIdPartition};

use super::append::refusal_code;
use super::append_queue::AppendQueue;
use super::host::AppendHost;
use super::led_log::{Appended, LedLog};
use crate::rejections::AppendFailure;

/// What is to be copied to one partition.
#[derive(Debug)]
pub struct PartitionCopy {
    /// Where to.
    pub id: TopicIdPartition,
    /// The leader's epoch by the metadata that the request was routed with.
    pub leader_epoch: LeaderEpoch,
    /// Batches, one behind the other. None are needed.
    pub records: Bytes,
    /// Where the log is to begin afterwards; negative to leave that as it is.
    pub log_start_offset: i64,
    /// How long other replicas may take.
    pub timeout: Duration,
}

/// What became of it.
#[derive(Debug)]
pub struct CopyOutcome {
    /// Why not all of it is safe, if it is not.
    pub failure: Option<AppendFailure>,
    /// Where the log ends; -1 if it was not looked at.
    pub log_end_offset: i64,
}

impl CopyOutcome {
    /// Nothing was tried.
    pub fn refused(failure: AppendFailure) -> Self {
        CopyOutcome { failure: Some(failure), log_end_offset: -1 }
    }
}

/// The topic takes records from producers, and so from nobody else.
pub fn no_mirror() -> AppendFailure {
    let message = "The topic is not, or is no longer, a mirror of a topic in another cluster.";
    AppendFailure::explained(ErrorCode::POLICY_VIOLATION, message)
}

/// Appends the batches, now or when the store has room; answers when all in-sync replicas have them.
pub fn copy<
    H: AppendHost,
    F: AsyncFnOnce(&Rc<H>, &storage::PartitionLog<H::Disk>, Offset) -> Result<Offset, ErrorCode>,
>(
    host: &Rc<H>,
    copy: PartitionCopy,
    delete_records: F,
) -> impl Future<Output = CopyOutcome> + use<H, F> {
    let (id, timeout, log_start_offset) = (copy.id, copy.timeout, copy.log_start_offset);
    let begun = AppendQueue::call(host, move |host| append(host, &copy));
    let host = Rc::clone(host);
    async move {
        let outcome = match begun.await {
            Ok(Some(last)) => last
                .acknowledged(&host, timeout)
                .await
                .map_err(|why| AppendFailure::explained(refusal_code(&why), why)),
            Ok(None) => Ok(()),
            Err(failure) => Err(failure),
        };
        let Some(log) = host.store().partition(&id) else {
            return CopyOutcome::refused(AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER));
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

/// Appends all batches, or those before the first that cannot be; the last one, if there are any and all were.
fn append<H: AppendHost>(
    host: &Rc<H>,
    copy: &PartitionCopy,
) -> Result<Option<Appended<H::Disk>>, AppendFailure> {
    let not_led = || AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let log = host.store().partition(&copy.id).ok_or_else(not_led)?;
    let led = LedLog::of(&**host, log).map_err(|error| AppendFailure::new(error.code()))?;
    if !led.log().config().is_mirror {
        return Err(no_mirror());
    }
    let limits = ValidationLimits {
        origin: Origin::Replication,
        // The other cluster has looked at the records.
        depth: Depth::Header,
        max_message_bytes: usize::MAX,
        ..ValidationLimits::default()
    };
    let now_ms = host.wall_clock_ms();
    let mut last = None;
    for batch in iter_batches(&copy.records) {
        let batch = batch?;
        check_place(&batch, led.log().offsets().log_end_offset)?;
        let validated = records::validate(batch.bytes(), &limits, now_ms.0)?;
        let context = AppendContext {
            leader_epoch: copy.leader_epoch,
            now_ms,
            origin: Origin::Replication,
            transaction_version: 0,
        };
        let appended = led.append(host, batch.bytes(), &validated, context, true);
        last = Some(appended.map_err(|error| AppendFailure::explained(error.code(), error))?);
        host.count_received(
            &copy.id,
            u64::try_from(validated.record_count).unwrap_or(0),
            batch.size() as u64,
        );
    }
    Ok(last)
}

/// Whether a batch may stand at the end of a copy.
fn check_place(batch: &BatchView<'_>, log_end: Offset) -> Result<(), AppendFailure> {
    if batch.has_producer_id() || batch.is_transactional() || batch.is_control() {
        let message = "A copied batch must not have a producer id, be transactional or be a control batch.";
        return Err(AppendFailure::explained(ErrorCode::INVALID_RECORD, message));
    }
    if batch.base_offset() != log_end.0 {
        let message = format!(
            "The batch has base offset {}, but the log end offset is {log_end}.",
            batch.base_offset()
        );
        return Err(AppendFailure::explained(ErrorCode::OFFSET_OUT_OF_RANGE, message));
    }
    Ok(())
}

//! The appends of one produce request on the owning shard: validation, offset assignment, the journal write
//! and the wait for acknowledgement.

use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Either;
use protocol::ErrorCode;
use protocol::compression::{Compression, DecompressionLimit};
use protocol::records::{self, BatchError, BatchView, Origin, ValidatedBatch, ValidationLimits};
use protocol::wire::Few;
use storage::config::{TimestampType, TopicCompression};
use storage::{AppendContext, LeaderEpoch, LogConfig, TopicIdPartition, WallClockMs};

use crate::data::append_queue::AppendQueue;
use crate::data::host::AppendHost;
use crate::data::leader_log::{AckError, Appended, LeaderLog, PendingAcks};
use crate::data::oversized;
use crate::rejections::AppendFailure;
use crate::replication::LeaderAppendError;

/// The maximum decompressed size of one batch, in bytes.
pub const DECOMPRESSED_BATCH_BYTES_MAX: usize = 128 << 20;

/// One partition of a produce request.
#[derive(Debug, Clone)]
pub struct PartitionAppend {
    pub id: TopicIdPartition,
    /// The leader epoch in the metadata that the request was routed with.
    pub leader_epoch: LeaderEpoch,
    /// One record batch.
    pub records: Bytes,
    /// The outcome of [`prevalidate`] and of the schema checks, if they were done.
    pub validation: Option<Box<Result<ValidatedBatch, AppendFailure>>>,
}

/// Options that apply to the whole request.
#[derive(Debug, Clone, Copy)]
pub struct AppendOptions {
    /// Whether the request's version supports zstd.
    pub allow_zstd: bool,
    /// Whether the response waits until the batches are durable (acks is not 0).
    pub wait_until_durable: bool,
    /// Whether the response waits for all in-sync replicas (acks is -1).
    pub acks_all: bool,
    /// The replication timeout.
    pub timeout: Duration,
    /// The client's transaction protocol version (KIP-890): 2, or 0 for older ones.
    pub transaction_version: i16,
}

impl AppendOptions {
    /// Options for a batch that the broker itself writes with acks=all.
    pub(crate) fn replicated(timeout: Duration) -> AppendOptions {
        AppendOptions {
            allow_zstd: true,
            wait_until_durable: true,
            acks_all: true,
            timeout,
            transaction_version: 0,
        }
    }
}

/// The result of a successful append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendSuccess {
    /// Offset of the first record.
    pub base_offset: i64,
    /// The batch's LogAppendTime timestamp, in ms; -1 if the producer's timestamps were kept.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: i64,
}

impl From<BatchError> for AppendFailure {
    fn from(error: BatchError) -> Self {
        Self {
            code: error.code(),
            message: Some(error.to_string()),
            record_errors: error.record_errors().to_vec(),
        }
    }
}

/// One partition's outcome.
pub type AppendResult = Result<AppendSuccess, AppendFailure>;

/// Appends all batches in order, after queueing if the store has no capacity. Resolves once they are
/// acknowledged, or only appended with acks=0, with results in the order of `appends`.
pub fn append_all<H: AppendHost>(
    host: &Rc<H>,
    appends: Few<PartitionAppend>,
    options: AppendOptions,
) -> impl Future<Output = Few<AppendResult>> + use<H> {
    // The batches are appended even if the future is dropped.
    let queued = AppendQueue::call(host, move |host| {
        let mut deferred = Vec::new();
        let is_blocked = |id| host.append_queue().oversized.contains(id);
        let acknowledged = try_append(host, &appends, options, &is_blocked, &mut deferred);
        match deferred.is_empty() {
            true => Either::Left(acknowledged),
            false => Either::Right(oversized::retry(host, acknowledged.boxed_local(), deferred, options)),
        }
    });
    async move { queued.await.await }
}

/// Like `append_all`, but without queueing or retries. For callers that already run in a job of the
/// `AppendQueue`, and have checked a condition that may not hold later.
pub fn append_now<H: AppendHost>(
    host: &Rc<H>,
    appends: &[PartitionAppend],
    options: AppendOptions,
) -> impl Future<Output = Few<AppendResult>> + use<H> {
    try_append(host, appends, options, &|_| false, &mut Vec::new())
}

/// A batch that can be appended once the store has made room for it, or for an earlier batch.
pub(super) struct Deferred {
    /// The position in the request.
    pub(super) index: usize,
    pub(super) append: PartitionAppend,
}

/// Like `append_now`. Adds to `deferred` the premature batches, and those that would overtake one or whose
/// partition `is_blocked`. Their results are retriable errors.
pub(super) fn try_append<H: AppendHost>(
    host: &Rc<H>,
    appends: &[PartitionAppend],
    options: AppendOptions,
    is_blocked: &dyn Fn(TopicIdPartition) -> bool,
    deferred: &mut Vec<Deferred>,
) -> impl Future<Output = Few<AppendResult>> + use<H> {
    let now_ms = host.wall_clock_ms();
    let mut results = Few::with_capacity(appends.len());
    let mut pending = PendingAcks::following_leader_change();
    let mut deferred_ids: BTreeSet<_> = deferred.iter().map(|earlier| earlier.append.id).collect();
    for (index, append) in appends.iter().enumerate() {
        if is_blocked(append.id) || deferred_ids.contains(&append.id) {
            deferred.push(Deferred { index, append: append.clone() });
            results.push(Err(AppendFailure::new(ErrorCode::KAFKA_STORAGE_ERROR)));
            continue;
        }
        let mut defer = |validated| {
            let validation = Some(Box::new(Ok(validated)));
            deferred_ids.insert(append.id);
            deferred.push(Deferred { index, append: PartitionAppend { validation, ..append.clone() } });
        };
        let stage = |is_in_order: bool| {
            // librdkafka can send a batch to a new leader before it has queued the retry of the one that the
            // former leader has rejected.
            let may_overtake = !is_in_order && append.leader_epoch > LeaderEpoch(0);
            append_one(host, append, options, now_ms, may_overtake, &mut defer)
        };
        match host.append_rejections().guard(append.id, &append.records, || host.now_ms(), stage) {
            Ok(appended) => {
                let outcome = appended.outcome;
                let records = outcome.last_offset.next().0 - outcome.base_offset.0;
                let bytes = append.records.len() as u64;
                host.count_received(&append.id, u64::try_from(records).unwrap_or(0), bytes);
                if options.wait_until_durable {
                    pending.add(index, appended, options.acks_all);
                }
                results.push(Ok(AppendSuccess {
                    base_offset: outcome.base_offset.0,
                    log_append_time_ms: outcome.log_append_time_ms,
                    log_start_offset: outcome.log_start_offset.0,
                }));
            }
            Err(failure) => results.push(Err(failure)),
        }
    }
    let acknowledged = pending.acknowledged(host, options.timeout);
    async move {
        match acknowledged.await {
            Ok(failures) => {
                for (index, reason) in failures {
                    results[index] = Err(AppendFailure::new(ack_error_code(&reason)));
                }
            }
            Err(error) => {
                let storage_failure = AppendFailure::with_message(ErrorCode::KAFKA_STORAGE_ERROR, error);
                for result in results.iter_mut().filter(|result| result.is_ok()) {
                    *result = Err(storage_failure.clone());
                }
            }
        }
        results
    }
}

/// The error code for an unacknowledged batch.
pub fn ack_error_code(reason: &AckError) -> ErrorCode {
    match reason {
        AckError::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        AckError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        AckError::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
        AckError::NotEnoughReplicas => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    }
}

/// Calls `on_premature` if the store rejects the batch only until it has made room. If the batch `may_overtake` an
/// earlier one, a sequence gap gets a retriable error, so that the producer sends both again in order.
fn append_one<H: AppendHost>(
    host: &Rc<H>,
    append: &PartitionAppend,
    options: AppendOptions,
    now_ms: WallClockMs,
    may_overtake: bool,
    on_premature: &mut dyn FnMut(ValidatedBatch),
) -> Result<Appended<H::Disk>, AppendFailure> {
    let log =
        host.store().partition(&append.id).ok_or(AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER))?;
    let log = LeaderLog::new(&**host, log).map_err(|error| AppendFailure::new(error.code()))?;
    let config = log.log().config();
    let limits = validation_limits(&config, options);
    // The retry of a stored batch succeeds, even if its schema has been deleted since.
    let is_stored = || BatchView::parse(&append.records).is_ok_and(|batch| log.log().is_duplicate(&batch));
    let validated = match append.validation.as_deref() {
        Some(validation) if validation.is_ok() || !is_stored() => validation.clone()?,
        _ => records::validate(&append.records, &limits, now_ms.0)?,
    };
    if may_overtake && log.log().has_sequence_gap(&validated) {
        let message = "The producer's previous batch has not reached this leader.";
        return Err(AppendFailure::with_message(ErrorCode::NOT_LEADER_OR_FOLLOWER, message));
    }
    let mut append_validated = |batch: &[u8], summary: &ValidatedBatch| {
        let context = AppendContext {
            leader_epoch: append.leader_epoch,
            now_ms,
            origin: Origin::Client,
            transaction_version: options.transaction_version,
        };
        let appended = log.append(host, batch, summary, context, options.acks_all);
        appended.map_err(|error| {
            if matches!(&error, LeaderAppendError::Log(error) if error.is_premature()) {
                on_premature(validated);
            }
            AppendFailure::with_message(error.code(), error)
        })
    };
    match target_codec(config.compression, validated.compression) {
        None => append_validated(&append.records, &validated),
        Some(codec) => {
            let batch = BatchView::parse(&append.records)?;
            let max_bytes = limits.max_message_bytes;
            let recompressed =
                records::recompress(&batch, codec, None, DECOMPRESSED_BATCH_BYTES_MAX, max_bytes)?;
            let validated = ValidatedBatch { size: recompressed.len(), compression: codec, ..validated };
            append_validated(&recompressed, &validated)
        }
    }
}

/// Validates a batch before its append, and collects its schema ids.
pub fn prevalidate(
    host: &impl AppendHost,
    append: &PartitionAppend,
    options: AppendOptions,
    ids: &mut records::SchemaIds,
) -> Result<ValidatedBatch, AppendFailure> {
    let log =
        host.store().partition(&append.id).ok_or(AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER))?;
    let limits = validation_limits(&log.config(), options);
    Ok(records::validate_collecting(&append.records, &limits, host.wall_clock_ms().0, ids)?)
}

fn validation_limits(config: &LogConfig, options: AppendOptions) -> ValidationLimits {
    ValidationLimits {
        max_message_bytes: config.max_message_bytes as usize,
        max_decompressed_message_bytes: config.max_decompressed_message_bytes,
        decompression: DecompressionLimit::bytes(DECOMPRESSED_BATCH_BYTES_MAX),
        message_timestamp_type: match config.timestamp_type {
            TimestampType::CreateTime => records::TimestampType::CreateTime,
            TimestampType::LogAppendTime => records::TimestampType::LogAppendTime,
        },
        message_timestamp_before_max_ms: config.timestamp_before_max_ms,
        message_timestamp_after_max_ms: config.timestamp_after_max_ms,
        require_keys: config.cleanup_compact,
        allow_zstd: options.allow_zstd,
        ..ValidationLimits::default()
    }
}

/// The codec to recompress a batch with, if the topic's `compression.type` differs from the batch's codec.
fn target_codec(topic: TopicCompression, batch: Compression) -> Option<Compression> {
    let target = match topic {
        TopicCompression::Producer => return None,
        TopicCompression::Uncompressed => Compression::None,
        TopicCompression::Gzip => Compression::Gzip,
        TopicCompression::Snappy => Compression::Snappy,
        TopicCompression::Lz4 => Compression::Lz4,
        TopicCompression::Zstd => Compression::Zstd,
    };
    (target != batch).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_recompressed_only_if_the_topic_requires_another_codec() {
        assert_eq!(target_codec(TopicCompression::Producer, Compression::Gzip), None);
        assert_eq!(target_codec(TopicCompression::Gzip, Compression::Gzip), None);
        assert_eq!(target_codec(TopicCompression::Uncompressed, Compression::Gzip), Some(Compression::None));
        assert_eq!(target_codec(TopicCompression::Zstd, Compression::None), Some(Compression::Zstd));
    }
}

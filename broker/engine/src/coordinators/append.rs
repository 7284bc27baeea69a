//! Appends the records of a coordinator's output to its partition, through the ordinary append path.
//!
//! An output is one batch, so that it is atomic. Only an oversized output that consists of tombstones is
//! split: each tombstone is independent of the others, and the response, to DeleteGroups for example, waits
//! until all are durable.

use std::rc::Rc;

use coord::coordinator::{Coordinator, CoordinatorRecord};
use coord::transaction::Producer;
use protocol::ErrorCode;
use protocol::compression::Compression;
use protocol::records::{
    BatchBuilder, BatchOptions, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Origin, TimestampType,
    ValidatedBatch,
};
use storage::{AppendContext, WallClockMs};

use super::host::CoordinatorHost;
use super::hosted::Partition;
use crate::data::leader_log::Appended;

const LOGGER: &str = "broker::coordinators::append";

/// The maximum size of a tombstone without headers, excluding its key.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// Appends one batch, as part of `transaction` if there is one, and returns how many records it holds: all of
/// them, unless they may be split. The batch is not durable yet.
///
/// Errors are mapped as in Kafka's `CoordinatorOperationExceptionHelper`, except that an unknown partition is
/// NOT_COORDINATOR, and a storage failure or an error that Kafka passes through is COORDINATOR_NOT_AVAILABLE.
pub(crate) fn append<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    records: &[C::Record<'static>],
    transaction: Option<Producer>,
    now_ms: WallClockMs,
) -> Result<(Appended<H::Disk>, usize), ErrorCode> {
    let max_bytes = partition.log.log().config().max_message_bytes as usize;
    let producer = transaction.unwrap_or(Producer { id: NO_PRODUCER_ID, epoch: NO_PRODUCER_EPOCH });
    let options = BatchOptions {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        is_transactional: transaction.is_some(),
        ..BatchOptions::default()
    };
    let builder = build_batch(records, options, max_bytes, now_ms)?;
    let record_count = builder.record_count();
    if builder.uncompressed_size() > max_bytes {
        broker_log::warn!(
            topic = C::TOPIC,
            partition = partition.index,
            bytes = builder.uncompressed_size(),
            "coordinator records exceed max.message.bytes of their topic"
        );
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let batch = builder.build().map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let validated = ValidatedBatch {
        size: batch.len(),
        record_count,
        last_offset_delta: record_count - 1,
        base_timestamp: now_ms.0,
        max_timestamp: now_ms.0,
        max_timestamp_offset_delta: 0,
        timestamp_type: TimestampType::CreateTime,
        compression: Compression::None,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: NO_SEQUENCE,
        is_transactional: transaction.is_some(),
        is_control: false,
    };
    let leader_epoch = partition.leader_epoch;
    let context = AppendContext { leader_epoch, now_ms, origin: Origin::Coordinator, transaction_version: 0 };
    let appended = partition.log.append(host, &batch, &validated, context, true);
    let appended = appended.map_err(|error| {
        broker_log::warn!(topic = C::TOPIC, partition = partition.index, %error, "cannot append coordinator records");
        match error.code() {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                ErrorCode::NOT_COORDINATOR
            }
            ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::MESSAGE_TOO_LARGE => {
                ErrorCode::UNKNOWN_SERVER_ERROR
            }
            _ => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    })?;
    Ok((appended, record_count as usize))
}

/// Builds a batch of all records. If all are tombstones, takes only those that fit in `max_bytes`, but at
/// least one.
fn build_batch<'a, R: CoordinatorRecord<'a>>(
    records: &[R],
    options: BatchOptions,
    max_bytes: usize,
    now_ms: WallClockMs,
) -> Result<BatchBuilder, ErrorCode> {
    let may_split = records.iter().all(R::is_tombstone);
    let mut builder = BatchBuilder::with_capacity(options, (256 * records.len()).min(max_bytes));
    for record in records {
        let (key, value) = record.encode().map_err(|error| {
            broker_log::error!(%error, "cannot encode a coordinator record");
            ErrorCode::UNKNOWN_SERVER_ERROR
        })?;
        let bytes = key.len() + RECORD_OVERHEAD_BYTES;
        if may_split && builder.record_count() > 0 && builder.uncompressed_size() + bytes > max_bytes {
            break;
        }
        builder.append(now_ms.0, Some(&key), value.as_deref(), &[]);
    }
    Ok(builder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coord::group::GroupRecord;
    use protocol::messages::group_log::OffsetCommitKey;

    #[test]
    fn tombstones_are_split_into_batches_within_the_size_limit() {
        let key = |partition| OffsetCommitKey { group: "group".into(), topic: "topic".into(), partition };
        let tombstones: Vec<_> = (0..1000).map(|n| GroupRecord::OffsetCommit(key(n), None)).collect();
        let (mut rest, mut batches) = (&tombstones[..], 0);
        while !rest.is_empty() {
            let builder = build_batch(rest, BatchOptions::default(), 2_000, WallClockMs(5)).unwrap();
            assert!(builder.uncompressed_size() <= 2_000);
            rest = &rest[builder.record_count() as usize..];
            batches += 1;
        }
        assert!((10..100).contains(&batches), "{batches}");
        let single = build_batch(&tombstones, BatchOptions::default(), 1 << 20, WallClockMs(5)).unwrap();
        assert_eq!(single.record_count(), 1000);
        let oversized = build_batch(&tombstones, BatchOptions::default(), 10, WallClockMs(5)).unwrap();
        assert_eq!(oversized.record_count(), 1, "an oversized batch is left for the caller to reject");
    }
}

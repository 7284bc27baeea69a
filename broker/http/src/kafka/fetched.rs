//! Fetches record batches within the memory budget, and copies them out of the response.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::metadata::MetadataHost;
use futures::FutureExt;
use kafka_client::{ClientError, FetchLimits, OffsetSpec, PartitionsByBroker, TopicPartition};
use protocol::ErrorCode;
use protocol::client::isolation::AbortedTransactions;
use protocol::messages::fetch::PartitionData;
use protocol::wire::Records;

use super::error::no_memory;
use super::transport::Client;
use crate::access::{THROTTLE_WAIT_MAX, quota_exceeded};
use crate::kafka::Operator;
use crate::limits::{self, FETCHES, LimitError, Share, account};

/// Small enough that a shard can send the response to another node without delaying its clients. A larger
/// batch is still returned whole.
const RESPONSE_BYTES: usize = 1 << 20;
/// After this time a fetch releases its share of [`FETCHES`], so that reads from an unresponsive leader fail
/// without queuing.
const SLOW_FETCH: Duration = Duration::from_secs(1);

/// The error of a partition whose next batch exceeds [`limits::item_bytes_max`].
pub const BATCH_TOO_LARGE: ErrorCode = ErrorCode::RECORD_LIST_TOO_LARGE;

/// One partition of a fetch response.
pub struct FetchedBatches {
    pub partition: i32,
    /// The other fields are only valid without an error. [`BATCH_TOO_LARGE`] means that the next batch
    /// exceeds the limit.
    pub error: ErrorCode,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    /// The aborted transactions that overlap the batches.
    pub aborted: AbortedTransactions,
    /// Record batches, as stored.
    pub batches: Vec<u8>,
    /// The memory charge for `batches`.
    pub memory: Share,
}

impl FetchedBatches {
    /// `free_bytes` is the response's remaining uncharged allowance.
    fn new(
        partition: i32,
        data: &PartitionData<'_>,
        free_bytes: &mut usize,
    ) -> Result<FetchedBatches, LimitError> {
        let batches = data.records.as_ref().map(Records::contiguous).unwrap_or_default();
        let charged = batches.len().saturating_sub(*free_bytes);
        *free_bytes -= batches.len() - charged;
        Ok(FetchedBatches {
            memory: account::take(charged)?,
            partition,
            error: ErrorCode(data.error_code),
            log_start_offset: data.log_start_offset,
            last_stable_offset: data.last_stable_offset,
            high_watermark: data.high_watermark,
            aborted: AbortedTransactions::new(data.aborted_transactions.as_deref()),
            batches: batches.to_vec(),
        })
    }
}

/// The expected maximum size of a fetch response from `topic`, which is reserved in [`FETCHES`].
async fn expected_bytes(operator: Operator<'_>, topic: &str) -> usize {
    let name = topic.to_owned();
    let batch_bytes = operator.admin.shards.call(CONTROLLER_SHARD, move |shard| {
        std::future::ready(
            shard.image().topic(&name).map_or(0, |topic| shard.log_config(&topic.configs).max_message_bytes),
        )
    });
    // A larger share would have to wait until no other fetch is in progress.
    (batch_bytes.await as usize).clamp(RESPONSE_BYTES, limits::item_bytes_max() / 2)
}

/// Fetches once from `leader`, waiting out short throttling. `positions` are partitions and offsets.
///
/// `is_queued` is true while the fetch waits for a share of the pool `fetches`. After a timeout, it
/// distinguishes overload from an unresponsive leader.
pub async fn fetch(
    operator: Operator<'_>,
    leader: i32,
    topic: &str,
    positions: &[(i32, i64)],
    isolation_level: i8,
    max_wait_ms: i32,
    is_queued: &Cell<bool>,
) -> Result<Vec<FetchedBatches>, ClientError> {
    if max_wait_ms > 0 {
        // A long poll waits without a reservation.
        match request(
            &operator.fetching_client(Weak::new()),
            leader,
            topic,
            positions,
            isolation_level,
            max_wait_ms,
        )
        .await
        {
            // The response was too large without a reservation, so retry with one.
            Err(error)
                if matches!(error.code(), Some(BATCH_TOO_LARGE | ErrorCode::THROTTLING_QUOTA_EXCEEDED)) => {}
            outcome => return outcome,
        }
    }
    let (tenant, bytes) = (account::tenant().on_node(leader), expected_bytes(operator, topic).await);
    is_queued.set(true);
    let granted = FETCHES.wait(tenant, bytes).await;
    is_queued.set(false);
    let reservation = Arc::new(granted.map_err(no_memory)?);
    let (client, mut reservation) =
        (&operator.fetching_client(Arc::downgrade(&reservation)), Some(reservation));
    let (mut parts, mut fetched) = (vec![positions], Vec::new());
    while let Some(part) = parts.pop() {
        let mut request = request(client, leader, topic, part, isolation_level, 0).boxed_local();
        let outcome = match tokio::time::timeout(SLOW_FETCH, &mut request).await {
            Ok(outcome) => outcome,
            Err(_) => {
                drop(reservation.take());
                request.await
            }
        };
        // A response that is too large is not decoded, so its partition is found by bisection.
        match (outcome, part) {
            (Err(error), [(partition, _)]) if error.code() == Some(BATCH_TOO_LARGE) => {
                let data = PartitionData {
                    error_code: BATCH_TOO_LARGE.0,
                    high_watermark: i64::MAX,
                    last_stable_offset: i64::MAX,
                    ..Default::default()
                };
                fetched.push(FetchedBatches::new(*partition, &data, &mut 0).map_err(no_memory)?);
            }
            (Err(error), [_, _, ..]) if error.code() == Some(BATCH_TOO_LARGE) => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
            (outcome, _) => fetched.extend(outcome?),
        }
    }
    Ok(fetched)
}

async fn request(
    client: &Client<'_>,
    leader: i32,
    topic: &str,
    positions: &[(i32, i64)],
    isolation_level: i8,
    max_wait_ms: i32,
) -> Result<Vec<FetchedBatches>, ClientError> {
    let limits =
        FetchLimits { partition_max_bytes: 256 << 10, max_bytes: RESPONSE_BYTES as i32, max_wait_ms };
    let positions: Vec<_> = positions
        .iter()
        .map(|(partition, offset)| (TopicPartition::new(topic, *partition), *offset))
        .collect();
    let (mut fetched, mut throttled, mut free_bytes) = (Vec::new(), Duration::ZERO, account::FREE_BYTES);
    loop {
        let visit = |partition: &TopicPartition, data: &PartitionData<'_>| {
            fetched.push(FetchedBatches::new(partition.partition, data, &mut free_bytes));
        };
        // This Fetch version identifies topics by name, so it needs no topic ids.
        let throttle_ms =
            client.fetch(leader, &BTreeMap::new(), &positions, limits, isolation_level, visit).await?;
        // A throttled response has no partitions, which must not be mistaken for the end of the log.
        if throttle_ms <= 0 || !fetched.is_empty() {
            break;
        }
        let wait = Duration::from_millis(throttle_ms.unsigned_abs().into());
        throttled += wait;
        if throttled > THROTTLE_WAIT_MAX {
            let message = Some(quota_exceeded(wait));
            let what = format!("fetching from broker {leader}");
            return Err(ClientError::Rejected {
                action: what,
                code: ErrorCode::THROTTLING_QUOTA_EXCEEDED,
                message,
            });
        }
        tokio::time::sleep(wait).await;
    }
    let mut fetched = fetched.into_iter().collect::<Result<Vec<_>, _>>().map_err(no_memory)?;
    // OFFSET_OUT_OF_RANGE does not indicate whether the offset is before the start or after the end of the
    // log.
    for data in fetched.iter_mut().filter(|data| data.error == ErrorCode::OFFSET_OUT_OF_RANGE) {
        let mut leaders = PartitionsByBroker::default();
        leaders.add(leader, topic, data.partition);
        let mut starts = client.list_offsets(&leaders, OffsetSpec::Earliest).await.complete()?;
        data.log_start_offset = starts.pop_first().map_or(-1, |(_, start)| start);
    }
    Ok(fetched)
}

//! Fetches whose results outlive the response.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_client::{ClientError, FetchLimits, OffsetSpec, PartitionsByBroker, TopicPartition};
use protocol::ErrorCode;
use protocol::client::isolation::AbortedTransactions;
use protocol::messages::fetch::PartitionData;
use protocol::wire::Records;

use super::error::no_memory;
use super::transport::Client;
use crate::access::{THROTTLE_WAIT_MAX, quota_exceeded};
use crate::limits::{MEMORY, Share, Shortage, account};

/// A full response and its copy.
const RESERVED_BYTES: usize = 2 << 20;

/// One partition of a fetch response.
pub struct Fetched {
    /// The partition's index.
    pub partition: i32,
    /// Without an error, the other fields are valid.
    pub error: ErrorCode,
    /// The first readable offset.
    pub log_start_offset: i64,
    /// Where `read_committed` ends.
    pub last_stable_offset: i64,
    /// Where `read_uncommitted` ends.
    pub high_watermark: i64,
    /// The aborted transactions that overlap the batches.
    pub aborted: AbortedTransactions,
    /// Record batches, as stored.
    pub batches: Vec<u8>,
    /// The charge for them.
    pub memory: Share,
}

impl Fetched {
    fn new(partition: i32, data: &PartitionData<'_>) -> Result<Fetched, Shortage> {
        let batches = data.records.as_ref().map(Records::contiguous).unwrap_or_default();
        Ok(Fetched {
            memory: account::take(batches.len())?,
            partition,
            error: ErrorCode(data.error_code),
            log_start_offset: data.log_start_offset,
            last_stable_offset: data.last_stable_offset,
            high_watermark: data.high_watermark,
            aborted: AbortedTransactions::of(data.aborted_transactions.as_deref()),
            batches: batches.to_vec(),
        })
    }
}

/// Fetches once from `leader`. `positions` are partitions and offsets. It waits for a short throttle time.
pub async fn fetch(
    client: &Client<'_>,
    leader: i32,
    topic: &str,
    positions: &[(i32, i64)],
    isolation_level: i8,
    max_wait_ms: i32,
) -> Result<Vec<Fetched>, ClientError> {
    // Small enough that a shard can send the response to another node without delaying its clients. A larger batch is still returned whole.
    let limits = FetchLimits { partition_max_bytes: 256 << 10, max_bytes: 1 << 20, max_wait_ms };
    let positions: Vec<_> = positions
        .iter()
        .map(|(partition, offset)| (TopicPartition::new(topic, *partition), *offset))
        .collect();
    let (mut fetched, mut throttled) = (Vec::new(), Duration::ZERO);
    loop {
        // A long poll returns recent batches, which the cache holds anyway.
        let reserved = match max_wait_ms {
            0 => Some(MEMORY.wait(account::tenant(), RESERVED_BYTES).await.map_err(no_memory)?),
            _ => None,
        };
        let visit = |partition: &TopicPartition, data: &PartitionData<'_>| {
            fetched.push(Fetched::new(partition.partition, data));
        };
        // This Fetch version identifies topics by name, so it needs no topic ids.
        let throttle_ms =
            client.fetch(leader, &BTreeMap::new(), &positions, limits, isolation_level, visit).await?;
        drop(reserved);
        // A throttled response has no partitions, which must not pass for the end of the log.
        if throttle_ms <= 0 || !fetched.is_empty() {
            break;
        }
        let wait = Duration::from_millis(throttle_ms.unsigned_abs().into());
        throttled += wait;
        if throttled > THROTTLE_WAIT_MAX {
            let message = Some(quota_exceeded(wait));
            let what = format!("fetching from broker {leader}");
            return Err(ClientError::Refused { what, code: ErrorCode::THROTTLING_QUOTA_EXCEEDED, message });
        }
        tokio::time::sleep(wait).await;
    }
    let mut fetched = fetched.into_iter().collect::<Result<Vec<_>, _>>().map_err(no_memory)?;
    // A failed fetch does not tell on which side of the log its offset is.
    for data in fetched.iter_mut().filter(|data| data.error == ErrorCode::OFFSET_OUT_OF_RANGE) {
        let mut leaders = PartitionsByBroker::default();
        leaders.add(leader, topic, data.partition);
        let mut starts = client.list_offsets(&leaders, OffsetSpec::Earliest).await.complete()?;
        data.log_start_offset = starts.pop_first().map_or(-1, |(_, start)| start);
    }
    Ok(fetched)
}

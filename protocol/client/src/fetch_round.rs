//! Fetching from whichever brokers lead the partitions.

use std::collections::BTreeMap;

use protocol::client::isolation::AbortedTransactions;
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;

use crate::leaders::Routed;
use crate::{Client, ClientError, FetchLimits, LeaderCache, TopicPartition, Transport};

/// Settings of a [`FetchRound`].
#[derive(Debug, Clone, Copy)]
pub struct FetchOptions {
    /// The limits of each request.
    pub limits: FetchLimits,
    /// Caps `limits.max_wait_ms` if there are several leaders, so that an idle one does not delay the others.
    pub multi_leader_max_wait_ms: i32,
    /// `READ_UNCOMMITTED` or `READ_COMMITTED`.
    pub isolation_level: i8,
}

/// One Fetch request for each leader of some partitions. [`Client::fetch_next`] sends them one at a time, so
/// the caller holds only one response and may stop early.
#[derive(Debug)]
pub struct FetchRound {
    pending: BTreeMap<i32, Vec<(TopicPartition, i64)>>,
    offline: Vec<TopicPartition>,
    limits: FetchLimits,
    isolation_level: i8,
}

impl FetchRound {
    /// Routes `positions`, which are partitions with their fetch offsets. Each leader fills its response in
    /// their order.
    pub fn new(
        leaders: &mut LeaderCache,
        positions: impl IntoIterator<Item = (TopicPartition, i64)>,
        options: FetchOptions,
    ) -> FetchRound {
        let Routed { by_leader, offline } = leaders.route(positions, |(partition, _)| partition);
        let mut limits = options.limits;
        if by_leader.len() > 1 {
            limits.max_wait_ms = limits.max_wait_ms.min(options.multi_leader_max_wait_ms);
        }
        FetchRound { pending: by_leader, offline, limits, isolation_level: options.isolation_level }
    }

    /// The partitions that are not fetched because they have no leader.
    pub fn offline(&self) -> &[TopicPartition] {
        &self.offline
    }

    /// Whether no request is left to send.
    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }
}

/// The response for a single partition.
#[derive(Debug)]
pub struct FetchedPartition {
    /// Concatenated record batches, of which the last may be truncated.
    pub records: Vec<u8>,
    /// The aborted transactions among them.
    pub aborted: AbortedTransactions,
    pub last_stable_offset: i64,
    /// Whether a quota was exceeded. `records` may then be empty although the partition has records.
    pub is_throttled: bool,
}

impl<T: Transport> Client<T> {
    /// Sends the next request of `round`, if any, and passes each partition's response, including its error
    /// code, to `visit`.
    ///
    /// Any error except OFFSET_OUT_OF_RANGE marks `leaders` stale.
    pub async fn fetch_next(
        &self,
        leaders: &mut LeaderCache,
        round: &mut FetchRound,
        mut visit: impl FnMut(&TopicPartition, &PartitionData<'_>),
    ) -> Result<(), ClientError> {
        let Some((leader, positions)) = round.pending.pop_first() else { return Ok(()) };
        let mut has_error = false;
        let visit = |partition: &TopicPartition, data: &PartitionData<'_>| {
            has_error |=
                !matches!(ErrorCode(data.error_code), ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE);
            visit(partition, data);
        };
        let result = self
            .fetch(leader, leaders.topics(), &positions, round.limits, round.isolation_level, visit)
            .await;
        if has_error || result.is_err() {
            leaders.invalidate();
        }
        result.map(drop)
    }

    /// Fetches one partition from its leader. Returns `None` and marks `leaders` stale if it has no leader or
    /// an error code.
    pub async fn fetch_partition(
        &self,
        leaders: &mut LeaderCache,
        partition: &TopicPartition,
        offset: i64,
        limits: FetchLimits,
        isolation_level: i8,
    ) -> Result<Option<FetchedPartition>, ClientError> {
        let mut fetched = None;
        let mut throttle_time_ms = Ok(0);
        if let Some(leader) = leaders.leader(partition) {
            let visit = |_: &TopicPartition, data: &PartitionData<'_>| {
                fetched = ErrorCode(data.error_code).is_none().then(|| FetchedPartition {
                    records: data
                        .records
                        .as_ref()
                        .map(|records| records.contiguous().into_owned())
                        .unwrap_or_default(),
                    aborted: AbortedTransactions::new(data.aborted_transactions.as_deref()),
                    last_stable_offset: data.last_stable_offset,
                    is_throttled: false,
                });
            };
            let positions = [(partition.clone(), offset)];
            throttle_time_ms =
                self.fetch(leader, leaders.topics(), &positions, limits, isolation_level, visit).await;
        }
        if fetched.is_none() {
            leaders.invalidate();
        }
        let is_throttled = throttle_time_ms? > 0;
        Ok(fetched.map(|fetched| FetchedPartition { is_throttled, ..fetched }))
    }
}

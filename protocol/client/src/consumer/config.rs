//! Consumer settings.

use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};

use crate::{FetchLimits, FetchOptions, LogPosition, OffsetSpec};

const FETCH_LIMITS: FetchLimits =
    FetchLimits { partition_max_bytes: 1 << 20, max_bytes: 32 << 20, max_wait_ms: 500 };
pub(crate) const MULTI_LEADER_MAX_WAIT_MS: i32 = 20;

/// The range and isolation level that a consumer reads.
#[derive(Debug, Clone, Copy)]
pub struct ConsumerConfig {
    /// Where a partition starts if it is assigned without an offset.
    pub from: LogPosition,
    /// Where partitions end, if that is before their end offset at the time of assignment. Ignored with
    /// `follow`.
    pub until: Option<LogPosition>,
    /// Whether to keep waiting for new records, and for the leaders of offline partitions.
    pub follow: bool,
    /// The consumer finishes after this many records.
    pub max_records: Option<u64>,
    /// Whether to skip aborted transactions and stop at the last stable offset.
    pub read_committed: bool,
    /// Whether OFFSET_OUT_OF_RANGE moves a partition to `from`, or to the nearest offset in range, instead of
    /// failing.
    pub reset_out_of_range: bool,
    /// Whether to assign every partition that a metadata refresh finds unassigned, at offset 0.
    pub assign_new_partitions: bool,
}

impl ConsumerConfig {
    pub(super) fn fetch_options(&self) -> FetchOptions {
        FetchOptions {
            limits: FETCH_LIMITS,
            multi_leader_max_wait_ms: MULTI_LEADER_MAX_WAIT_MS,
            isolation_level: if self.read_committed { READ_COMMITTED } else { READ_UNCOMMITTED },
        }
    }

    /// The end of a partition at this isolation level.
    pub(super) fn end_spec(&self) -> OffsetSpec {
        if self.read_committed { OffsetSpec::LatestCommitted } else { OffsetSpec::Latest }
    }
}

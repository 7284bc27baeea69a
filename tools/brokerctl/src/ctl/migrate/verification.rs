//! Verifies one partition's copy, one fetch at a time, and notices when the source rewrites what was
//! verified.
//!
//! After it has read the next records, each step reads the source batch at the last [`Checkpoint`] again. If
//! its leader epoch or CRC has changed, the source was truncated or compacted, and verification restarts at
//! the log start offset. Only different records are a mismatch.

use std::ops::Range;

use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};
use protocol::records::{BatchError, iter_batches};

use super::checkpoints::Checkpoint;
use super::compare::{FetchPair, compare};
use crate::client::{
    Client, ClientError, FetchLimits, FetchedPartition, LeaderCache, OffsetSpec, TopicPartition,
};

const FETCH_LIMITS: FetchLimits =
    FetchLimits { partition_max_bytes: 16 << 20, max_bytes: 16 << 20, max_wait_ms: 500 };
/// A broker returns the first batch whatever the limit (KIP-74).
const FIRST_BATCH_LIMITS: FetchLimits = FetchLimits { partition_max_bytes: 1, ..FETCH_LIMITS };
/// After this many consecutive empty responses, compaction is assumed to have removed the records.
pub(crate) const MAX_EMPTY_RESPONSES: u32 = 5;

/// A client of one cluster, with its partition leaders.
pub(crate) struct ClusterClient {
    pub client: Client,
    /// The leaders of the topics that the client reads or writes.
    pub leaders: LeaderCache,
}

impl ClusterClient {
    pub(crate) fn new(client: Client) -> ClusterClient {
        ClusterClient { client, leaders: LeaderCache::default() }
    }

    /// Returns `None` if the fetch must be retried because of a partition error or throttling.
    pub(crate) fn fetch(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        limits: FetchLimits,
        isolation_level: i8,
    ) -> Result<Option<FetchedPartition>, ClientError> {
        let fetched =
            self.client.fetch_partition(&mut self.leaders, partition, offset, limits, isolation_level)?;
        Ok(fetched.filter(|fetched| !(fetched.is_throttled && fetched.records.is_empty())))
    }

    /// One offset of a partition; `None` if it is offline.
    pub(crate) fn offset(
        &mut self,
        partition: &TopicPartition,
        spec: OffsetSpec,
    ) -> Result<Option<i64>, ClientError> {
        Ok(self
            .client
            .offsets(self.leaders.topics().values(), std::slice::from_ref(partition), spec)?
            .remove(partition))
    }
}

/// The partition and offset range of a verification step.
pub(crate) struct Scope<'a> {
    pub partition: &'a TopicPartition,
    /// From the source's log start offset to the end of the range to verify.
    pub offsets: Range<i64>,
    /// Whether the source may have removed records since they were copied.
    pub is_compacted: bool,
}

/// The result of a step.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The number of identical records.
    pub identical: u64,
    /// The offsets of the differing records in ascending order, each with a description.
    pub different: Vec<(i64, &'static str)>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The step can be retried.
    #[error("cannot verify offset {offset} yet: the {cluster} cluster returns no records there")]
    Unavailable {
        /// The fetch offset.
        offset: i64,
        /// `source` or `target`.
        cluster: &'static str,
    },
    /// A batch is damaged.
    #[error("cannot verify the records: {0}")]
    Batch(#[from] BatchError),
    /// Records were deleted from the copy, or the source's log start offset has moved back.
    #[error(
        "the source has offsets {} to {}, but the copy starts after them; if they are obsolete, delete them in the source cluster with \
         'brokerctl records delete', and otherwise save the copy's records, delete the copy and migrate the topic again",
        .0.start, .0.end - 1
    )]
    BelowStart(Range<i64>),
}

/// The progress of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verification {
    /// The next offset to compare.
    pub checked: i64,
    /// Verified by this run or an earlier one; it may be above `checked`.
    checkpoint: Option<Checkpoint>,
    /// Whether records were skipped that no run has verified.
    has_skipped: bool,
    empty_responses: u32,
}

impl Verification {
    /// Creates the initial state, with the `checkpoint` of an earlier run if there is one.
    pub(crate) fn new(checkpoint: Option<Checkpoint>) -> Verification {
        Verification { checkpoint, ..Verification::default() }
    }

    /// The offset below which all records are known to have been verified.
    pub(crate) fn checkpoint_end(&self) -> i64 {
        self.checkpoint.map_or(0, |checkpoint| checkpoint.end)
    }

    /// Starts at `offset` in a source that starts at `log_start_offset`.
    pub(crate) fn start_at(&mut self, offset: i64, log_start_offset: i64) {
        self.checked = offset.max(log_start_offset);
        self.has_skipped = offset > self.checkpoint_end().max(log_start_offset);
    }

    /// The checkpoint for later runs: everything below it has been verified.
    pub(crate) fn checkpoint_to_store(&self) -> Option<Checkpoint> {
        self.checkpoint.filter(|_| !self.has_skipped)
    }

    /// Compares the next records, if there are any, and confirms the checkpoint.
    pub(crate) fn step(
        &mut self,
        source: &mut ClusterClient,
        target: &mut ClusterClient,
        scope: &Scope<'_>,
    ) -> Result<Findings, VerifyError> {
        let from = self.checked.max(scope.offsets.start);
        let (findings, end, last) = match from < scope.offsets.end {
            true => self.compare_from(source, target, scope, from)?,
            false => (Findings::default(), from, None),
        };
        if !findings.different.is_empty() {
            self.checked = end;
        } else if self.is_checkpoint_intact(source, scope)? {
            self.checked = end;
            self.checkpoint = last.filter(|last| last.end > self.checkpoint_end()).or(self.checkpoint);
        } else {
            *self = Verification::default();
            return Ok(Findings::default());
        }
        self.empty_responses = 0;
        Ok(findings)
    }

    /// Returns the findings, the offset up to which they reach, and the last source batch below it.
    fn compare_from(
        &mut self,
        source: &mut ClusterClient,
        target: &mut ClusterClient,
        scope: &Scope<'_>,
        from: i64,
    ) -> Result<(Findings, i64, Option<Checkpoint>), VerifyError> {
        let unavailable = |cluster| VerifyError::Unavailable { offset: from, cluster };
        let copy = target
            .fetch(scope.partition, from, FETCH_LIMITS, READ_COMMITTED)?
            .filter(|copy| !copy.records.is_empty());
        let Some(copy) = copy else {
            // The target's start follows the source's, so it has to be read first.
            let copy_start = target.offset(scope.partition, OffsetSpec::Earliest)?;
            return Err(match copy_start.zip(source.offset(scope.partition, OffsetSpec::Earliest)?) {
                Some((copy_start, start)) if start < copy_start => VerifyError::BelowStart(start..copy_start),
                _ => unavailable("target"),
            });
        };
        let original = source
            .fetch(scope.partition, from, FETCH_LIMITS, READ_COMMITTED)?
            .ok_or(unavailable("source"))?;
        let to = scope.offsets.end.min(original.last_stable_offset);
        // A slow read from tiered storage is empty too.
        if to <= from || original.records.is_empty() && !(self.record_empty_response() && scope.is_compacted)
        {
            return Err(unavailable("source"));
        }
        let fetches = FetchPair { source: &original.records, aborted: original.aborted, copy: &copy.records };
        let comparison = compare(fetches, from, to)?;
        if comparison.end <= from {
            return Err(unavailable("source"));
        }
        let mut last = None;
        for batch in iter_batches(&original.records).allow_truncated_tail() {
            let batch = batch?;
            if batch.next_offset() <= comparison.end {
                last = Some(Checkpoint::after(&batch));
            }
        }
        let extra = comparison.extra.into_iter().filter(|_| !scope.is_compacted);
        let mismatched = comparison
            .mismatched
            .into_iter()
            .map(|offset| (offset, "is missing or different in the target cluster"));
        let mut different: Vec<_> =
            mismatched.chain(extra.map(|offset| (offset, "exists only in the target cluster"))).collect();
        different.sort_unstable();
        Ok((Findings { identical: comparison.identical, different }, comparison.end, last))
    }

    /// Whether the source still has the checkpoint's batch, or has deleted everything up to it.
    fn is_checkpoint_intact(
        &mut self,
        source: &mut ClusterClient,
        scope: &Scope<'_>,
    ) -> Result<bool, VerifyError> {
        let Some(checkpoint) = self.checkpoint.filter(|checkpoint| checkpoint.end > scope.offsets.start)
        else {
            return Ok(true);
        };
        let offset = checkpoint.end - 1;
        let unavailable = VerifyError::Unavailable { offset, cluster: "source" };
        let Some(fetched) = source.fetch(scope.partition, offset, FIRST_BATCH_LIMITS, READ_UNCOMMITTED)?
        else {
            return match source.offset(scope.partition, OffsetSpec::Latest)? {
                Some(end) if end < checkpoint.end => Ok(false),
                _ => Err(unavailable),
            };
        };
        match iter_batches(&fetched.records).allow_truncated_tail().next() {
            Some(batch) => Ok(Checkpoint::after(&batch?) == checkpoint),
            None if self.record_empty_response() => Ok(false),
            None => Err(unavailable),
        }
    }

    /// Counts an empty response; returns whether there have been too many.
    fn record_empty_response(&mut self) -> bool {
        self.empty_responses += 1;
        self.is_stalled()
    }

    /// Whether the source keeps returning nothing, although it is not throttling.
    pub(crate) fn is_stalled(&self) -> bool {
        self.empty_responses >= MAX_EMPTY_RESPONSES
    }
}

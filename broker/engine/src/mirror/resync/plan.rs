//! Decides where a log is truncated, and which transactions that affects.

use std::collections::BTreeMap;

use bytes::Bytes;
use coord::metadata::mirror::{Resync, Truncation};
use coord::mirror::compare::Scan;
use protocol::ErrorCode;
use protocol::records::iter_batches;
use storage::{Offset, TopicIdPartition};

use super::reader::READ_BYTES;
use super::transactions::{OpenTransactions, Suffix};
use super::{Attempt, MirrorHost, ResyncError};
use crate::mirror::leader::{lacks_records, may_be_compacted};
use crate::mirror::source::{FetchPosition, FetchSession, Source, SourceError, SourceFetch};

/// The offsets in the first step of a backward search. Each further step is larger.
pub(super) const FIRST_STEP: i64 = 256;
/// How often the source may return nothing below its high watermark, as it does while it downloads.
const EMPTY_FETCHES_MAX: usize = 30;

pub(super) struct Plan {
    pub truncation: Truncation,
    /// The first offset of each producer's transaction that is open at the new end.
    pub open: BTreeMap<i64, Offset>,
}

fn rejected(code: ErrorCode) -> SourceError {
    SourceError::Rejected(code, format!("the source responds with {}", code.name()))
}

impl<H: MirrorHost> Attempt<H> {
    /// The offset from which records must be removed; `None` if the log stays whole.
    pub(super) async fn find_end(
        &self,
        resync: Resync,
        source: &dyn Source,
    ) -> Result<Option<Offset>, ResyncError> {
        let log_end = self.log.offsets().log_end_offset;
        let end = match resync {
            Resync::ToCut(offset) if log_end < offset => {
                return Err(self.cannot_return(
                    format!("the log has lost its records from offset {log_end} on"),
                    offset,
                ));
            }
            Resync::ToCut(offset) => offset,
            Resync::ToSource(limit) => {
                // A failback, which has a limit, does not copy a whole log again without an operator's decision.
                let needs_all = limit.is_none();
                self.find_common_end(limit.unwrap_or(log_end).min(log_end), needs_all, source).await?
            }
        };
        let mut starts = self.log.producers().into_iter().filter_map(|producer| producer.transaction_start);
        Ok((end < log_end || starts.any(|start| self.source_lacks(resync, start))).then_some(end))
    }

    fn cannot_return(&self, cause: impl std::fmt::Display, cut_end: Offset) -> ResyncError {
        ResyncError::Blocked(format!(
            "{cause}, so it cannot return to the cut at offset {cut_end}. To fail over with all copied records, run 'brokerctl mirror failover {}' without --consistent.",
            self.mirror
        ))
    }

    /// Whether the source took over without the record at `offset`. It may then never end its transaction.
    fn source_lacks(&self, resync: Resync, offset: Offset) -> bool {
        matches!(resync, Resync::ToSource(_)) && offset < self.partition.kept_below
    }

    /// The end of the last batch below `limit` up to which the source confirms the log, or 0. With
    /// `needs_all`, also 0 if the log lacks records of the source.
    async fn find_common_end(
        &self,
        limit: Offset,
        needs_all: bool,
        source: &dyn Source,
    ) -> Result<Offset, ResyncError> {
        if limit == Offset::ZERO {
            return Ok(limit);
        }
        let _permit = self.host.mirrors().resync.comparing.acquire().await;
        let id =
            self.host.image().mirrors().get(&self.mirror).and_then(|mirror| mirror.source_id(self.log.id()));
        let id = id.ok_or(ResyncError::Outdated)?;
        let (leader, current_leader_epoch) = source_leader(source, id).await?;
        let range = source.log_ranges(vec![id]).await?.pop().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
        let (range, log_start) = (range.map_err(rejected)?, self.log.exact_log_start_offset()?);
        if needs_all && lacks_records(&self.partition, &self.log, range.log_start_offset) {
            return Ok(Offset::ZERO);
        }
        let (floor, mut limit) = (log_start.max(range.log_start_offset), limit.min(range.high_watermark));
        if log_start == self.log.offsets().log_end_offset && log_start == limit {
            // An empty log has nothing to confirm.
            return Ok(limit);
        }
        let (mut session, mut step) = (source.fetch_session(leader), FIRST_STEP);
        let mut charge = self.host.fetch_budget().charge();
        charge.set(3 * READ_BYTES);
        while floor < limit {
            let offset = Offset(limit.0.saturating_sub(step)).max(floor);
            let scan =
                self.scan(&mut *session, FetchPosition { id, offset, current_leader_epoch }, limit).await?;
            match scan.common_end {
                Some(end) => return Ok(end),
                None if offset == floor => break,
                None if scan.has_difference => limit = scan.position,
                None => {}
            }
            step = step.saturating_mul(2);
        }
        Ok(Offset::ZERO)
    }

    /// Compares the logs from `start` to their first difference, or to `limit`.
    async fn scan(
        &self,
        session: &mut dyn FetchSession,
        start: FetchPosition,
        limit: Offset,
    ) -> Result<Scan, ResyncError> {
        let mut scan = Scan { position: start.offset, ..Scan::default() };
        while !scan.has_difference
            && let Some((local, next)) = self.read(scan.position..limit).await?
        {
            if local.is_empty() {
                scan.position = next;
                continue;
            }
            let source = self.fetch(session, FetchPosition { offset: scan.position, ..start }).await?;
            let (before, partition, is_compacted) =
                (scan, self.partition.clone(), may_be_compacted(&self.log.config()));
            scan =
                self.host.offload(move || before.advance(&local, &source, &partition, is_compacted)).await?;
            if scan == before {
                return Err(rejected(ErrorCode::CORRUPT_MESSAGE).into());
            }
        }
        Ok(scan)
    }

    async fn fetch(
        &self,
        session: &mut dyn FetchSession,
        position: FetchPosition,
    ) -> Result<Bytes, SourceError> {
        for _ in 0..EMPTY_FETCHES_MAX {
            let max_wait = self.host.mirrors().tick;
            let request =
                SourceFetch { changed: vec![position], removed: Vec::new(), max_bytes: READ_BYTES, max_wait };
            match session.fetch(request).await?.into_iter().find(|fetched| fetched.id == position.id) {
                Some(fetched) if fetched.error != ErrorCode::NONE => return Err(rejected(fetched.error)),
                Some(fetched) if !fetched.records.is_empty() => return Ok(fetched.records),
                _ => {}
            }
        }
        Err(SourceError::Unreachable(format!("the source returns no records at offset {}", position.offset)))
    }

    /// Plans the removal of the records from `end` on.
    pub(super) async fn plan(&self, resync: Resync, mut end: Offset) -> Result<Plan, ResyncError> {
        let (log, leader_epoch) = (&self.log, self.leader_epoch);
        let (log_start, has_source) = (log.exact_log_start_offset()?, matches!(resync, Resync::ToSource(_)));
        let replaced_from = has_source.then_some(end);
        let at = |end| Truncation { replaced_from, ..Truncation::at(end, leader_epoch) };
        let restart =
            |end| Ok(Plan { truncation: Truncation { restarts: true, ..at(end) }, open: BTreeMap::new() });
        if has_source && (end <= log_start || log.may_be_compacted_beyond(end)) {
            return restart(Offset::ZERO);
        } else if end <= log_start {
            return restart(end);
        }
        let mut suffix = Suffix::empty(log.offsets().log_end_offset);
        loop {
            let OpenTransactions { open, may_be_compacted } =
                self.open_transactions(log_start..end, &mut suffix).await?;
            let stable_end = open.values().copied().fold(end, Offset::min);
            // A chunk stores the outcomes of its transactions, so open ones must continue in the local log.
            let is_evicted =
                stable_end < end && stable_end < log.local_start_offset() && log.is_remote(stable_end);
            // A follower may have evicted uploaded records. Nothing is uploaded beyond a cut.
            let is_uploaded = log.manifest().is_some_and(|manifest| stable_end < end.min(manifest.end));
            let may_be_evicted = is_evicted || has_source && is_uploaded;
            if (may_be_evicted || log.clean_end() > stable_end) && !has_source {
                let cause = "records after the cut have already affected the log's compaction or tiering";
                return Err(self.cannot_return(cause, end));
            } else if has_source && (may_be_compacted || log.may_be_compacted_beyond(stable_end))
                || may_be_evicted && stable_end <= log_start
                || stable_end < end && self.source_lacks(resync, stable_end)
            {
                return restart(Offset::ZERO);
            } else if !may_be_evicted {
                let removed_ms = self.first_timestamp(end).await?;
                return Ok(Plan { truncation: Truncation { stable_end, removed_ms, ..at(end) }, open });
            }
            // Other transactions may be open there.
            end = stable_end;
        }
    }

    /// The timestamp of the first batch with records from `offset` on, if the topic is compacted.
    async fn first_timestamp(&self, mut offset: Offset) -> Result<Option<i64>, ResyncError> {
        while may_be_compacted(&self.log.config())
            && let Some((batches, next)) = self.read(offset..self.log.offsets().log_end_offset).await?
        {
            if let Some(batch) = iter_batches(&batches).flatten().find(|batch| batch.record_count() > 0) {
                return Ok(Some(batch.max_timestamp()));
            }
            offset = next;
        }
        Ok(None)
    }
}

async fn source_leader(
    source: &dyn Source,
    id: TopicIdPartition,
) -> Result<(i32, storage::LeaderEpoch), SourceError> {
    let cluster = source.describe(Some(vec![id.topic_id])).await?;
    let topic = cluster.topics.iter().find(|topic| topic.id == id.topic_id);
    match topic.and_then(|topic| topic.leaders.get(id.partition.0 as usize)) {
        Some((Some(leader), epoch)) => Ok((*leader, *epoch)),
        Some(_) => Err(rejected(ErrorCode::LEADER_NOT_AVAILABLE)),
        None => Err(rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
    }
}

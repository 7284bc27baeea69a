//! Makes the schema registry follow the source's own registry, and a mirrored topic `_schemas`.
//!
//! Shards hold none of the registry's state. Whenever one of the source's logs has changed, both are read whole
//! and passed to this node's registry. A context becomes read-only before its first schema is imported.

use std::rc::Rc;

use broker_runtime::budget::{Budget, Charge};
use bytes::Bytes;
use coord::metadata::decide::mirrors::{claim_schema_contexts, release_schema_contexts};
use coord::metadata::mirror::{CopiedEntry, ProblemKind};
use coord::names::FOREIGN_SCHEMAS_TOPIC;
use protocol::ErrorCode;
use protocol::records::iter_batches;
use storage::{Offset, PartitionId, TopicIdPartition};

use super::{BoxedDecision, Pass, SyncChange};
use crate::controller::commands::submit;
use crate::mirror::MirrorHost;
use crate::mirror::source::{FetchPosition, Source, SourceError, SourceFetch, SourceTopic};

/// The source's logs together may take this fraction (1/n) of the budget.
const BUDGET_DIVISOR: u64 = 2;
const FETCH_BYTES: usize = 1 << 20;
/// The logs are also read after this many passes without a change, in case one was replaced.
const PASSES_PER_REFRESH: u32 = 60;
const NOT_FOLLOWING: &str = "Schemas do not follow the source (--no-schemas turns that off)";

/// Work for this node's schema registry.
#[derive(Debug, Clone)]
pub enum SchemaJob {
    /// Imports the given contexts from the batches of the source's own registry and of its `_schemas`.
    Import { log: Vec<Bytes>, foreign_log: Option<Vec<Bytes>>, contexts: Vec<String> },
    /// Skips the ids that the source may have issued in these contexts since they were last imported.
    SkipIds(Vec<String>),
}

#[derive(Debug, Clone, Default)]
pub struct SchemaOutcome {
    /// The number of records written.
    pub records: usize,
    /// The source's other contexts that can be imported.
    pub other_contexts: Vec<String>,
    /// Why contexts cannot be imported.
    pub conflicts: Vec<String>,
}

/// Remembers the end offsets of the logs as of the last complete import.
#[derive(Default)]
pub(super) struct Follower {
    imported: Option<[Option<Offset>; 2]>,
    idle_passes: u32,
}

fn owned_contexts(host: &impl MirrorHost, mirror: &str) -> Vec<String> {
    let image = host.image();
    let entries = image.mirrors().get(mirror).into_iter().flat_map(|mirror| mirror.copied.iter());
    let contexts = entries.filter_map(|entry| match entry {
        CopiedEntry::SchemaContext(prefix) => Some(prefix.clone()),
        _ => None,
    });
    contexts.collect()
}

/// Skips schema ids, and makes the mirror's contexts writable. Returns false if it must be repeated.
pub(in crate::mirror) async fn on_stopping<H: MirrorHost>(host: &Rc<H>, mirror: &str) -> bool {
    let (name, contexts) = (mirror.to_owned(), owned_contexts(&**host, mirror));
    if contexts.is_empty() {
        return true;
    }
    if host.run_schema_job(SchemaJob::SkipIds(contexts.clone())).await.is_err() {
        return false;
    }
    let decide: BoxedDecision<_> =
        Box::new(move |image, _| Ok(release_schema_contexts(image, &name, contexts)));
    submit(host, decide).await.is_ok()
}

/// Reports a registry that the mirror may not read.
pub(super) async fn check_access<H: MirrorHost>(pass: &mut Pass<'_, H>) -> Result<(), SourceError> {
    let read = pass.source.schema_log(Offset::ZERO).await;
    pass.tolerate(read, ProblemKind::Sync, NOT_FOLLOWING).map(drop)
}

impl Follower {
    /// Returns false if it has reported a problem.
    pub(super) async fn follow<H: MirrorHost>(
        &mut self,
        pass: &mut Pass<'_, H>,
        foreign: Option<&SourceTopic>,
    ) -> Result<bool, SourceError> {
        let (mut memory, problem_count) = (LogMemory::new(pass.host.fetch_budget()), pass.problems.len());
        let read = self.read(pass.source, foreign, &mut memory).await;
        let Some(Some((ends, log, foreign_log))) = pass.tolerate(read, ProblemKind::Sync, NOT_FOLLOWING)?
        else {
            return Ok(pass.problems.len() == problem_count);
        };
        // The first round finds the contexts to claim, if there are new ones.
        for _ in 0..2 {
            let contexts = owned_contexts(&**pass.host, pass.name);
            let job = SchemaJob::Import { log: log.clone(), foreign_log: foreign_log.clone(), contexts };
            let outcome = pass.host.run_schema_job(job).await;
            let SchemaOutcome { records, other_contexts, conflicts } = outcome
                .unwrap_or_else(|error| SchemaOutcome { conflicts: vec![error], ..Default::default() });
            if records > 0 {
                let values = vec![("records".to_owned(), Some(records.to_string()))];
                let change = SyncChange {
                    operation: "ImportSchemas",
                    resource_type: "subject",
                    resource: String::new(),
                    values,
                };
                pass.host.audit_mirror_change(pass.name, change);
            }
            let (name, is_complete) = (pass.name.to_owned(), other_contexts.is_empty());
            let claim: BoxedDecision<_> =
                Box::new(move |image, _| claim_schema_contexts(image, &name, other_contexts));
            if is_complete || pass.commit("schemas (--no-schemas turns that off)", claim).await.is_none() {
                conflicts.iter().for_each(|cause| {
                    pass.report(ProblemKind::Sync, "", format!("{NOT_FOLLOWING}: {cause}"))
                });
                self.imported = (pass.problems.len() == problem_count).then_some(ends);
                break;
            }
        }
        // Contexts that the source has added between the rounds are still missing.
        Ok(self.imported.is_some())
    }

    /// Reads the logs, unless they are unchanged or absent.
    async fn read(
        &mut self,
        source: &dyn Source,
        foreign: Option<&SourceTopic>,
        memory: &mut LogMemory,
    ) -> Result<Option<Logs>, SourceError> {
        let known_end = self.imported.and_then(|ends| ends[0]).unwrap_or(Offset::ZERO);
        let end = source.schema_log(known_end).await?.map(|(_, end)| end);
        let range = match foreign {
            Some(topic) => {
                let ranges = source.log_ranges(vec![TopicIdPartition::new(topic.id, PartitionId(0))]).await?;
                let range = ranges.first().copied().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
                Some((topic, range.map_err(unreadable)?))
            }
            None => None,
        };
        let ends = [end, range.map(|(_, range)| range.high_watermark)];
        self.idle_passes += 1;
        if ends == [None, None] || self.imported == Some(ends) && self.idle_passes < PASSES_PER_REFRESH {
            return Ok(None);
        }
        (self.imported, self.idle_passes) = (None, 0);
        let mut log = Batches::default();
        while let Some((bytes, end)) = source.schema_log(log.next).await? {
            if end < log.next {
                return Err(SourceError::Rejected(
                    ErrorCode::OFFSET_OUT_OF_RANGE,
                    "its log was replaced".to_owned(),
                ));
            }
            if !log.push(bytes, memory)? || log.next >= end {
                break;
            }
        }
        let foreign_log = match range {
            Some((topic, range)) => {
                Some(read_topic(source, topic, range.log_start_offset, range.high_watermark, memory).await?)
            }
            None => None,
        };
        Ok(Some((ends, log.chunks, foreign_log)))
    }
}

/// The end offsets and the batches of the registry's log and of `_schemas`.
type Logs = ([Option<Offset>; 2], Vec<Bytes>, Option<Vec<Bytes>>);

fn unreadable(code: ErrorCode) -> SourceError {
    SourceError::Rejected(code, format!("cannot read {FOREIGN_SCHEMAS_TOPIC}: {}", code.name()))
}

async fn read_topic(
    source: &dyn Source,
    topic: &SourceTopic,
    start: Offset,
    end: Offset,
    memory: &mut LogMemory,
) -> Result<Vec<Bytes>, SourceError> {
    let Some((Some(leader), current_leader_epoch)) = topic.leaders.first().copied() else {
        return Err(unreadable(ErrorCode::LEADER_NOT_AVAILABLE));
    };
    let (id, mut session) = (TopicIdPartition::new(topic.id, PartitionId(0)), source.fetch_session(leader));
    let mut log = Batches { next: start, ..Batches::default() };
    while log.next < end {
        let changed = vec![FetchPosition { id, offset: log.next, current_leader_epoch }];
        let fetched =
            session.fetch(SourceFetch { changed, max_bytes: FETCH_BYTES, ..Default::default() }).await?;
        let (error, records) = fetched
            .into_iter()
            .next()
            .map_or((ErrorCode::NONE, Bytes::new()), |partition| (partition.error, partition.records));
        if error != ErrorCode::NONE {
            return Err(unreadable(error));
        }
        if !log.push(records, memory)? {
            return Err(unreadable(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
    }
    Ok(log.chunks)
}

/// Charges the source's logs to the budget, and limits them.
struct LogMemory {
    charge: Charge,
    bytes: usize,
    bytes_max: usize,
}

impl LogMemory {
    fn new(budget: &Budget) -> Self {
        let bytes_max = (budget.total_bytes() / BUDGET_DIVISOR) as usize;
        LogMemory { charge: budget.charge(), bytes: 0, bytes_max }
    }

    fn add(&mut self, bytes: usize) -> Result<(), SourceError> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            let text = format!(
                "the log of its schemas exceeds {} MiB. Raise the setting memory in this cluster",
                self.bytes_max >> 20
            );
            return Err(SourceError::Rejected(ErrorCode::RECORD_LIST_TOO_LARGE, text));
        }
        self.charge.set(self.bytes);
        Ok(())
    }
}

/// The whole batches of a log.
struct Batches {
    chunks: Vec<Bytes>,
    next: Offset,
}

impl Default for Batches {
    fn default() -> Self {
        Batches { chunks: Vec::new(), next: Offset::ZERO }
    }
}

impl Batches {
    /// Returns whether the log has advanced.
    fn push(&mut self, bytes: Bytes, memory: &mut LogMemory) -> Result<bool, SourceError> {
        let (before, mut length) = (self.next, 0);
        for batch in iter_batches(&bytes).allow_truncated_tail() {
            let batch = batch
                .map_err(|error| SourceError::Rejected(ErrorCode::CORRUPT_MESSAGE, error.to_string()))?;
            (self.next, length) = (self.next.max(Offset(batch.next_offset())), length + batch.size());
        }
        memory.add(bytes.len())?;
        self.chunks.push(bytes.slice(..length));
        Ok(self.next > before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_are_charged_and_leave_half_of_the_budget() {
        let budget = Budget::new(100);
        let mut memory = LogMemory::new(&budget);
        assert_eq!((memory.add(20), memory.add(30)), (Ok(()), Ok(())));
        assert!(memory.add(1).is_err());
        assert_eq!(budget.used_bytes(), 50);
        drop(memory);
        assert_eq!(budget.used_bytes(), 0);
    }
}

//! Checks the catalog's records, and the producer state of replicas whose local log starts at the end of the
//! tiered data.

use std::collections::BTreeMap;

use coord::coordinator::CoordinatorRecord;
use coord::remote::CatalogRecord;
use protocol::records::RecordIter;
use storage::disk::Disk;
use storage::remote::Manifest;
use storage::{Offset, PartitionLog, TopicIdPartition};

use crate::oracle::Oracle;
use crate::shard::StoredBatch;

/// The committed manifests of each generation.
#[derive(Debug, Default)]
pub(crate) struct Manifests(BTreeMap<u64, Vec<Manifest>>);

impl Manifests {
    /// The earlier versions of a manifest that have a lower end offset.
    pub(super) fn ending_before(&self, manifest: &Manifest) -> Vec<Manifest> {
        self.0
            .get(&manifest.generation)
            .into_iter()
            .flatten()
            .filter(|old| old.end < manifest.end)
            .cloned()
            .collect()
    }

    /// Records the manifests of a committed batch, and checks that their writer and offsets never decrease
    /// within a generation. `kept_end` returns the offset below which a pending truncation must keep all chunks.
    pub(crate) fn on_committed(
        &mut self,
        batch: &StoredBatch,
        kept_end: impl Fn(TopicIdPartition) -> Option<Offset>,
    ) -> Result<(), String> {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            if let CatalogRecord::Manifest(id, Some(new)) =
                CatalogRecord::decode(record.key.unwrap_or_default(), record.value)
                    .map_err(|error| error.to_string())?
            {
                let mut latest = self.0.values().filter_map(|versions| versions.last());
                if let Some(end) = kept_end(id).filter(|_| !self.0.contains_key(&new.generation))
                    && let Some(old) = latest.find(|old| old.after_truncation().generation == new.generation)
                    && new.end < old.end.min(end)
                {
                    return Err(format!("a truncation at {end} replaces {old:?} with {new:?}"));
                }
                let versions = self.0.entry(new.generation).or_default();
                let regresses = |old: &&Manifest| {
                    new.writer < old.writer || new.end < old.end || new.log_start < old.log_start
                };
                if let Some(old) = versions.last().filter(regresses) {
                    return Err(format!("{new:?} replaces {old:?}"));
                }
                versions.push(new);
            }
        }
        Ok(())
    }
}

impl Oracle {
    /// Checks a replica whose log has restarted at `start`. It must have the state of the idle idempotent
    /// producers whose last batch is below that offset.
    pub(crate) fn check_seeded_producers(&mut self, log: &PartitionLog<impl Disk>, start: Offset) {
        // A leader that has lost its checkpoints knows only the producers of its local records.
        let is_exact = self.is_tiered(log.id()) && !self.counts.contains_key("damaged data directories");
        let Some(history) = self.history(log.id()).filter(|_| is_exact) else { return };
        let last_offsets: BTreeMap<_, _> = history
            .batches_from(history.requested_log_start)
            .iter()
            .map(|batch| (batch.view().producer_id(), batch.span.end_offset))
            .collect();
        let is_known = |id: i64, end: Offset| {
            log.producers().iter().any(|known| known.producer_id.0 == id && known.last_offset.next() >= end)
        };
        let is_idle = |id: &i64, end: Offset| {
            end <= start && history.last_acknowledged.contains_key(id) && self.idle_producers.contains(id)
        };
        if let Some((id, _)) =
            last_offsets.into_iter().find(|(id, end)| is_idle(id, *end) && !is_known(*id, *end))
        {
            self.fail(
                Some(log.id()),
                format!("a replica that starts at {start} has no state for producer {id}"),
            );
        }
    }
}

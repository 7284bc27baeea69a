//! Replaces the damaged chunks of a log that this shard leads.
//!
//! | source of the records | used |
//! |---|---|
//! | the local log | automatically |
//! | unlisted chunks of the same generation with the same end, size and newest timestamp | automatically |
//! | any other unlisted chunks | by `log rebuild` |
//! | none | `log repair` accepts the loss |
//!
//! A replaced chunk never becomes garbage. It is deleted through the [quarantine](super::quarantine).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use futures::FutureExt;
use protocol::ErrorCode;
use storage::remote::{Extent, FoundChunk, Inventory, Manifest, RemoteDamage, cover_range};
use storage::{Offset, PartitionLog, TopicIdPartition};

use super::backup::BackupError;
use super::scrub::{CheckResult, check};
use super::state::{TieringError, new_nonce, partition_name};
use super::writer::ManifestWriter;
use super::{RemoteHost, copy, pages, probe, upload};
use crate::repair::LossRequest;

const LOGGER: &str = "broker::remote";

/// The result of `log rebuild`.
#[derive(Debug, Clone, Default)]
pub struct RebuildPlan {
    /// The missing offsets that each generation can supply.
    pub available: BTreeMap<u64, Vec<Range<Offset>>>,
    /// The generations used, in order of preference.
    pub chosen: Vec<u64>,
    /// The offsets that are still missing. In a dry run, those that no chosen generation can supply.
    pub missing: Vec<Range<Offset>>,
}

/// The options of `log rebuild`.
#[derive(Debug, Clone)]
pub struct RebuildOptions {
    pub id: TopicIdPartition,
    /// The generations to take missing offsets from, in order of preference.
    pub generations: Vec<u64>,
    /// Performs a dry run.
    pub validate_only: bool,
}

/// Pending changes to the chunks of a manifest. The caller must hold `edit_lock`.
struct ManifestEdit<'a, H: RemoteHost> {
    host: &'a Rc<H>,
    writer: &'a ManifestWriter<H::Disk>,
    manifest: &'a Manifest,
    inventory: &'a Inventory,
    chunks: Vec<Extent>,
}

impl<'a, H: RemoteHost> ManifestEdit<'a, H> {
    fn new(
        host: &'a Rc<H>,
        writer: &'a ManifestWriter<H::Disk>,
        manifest: &'a Manifest,
        inventory: &'a Inventory,
    ) -> Self {
        ManifestEdit { host, writer, manifest, inventory, chunks: inventory.chunks.clone() }
    }

    /// Replaces the entries within `offsets`.
    fn splice(&mut self, offsets: &Range<Offset>, new: Vec<Extent>) {
        let first = self.chunks.partition_point(|chunk| chunk.end <= offsets.start);
        let end = self.chunks.partition_point(|chunk| chunk.start < offsets.end);
        self.chunks.splice(first..end, new);
    }

    async fn commit(self) -> Result<(), TieringError> {
        if self.chunks == self.inventory.chunks {
            return Ok(());
        }
        pages::rewrite(self.host, self.writer, (self.manifest, &self.inventory.chunks), &self.chunks).await
    }

    /// Returns the ranges of consecutive damaged entries, each with the generation of its last entry.
    fn holes(&self) -> Vec<(Range<Offset>, u64)> {
        let damaged: BTreeSet<_> = self.inventory.damage.iter().map(|damage| damage.extent.object).collect();
        let is_damaged = |chunk: &Extent| damaged.contains(&chunk.object);
        let runs =
            self.chunks.chunk_by(|a, b| is_damaged(a) == is_damaged(b)).filter(|run| is_damaged(&run[0]));
        runs.map(|run| (run[0].start..run[run.len() - 1].end, run[run.len() - 1].object.generation)).collect()
    }

    /// Returns the chunks of `generations` that the manifest does not list.
    async fn unlisted(&self, generations: &[u64]) -> Result<Vec<FoundChunk>, TieringError> {
        let objects = self.host.remote().objects(self.writer.log.id())?;
        let mut stored = objects.list(generations).await?;
        self.inventory.chunks.iter().for_each(|chunk| _ = stored.remove(&chunk.object));
        let mut found = objects.identify(&stored, self.host.wall_clock_ms().0).await?.chunks;
        found.retain(|chunk| chunk.last_epoch <= self.writer.epoch);
        Ok(found)
    }

    /// Whether a mirror's resync has truncated `generation` or a descendant. After a loss of the catalog, only the
    /// chunks in `found` show that.
    fn is_truncated(&self, generation: u64, found: &[FoundChunk]) -> bool {
        let listed = self.manifest.generations();
        let exists =
            |it| listed.contains(&it) || found.iter().any(|chunk| chunk.extent.object.generation == it);
        let descendants = listed.iter().copied().skip_while(|it| *it != generation).skip(1);
        descendants.chain([generation]).map(Manifest::truncated_generation).any(exists)
    }

    /// Returns `entry` of a truncated generation, with a placeholder for its removed records below `end`. Their
    /// replacements have a later epoch.
    fn without_removed(&self, entry: FoundChunk, end: Offset) -> Vec<FoundChunk> {
        let (Extent { start, created_ms, .. }, end) = (entry.extent, end.min(entry.extent.end));
        let later = self.writer.log.leader_epochs().into_iter().find(|it| it.epoch > entry.last_epoch);
        match later.map(|later| later.start_offset.max(start)).filter(|from| *from < end) {
            Some(from) if !entry.extent.is_lost() => {
                let removed = FoundChunk::lost(self.manifest.generation, from..end, created_ms);
                (start < from).then_some(entry).into_iter().chain([removed]).collect()
            }
            _ => vec![entry],
        }
    }

    /// Returns entries that cover `hole`, trying `generations` in order. The last entry may extend past the
    /// hole.
    fn cover(&self, found: &[FoundChunk], hole: &Range<Offset>, generations: &[u64]) -> Vec<FoundChunk> {
        let (own_generation, now_ms) = (self.manifest.generation, self.host.wall_clock_ms().0);
        let mut entries =
            vec![FoundChunk::lost(own_generation, hole.start.max(self.manifest.log_start)..hole.end, now_ms)];
        for generation in generations {
            let candidates: Vec<_> =
                found.iter().copied().filter(|chunk| chunk.extent.object.generation == *generation).collect();
            let is_truncated = self.is_truncated(*generation, found);
            let fill = |entry: &FoundChunk| match entry.extent.is_lost() {
                true => {
                    let Extent { start, end, .. } = entry.extent;
                    let covering = cover_range(&candidates, start..end, own_generation, now_ms);
                    let kept =
                        |entry| if is_truncated { self.without_removed(entry, end) } else { vec![entry] };
                    covering.into_iter().flat_map(kept).collect()
                }
                false => vec![*entry],
            };
            entries = entries.iter().flat_map(fill).collect();
        }
        entries
    }

    /// Replaces the entries of `hole` with `entries`.
    async fn fill(&mut self, hole: &Range<Offset>, entries: &[FoundChunk]) -> Result<(), TieringError> {
        let mut new = Vec::new();
        for (entry, end) in
            entries.iter().zip(entries.iter().skip(1).map(|next| next.extent.start).chain([hole.end]))
        {
            new.extend(
                copy::truncate_chunk(&**self.host, (self.writer.log.id(), self.manifest), entry, end).await?,
            );
        }
        self.splice(hole, new);
        Ok(())
    }

    /// Replaces a damaged entry with its intact part and the records in the local log.
    async fn salvage(&mut self, old: &Extent) -> Result<(), TieringError> {
        if upload::reupload(self.host, &self.writer.log, old, || self.writer.check_leadership()).await? {
            return Ok(());
        }
        let mut next = self.writer.log.local_start_offset().clamp(old.start, old.end);
        let covers_whole_chunk = |damage: &RemoteDamage| {
            damage.extent == *old && damage.offsets == (old.start.max(self.manifest.log_start)..old.end)
        };
        let mut new = Vec::new();
        if next > old.start && !self.inventory.damage.iter().any(covers_whole_chunk) {
            new.extend(
                copy::upload_intact_part(&**self.host, (self.writer.log.id(), self.manifest), old, next)
                    .await?,
            );
        }
        while next < old.end {
            let max_bytes = self.host.remote().settings.chunk_bytes as u64;
            let object = self.manifest.object(new_nonce(&**self.host));
            let (chunk, _) =
                upload::write_chunk(self.host, self.writer, object, next..old.end, max_bytes).await?;
            new.push(Extent { created_ms: old.created_ms, ..chunk });
            next = chunk.end;
        }
        self.splice(&(old.start..old.end), new);
        Ok(())
    }
}

/// Returns the end offset, size and newest timestamp of `chunks`. These distinguish a true copy from a
/// divergent history and from a less compacted version.
fn fingerprint(chunks: &[Extent]) -> (Option<Offset>, u64, Option<i64>) {
    let newest = chunks.iter().map(|chunk| chunk.max_timestamp).max();
    (chunks.last().map(|last| last.end), chunks.iter().map(|chunk| chunk.bytes).sum(), newest)
}

/// Performs the automatic repairs. Returns whether any chunk was replaced.
pub(super) async fn replace_damaged<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
    manifest: &Manifest,
    inventory: &Inventory,
) -> Result<bool, TieringError> {
    let (mut edit, local_start) =
        (ManifestEdit::new(host, writer, manifest, inventory), writer.log.local_start_offset());
    let mut replaced = BTreeSet::new();
    for chunk_damage in inventory.damage.chunk_by(|a, b| a.extent == b.extent) {
        if chunk_damage[0].offsets.start >= local_start {
            edit.salvage(&chunk_damage[0].extent).await?;
            replaced.insert(chunk_damage[0].extent.object);
        }
    }
    let mut holes = edit.holes();
    holes.retain(|_| replaced.is_empty());
    let generations: Vec<_> = holes.iter().map(|(_, generation)| *generation).collect();
    let (found, mut count) = (edit.unlisted(&generations).await?, replaced.len());
    for (hole, generation) in holes {
        let candidates: Vec<_> =
            found.iter().copied().filter(|chunk| chunk.extent.object.generation == generation).collect();
        let mut entries = cover_range(&candidates, hole.clone(), generation, 0);
        entries.retain(|entry| !entry.extent.is_lost());
        let old: Vec<_> = edit.chunks.iter().copied().filter(|chunk| hole.contains(&chunk.start)).collect();
        let new: Vec<_> = entries.iter().map(|entry| entry.extent).collect();
        if !old.iter().any(Extent::is_lost)
            && !entries.iter().any(|entry| entry.needs_truncation)
            && fingerprint(&old) == fingerprint(&new)
        {
            edit.splice(&hole, new);
            count += 1;
        }
    }
    edit.commit().await?;
    if count > 0 {
        broker_log::warn!(partition = partition_name(&writer.log), count, cause = %inventory.damage[0].cause, "replaced damaged chunks");
    }
    Ok(count > 0)
}

fn leader_writer<H: RemoteHost>(
    host: &H,
    id: TopicIdPartition,
) -> Result<Rc<ManifestWriter<H::Disk>>, BackupError> {
    let log = host.store().partition(&id).filter(|log| log.leadership_epoch().is_some());
    let log = log.ok_or(BackupError(
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        "This broker does not lead the partition.".to_owned(),
    ))?;
    let writer = log.config().tiering.and_then(|_| ManifestWriter::for_log(host, &log));
    probe::check_shared_bucket(host, &[])?;
    writer.ok_or_else(|| BackupError::invalid("The topic is not tiered."))
}

/// Returns the offset ranges within `hole` that `entries` covers with placeholders (`is_lost`) or with
/// chunks.
fn ranges(entries: &[FoundChunk], hole: &Range<Offset>, is_lost: bool) -> Vec<Range<Offset>> {
    let runs = entries.chunk_by(|a, b| a.extent.is_lost() == b.extent.is_lost()).map(|run| run[0].extent);
    let ends = runs.clone().skip(1).map(|next| next.start).chain([hole.end]);
    runs.zip(ends).filter(|(run, _)| run.is_lost() == is_lost).map(|(run, end)| run.start..end).collect()
}

/// Returns the unlisted chunks of the manifest's generations or tiering epoch, and the missing offsets that
/// each generation can supply. Both are empty if nothing is damaged.
async fn find_candidates<H: RemoteHost>(
    edit: &ManifestEdit<'_, H>,
) -> Result<(Vec<FoundChunk>, BTreeMap<u64, Vec<Range<Offset>>>), TieringError> {
    let mut generations = edit.host.remote().objects(edit.writer.log.id())?.generations().await?;
    generations.retain(|generation| {
        edit.manifest.generations().contains(generation)
            || Manifest::matches_epoch(*generation, edit.manifest.tiering_epoch)
    });
    let holes = edit.holes();
    let found = if holes.is_empty() { Vec::new() } else { edit.unlisted(&generations).await? };
    let available_in = |generation: u64| {
        holes
            .iter()
            .flat_map(|(hole, _)| ranges(&edit.cover(&found, hole, &[generation]), hole, false))
            .collect::<Vec<_>>()
    };
    let available = generations
        .into_iter()
        .map(|generation| (generation, available_in(generation)))
        .filter(|(_, ranges)| !ranges.is_empty())
        .collect();
    Ok((found, available))
}

/// Starts or polls the job that fills missing offsets from unlisted chunks. Runs on the shard that owns the
/// partition. `announce` is called before offsets are filled, and may prevent that.
pub async fn rebuild<H: RemoteHost>(
    host: Rc<H>,
    token: u64,
    options: RebuildOptions,
    announce: impl AsyncFn(Range<Offset>) -> Result<(), BackupError> + 'static,
) -> Result<Option<RebuildPlan>, BackupError> {
    let shard = Rc::clone(&host);
    let job = |_| async move { run_rebuild(&shard, &options, announce).await }.boxed_local();
    Ok(host.remote().rebuilds.poll(&*host, token, job).await?.0)
}

async fn run_rebuild<H: RemoteHost>(
    host: &Rc<H>,
    options: &RebuildOptions,
    announce: impl AsyncFn(Range<Offset>) -> Result<(), BackupError>,
) -> Result<RebuildPlan, BackupError> {
    let writer = leader_writer(&**host, options.id)?;
    let checked = check(host, &writer).await?;
    let CheckResult { manifest, inventory, .. } = &checked;
    let mut edit = ManifestEdit::new(host, &writer, manifest, inventory);
    let (found, available) = find_candidates(&edit).await?;
    let mut chosen = options.generations.clone();
    chosen.retain(|generation| available.contains_key(generation));
    let mut missing = Vec::new();
    for (hole, _) in edit.holes() {
        let entries = edit.cover(&found, &hole, &chosen);
        let lost = ranges(&entries, &hole, true);
        // A placeholder must not replace a partly intact chunk.
        let hides_intact = inventory.damage.iter().any(|RemoteDamage { extent, offsets, .. }| {
            *offsets != (extent.start.max(manifest.log_start)..extent.end)
                && lost.iter().any(|lost| lost.start < extent.end && extent.start < lost.end)
        });
        missing.extend(lost);
        if !options.validate_only && entries.iter().any(|entry| !entry.extent.is_lost()) && !hides_intact {
            announce(hole.clone()).await?;
            edit.fill(&hole, &entries).await?;
        }
    }
    edit.commit().await?;
    drop(checked);
    check(host, &writer).await?;
    if !options.validate_only {
        missing = super::missing_offsets(&**host, &writer.log);
    }
    Ok(RebuildPlan { available, chosen, missing })
}

/// Returns whether the offsets of a `log repair` request refer to tiered records.
pub fn is_tiered_loss<H: RemoteHost>(host: &H, log: &PartitionLog<H::Disk>, loss: &LossRequest) -> bool {
    log.config().tiering.is_some() && loss.start < loss.end && loss.end <= log.local_start_offset()
        || super::missing_offsets(host, log).contains(&(loss.start..loss.end))
}

/// Fails if the records that `log repair` would declare lost are in chunks without known damage, unless the
/// repair is forced.
pub fn check_not_in_bucket<H: RemoteHost>(
    host: &H,
    log: &PartitionLog<H::Disk>,
    loss: &LossRequest,
) -> Result<(), BackupError> {
    let is_tiered = loss.start < loss.end && log.manifest().is_some_and(|manifest| loss.start < manifest.end);
    let overlaps = |missing: &Range<Offset>| missing.start < loss.end && loss.start < missing.end;
    if is_tiered && !loss.force && !super::missing_offsets(host, log).iter().any(overlaps) {
        let text = format!("The bucket has offset {}; the broker is repairing the log.", loss.start);
        return Err(BackupError(ErrorCode::REPLICA_NOT_AVAILABLE, text));
    }
    Ok(())
}

/// Accepts the loss of a damaged range, and of all other damaged ranges in the same chunk. Keeps the chunk's
/// intact records.
pub async fn accept_loss<H: RemoteHost>(host: Rc<H>, loss: LossRequest) -> Result<(), BackupError> {
    let writer = leader_writer(&*host, loss.id)?;
    let checked = check(&host, &writer).await?;
    let CheckResult { manifest, inventory, .. } = &checked;
    let mut edit = ManifestEdit::new(&host, &writer, manifest, inventory);
    let damage = writer
        .damage_state
        .damage
        .borrow()
        .iter()
        .find(|damage| damage.offsets == (loss.start..loss.end))
        .cloned();
    // The range has been repaired, or its loss was accepted together with another range of the same chunk.
    let Some(damage) = damage else { return Ok(()) };
    let overlaps = |ranges: &Vec<Range<Offset>>| {
        ranges.iter().any(|range| range.start < loss.end && loss.start < range.end)
    };
    if !loss.force && find_candidates(&edit).await?.1.values().any(overlaps) {
        let text = "Other chunks in the bucket have these offsets, possibly with other records. See 'brokerctl log rebuild', or add --force.";
        return Err(BackupError(ErrorCode::REPLICA_NOT_AVAILABLE, text.to_owned()));
    }
    if loss.validate_only {
        return Ok(());
    }
    edit.salvage(&damage.extent).await?;
    edit.commit().await?;
    broker_log::warn!(
        partition = partition_name(&writer.log),
        first_offset = loss.start.0,
        end_offset = loss.end.0,
        "an operator has accepted the loss of tiered records"
    );
    drop(checked);
    check(&host, &writer).await?;
    Ok(())
}

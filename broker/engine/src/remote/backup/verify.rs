//! Verification of restore points. It is read-only, so any cluster with access to the bucket can run it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use coord::config::topic::tiering_epoch;
use coord::metadata::MetadataImage;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use storage::remote::{
    BackupStore, ObjectId, PackId, PackSizes, RemoteError, RestorePoint, SavedLog, SavedLogs,
};
use storage::{Offset, TopicIdPartition};

use super::points::{self, ChosenPoint, Selector};
use super::{BackupError, lease};
use crate::remote::jobs::Progress;
use crate::remote::state::{TieringError, acquire_quota};
use crate::remote::{RemoteHost, scrub};

/// The number of partitions that are listed concurrently.
const CONCURRENT_LISTINGS_MAX: usize = 32;
/// The number of partitions that are read concurrently.
const CONCURRENT_READS_MAX: usize = 4;
/// The number of findings at which a verification drops further ones, to limit the size of the response. Lost
/// packs are always reported.
const FINDINGS_MAX: usize = 10_000;
/// The maximum interval between pack scrubs. Packs are replaced within hours, so a daily scrub would miss
/// them.
const PACK_SCRUB_INTERVAL_MS: i64 = 3_600_000;

/// The delay before a failed pack read is retried. If the retry fails too, the pack counts as damaged.
const RETRY_TICKS: i64 = 5;
const SCRUB_OPERATION: &str = "scrubbing the newest restore point";

/// Damaged or missing data that a restore could not recover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The topic, partition and offsets. `None` if a pack's index is lost.
    pub records: Option<(String, i32, Range<Offset>)>,
    /// The error, which names the affected object.
    pub cause: RemoteError,
    /// The affected object, if it is a chunk or a page.
    object: Option<ObjectId>,
}

impl Finding {
    pub(super) fn new(topic: &str, id: TopicIdPartition, offsets: Range<Offset>, cause: RemoteError) -> Self {
        Finding { records: Some((topic.to_owned(), id.partition.0, offsets)), cause, object: None }
    }
}

/// The result of verifying a point.
#[derive(Debug, Clone)]
pub struct Verification {
    pub point: ChosenPoint,
    /// The damage found, truncated as described at `FINDINGS_MAX`.
    pub findings: Vec<Finding>,
}

/// How thoroughly a point is checked.
#[derive(Clone, Copy)]
pub(super) enum Depth<'a> {
    /// Checks that the objects exist with the expected sizes, and that indexes and pages are intact.
    Listing,
    /// Also reads the records of chunks and packs. If a set of chunks is given, reads only those, and no
    /// packs.
    Contents(&'a Progress, Option<&'a BTreeSet<ObjectId>>),
}

/// Verifies the objects of one restore point.
pub(super) struct Verifier<'a, H> {
    pub host: &'a H,
    pub backup_store: BackupStore<'a>,
    pub image: &'a MetadataImage,
    pub depth: Depth<'a>,
}

impl<H: RemoteHost> Verifier<'_, H> {
    /// Returns the damaged or missing parts of `saved`.
    pub(crate) async fn run(&self, saved: &SavedLogs) -> Result<Vec<Finding>, TieringError> {
        let mut findings: Vec<_> = saved
            .lost_packs
            .iter()
            .map(|cause| Finding { records: None, cause: cause.clone(), object: None })
            .collect();
        // Check the packs first, because they expire soon.
        for is_chunk_pass in [false, true] {
            let checks = stream::iter(&saved.logs).map(async |(id, log)| match is_chunk_pass {
                false => self.verify_pieces(*id, log, &saved.sizes).await,
                true => self.verify_chunks(*id, log).await,
            });
            let mut checks = checks.buffered(if matches!(self.depth, Depth::Listing) {
                CONCURRENT_LISTINGS_MAX
            } else {
                CONCURRENT_READS_MAX
            });
            while let Some(found) = checks.try_next().await? {
                findings.extend(found.into_iter().take(FINDINGS_MAX.saturating_sub(findings.len())));
            }
        }
        Ok(findings)
    }

    async fn record_read(&self, progress: &Progress, bytes: usize) -> Result<(), TieringError> {
        progress.done_bytes.update(|done| done + bytes as u64);
        acquire_quota(self.host, &self.host.remote().settings.fetch_quota, bytes).await;
        let should_continue = !progress.is_abandoned(self.host.now_ms()) && !self.host.is_closing();
        should_continue.then_some(()).ok_or(TieringError::Step("the verification was interrupted".to_owned()))
    }

    async fn verify_pieces(
        &self,
        id: TopicIdPartition,
        log: &SavedLog,
        sizes: &PackSizes,
    ) -> Result<Vec<Finding>, TieringError> {
        let (Some(topic), mut findings) = (self.image.topic_by_id(id.topic_id), Vec::<Finding>::new()) else {
            return Ok(Vec::new());
        };
        for (pack, piece, offsets) in log.piece_ranges() {
            let checked = match self.depth {
                Depth::Contents(progress, None) => {
                    self.record_read(progress, piece.bytes as usize).await?;
                    self.backup_store.read(sizes, pack, &[piece]).await?.remove(0).map(drop)
                }
                // An empty piece stands for records in a lost pack. Reading it yields the error without a
                // request to the bucket.
                _ if piece.bytes == 0 => {
                    self.backup_store.read(sizes, pack, &[piece]).await?.remove(0).map(drop)
                }
                _ => Ok(()),
            };
            let Err(cause) = checked else { continue };
            match findings
                .last_mut()
                .filter(|last| last.cause == cause)
                .and_then(|last| last.records.as_mut())
            {
                Some((.., last)) if last.end == offsets.start => last.end = offsets.end,
                _ => findings.push(Finding::new(&topic.name, id, offsets, cause)),
            }
        }
        Ok(findings)
    }

    async fn verify_chunks(
        &self,
        id: TopicIdPartition,
        log: &SavedLog,
    ) -> Result<Vec<Finding>, TieringError> {
        // Packs may also contain obsolete manifests.
        let topic = self.image.topic_by_id(id.topic_id).filter(|topic| topic.is_tiered());
        let Some((topic, manifest)) = topic.zip(log.manifest.as_ref()).filter(|(topic, manifest)| {
            !manifest.extents.is_empty() && tiering_epoch(&topic.configs) <= manifest.tiering_epoch
        }) else {
            return Ok(Vec::new());
        };
        let objects = self.host.remote().objects(id)?;
        let mut inventory = objects.inventory(manifest).await?;
        if let Depth::Contents(progress, subset) = self.depth {
            let absent: BTreeSet<_> = inventory.damage.iter().map(|damage| damage.extent.object).collect();
            let is_wanted =
                |object| !absent.contains(object) && subset.is_none_or(|subset| subset.contains(object));
            for chunk in inventory
                .chunks
                .iter()
                .filter(|chunk| chunk.end > manifest.log_start && is_wanted(&chunk.object))
            {
                let visit = async |block: bytes::Bytes| self.record_read(progress, block.len()).await;
                match objects.verify(chunk, manifest.log_start..chunk.end, visit).await {
                    // The chunk was deleted after the listing.
                    Err(TieringError::Bucket(_))
                        if !objects.list(&[chunk.object.generation]).await?.contains_key(&chunk.object) =>
                    {
                        let cause = RemoteError::Missing(chunk.object.name(id));
                        inventory.damage.push(storage::remote::RemoteDamage {
                            extent: *chunk,
                            offsets: chunk.start..chunk.end,
                            cause,
                        });
                    }
                    damage => inventory.damage.extend(damage?),
                }
            }
        }
        inventory.damage.sort_by_key(|damage| damage.offsets.start);
        let findings = inventory.damage.into_iter();
        Ok(findings
            .map(|damage| Finding {
                object: Some(damage.extent.object),
                ..Finding::new(&topic.name, id, damage.offsets, damage.cause)
            })
            .collect())
    }
}

/// Verifies all logs of a point.
pub(super) async fn collect_findings<H: RemoteHost>(
    host: &H,
    backup_store: BackupStore<'_>,
    (point, image): (&RestorePoint, &MetadataImage),
    depth: Depth<'_>,
) -> Result<Vec<Finding>, TieringError> {
    let saved = backup_store.logs(point, |id| image.topic_by_id(id.topic_id).is_some()).await?;
    Verifier { host, backup_store, image, depth }.run(&saved).await
}

/// Starts or polls the job that verifies a point. Returns its result once it has finished, and the bytes read
/// so far.
pub async fn verify_point<H: RemoteHost>(
    host: Rc<H>,
    token: u64,
    mut selector: Selector,
    reads_contents: bool,
) -> Result<(Option<Verification>, u64), BackupError> {
    if let Some(own) =
        host.image().backup().filter(|_| selector.backup.is_none() && selector.cluster.is_none())
    {
        (selector.backup, selector.cluster) = (Some(own.id), Some(format!("{:016x}", own.owner)));
    }
    let shard = Rc::clone(&host);
    let job = |progress: Rc<Progress>| {
        async move { verify_chosen(&*shard, &selector, reads_contents.then_some(&*progress)).await }
            .boxed_local()
    };
    host.remote().backup.verifications.poll(&*host, token, job).await
}

async fn verify_chosen(
    host: &impl RemoteHost,
    selector: &Selector,
    progress: Option<&Progress>,
) -> Result<Verification, BackupError> {
    let (mut point, mut subset) = (points::choose(host, selector).await?, None::<BTreeSet<ObjectId>>);
    let backup_store = host.remote().backup_store(point.backup)?;
    loop {
        let depth = progress.map_or(Depth::Listing, |progress| Depth::Contents(progress, subset.as_ref()));
        let found = async {
            let (saved, image) = points::load_chosen(backup_store, point.id).await?;
            Ok::<_, BackupError>(collect_findings(host, backup_store, (&saved, &image), depth).await?)
        };
        let (found, points) = (found.await, backup_store.points().await?);
        // The point may expire during a long verification. In that case, report only damage that also affects
        // the newest point.
        let newest = points.for_owner(point.id.owner).at(i64::MAX, selector.allows_partial);
        let Some(newest) =
            newest.filter(|_| !points.kept.contains(&point.id) && !found.as_ref().is_ok_and(Vec::is_empty))
        else {
            return Ok(Verification { point, findings: found? });
        };
        if let Ok(found) = found {
            subset = found.iter().map(|finding| finding.object).collect();
        }
        point.id = newest;
    }
}

/// Reads the packs of the newest point at the scrub rate while this node is the active controller. The next
/// point replaces damaged packs.
pub(in crate::remote) async fn scrub_packs<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    let pause_ms = settings.scrub_interval_ms.min(PACK_SCRUB_INTERVAL_MS).max(settings.tick_ms);
    while settings.scrub_bytes_per_second > 0 && !host.is_closing() {
        host.sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
        if let Err(error) = Box::pin(scrub_newest(&*host)).await
            && error.is_damage()
        {
            remote.record_failure(host.now_ms(), SCRUB_OPERATION, &error);
        }
    }
}

async fn scrub_newest(host: &impl RemoteHost) -> Result<(), RemoteError> {
    let Some(backup) = host.image().backup().filter(|backup| lease::is_held(host, backup)).cloned() else {
        return Ok(());
    };
    let backup_store = host.remote().backup_store(backup.id)?;
    let Some(id) = backup_store.points().await?.for_owner(backup.owner).kept.pop() else { return Ok(()) };
    let point = backup_store.point(id).await?;
    let (packs, cause) = match find_damage(host, backup_store, &point).await {
        Ok(Some(damage)) => damage,
        Ok(None) => return Ok(()),
        Err(error) => {
            let RemoteError::Request { name, .. } = &error else { return Err(error) };
            host.sleep(host.remote().settings.ticks(RETRY_TICKS)).await;
            let Some(pack) = point.packs.iter().find(|pack| backup_store.pack_name(pack) == *name) else {
                return Ok(());
            };
            match backup_store.bucket.read(name, 0, vec![1]).await {
                Ok(_) => return Ok(()),
                Err(_) => (vec![*pack], error),
            }
        }
    };
    // If the point expired during the pass, its packs may have been deleted.
    let Some(newest) = backup_store.points().await?.for_owner(backup.owner).kept.pop() else { return Ok(()) };
    let in_use = backup_store.point(newest).await?.packs;
    if !packs.iter().all(|pack| in_use.contains(pack)) {
        return Ok(());
    }
    host.remote().backup.damaged_packs.borrow_mut().extend(packs);
    host.remote().record_failure(host.now_ms(), SCRUB_OPERATION, &cause);
    Ok(())
}

/// Reads a point's packs. Returns the first damage found, with the packs that may contain it.
async fn find_damage(
    host: &impl RemoteHost,
    backup_store: BackupStore<'_>,
    point: &RestorePoint,
) -> Result<Option<(Vec<PackId>, RemoteError)>, RemoteError> {
    let saved = backup_store.logs(point, |_| true).await?;
    if let Some(cause) = saved.lost_packs.first() {
        return Ok(Some((point.packs.clone(), cause.clone())));
    }
    let mut pieces: Vec<_> = saved.logs.values().flat_map(|log| &log.pieces).collect();
    // Start at a random piece, because the packs may be replaced before the pass completes.
    let first = host.random_bits() as usize % pieces.len().max(1);
    pieces.rotate_left(first);
    for (pack, piece) in pieces.into_iter().take_while(|_| !host.is_closing()) {
        scrub::pace(host, piece.bytes as usize).await;
        if let Err(cause) = backup_store.read(&saved.sizes, *pack, &[*piece]).await?.remove(0) {
            return Ok(Some((vec![*pack], cause)));
        }
    }
    Ok(None)
}

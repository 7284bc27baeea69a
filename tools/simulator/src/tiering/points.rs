//! Checks each new restore point: its objects exist, its logs are prefixes of the committed logs, and, if it
//! is complete, its transactions and offset commits are consistent.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Range;

use broker_engine::remote::RemoteHost;
use coord::metadata::{MetadataImage, decode_entry};
use futures::FutureExt;
use protocol::records::{EndTxnMarker, RecordIter};
use storage::remote::codec::Document;
use storage::remote::{
    BackupStore, MarkerKind, PackSizes, Page, RestorePoint, RestorePointId, SavedLog, SavedLogs,
    directory_for_generation,
};
use storage::{Offset, ProducerId, TopicIdPartition};

use super::bucket::file_name;
use super::{BucketClient, CLONE_PREFIX};
use crate::message::{CLEANUP_POLICY, COMPACT, OFFSETS_TOPIC};
use crate::oracle::Oracle;
use crate::shard::StoredBatch;
use crate::transactions::Work;
use crate::world::World;

type CheckResult<T> = Result<T, Box<dyn Error>>;

/// The objects and offset ranges of a verified restore point.
#[derive(Default, Clone)]
pub(super) struct CheckedPoint {
    pub objects: BTreeSet<String>,
    /// The chunk directories of all manifest generations in the restore point.
    directories: BTreeSet<String>,
    pub logs: BTreeMap<TopicIdPartition, Range<Offset>>,
}

impl World {
    /// Completes the delayed writes that are due, and checks new restore points. Runs after every event.
    pub(crate) fn check_bucket(&mut self) {
        let Some(bucket) = self.bucket.clone() else { return };
        let Some(backup) = self.oracle.committed_image.backup().cloned() else { return };
        bucket.borrow_mut().complete_delayed_writes(self.now_us);
        let parse_own =
            |name: &str| RestorePointId::parse(file_name(name)).filter(|id| id.owner == backup.owner);
        let new: Vec<_> =
            bucket.borrow_mut().unchecked.extract_if(.., |name| parse_own(name).is_some()).collect();
        let mut ids: Vec<_> = new.iter().filter_map(|name| parse_own(name)).collect();
        // A point whose upload was delayed becomes the fallback of the partial points that follow it.
        for id in ids.clone() {
            let bucket = bucket.borrow();
            let later = bucket.checked.range(id..).map(|(later, _)| *later);
            ids.extend(later.take_while(|later| later.owner == id.owner && !later.is_complete));
        }
        for id in ids.into_iter().filter(|id| bucket.borrow().points().kept.contains(id)) {
            let client = BucketClient::new(&bucket, None, 0);
            self.trace.note(|| format!("the bucket has {id:?}"));
            self.oracle
                .count(if id.is_complete { "complete restore points" } else { "partial restore points" }, 1);
            match check(&self.oracle, BackupStore { bucket: &client, id: backup.id }, id)
                .now_or_never()
                .expect("the checker's bucket requests complete immediately")
            {
                Ok(checked) => drop(bucket.borrow_mut().checked.insert(id, checked)),
                Err(error) => self.oracle.fail_unconditionally(format!("{id:?}: {error}")),
            }
        }
        if let Some(problem) = bucket.borrow().violation.clone() {
            self.oracle.fail_unconditionally(problem);
        }
    }

    /// Describes what the newest restore point lacks, if anything. Once the cluster is quiescent, that point
    /// must have all records in intact objects.
    pub(super) fn incomplete_point(&self) -> Option<String> {
        let (bucket, image) = (self.bucket.as_ref()?.borrow(), &self.oracle.committed_image);
        let newest = bucket.checked.last_key_value().filter(|(id, _)| {
            id.is_complete && image.backup().is_some_and(|backup| backup.owner == id.owner)
        });
        let Some((_, newest)) = newest else {
            return Some("the newest restore point is not complete".to_owned());
        };
        for (id, _) in self.partitions().filter(|(id, _)| self.oracle.is_tiered(*id)) {
            if newest
                .logs
                .get(&id)
                .is_none_or(|saved| self.oracle.history(id).is_some_and(|history| saved.end < history.end()))
            {
                return Some(format!("no restore point has all of {id}"));
            }
        }
        bucket
            .damaged_object_in_newest_point()
            .map(|name| format!("the newest restore point needs {name}, which is damaged"))
    }

    /// Like `incomplete_point`, but also requires that the health check passes, and that unreferenced chunks
    /// are deleted unless their quarantine cannot end.
    pub(crate) fn bucket_convergence_problem(&self) -> Option<String> {
        let bucket = self.bucket.as_ref()?.borrow();
        if let Some(text) = self.incomplete_point().or_else(|| self.tiering_problem()) {
            return Some(text);
        }
        let (id, newest) = bucket.checked.last_key_value()?;
        // Skip the orphan check in two cases. First, a controller whose clock was ahead keeps a predecessor's
        // restore points for days. Second, chunks that a cluster copy uploaded before it detected the
        // original's newer lease are kept if their writer or offsets are ahead of the partition's.
        if bucket.points().has_predecessor(id.owner)
            || self.cluster_copy.as_ref().is_some_and(|copy| copy.has_started())
        {
            return None;
        }
        // The same holds for an upload that a mirror's truncation has overtaken.
        if self.partitions().any(|(id, _)| self.oracle.history(id).is_some_and(|it| !it.rewinds.is_empty())) {
            return None;
        }
        // The manifests of a failed clone keep their chunks for an hour.
        let mut catalogs =
            self.nodes.iter().flat_map(|node| node.machine.shard().remote().catalogs.partitions());
        if catalogs.any(|partition| {
            partition.inspect(|catalog| {
                catalog
                    .manifests()
                    .values()
                    .any(|manifest| manifest.writer == 0 && !manifest.ancestors.is_empty())
            }) == Some(true)
        }) {
            return None;
        }
        let mut chunks = newest.directories.iter().flat_map(|directory| bucket.list(directory));
        let client = BucketClient::new(self.bucket.as_ref()?, None, 0);
        let mut markers = MarkerKind::Quarantine.list(&client, None).now_or_never()?.ok()?;
        // Quarantined chunks may remain if they are corrupt, if they hold a predecessor's later records or,
        // after a clock jump, if their marker is ahead of some node's validated time.
        let validated_ms = self.nodes.iter().map(|node| node.machine.shard().now.get().validated.0).min()?;
        markers.retain(|marker| {
            self.predecessor.is_some()
                || marker.time_ms > validated_ms
                || bucket.originals.contains_key(&marker.object.name(marker.id))
        });
        let is_kept = |name: &String| {
            newest.objects.contains(name)
                || markers.iter().any(|marker| marker.object.name(marker.id) == *name)
        };
        chunks.find(|name| !is_kept(name)).map(|name| format!("{name} is an orphan"))
    }
}

async fn check(oracle: &Oracle, store: BackupStore<'_>, id: RestorePointId) -> CheckResult<CheckedPoint> {
    let (point, mut image, mut checked) =
        (store.point(id).await?, MetadataImage::new(), CheckedPoint::default());
    image.replay_all(&decode_entry(&store.metadata(&point)?)?)?;
    checked
        .objects
        .extend(point.packs.iter().map(|pack| store.pack_name(pack)).chain([store.point_name(&id)]));
    let SavedLogs { logs, sizes, mut lost_packs } = store.logs(&point, |_| true).await?;
    lost_packs.pop().map_or(Ok(()), Err)?;
    for topic in image
        .topics()
        .filter(|topic| topic.is_tiered() || *topic.name == *OFFSETS_TOPIC && !oracle.checks_only_bucket)
    {
        let origin = if topic.name.starts_with(CLONE_PREFIX) {
            image.topic("t0").ok_or("no source topic")?
        } else {
            topic
        };
        for id in topic.indexed_partitions().map(|(index, _)| TopicIdPartition::new(topic.id, index)) {
            if point.missed.contains(&id) && !logs.contains_key(&id) {
                continue;
            }
            let saved = logs.get(&id).ok_or_else(|| format!("{id} is absent"))?;
            let offsets =
                saved.manifest.as_ref().map_or(saved.start, |manifest| manifest.log_start)..saved.end;
            let found = read(store, &sizes, id, saved, &mut checked).await?;
            // A point that has missed a partition carries its earlier state.
            let is_carried = point.missed.contains(&id) && oracle.mirroring.is_some();
            if is_carried || oracle.is_rewound_since(&image, id) {
                continue;
            }
            compare(
                oracle,
                TopicIdPartition { topic_id: origin.id, ..id },
                &offsets,
                found,
                topic.configs.get(CLEANUP_POLICY).is_some_and(|policy| policy == COMPACT),
            )
            .map_err(|error| format!("{id} {offsets:?}: {error}"))?;
            checked.logs.insert(id, offsets);
        }
    }
    // A copy's transactions and offsets are only as consistent as its last switch.
    if id.is_complete && !oracle.checks_only_bucket && oracle.committed_image.mirrors().is_empty() {
        check_transactions(oracle, &point, &checked)?;
        check_order(oracle, &checked)?;
    }
    Ok(checked)
}

async fn read(
    store: BackupStore<'_>,
    sizes: &PackSizes,
    id: TopicIdPartition,
    saved: &SavedLog,
    checked: &mut CheckedPoint,
) -> CheckResult<Vec<StoredBatch>> {
    let mut batches = Vec::new();
    checked.directories.extend(
        saved
            .manifest
            .iter()
            .flat_map(|manifest| manifest.generations())
            .map(|generation| directory_for_generation(id, generation)),
    );
    for extent in saved.manifest.iter().flat_map(|manifest| &manifest.extents) {
        let name = extent.object.name(id);
        let chunks = if extent.is_page {
            Page::from_bytes(&store.bucket.get(&name, usize::MAX).await?.unwrap_or_default())?.chunks
        } else {
            vec![*extent]
        };
        checked.objects.insert(name);
        for chunk in chunks.iter().filter(|chunk| chunk.end > extent.start) {
            let bytes = store
                .bucket
                .get(&chunk.object.name(id), usize::MAX)
                .await?
                .unwrap_or_default()
                .slice(..chunk.bytes as usize);
            let stored = StoredBatch::parse_all(&[bytes]).ok_or("a chunk is corrupt")?;
            batches.extend(stored);
            checked.objects.insert(chunk.object.name(id));
        }
    }
    for (pack, piece) in &saved.pieces {
        let packed = StoredBatch::parse_all(&[store.read(sizes, *pack, &[*piece]).await?.remove(0)?])
            .ok_or("a pack is corrupt")?;
        batches.extend(packed.into_iter().filter(|batch| batch.span.end_offset > saved.start));
        checked.objects.insert(store.pack_name(pack));
    }
    Ok(batches)
}

fn compare(
    oracle: &Oracle,
    id: TopicIdPartition,
    offsets: &Range<Offset>,
    mut found: Vec<StoredBatch>,
    is_compacted: bool,
) -> CheckResult<()> {
    let history = oracle.history(id).ok_or("the partition never had a leader")?;
    if offsets.start > history.requested_log_start
        || offsets.end > history.end() && history.requested_log_start < offsets.end
    {
        return Err(format!("the log is {}..{}", history.requested_log_start, history.end()).into());
    }
    found.retain(|batch| batch.span.end_offset > offsets.start);
    let expected = history.batches_from(offsets.start);
    let mut expected =
        expected[..expected.partition_point(|batch| batch.span.end_offset <= offsets.end)].to_vec();
    // Chunks omit the placeholders with which a mirror fills gaps.
    for batches in [&mut expected, &mut found] {
        batches.retain(|batch| oracle.mirroring.is_none() || !batch.view().is_placeholder());
    }
    // The offset of each key's latest value, excluding deleted keys.
    let table = |batches: &[StoredBatch]| {
        let mut table = BTreeMap::new();
        for view in
            batches.iter().filter(|batch| oracle.transactions.is_visible(id, batch)).map(StoredBatch::view)
        {
            for record in RecordIter::new(&view, view.payload())
                .flatten()
                .filter(|record| record.offset >= offsets.start.0)
            {
                table.insert(record.key.map(<[u8]>::to_vec), record.value.map(|_| record.offset));
            }
        }
        table.into_values().flatten().collect::<Vec<_>>()
    };
    match is_compacted {
        true if table(&expected) != table(&found) => Err(format!(
            "the latest values are at offsets {:?} instead of {:?}",
            table(&found),
            table(&expected)
        )
        .into()),
        false if expected != found => Err(format!(
            "the {} saved batches differ from the {} committed batches",
            found.len(),
            expected.len()
        )
        .into()),
        _ => Ok(()),
    }
}

/// Checks that a restore commits all batches of a transaction, or none.
fn check_transactions(oracle: &Oracle, point: &RestorePoint, checked: &CheckedPoint) -> CheckResult<()> {
    let mut outcomes = BTreeMap::new();
    let offsets_topic = oracle.committed_image.topic(OFFSETS_TOPIC).map(|topic| topic.id);
    for (id, saved) in &checked.logs {
        let Some(history) = oracle.history(*id) else { continue };
        // A retried offset commit is appended twice, and the client may end its transaction after the first.
        let duplicates_saved = |batch: &StoredBatch| {
            let mut earlier =
                history.committed.iter().take_while(|earlier| earlier.span.end_offset <= saved.end);
            Some(id.topic_id) == offsets_topic
                && earlier.any(|earlier| Work::from_batch(earlier) == Work::from_batch(batch))
        };
        let mut next_markers = BTreeMap::new();
        for batch in history.committed.iter().rev().filter(|batch| batch.view().is_transactional()) {
            let (producer, is_saved) =
                (ProducerId(batch.view().producer_id()), batch.span.end_offset <= saved.end);
            if let Some(marker) = EndTxnMarker::read(&batch.view()) {
                next_markers.extend(is_saved.then_some((producer, marker.committed)));
            } else if let Some((work, _)) =
                Work::from_batch(batch).filter(|_| batch.span.end_offset > saved.start)
                && (is_saved || !duplicates_saved(batch))
            {
                let commits = is_saved
                    && next_markers.get(&producer).copied().unwrap_or(point.committing.contains(&producer));
                if *outcomes.entry(work.transaction).or_insert(commits) != commits {
                    return Err(format!("a restore would commit only part of {work:?}").into());
                }
            }
        }
    }
    Ok(())
}

/// Checks that the restore point has every record that was committed before the point's latest offset commit.
fn check_order(oracle: &Oracle, checked: &CheckedPoint) -> CheckResult<()> {
    let (mut last_offset_commit_us, mut first_lost_us) = (0, u64::MAX);
    for (id, saved) in &checked.logs {
        let Some(history) = oracle.history(*id) else { continue };
        let (included, lost) =
            history.committed_us.split_at(history.committed.len() - history.batches_from(saved.end).len());
        match oracle.is_tiered(*id) {
            true => first_lost_us = lost.iter().copied().fold(first_lost_us, u64::min),
            false => last_offset_commit_us = included.iter().copied().fold(last_offset_commit_us, u64::max),
        }
    }
    if last_offset_commit_us > first_lost_us {
        Err("the saved offset commits are newer than the saved records".into())
    } else {
        Ok(())
    }
}

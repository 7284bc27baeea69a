//! The tiered storage catalog, which stores manifests and fences their writers.
//!
//! A leader opens the manifest, and then changes it by compare-and-set. After any failure it reopens the
//! manifest, which also fences the leader's own in-flight commands.
//!
//! The catalog is an index of the bucket. It can be damaged or rolled back, so a missing entry means unknown,
//! not deleted.

use std::collections::BTreeMap;
use std::convert::Infallible;

use protocol::ErrorCode;
use storage::remote::{Manifest, ObjectId, clone_family_id};
use storage::{MonotonicMs, TopicIdPartition};

use super::{CatalogRecord, Command, Garbage, GarbageKey};
use crate::coordinator::{Coordinator, Now, Output, OutputOf, ReplyToken};
use crate::names::REMOTE_LOGS_TOPIC;
use crate::planted::{Planted, PlantedBug};

/// The manifest after a command.
pub type CatalogReply = Result<Option<Manifest>, ErrorCode>;

/// The catalog entries for one partition of a clone family: a topic, its clones and its restored copies.
#[derive(Debug, Clone, Default)]
pub struct CloneFamily {
    /// The manifests that have not been removed.
    pub manifests: BTreeMap<TopicIdPartition, Manifest>,
    /// Objects that await deletion.
    pub garbage: BTreeMap<GarbageKey, Garbage>,
}

/// The coordinator of one partition of `__remote_logs`.
#[derive(Debug, Default)]
pub struct Catalog {
    manifests: BTreeMap<TopicIdPartition, Manifest>,
    garbage: BTreeMap<GarbageKey, Garbage>,
    planted: Planted,
}

impl Catalog {
    pub fn new(planted: Planted) -> Self {
        Catalog { planted, ..Catalog::default() }
    }

    pub fn manifests(&self) -> &BTreeMap<TopicIdPartition, Manifest> {
        &self.manifests
    }

    /// Objects that await deletion.
    pub fn garbage(&self) -> &BTreeMap<GarbageKey, Garbage> {
        &self.garbage
    }

    /// Handles a command for a partition.
    pub fn command(&self, id: TopicIdPartition, command: Command, token: ReplyToken) -> OutputOf<Self> {
        let current = self.manifests.get(&id);
        let garbage = |old: &Manifest, objects: Vec<ObjectId>, generations: Vec<u64>| {
            CatalogRecord::Garbage(
                GarbageKey { id, generation: old.generation, revision: old.revision },
                Some(Garbage { objects, generations }),
            )
        };
        let objects_of = |old: &Manifest| old.extents.iter().map(|extent| extent.object).collect();
        let (next, garbage) = match (command, current) {
            (Command::Clone(topic_id, generation), Some(source)) => {
                return self.copy(id, source, TopicIdPartition { topic_id, ..id }, generation, token);
            }
            (Command::Describe, _) | (Command::Import(_), Some(_)) => {
                return Output::reply(token, Ok(current.cloned()));
            }
            (Command::Open(new) | Command::Import(new), None) => (Some(new), None),
            (Command::Open(new), Some(old)) if may_open(&new, old) => match new.tiering_epoch
                > old.tiering_epoch
            {
                true => (Some(new), Some(garbage(old, objects_of(old), old.generations()))),
                false => {
                    let Manifest { leader_epoch, tiering_epoch, .. } = new;
                    (
                        Some(Manifest { leader_epoch, tiering_epoch, writer: old.writer + 1, ..old.clone() }),
                        None,
                    )
                }
            },
            (Command::Discard(generation), _) => {
                let key = GarbageKey { id, generation, revision: u64::MAX };
                let garbage = Garbage { objects: Vec::new(), generations: vec![generation] };
                return Output {
                    records: vec![CatalogRecord::Garbage(key, Some(garbage))],
                    ..Output::reply(token, Ok(None))
                };
            }
            (Command::Update(new, objects), Some(old))
                if is_valid_successor(&new, old) || self.planted.has(PlantedBug::CatalogWriterNotFenced) =>
            {
                (Some(new), (!objects.is_empty()).then(|| garbage(old, objects, Vec::new())))
            }
            (Command::Truncate(new, objects), Some(old))
                if new.is_truncation_of(old) && is_next_revision(&new, old) =>
            {
                (Some(new), (!objects.is_empty()).then(|| garbage(old, objects, Vec::new())))
            }
            (Command::Remove(expected), Some(old)) if expected == *old => {
                (None, Some(garbage(old, objects_of(old), old.generations())))
            }
            _ => return Output::reply(token, Err(ErrorCode::FENCED_LEADER_EPOCH)),
        };
        let records = [CatalogRecord::Manifest(id, next.clone())].into_iter().chain(garbage).collect();
        Output { records, ..Output::reply(token, Ok(next)) }
    }

    /// Copies a manifest to `target`. Also fences the source's writer, so that a sweep can find every shared
    /// object once nothing refers to it.
    fn copy(
        &self,
        id: TopicIdPartition,
        source: &Manifest,
        target: TopicIdPartition,
        generation: u64,
        token: ReplyToken,
    ) -> OutputOf<Self> {
        if let Some(existing) = self.manifests.get(&target) {
            return Output::reply(token, Ok(Some(existing.clone())));
        }
        let (fenced, copy) =
            (Manifest { writer: source.writer + 1, ..source.clone() }, source.descendant(generation));
        let records = vec![
            CatalogRecord::Manifest(id, Some(fenced)),
            CatalogRecord::Manifest(target, Some(copy.clone())),
        ];
        Output { records, ..Output::reply(token, Ok(Some(copy))) }
    }

    /// The manifests and the garbage that may share objects with the partition, including its own.
    pub fn clone_family(&self, id: TopicIdPartition) -> CloneFamily {
        let member = |rest| TopicIdPartition {
            topic_id: uuid::Uuid::from_u64_pair(clone_family_id(id.topic_id), rest),
            ..id
        };
        let (first, last) = (member(0), member(u64::MAX));
        let keys = GarbageKey { id: first, generation: 0, revision: 0 }..=GarbageKey {
            id: last,
            generation: u64::MAX,
            revision: u64::MAX,
        };
        let manifests =
            self.manifests.range(first..=last).filter(|(other, _)| other.partition == id.partition);
        let garbage = self.garbage.range(keys).filter(|(key, _)| key.id.partition == id.partition);
        CloneFamily {
            manifests: manifests.map(|(id, manifest)| (*id, manifest.clone())).collect(),
            garbage: garbage.map(|(key, garbage)| (*key, garbage.clone())).collect(),
        }
    }

    /// Drops the manifest of a failed clone or topic restore, unless a leader has opened it. The objects that
    /// it shares with its ancestors are kept.
    pub fn abandon(&self, id: TopicIdPartition, token: ReplyToken) -> OutputOf<Self> {
        let unopened =
            self.manifests.get(&id).filter(|existing| existing.leader_epoch == storage::LeaderEpoch::UNKNOWN);
        let records = unopened.into_iter().flat_map(|&Manifest { generation, revision, .. }| {
            let garbage = Garbage { objects: Vec::new(), generations: vec![generation] };
            let key = GarbageKey { id, generation, revision };
            [CatalogRecord::Manifest(id, None), CatalogRecord::Garbage(key, Some(garbage))]
        });
        Output { records: records.collect(), ..Output::reply(token, Ok(None)) }
    }

    /// Records that the objects of `key` have been deleted.
    pub fn mark_collected(key: GarbageKey, token: ReplyToken) -> OutputOf<Self> {
        Output { records: vec![CatalogRecord::Garbage(key, None)], ..Output::reply(token, Ok(None)) }
    }

    /// Writes a no-op record, which only the current leader can commit.
    pub fn barrier(id: TopicIdPartition, token: ReplyToken) -> OutputOf<Self> {
        Self::mark_collected(GarbageKey { id, generation: 0, revision: 0 }, token)
    }
}

/// Whether `new` may open `old`: neither the leader epoch nor the tiering epoch may decrease. An unopened
/// manifest of a clone or restore is exempt, because its tiering epoch may exceed the one in the copied
/// configs.
fn may_open(new: &Manifest, old: &Manifest) -> bool {
    old.leader_epoch == storage::LeaderEpoch::UNKNOWN
        || new.leader_epoch >= old.leader_epoch && new.tiering_epoch >= old.tiering_epoch
}

fn is_valid_successor(new: &Manifest, old: &Manifest) -> bool {
    new.generation == old.generation
        && new.log_start >= old.log_start
        && new.end >= old.end
        && is_next_revision(new, old)
}

/// Whether `new` comes from the current writer, and adds only that writer's objects.
fn is_next_revision(new: &Manifest, old: &Manifest) -> bool {
    let is_allowed = |object: ObjectId| {
        object == old.object(object.nonce) || old.extents.iter().any(|existing| existing.object == object)
    };
    (new.leader_epoch, new.writer, new.revision) == (old.leader_epoch, old.writer, old.revision + 1)
        && new.extents.iter().all(|extent| is_allowed(extent.object))
}

impl Coordinator for Catalog {
    const TOPIC: &'static str = REMOTE_LOGS_TOPIC;
    type Record<'a> = CatalogRecord;
    type Reply = CatalogReply;
    type Message = Infallible;

    fn replay(&mut self, record: &CatalogRecord) {
        match record.clone() {
            CatalogRecord::Manifest(id, Some(manifest)) => drop(self.manifests.insert(id, manifest)),
            CatalogRecord::Manifest(id, None) => drop(self.manifests.remove(&id)),
            CatalogRecord::Garbage(key, Some(garbage)) => drop(self.garbage.insert(key, garbage)),
            CatalogRecord::Garbage(key, None) => drop(self.garbage.remove(&key)),
        }
    }

    fn on_loaded(&mut self, _: Now) -> OutputOf<Self> {
        Output::default()
    }

    fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        None
    }

    fn tick(&mut self, _: Now) -> OutputOf<Self> {
        Output::default()
    }

    fn on_append_rejected(&mut self, output: OutputOf<Self>, code: ErrorCode, _: Now) -> OutputOf<Self> {
        Output {
            replies: output.replies.into_iter().map(|(token, _)| (token, Err(code))).collect(),
            ..Output::default()
        }
    }
}

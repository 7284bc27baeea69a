//! Restore points and their expiry. Performs no I/O.
//!
//! A point's name records which earlier points of its owner have expired. So one listing shows what may be
//! deleted, and a point that a former controller publishes late is treated as expired.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::PackId;
use super::codec::Document;
use crate::{ProducerId, TopicIdPartition, wire_struct};

/// The fields encoded in the name of a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestorePointId {
    /// The cluster that wrote the point: the number of earlier takeovers in the high 32 bits, and 32 bits
    /// that are random or come from its cluster id.
    pub owner: u64,
    /// Increases with the point's offset in the owner's metadata log.
    pub sequence: u64,
    /// The round number: one more than the highest `number` among the owner's restore points when this
    /// point's round began.
    pub number: u64,
    /// The `sequence` of the owner's oldest unexpired restore point, which is always a complete one. 0 until
    /// a complete point is older than the retention period of restore points.
    pub oldest_kept: u64,
    /// The time at which the logs' end offsets were captured.
    pub time_ms: i64,
    /// Whether the point's list of `missed` partitions is empty.
    pub is_complete: bool,
}
wire_struct!(RestorePointId: owner, sequence, number, oldest_kept, time_ms, is_complete);

impl RestorePointId {
    /// The number of takeovers (restores and reclaims) that led to `owner`, capped at the number of available
    /// offset and id ranges.
    pub fn takeover_count(owner: u64) -> i32 {
        (owner >> 32).min(1 << 10) as i32
    }

    /// The number of takeovers between this point and `owner`, including the one that created `owner`. Each
    /// restore uses its own range of ids and epochs.
    pub fn takeovers_until(&self, owner: u64) -> i32 {
        (owner >> 32).saturating_sub(self.owner >> 32).min(1 << 10) as i32
    }

    /// An offset that no log of this owner or of an earlier one has reached.
    pub fn unused_offset(&self) -> crate::Offset {
        crate::Offset((i64::from(Self::takeover_count(self.owner)) + 1) << 44)
    }

    /// The last component of the object name.
    pub fn file(&self) -> String {
        let RestorePointId { owner, sequence, number, oldest_kept, time_ms, is_complete } = self;
        let kind = if *is_complete { "complete" } else { "partial" };
        format!("{owner:016x}-{sequence}-{number}-{oldest_kept}-{time_ms}-{kind}")
    }

    /// The inverse of [`file`](Self::file).
    pub fn parse(file: &str) -> Option<Self> {
        let mut fields = file.split('-');
        let id = RestorePointId {
            owner: u64::from_str_radix(fields.next()?, 16).ok()?,
            sequence: fields.next()?.parse().ok()?,
            number: fields.next()?.parse().ok()?,
            oldest_kept: fields.next()?.parse().ok()?,
            time_ms: fields.next()?.parse().ok()?,
            is_complete: fields.next()? == "complete",
        };
        (id.file() == file).then_some(id)
    }
}

/// A generation of a partition that is to be deleted, as when its topic was deleted or is no longer tiered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiscardedGeneration {
    pub id: TopicIdPartition,
    /// See [`Manifest::generation`](super::Manifest::generation).
    pub generation: u64,
}

wire_struct!(DiscardedGeneration: id, generation);

/// A consistent snapshot of a cluster's metadata and logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePoint {
    pub id: RestorePointId,
    /// The packs that together contain the saved logs. A partial point also needs those of earlier points.
    pub packs: Vec<PackId>,
    /// The producers whose open transactions were already committing. All other open transactions abort.
    pub committing: Vec<ProducerId>,
    /// The partitions that were not saved, which makes the point partial. Unless they are in
    /// `unknown_end_partitions`, they fall back on earlier points.
    pub missed: Vec<TopicIdPartition>,
    /// Untiered partitions whose end is unknown. They are restored empty, beyond any offset that a group may
    /// have committed.
    pub unknown_end_partitions: Vec<TopicIdPartition>,
    /// The generations whose deletion was still pending.
    pub discarded: Vec<DiscardedGeneration>,
    /// The brokers' defaults of the topic configs that delete records, as `name=value`. The snapshot lacks
    /// the defaults that come from config files.
    pub topic_defaults: Vec<String>,
    /// The time until the next point.
    pub interval_ms: i64,
    /// Whether `metadata` is [encrypted](super::Bucket::encrypt).
    pub is_encrypted: bool,
    /// A snapshot of the cluster's metadata.
    pub metadata: Bytes,
}
wire_struct!(RestorePoint: id, packs, committing, missed, unknown_end_partitions, discarded, topic_defaults, interval_ms, is_encrypted, metadata);

impl Document for RestorePoint {
    const MAGIC: [u8; 4] = *b"RPNT";
}

/// The points of a backup, by owner and oldest first.
#[derive(Debug, Clone, Default)]
pub struct RestorePoints {
    /// Expired points, whose objects may already be deleted.
    pub expired: Vec<RestorePointId>,
    /// Points that can be restored.
    pub kept: Vec<RestorePointId>,
}

impl RestorePoints {
    /// Splits the listed points into expired and kept ones.
    pub fn new(ids: impl IntoIterator<Item = RestorePointId>) -> Self {
        let mut ids: Vec<_> = ids.into_iter().collect();
        ids.sort();
        let mut horizons = BTreeMap::new();
        for id in &ids {
            let horizon = horizons.entry(id.owner).or_insert(0);
            *horizon = id.oldest_kept.max(*horizon);
        }
        let (expired, kept) = ids.into_iter().partition(|id| id.sequence < horizons[&id.owner]);
        RestorePoints { expired, kept }
    }

    /// Returns only the points of `owner`.
    pub fn for_owner(&self, owner: u64) -> RestorePoints {
        let own = |ids: &[RestorePointId]| ids.iter().copied().filter(|id| id.owner == owner).collect();
        RestorePoints { expired: own(&self.expired), kept: own(&self.kept) }
    }

    /// Whether an owner other than `owner` has unexpired restore points. They preserve the objects that the
    /// other owner needs to reverse the takeover.
    pub fn has_predecessor(&self, owner: u64) -> bool {
        self.kept.iter().any(|id| id.owner != owner)
    }

    /// An earlier owner that continued to write restore points after `owner` took over at `since_ms`, as
    /// after a disaster recovery drill on a copy of the bucket.
    pub fn conflicting_owner(&self, owner: u64, since_ms: i64) -> Option<u64> {
        let since_ms = self.for_owner(owner).kept.iter().map(|id| id.time_ms).fold(since_ms, i64::min);
        self.kept.iter().rfind(|id| id.owner < owner && id.time_ms > since_ms).map(|id| id.owner)
    }

    /// The `number` for a restore point round that begins now. No round in progress has a higher number.
    pub fn next_number(&self, owner: u64) -> u64 {
        self.kept
            .iter()
            .filter(|id| id.owner == owner)
            .map(|id| id.number)
            .max()
            .unwrap_or(0)
            .saturating_add(1)
    }

    /// The owner's expiry horizon: every earlier restore point has expired, even if its upload has not
    /// completed yet.
    pub fn horizon(&self, owner: u64) -> Option<RestorePointId> {
        let first = *self.kept.iter().find(|id| id.owner == owner)?;
        self.kept.iter().any(|id| (id.owner, id.oldest_kept) == (owner, first.sequence)).then_some(first)
    }

    /// The [`RestorePointId::oldest_kept`] that leaves every moment from `time_ms` on restorable.
    pub fn oldest_needed(&self, owner: u64, time_ms: i64) -> u64 {
        let own = self.kept.iter().filter(|id| id.owner == owner);
        own.map(|id| if id.is_complete && id.time_ms <= time_ms { id.sequence } else { id.oldest_kept })
            .max()
            .unwrap_or(0)
    }

    /// The newest unexpired restore point at or before `time_ms`, from the latest owner that has such a
    /// point.
    pub fn at(&self, time_ms: i64, allows_partial: bool) -> Option<RestorePointId> {
        self.kept.iter().rfind(|id| id.time_ms <= time_ms && (id.is_complete || allows_partial)).copied()
    }
}

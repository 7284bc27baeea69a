//! Markers for quarantined and damaged chunks, kept in the bucket so that they survive restarts and leader
//! changes. All data of a marker is in its name.

use uuid::Uuid;

use super::owners::NO_CONTENT;
use super::{Bucket, ObjectId, RemoteError};
use crate::{PartitionId, TopicIdPartition};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerKind {
    /// No manifest lists the object.
    Quarantine,
    /// The object is missing or has failed a checksum.
    Damaged,
}

/// Identifies a marked object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The partition for which the object was marked.
    pub id: TopicIdPartition,
    /// The object, or a [whole generation](ObjectId::whole_generation).
    pub object: ObjectId,
    /// The time at which the object was quarantined; 0 in the marker of a damaged object.
    pub time_ms: i64,
}

impl ObjectId {
    /// A wildcard for all objects of a generation.
    pub fn whole_generation(generation: u64) -> Self {
        ObjectId { generation, writer: u64::MAX, nonce: 0 }
    }
}

impl MarkerKind {
    fn directory(self, id: Option<TopicIdPartition>) -> String {
        let root = if self == Self::Quarantine { "quarantine" } else { "damaged" };
        id.map_or(root.to_owned(), |id| format!("{root}/{}-{}", id.topic_id.simple(), id.partition))
    }

    /// The name of a marker's object.
    pub fn name(self, marker: &Marker) -> String {
        format!("{}/{}", self.directory(Some(marker.id)), marker.file())
    }

    /// Lists the markers of partition `id`, or of all partitions if it is `None`.
    pub async fn list(
        self,
        bucket: &dyn Bucket,
        id: Option<TopicIdPartition>,
    ) -> Result<Vec<Marker>, RemoteError> {
        Ok(bucket.list(&self.directory(id)).await?.iter().filter_map(|file| Marker::parse(file)).collect())
    }

    pub async fn put(self, bucket: &dyn Bucket, marker: &Marker) -> Result<(), RemoteError> {
        bucket.put(&self.name(marker), NO_CONTENT).await
    }
}

impl Marker {
    pub(super) fn file(&self) -> String {
        let Marker { id, object: ObjectId { generation, writer, nonce }, time_ms } = self;
        format!("{}-{}-{generation:016x}-{writer}-{nonce:016x}-{time_ms}", id.topic_id.simple(), id.partition)
    }

    pub(super) fn parse(file: &str) -> Option<Self> {
        let [topic_id, partition, generation, writer, nonce, time_ms] =
            file.split('-').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let marker = Marker {
            id: TopicIdPartition::new(Uuid::try_parse(topic_id).ok()?, PartitionId(partition.parse().ok()?)),
            object: ObjectId::parse(u64::from_str_radix(generation, 16).ok()?, &format!("{writer}-{nonce}"))?,
            time_ms: time_ms.parse().ok()?,
        };
        (marker.file() == file).then_some(marker)
    }
}

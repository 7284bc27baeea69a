//! Notes about chunks, kept in the bucket so that they survive restarts and leader changes. A marker's name is all of its content.

use uuid::Uuid;

use super::owners::NO_CONTENT;
use super::{Bucket, ObjectId, RemoteError};
use crate::{PartitionId, TopicIdPartition};

/// The meaning of a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerKind {
    /// No manifest lists it.
    Quarantine,
    /// It is missing, or has failed a checksum.
    Damaged,
}

/// See the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The partition whose leader or collector has noticed the object.
    pub id: TopicIdPartition,
    /// The object, or a [whole generation](ObjectId::whole).
    pub object: ObjectId,
    /// When it was noticed.
    pub time_ms: i64,
}

impl ObjectId {
    /// Stands for all objects of a generation.
    pub fn whole(generation: u64) -> Self {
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

    /// The markers of one partition, or of all.
    pub async fn list(
        self,
        bucket: &dyn Bucket,
        id: Option<TopicIdPartition>,
    ) -> Result<Vec<Marker>, RemoteError> {
        Ok(bucket.list(&self.directory(id)).await?.iter().filter_map(|file| Marker::parse(file)).collect())
    }

    /// Stores a marker.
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

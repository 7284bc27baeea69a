//! The commands of the catalog, and the records of `__remote_logs`, in the encoding of
//! [`storage::remote::codec`].
//!
//! | key | value |
//! |---|---|
//! | 0 u8, topic id, partition | [`Manifest`] |
//! | 1 u8, [`GarbageKey`] | [`Garbage`] |

use bytes::Bytes;
use protocol::wire::EncodeError;
use storage::remote::codec::{Document, FormatError, Wire};
use storage::remote::{Manifest, ObjectId};
use storage::{TopicIdPartition, wire_struct};

use crate::coordinator::CoordinatorRecord;

/// A request about one partition. The reply is the resulting manifest, or `None` for `Discard`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Reads the manifest.
    Describe,
    /// Registers the leader of the given manifest's `leader_epoch` as the writer, fencing the previous one.
    /// The whole manifest is stored if the partition has none, or one with a lower tiering epoch.
    Open(Manifest),
    /// `Update(manifest, garbage)`: stores the next revision of the manifest, and schedules deletion of the
    /// `garbage` objects, which it no longer references.
    Update(Manifest, Vec<ObjectId>),
    /// Removes the manifest if it equals the given one, and schedules deletion of its objects.
    Remove(Manifest),
    /// `Clone(topic_id, generation)`: copies the manifest to the clone `topic_id`, with a new `generation`.
    /// The clone must be in the source's clone family. The reply is the copy.
    Clone(uuid::Uuid, u64),
    /// Stores a manifest from a restore point, unless the partition already has one.
    Import(Manifest),
    /// Schedules deletion of a generation's unreferenced objects, which was pending in the source cluster
    /// when the restore point was taken.
    Discard(u64),
    /// Like `Update`, for [`Manifest::after_truncation`], whose offsets may be lower.
    Truncate(Manifest, Vec<ObjectId>),
}
storage::wire_enum!(Command: 0 Describe, 1 Open(new), 2 Update(new, garbage), 3 Remove(expected), 4 Clone(topic, generation), 5 Import(new), 6 Discard(generation), 7 Truncate(new, garbage));

impl Document for Command {
    const MAGIC: [u8; 4] = *b"CMND";
}

/// Identifies the manifest change or the discarded generation that produced the garbage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GarbageKey {
    pub id: TopicIdPartition,
    /// The generation of the manifest, or the discarded generation.
    pub generation: u64,
    /// The manifest's revision before the change; `u64::MAX` for `Command::Discard`.
    pub revision: u64,
}
wire_struct!(GarbageKey: id, generation, revision);

/// Objects that await deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Garbage {
    /// Objects that the manifest has dropped. Other manifests of its clone family may still reference them.
    pub objects: Vec<ObjectId>,
    /// The generations of a removed or replaced manifest, or a discarded generation.
    pub generations: Vec<u64>,
}
wire_struct!(Garbage: objects, generations);

impl Document for Garbage {
    const MAGIC: [u8; 4] = *b"GARB";
}

/// A record of `__remote_logs`. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogRecord {
    /// A partition's manifest.
    Manifest(TopicIdPartition, Option<Manifest>),
    /// Objects to delete.
    Garbage(GarbageKey, Option<Garbage>),
}

impl CoordinatorRecord<'_> for CatalogRecord {
    type Error = FormatError;

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, FormatError> {
        fn parts<K: Wire, V: Document>(
            mut key: &[u8],
            value: Option<&[u8]>,
        ) -> Result<(K, Option<V>), FormatError> {
            Ok((K::take(&mut key).ok_or(FormatError::Content)?, value.map(V::from_bytes).transpose()?))
        }
        match key {
            [0, key @ ..] => parts(key, value).map(|(key, value)| Self::Manifest(key, value)),
            [1, key @ ..] => parts(key, value).map(|(key, value)| Self::Garbage(key, value)),
            _ => Err(FormatError::Content),
        }
    }

    fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        fn parts(kind: u8, key: &impl Wire, value: &Option<impl Document>) -> (Bytes, Option<Bytes>) {
            let mut bytes = vec![kind];
            key.put(&mut bytes);
            (bytes.into(), value.as_ref().map(Document::to_bytes))
        }
        Ok(match self {
            Self::Manifest(key, value) => parts(0, key, value),
            Self::Garbage(key, value) => parts(1, key, value),
        })
    }

    fn is_tombstone(&self) -> bool {
        matches!(self, Self::Manifest(_, None) | Self::Garbage(_, None))
    }
}

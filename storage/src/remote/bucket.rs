//! The object store interface of tiered storage, and the names of objects. Objects are immutable, and a name
//! is reused only for the same data, as when a damaged chunk is uploaded again:
//!
//! ```text
//! chunks/<clone family>/<partition>/<generation>/<writer>-<nonce>
//! owners/<backup>-<owner>
//! clusters/<backup>/<owner>-<time>
//! leases/<backup>/<owner>-<epoch>
//! points/<backup>/<owner>-<sequence>-<number>-<oldest kept>-<time>-<complete or partial>
//! packs/<backup>/<owner>-<sequence>-<nonce>
//! <quarantine or damaged>/<topic id>-<partition>/<topic id>-<partition>-<generation>-<writer>-<nonce>-<time>
//! ```

use bytes::Bytes;
use futures::future::LocalBoxFuture;

use super::codec::FormatError;
use crate::{Offset, TopicIdPartition, wire_struct};

/// A request in progress. A write that fails may still take effect.
pub type BucketFuture<T> = LocalBoxFuture<'static, Result<T, RemoteError>>;

/// An error in reading or writing tiered records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The object store rejected the request or did not respond.
    #[error("cannot {action} {name} in the bucket: {cause}")]
    Request {
        /// The operation as a verb, such as "write".
        action: &'static str,
        /// The name of the object, or of the listed directory.
        name: String,
        /// The error message of the object store or its client.
        cause: String,
    },
    /// The named object failed validation.
    #[error("{0} in the bucket is corrupt: {1}")]
    Corrupt(String, FormatError),
    /// The named object is encrypted with an unknown key.
    #[error("{0} in the bucket is encrypted with a key that restore_point_key_file does not have")]
    NoKey(String),
    /// The named object fences this cluster.
    #[error(
        "another cluster was restored from this one or has taken over its objects (see {0} in the bucket); \
         if that was a mistake, run 'brokerctl cluster reclaim'"
    )]
    Superseded(String),
    /// The named object is newer than the cluster's state on disk, as when the cluster was started from a
    /// copy of its disks.
    #[error(
        "the bucket is newer than this cluster's disks (see {0}), so uploads and deletions have stopped; if this is a copy \
         of a running cluster, stop it, otherwise run 'brokerctl cluster reclaim'"
    )]
    Outdated(String),
    /// The named object, this cluster's ownership claim, is absent.
    #[error("remote_url is not the bucket that this cluster has used: it lacks {0}")]
    WrongBucket(String),
    /// The named object is required but does not exist.
    #[error("{0} is missing from the bucket")]
    Missing(String),
    /// The manifest has a [placeholder](super::Extent::lost) for these offsets.
    #[error("no chunk is known for offsets {} to {}", .0.0, .1.0 - 1)]
    Lost(Offset, Offset),
    /// This broker has no bucket.
    #[error("remote_url is not set")]
    NoBucket,
    /// The manifest, or a chunk's footer, has not been loaded yet.
    #[error("waiting for the catalog of tiered storage")]
    NoManifest,
}

impl RemoteError {
    /// Whether the error means that stored data is lost. An object written by a later release does not count.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Corrupt(_, FormatError::Checksum | FormatError::Content)
                | Self::Missing(_)
                | Self::Lost(..)
        )
    }
}

/// Bytes that were read, with their CRC-32C, so that the shard need not compute it.
#[derive(Debug)]
pub struct Checksummed {
    pub(super) bytes: Bytes,
    pub(super) crc: u32,
}

impl Checksummed {
    /// Computes the checksum.
    pub fn new(bytes: Bytes) -> Self {
        Checksummed { crc: crc32c::crc32c(&bytes), bytes }
    }
}

/// An object store whose listings show all completed writes.
pub trait Bucket {
    /// Writes a whole object, durably.
    fn put(&self, name: &str, bytes: Bytes) -> BucketFuture<()>;
    /// Starts to write an object in parts.
    fn begin_upload(&self, name: &str) -> BucketFuture<Box<dyn Upload>>;
    /// Reads consecutive byte ranges of the given `lengths` with one request. Each range gets its own
    /// allocation.
    fn read(&self, name: &str, position: u64, lengths: Vec<usize>) -> BucketFuture<Vec<Checksummed>>;
    /// The last components of the names under `directory`, each with the size of its object.
    fn list_sizes(&self, directory: &str) -> BucketFuture<Vec<(String, u64)>>;

    /// Like `list_sizes`, without the sizes.
    fn list(&self, directory: &str) -> BucketFuture<Vec<String>> {
        let listed = self.list_sizes(directory);
        Box::pin(async { Ok(listed.await?.into_iter().map(|(file, _)| file).collect()) })
    }

    /// Like `list`, for incomplete writes that no lifecycle rule removes.
    fn list_unfinished(&self, _directory: &str) -> BucketFuture<Vec<String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// The names of the subdirectories of `directory`. Some of them may be empty.
    fn list_directories(&self, directory: &str) -> BucketFuture<Vec<String>>;

    /// Deletes the objects, complete or not. Missing objects are ignored.
    fn delete(&self, names: &[String]) -> BucketFuture<()>;
    /// Reads a whole object. `None` if it is larger than `max_bytes`.
    fn get(&self, name: &str, max_bytes: usize) -> BucketFuture<Option<Bytes>>;
    /// Encrypts data that may contain secrets: metadata and internal topics. Returns `None` if no key is
    /// configured.
    fn encrypt(&self, plaintext: &[u8]) -> Option<Bytes>;
    /// Returns `None` if no configured key matches.
    fn decrypt(&self, ciphertext: &[u8]) -> Option<Bytes>;
}

/// A multipart upload. Dropping it aborts it.
pub trait Upload {
    /// Adds the next part. Several may be in flight, and all but the last have the same size.
    fn put_part(&mut self, bytes: Bytes) -> BucketFuture<()>;
    /// Creates the object, after all parts have succeeded.
    fn complete(self: Box<Self>) -> BucketFuture<()>;
}

/// Identifies a chunk or a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// See [`Manifest::generation`](super::Manifest::generation).
    pub generation: u64,
    /// See [`Manifest::writer`](super::Manifest::writer).
    pub writer: u64,
    /// A random value that makes the name unique.
    pub nonce: u64,
}
wire_struct!(ObjectId: generation, writer, nonce);

/// The id of a clone family (a topic and its clones): the high 64 bits of the topic id, which they all share.
pub fn clone_family_id(topic_id: uuid::Uuid) -> u64 {
    topic_id.as_u64_pair().0
}

/// The directory with all generations of a partition and of its clones.
pub fn generations_directory(id: TopicIdPartition) -> String {
    format!("chunks/{:016x}/{}", clone_family_id(id.topic_id), id.partition)
}

/// The directory with all objects of one generation of a partition.
pub fn directory_for_generation(id: TopicIdPartition, generation: u64) -> String {
    format!("{}/{generation:016x}", generations_directory(id))
}

/// Retries a read a few times while it reports damage, because bits also flip in transit.
pub async fn retry_on_damage<T, F: Future<Output = Result<T, RemoteError>>>(
    read: impl Fn() -> F,
) -> Result<T, RemoteError> {
    const MAX_RETRIES: usize = 4;
    for _ in 0..MAX_RETRIES {
        match read().await {
            Err(error) if error.is_damage() => {}
            result => return result,
        }
    }
    read().await
}

impl ObjectId {
    /// The object's name in the bucket.
    pub fn name(&self, id: TopicIdPartition) -> String {
        format!("{}/{}-{:016x}", directory_for_generation(id, self.generation), self.writer, self.nonce)
    }

    /// The inverse of [`name`](Self::name).
    pub fn parse_name(name: &str) -> Option<Self> {
        let mut components = name.rsplit('/');
        let file = components.next()?;
        Self::parse(u64::from_str_radix(components.next()?, 16).ok()?, file)
    }

    /// Parses a file name from the directory of `generation`.
    pub fn parse(generation: u64, file: &str) -> Option<Self> {
        let (writer, nonce) = file.split_once('-')?;
        Some(ObjectId {
            generation,
            writer: writer.parse().ok()?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        })
    }
}

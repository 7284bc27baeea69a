//! A backup in the bucket: the restore points of a cluster, and of the clusters whose backup it has taken
//! over.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt, stream};

use super::codec::{Document, FormatError};
use super::{
    Bucket, PackId, PackIndex, Piece, RemoteError, RestorePoint, RestorePointId, RestorePoints, SavedLog,
    retry_on_damage,
};
use crate::TopicIdPartition;

/// The maximum size of an encoded restore point. Nearly all of it is the metadata snapshot, with about 100
/// bytes per partition.
const POINT_BYTES_MAX: usize = 128 << 20;

const CONCURRENT_REQUESTS: usize = 8;

/// A handle to one backup in a bucket.
#[derive(Clone, Copy)]
pub struct BackupStore<'a> {
    pub bucket: &'a dyn Bucket,
    /// The randomly chosen id of the backup.
    pub id: u64,
}

/// The sizes of a backup's packs, from a listing.
#[derive(Debug, Default)]
pub struct PackSizes(BTreeMap<String, u64>);

/// The logs of selected partitions in a restore point.
#[derive(Debug, Default)]
pub struct SavedLogs {
    /// The logs according to the intact pack indexes.
    pub logs: BTreeMap<TopicIdPartition, SavedLog>,
    /// One error per pack without a readable index. The logs saved in such a pack may be absent from `logs`,
    /// or end too early.
    pub lost_packs: Vec<RemoteError>,
    /// The pack sizes to pass to [`BackupStore::read`].
    pub sizes: PackSizes,
}

impl BackupStore<'_> {
    pub(super) fn directory(&self, kind: &str) -> String {
        format!("{kind}/{:016x}", self.id)
    }

    /// The name of a point's object.
    pub fn point_name(&self, id: &RestorePointId) -> String {
        format!("{}/{}", self.directory("points"), id.file())
    }

    /// The name of a pack's object.
    pub fn pack_name(&self, id: &PackId) -> String {
        format!("{}/{}", self.directory("packs"), id.file())
    }

    /// Lists the restore points of the backup.
    pub async fn points(&self) -> Result<RestorePoints, RemoteError> {
        Ok(RestorePoints::new(
            self.bucket
                .list(&self.directory("points"))
                .await?
                .iter()
                .filter_map(|file| RestorePointId::parse(file)),
        ))
    }

    /// Downloads and validates a restore point.
    pub async fn point(&self, id: RestorePointId) -> Result<RestorePoint, RemoteError> {
        let name = self.point_name(&id);
        let point: RestorePoint = self.read_document(&name, POINT_BYTES_MAX).await?;
        (point.id == id).then_some(point).ok_or(RemoteError::Corrupt(name, FormatError::Content))
    }

    /// Uploads a restore point. Fails if it would be too large to read back.
    pub async fn put_point(&self, point: &RestorePoint) -> Result<(), RemoteError> {
        let (name, bytes) = (self.point_name(&point.id), point.to_bytes());
        if bytes.len() > POINT_BYTES_MAX {
            let cause = format!("it has {} bytes, and the limit is {POINT_BYTES_MAX}", bytes.len());
            return Err(RemoteError::Request { action: "write", name, cause });
        }
        self.bucket.put(&name, bytes).await
    }

    /// Reads a whole object. An object larger than `max_bytes` counts as corrupt and is not downloaded.
    pub(super) async fn read_document<T: Document>(
        &self,
        name: &str,
        max_bytes: usize,
    ) -> Result<T, RemoteError> {
        retry_on_damage(async || {
            let bytes = self.bucket.get(name, max_bytes).await?.ok_or(FormatError::Content);
            bytes
                .and_then(|bytes| T::from_bytes(&bytes))
                .map_err(|error| RemoteError::Corrupt(name.to_owned(), error))
        })
        .await
    }

    /// Returns the decrypted metadata snapshot of a point.
    pub fn metadata(&self, point: &RestorePoint) -> Result<Bytes, RemoteError> {
        self.decrypted(&self.point_name(&point.id), point.metadata.clone(), point.is_encrypted)
    }

    fn decrypted(&self, name: &str, bytes: Bytes, is_encrypted: bool) -> Result<Bytes, RemoteError> {
        if is_encrypted {
            self.bucket.decrypt(&bytes).ok_or_else(|| RemoteError::NoKey(name.to_owned()))
        } else {
            Ok(bytes)
        }
    }

    /// Returns the packs of a point. A partial point also needs the packs of earlier points, back to the last
    /// complete one.
    async fn packs(&self, point: &RestorePoint) -> Result<BTreeSet<PackId>, RemoteError> {
        let mut packs: BTreeSet<_> = point.packs.iter().copied().collect();
        if !point.id.is_complete {
            let RestorePoints { expired, kept } = self.points().await?.for_owner(point.id.owner);
            for id in expired.into_iter().chain(kept).rev().filter(|id| *id < point.id) {
                match self.point(id).await {
                    // Skip a damaged point: earlier points list most of the same packs.
                    Err(error) if error.is_damage() => continue,
                    earlier => packs.extend(earlier?.packs),
                }
                if id.is_complete {
                    break;
                }
            }
        }
        Ok(packs)
    }

    pub async fn pack_sizes(&self) -> Result<PackSizes, RemoteError> {
        Ok(PackSizes(self.bucket.list_sizes(&self.directory("packs")).await?.into_iter().collect()))
    }

    /// Fails unless the pack exists and has at least `bytes`.
    pub fn check_pack(&self, sizes: &PackSizes, pack: &PackId, bytes: u64) -> Result<(), RemoteError> {
        match sizes.0.get(&pack.file()) {
            None => Err(RemoteError::Missing(self.pack_name(pack))),
            Some(size) if *size < bytes => {
                Err(RemoteError::Corrupt(self.pack_name(pack), FormatError::Content))
            }
            Some(_) => Ok(()),
        }
    }

    /// The names of the points before `horizon` whose writes were interrupted.
    pub async fn unfinished_points(&self, horizon: RestorePointId) -> Result<Vec<String>, RemoteError> {
        let files = self.bucket.list_unfinished(&self.directory("points")).await?;
        Ok(files
            .iter()
            .filter_map(|file| RestorePointId::parse(file))
            .filter(|id| *id < horizon)
            .map(|id| self.point_name(&id))
            .collect())
    }

    /// Reads the index of a pack, falling back to the second copy if the first is damaged.
    async fn index(&self, sizes: &PackSizes, pack: PackId) -> Result<PackIndex, RemoteError> {
        let (name, length) = (&self.pack_name(&pack), u64::from(pack.index_bytes));
        let is_valid = |index: &PackIndex| {
            let mut pieces = index.entries.iter().flat_map(|entry| &entry.pieces);
            let end = pieces.try_fold(0, |end, piece| {
                piece.position.checked_add(piece.bytes.into()).filter(|_| piece.position >= end)
            });
            index.nonce == pack.nonce && end.is_some_and(|end| end <= pack.index_position)
        };
        let read_at = async |position: u64| {
            self.check_pack(sizes, &pack, position.saturating_add(length))?;
            let read = self.bucket.read(name, position, vec![length as usize]).await?;
            PackIndex::from_bytes(&read[0].bytes)
                .and_then(|index| Some(index).filter(is_valid).ok_or(FormatError::Content))
                .map_err(|error| RemoteError::Corrupt(name.clone(), error))
        };
        match retry_on_damage(|| read_at(pack.index_position)).await {
            Err(first) if first.is_damage() => retry_on_damage(|| read_at(pack.bytes()))
                .await
                .map_err(|error| if error.is_damage() { first } else { error }),
            read => read,
        }
    }

    /// Returns the saved logs of the partitions that `is_wanted` selects.
    pub async fn logs(
        &self,
        point: &RestorePoint,
        is_wanted: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<SavedLogs, RemoteError> {
        let (packs, sizes) = (self.packs(point).await?, self.pack_sizes().await?);
        let (mut logs, mut lost_packs, mut last_lost) = (BTreeMap::new(), Vec::new(), None);
        let mut indexes = stream::iter(packs)
            .map(async |pack| (pack, self.index(&sizes, pack).await))
            .buffered(CONCURRENT_REQUESTS);
        while let Some((pack, index)) = indexes.next().await {
            match index {
                Err(error) if error.is_damage() => {
                    lost_packs.push(error);
                    last_lost = Some(pack);
                }
                index => {
                    let wanted = index?.entries.into_iter().filter(|entry| is_wanted(&entry.id));
                    wanted.for_each(|entry| entry.apply(pack, last_lost, &mut logs));
                }
            }
        }
        drop(indexes);
        let start = point.id.unused_offset();
        logs.extend(
            point
                .unknown_end_partitions
                .iter()
                .filter(|id| is_wanted(id))
                .map(|id| (*id, SavedLog { start, end: start, ..SavedLog::default() })),
        );
        Ok(SavedLogs { logs, lost_packs, sizes })
    }

    /// Returns the batches of each piece, or the error if the piece is [damaged](RemoteError::is_damage).
    /// `pieces` must be sorted by position. If all are intact, this takes one request.
    pub async fn read(
        &self,
        sizes: &PackSizes,
        pack: PackId,
        pieces: &[Piece],
    ) -> Result<Vec<Result<Bytes, RemoteError>>, RemoteError> {
        match self.read_coalesced(sizes, pack, pieces).await {
            Err(error) if error.is_damage() => {}
            read => return Ok(read?.into_iter().map(Ok).collect()),
        }
        let mut results = Vec::new();
        for piece in pieces {
            results.push(
                match retry_on_damage(|| self.read_coalesced(sizes, pack, std::slice::from_ref(piece))).await
                {
                    Err(error) if error.is_damage() => Err(error),
                    read => Ok(read?.remove(0)),
                },
            );
        }
        Ok(results)
    }

    async fn read_coalesced(
        &self,
        sizes: &PackSizes,
        pack: PackId,
        pieces: &[Piece],
    ) -> Result<Vec<Bytes>, RemoteError> {
        let (name, mut end) = (self.pack_name(&pack), pieces[0].position);
        if pieces.iter().any(|piece| piece.bytes == 0) {
            self.check_pack(sizes, &pack, 0)?;
            return Err(RemoteError::Corrupt(name, FormatError::Checksum));
        }
        let gaps_and_pieces = pieces.iter().flat_map(|piece| {
            let gap = piece.position - std::mem::replace(&mut end, piece.position + u64::from(piece.bytes));
            [gap as usize, piece.bytes as usize]
        });
        let lengths = gaps_and_pieces.collect();
        self.check_pack(sizes, &pack, end)?;
        let read = self.bucket.read(&name, pieces[0].position, lengths).await?;
        let verified = read.into_iter().skip(1).step_by(2).zip(pieces).map(|(read, piece)| {
            match read.crc == piece.crc {
                true => self.decrypted(&name, read.bytes, piece.is_encrypted),
                false => Err(RemoteError::Corrupt(name.clone(), FormatError::Checksum)),
            }
        });
        verified.collect()
    }

    /// The names of the owner's packs that neither the [horizon](RestorePoints::horizon) nor a later point
    /// needs. Without a horizon, returns all of the owner's packs.
    pub async fn packs_before(
        &self,
        owner: u64,
        horizon: Option<RestorePointId>,
    ) -> Result<Vec<String>, RemoteError> {
        let mut files = self.all_packs().await?;
        files.retain(|file| file.starts_with(&format!("{owner:016x}-")));
        if let Some(horizon) = horizon {
            let needed: BTreeSet<_> = self.point(horizon).await?.packs.iter().map(PackId::file).collect();
            let first = format!("{owner:016x}-{:016x}", horizon.sequence);
            files.retain(|file| *file < first && !needed.contains(file));
        }
        Ok(self.names("packs", files))
    }

    /// The names of the packs and leases of all owners before `owner`.
    pub async fn objects_of_earlier_owners(&self, owner: u64) -> Result<Vec<String>, RemoteError> {
        let (mut packs, mut leases) =
            (self.all_packs().await?, self.bucket.list(&self.directory("leases")).await?);
        for files in [&mut packs, &mut leases] {
            let owner_of = |file: &str| u64::from_str_radix(file.split_once('-')?.0, 16).ok();
            files.retain(|file| owner_of(file).is_some_and(|earlier| earlier < owner));
        }
        Ok([self.names("packs", packs), self.names("leases", leases)].concat())
    }

    async fn all_packs(&self) -> Result<Vec<String>, RemoteError> {
        let directory = self.directory("packs");
        Ok([self.bucket.list(&directory).await?, self.bucket.list_unfinished(&directory).await?].concat())
    }

    fn names(&self, kind: &str, files: Vec<String>) -> Vec<String> {
        files.iter().map(|file| format!("{}/{file}", self.directory(kind))).collect()
    }
}

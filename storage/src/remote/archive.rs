//! A backup in the bucket: the restore points of a cluster, and of the clusters that it was restored from.
//!
//! Its highest owner alone may delete. An owner lists the points, then the owners, then deletes. A restore adds an owner, then checks
//! that its point is still kept. So one of the two notices the other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::codec::{Document, FormatError};
use super::{Bucket, PackId, PackIndex, Piece, Point, PointId, Points, RemoteError, SavedLog};
use crate::TopicIdPartition;

const OWNERS: &str = "owners";
const REQUESTS_AT_ONCE: usize = 8;

/// The highest owner of each backup in the bucket.
pub async fn backups(bucket: &dyn Bucket) -> Result<BTreeMap<u64, u64>, RemoteError> {
    let parse = |file: &String| {
        let (id, owner) = file.split_once('-')?;
        u64::from_str_radix(id, 16).ok().zip(u64::from_str_radix(owner, 16).ok())
    };
    Ok(bucket.list(OWNERS).await?.iter().filter_map(parse).collect::<BTreeSet<_>>().into_iter().collect())
}

/// See the module.
#[derive(Clone, Copy)]
pub struct Archive<'a> {
    /// Where it is.
    pub bucket: &'a dyn Bucket,
    /// Random.
    pub id: u64,
}

impl Archive<'_> {
    fn directory(&self, kind: &str) -> String {
        format!("{kind}/{:016x}", self.id)
    }

    fn owner_name(&self, owner: u64) -> String {
        format!("{}-{owner:016x}", self.directory(OWNERS))
    }

    /// The name of a point's object.
    pub fn point_name(&self, id: &PointId) -> String {
        format!("{}/{}", self.directory("points"), id.file())
    }

    /// The name of a pack's object.
    pub fn pack_name(&self, id: &PackId) -> String {
        format!("{}/{}", self.directory("packs"), id.file())
    }

    /// Fences lower owners.
    pub async fn claim(&self, owner: u64) -> Result<(), RemoteError> {
        self.bucket.put(&self.owner_name(owner), Bytes::from_static(b"1\n")).await
    }

    /// Fails unless `owner` has the highest claim.
    pub async fn check_owner(&self, owner: u64) -> Result<(), RemoteError> {
        match backups(self.bucket).await?.get(&self.id) {
            Some(&highest) if highest > owner => Err(RemoteError::Superseded(self.owner_name(highest))),
            Some(&highest) if highest == owner => Ok(()),
            _ => Err(RemoteError::WrongBucket(self.owner_name(owner))),
        }
    }

    /// Lists its points.
    pub async fn points(&self) -> Result<Points, RemoteError> {
        Ok(Points::new(
            self.bucket.list(&self.directory("points")).await?.iter().filter_map(|file| PointId::parse(file)),
        ))
    }

    /// Reads one.
    pub async fn point(&self, id: PointId) -> Result<Point, RemoteError> {
        let name = self.point_name(&id);
        let point = Point::from_bytes(&self.bucket.get(&name).await?);
        point
            .and_then(|point| (point.id == id).then_some(point).ok_or(FormatError::Content))
            .map_err(|error| RemoteError::Corrupt(name, error))
    }

    /// A point's snapshot, decrypted.
    pub fn metadata(&self, point: &Point) -> Result<Bytes, RemoteError> {
        self.decrypted(&self.point_name(&point.id), point.metadata.clone(), point.is_encrypted)
    }

    fn decrypted(&self, name: &str, bytes: Bytes, is_encrypted: bool) -> Result<Bytes, RemoteError> {
        if is_encrypted {
            self.bucket.decrypt(&bytes).ok_or_else(|| RemoteError::NoKey(name.to_owned()))
        } else {
            Ok(bytes)
        }
    }

    /// The packs of a point. A partial one needs those of the points back to a complete one.
    async fn packs(&self, point: &Point) -> Result<BTreeSet<PackId>, RemoteError> {
        let mut packs: BTreeSet<_> = point.packs.iter().copied().collect();
        if !point.id.is_complete {
            let Points { expired, kept } = self.points().await?;
            for id in expired
                .into_iter()
                .chain(kept)
                .rev()
                .filter(|id| id.owner == point.id.owner && *id < point.id)
            {
                packs.extend(self.point(id).await?.packs);
                if id.is_complete {
                    break;
                }
            }
        }
        Ok(packs)
    }

    /// Whether all packs of a point exist.
    pub async fn check_packs(&self, point: &Point) -> Result<(), RemoteError> {
        let files = BTreeSet::from_iter(self.bucket.list(&self.directory("packs")).await?);
        let missing = point.packs.iter().find(|pack| !files.contains(&pack.file()));
        missing.map_or(Ok(()), |pack| Err(RemoteError::Missing(self.pack_name(pack))))
    }

    /// Whether all chunks of a point exist. It does not read them. Packs also have obsolete manifests, so `epoch_of` gives the tiering
    /// epoch of each partition that is tiered.
    pub async fn check_chunks(
        &self,
        point: &Point,
        downloads: &super::Downloads,
        epoch_of: impl Fn(TopicIdPartition) -> Option<u64>,
    ) -> Result<(), RemoteError> {
        let check = async |(id, log): (TopicIdPartition, SavedLog)| {
            let mut missing = BTreeSet::new();
            let manifest = log
                .manifest
                .filter(|manifest| epoch_of(id).is_some_and(|epoch| epoch <= manifest.tiering_epoch));
            for extent in manifest
                .iter()
                .flat_map(|manifest| super::manifest::from(&manifest.extents, manifest.log_start))
            {
                missing.extend(downloads.chunks(id, extent).await?.iter().map(|chunk| chunk.object));
            }
            for generation in missing.iter().map(|object| object.generation).collect::<BTreeSet<_>>() {
                let files = self.bucket.list(&super::directory_of(id, generation)).await?;
                missing = &missing
                    - &files.iter().filter_map(|file| super::ObjectId::parse(generation, file)).collect();
            }
            missing.first().map_or(Ok(()), |object| Err(RemoteError::Missing(object.name(id))))
        };
        stream::iter(self.logs(point, |_| true).await?)
            .map(Ok)
            .try_for_each_concurrent(4 * REQUESTS_AT_ONCE, check)
            .await
    }

    /// The names of the points before `horizon` whose writes were interrupted.
    pub async fn unfinished_points(&self, horizon: PointId) -> Result<Vec<String>, RemoteError> {
        let files = self.bucket.list_unfinished(&self.directory("points")).await?;
        Ok(files
            .iter()
            .filter_map(|file| PointId::parse(file))
            .filter(|id| *id < horizon)
            .map(|id| self.point_name(&id))
            .collect())
    }

    async fn index(&self, pack: PackId) -> Result<(PackId, PackIndex), RemoteError> {
        let name = self.pack_name(&pack);
        let read = self.bucket.read(&name, pack.index_position, vec![pack.index_bytes as usize]).await?;
        let is_sound = |index: &PackIndex| {
            let mut pieces = index.entries.iter().flat_map(|entry| &entry.pieces);
            let end = pieces.try_fold(0, |end, piece| {
                piece.position.checked_add(piece.bytes.into()).filter(|_| piece.position >= end)
            });
            index.nonce == pack.nonce && end.is_some_and(|end| end <= pack.index_position)
        };
        let index = PackIndex::from_bytes(&read[0].bytes)
            .and_then(|index| Some(index).filter(is_sound).ok_or(FormatError::Content));
        Ok((pack, index.map_err(|error| RemoteError::Corrupt(name, error))?))
    }

    /// What a point has of some partitions.
    pub async fn logs(
        &self,
        point: &Point,
        is_wanted: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<BTreeMap<TopicIdPartition, SavedLog>, RemoteError> {
        let mut indexes =
            stream::iter(self.packs(point).await?).map(|pack| self.index(pack)).buffered(REQUESTS_AT_ONCE);
        let mut logs = BTreeMap::new();
        while let Some((pack, index)) = indexes.try_next().await? {
            index
                .entries
                .into_iter()
                .filter(|entry| is_wanted(&entry.id))
                .for_each(|entry| entry.apply(pack, &mut logs));
        }
        let start = point.id.unused_offset();
        logs.extend(
            point
                .uncut
                .iter()
                .filter(|id| is_wanted(id))
                .map(|id| (*id, SavedLog { start, end: start, ..SavedLog::default() })),
        );
        Ok(logs)
    }

    /// The batches of some pieces, in the order of their positions, with one request.
    pub async fn read(&self, pack: PackId, pieces: &[Piece]) -> Result<Vec<Bytes>, RemoteError> {
        let (name, mut end) = (self.pack_name(&pack), pieces[0].position);
        let gaps_and_pieces = pieces.iter().flat_map(|piece| {
            let gap = piece.position - std::mem::replace(&mut end, piece.position + u64::from(piece.bytes));
            [gap as usize, piece.bytes as usize]
        });
        let read = self.bucket.read(&name, pieces[0].position, gaps_and_pieces.collect()).await?;
        let verified = read.into_iter().skip(1).step_by(2).zip(pieces).map(|(read, piece)| {
            match read.crc == piece.crc {
                true => self.decrypted(&name, read.bytes, piece.is_encrypted),
                false => Err(RemoteError::Corrupt(name.clone(), FormatError::Checksum)),
            }
        });
        verified.collect()
    }

    /// The names of the packs that neither the [horizon](Points::horizon) nor a later point needs; of all without one.
    pub async fn packs_before(&self, horizon: Option<PointId>) -> Result<Vec<String>, RemoteError> {
        let mut files = self.bucket.list(&self.directory("packs")).await?;
        files.extend(self.bucket.list_unfinished(&self.directory("packs")).await?);
        if let Some(horizon) = horizon {
            let needed: BTreeSet<_> = self.point(horizon).await?.packs.iter().map(PackId::file).collect();
            let first = PackId {
                owner: horizon.owner,
                sequence: horizon.sequence,
                nonce: 0,
                index_position: 0,
                index_bytes: 0,
            }
            .file();
            files.retain(|file| *file < first && !needed.contains(file));
        }
        Ok(files.iter().map(|file| format!("{}/{file}", self.directory("packs"))).collect())
    }
}

//! Which cluster may delete the objects of a backup.
//!
//! The *owner* with the highest claim does. An owner lists the points, then the owners, then deletes. A restore adds an owner, then
//! checks that its point is still kept. So one of the two notices the other.
//!
//! A copy of a cluster's disks has the same owner. The owner therefore keeps raising a *lease epoch*, first in its metadata and then
//! in the bucket. A copy finds a higher epoch than its own, and never raises it again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::codec::Document;
use super::{Archive, Bucket, RemoteError};
use crate::wire_struct;

const OWNERS: &str = "owners";
const CLUSTER_INFO_BYTES_MAX: usize = 1 << 20;
/// The content of objects whose names say everything. Some stores mishandle empty ones.
pub(super) const NO_CONTENT: Bytes = Bytes::from_static(b"1\n");

/// Splits `<hexadecimal>-<hexadecimal>`.
fn parse_pair(file: &str) -> Option<(u64, u64)> {
    let (first, second) = file.split_once('-')?;
    u64::from_str_radix(first, 16).ok().zip(u64::from_str_radix(second, 16).ok())
}

/// The highest owner of each backup in the bucket.
pub async fn backups(bucket: &dyn Bucket) -> Result<BTreeMap<u64, u64>, RemoteError> {
    let claims: BTreeSet<_> = bucket.list(OWNERS).await?.iter().filter_map(|file| parse_pair(file)).collect();
    Ok(claims.into_iter().collect())
}

/// Describes an owner. Those that only release 0.3.0 has run have none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// Its `cluster_name`, or its cluster id.
    pub name: String,
    /// The machine of its active controller at the time.
    pub host: String,
    /// When it became the owner, or was first described.
    pub since_ms: i64,
    /// Whether it became the owner by a restore, and so shares no generation with a predecessor.
    pub is_restored: bool,
}
wire_struct!(ClusterInfo: name, host, since_ms, is_restored);

impl Document for ClusterInfo {
    const MAGIC: [u8; 4] = *b"CLST";
}

impl Archive<'_> {
    fn owner_name(&self, owner: u64) -> String {
        format!("{}-{owner:016x}", self.directory(OWNERS))
    }

    /// The name of a lease's object.
    pub fn lease_name(&self, owner: u64, epoch: u64) -> String {
        format!("{}/{owner:016x}-{epoch:016x}", self.directory("leases"))
    }

    /// The lowest owner that follows both the highest claim and `at_least`. A cluster adds 32 random bits.
    pub async fn next_owner(&self, at_least: u64) -> Result<u64, RemoteError> {
        let highest =
            backups(self.bucket).await?.get(&self.id).map_or(at_least, |known| at_least.max(*known));
        Ok((highest | u64::from(u32::MAX)).saturating_add(1))
    }

    /// Fences lower owners.
    pub async fn claim(&self, owner: u64) -> Result<(), RemoteError> {
        self.bucket.put(&self.owner_name(owner), NO_CONTENT).await
    }

    /// Fails unless `owner` has the highest claim.
    pub async fn check_owner(&self, owner: u64) -> Result<(), RemoteError> {
        match backups(self.bucket).await?.get(&self.id) {
            Some(&highest) if highest > owner => Err(RemoteError::Superseded(self.owner_name(highest))),
            Some(&highest) if highest == owner => Ok(()),
            _ => Err(RemoteError::WrongBucket(self.owner_name(owner))),
        }
    }

    /// The epochs of the owner's leases, lowest first.
    pub async fn leases(&self, owner: u64) -> Result<Vec<u64>, RemoteError> {
        let files = self.bucket.list(&self.directory("leases")).await?;
        let leases: BTreeSet<_> = files.iter().filter_map(|file| parse_pair(file)).collect();
        Ok(leases.into_iter().filter(|lease| lease.0 == owner).map(|(_, epoch)| epoch).collect())
    }

    /// Publishes an epoch that the owner's metadata has.
    pub async fn put_lease(&self, owner: u64, epoch: u64) -> Result<(), RemoteError> {
        self.bucket.put(&self.lease_name(owner, epoch), NO_CONTENT).await
    }

    /// Stores a description of `owner` that was made at `now_ms`, and replaces earlier ones.
    pub async fn describe(&self, owner: u64, info: &ClusterInfo, now_ms: i64) -> Result<(), RemoteError> {
        let name = format!("{}/{owner:016x}-{now_ms:016x}", self.directory("clusters"));
        self.bucket.put(&name, info.to_bytes()).await
    }

    /// The latest description of `owner`, if it has an intact one.
    pub async fn cluster(&self, owner: u64) -> Result<Option<ClusterInfo>, RemoteError> {
        let directory = self.directory("clusters");
        let files = self.bucket.list(&directory).await?.into_iter();
        let Some(file) = files.filter(|file| parse_pair(file).is_some_and(|pair| pair.0 == owner)).max()
        else {
            return Ok(None);
        };
        match self.document(&format!("{directory}/{file}"), CLUSTER_INFO_BYTES_MAX).await {
            Err(error) if error.is_damage() => Ok(None),
            read => read.map(Some),
        }
    }
}

//! Ownership of a backup, which determines the cluster that may delete its objects.
//!
//! Each cluster that takes over a backup writes a *claim* with a higher *owner* id, and only the highest
//! owner may delete. Before deleting, an owner lists the restore points and then the claims. A restore writes
//! its claim and then checks that its restore point has not expired. If a deletion and a restore race, at
//! least one therefore detects the other.
//!
//! A cluster started from a copy of the disks has the same owner id. The owner therefore increments a *lease
//! epoch* periodically, first in its metadata and then in the bucket. A stale copy finds a higher epoch in
//! the bucket than in its metadata, and stops renewing the lease.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::codec::Document;
use super::{BackupStore, Bucket, RemoteError};
use crate::wire_struct;

const OWNERS: &str = "owners";
const CLUSTER_INFO_BYTES_MAX: usize = 1 << 20;
/// The placeholder content of objects whose data is all in the name. Some stores mishandle empty objects.
pub(super) const NO_CONTENT: Bytes = Bytes::from_static(b"1\n");

/// Splits `<hexadecimal>-<hexadecimal>`.
fn parse_pair(file: &str) -> Option<(u64, u64)> {
    let (first, second) = file.split_once('-')?;
    u64::from_str_radix(first, 16).ok().zip(u64::from_str_radix(second, 16).ok())
}

/// Maps the id of each backup in the bucket to its highest owner id.
pub async fn backups(bucket: &dyn Bucket) -> Result<BTreeMap<u64, u64>, RemoteError> {
    let claims: BTreeSet<_> = bucket.list(OWNERS).await?.iter().filter_map(|file| parse_pair(file)).collect();
    Ok(claims.into_iter().collect())
}

/// A description of an owner. Owners that have only run release 0.3.0 have none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The `cluster_name`, or the cluster id.
    pub name: String,
    /// The host of the active controller when the description was written.
    pub host: String,
    /// The time at which the cluster became the owner, or was first described.
    pub since_ms: i64,
    /// Whether the cluster became the owner by a restore, and so shares no generation with a predecessor.
    pub is_restored: bool,
}
wire_struct!(ClusterInfo: name, host, since_ms, is_restored);

impl Document for ClusterInfo {
    const MAGIC: [u8; 4] = *b"CLST";
}

impl BackupStore<'_> {
    fn owner_name(&self, owner: u64) -> String {
        format!("{}-{owner:016x}", self.directory(OWNERS))
    }

    /// The name of a lease's object.
    pub fn lease_name(&self, owner: u64, epoch: u64) -> String {
        format!("{}/{owner:016x}-{epoch:016x}", self.directory("leases"))
    }

    /// The base of the next owner id, which is above both the highest claim and `at_least`. The caller fills
    /// its low 32 bits with random bits, or from its cluster id.
    pub async fn next_owner(&self, at_least: u64) -> Result<u64, RemoteError> {
        let highest =
            backups(self.bucket).await?.get(&self.id).map_or(at_least, |known| at_least.max(*known));
        Ok((highest | u64::from(u32::MAX)).saturating_add(1))
    }

    /// Writes the claim of `owner`, which fences lower owners.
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

    /// Publishes a lease epoch that is already recorded in the owner's metadata.
    pub async fn put_lease(&self, owner: u64, epoch: u64) -> Result<(), RemoteError> {
        self.bucket.put(&self.lease_name(owner, epoch), NO_CONTENT).await
    }

    /// Stores a description of `owner` as of `now_ms`, which supersedes earlier ones.
    pub async fn put_cluster_info(
        &self,
        owner: u64,
        info: &ClusterInfo,
        now_ms: i64,
    ) -> Result<(), RemoteError> {
        let name = format!("{}/{owner:016x}-{now_ms:016x}", self.directory("clusters"));
        self.bucket.put(&name, info.to_bytes()).await
    }

    /// The latest description of `owner`. `None` if there is none, or the latest is damaged.
    pub async fn cluster_info(&self, owner: u64) -> Result<Option<ClusterInfo>, RemoteError> {
        let directory = self.directory("clusters");
        let files = self.bucket.list(&directory).await?.into_iter();
        let Some(file) = files.filter(|file| parse_pair(file).is_some_and(|pair| pair.0 == owner)).max()
        else {
            return Ok(None);
        };
        match self.read_document(&format!("{directory}/{file}"), CLUSTER_INFO_BYTES_MAX).await {
            Err(error) if error.is_damage() => Ok(None),
            read => read.map(Some),
        }
    }
}

//! The metadata of the cluster's backup and of a restore in progress.

use bytes::Bytes;
use storage::remote::RestorePointId;
use storage::remote::codec::Document;
use storage::wire_struct;

/// The identity and state of the cluster's [backup](storage::remote::BackupStore). The cluster id cannot
/// identify a backup, because an empty replacement cluster may have the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub id: u64,
    /// This cluster's id among the backup's successive owners.
    pub owner: u64,
    /// The epoch of the backup lease. It increases with each lease, and has random bits so that clusters
    /// started from copies of the same disks get different epochs. It is 0 until the current owner's first
    /// lease. A restore point's sequence number is the lease epoch plus the point's metadata offset.
    pub lease_epoch: u64,
    /// The restore in progress, during which only the partitions of the tiered storage catalog serve
    /// requests.
    pub restoring: Option<ActiveRestore>,
}
wire_struct!(Backup: id, owner, lease_epoch, restoring);

impl Document for Backup {
    const MAGIC: [u8; 4] = *b"BKUP";
}

/// The parameters that replicas need to restore identical logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveRestore {
    pub point: RestorePointId,
    /// The new secret for ZooKeeper sessions, which prevents earlier sessions from being resumed.
    pub session_secret: Bytes,
}
wire_struct!(ActiveRestore: point, session_secret);

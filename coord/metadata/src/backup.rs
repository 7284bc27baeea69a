//! The metadata of the cluster's archive and of a restore in progress.

use bytes::Bytes;
use storage::remote::PointId;
use storage::remote::codec::Document;
use storage::wire_struct;

/// The cluster's [archive](storage::remote::Archive). The cluster id cannot identify it, because an empty
/// successor may have the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The archive's id.
    pub id: u64,
    /// This cluster's id among the archive's owners.
    pub owner: u64,
    /// Increases with each lease, and has random bits so that copies of the cluster's disks diverge. A
    /// restore point's sequence number is this plus its metadata offset. It is 0 from a takeover until the
    /// first lease.
    pub lease_epoch: u64,
    /// While this is set, only the catalog's partitions serve requests.
    pub restoring: Option<Restoring>,
}
wire_struct!(Backup: id, owner, lease_epoch, restoring);

impl Document for Backup {
    const MAGIC: [u8; 4] = *b"BKUP";
}

/// The parameters that replicas need to restore identical logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restoring {
    pub point: PointId,
    /// Replaces the secret of ZooKeeper sessions, so that none can be resumed.
    pub session_secret: Bytes,
}
wire_struct!(Restoring: point, session_secret);

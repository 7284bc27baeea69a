//! What the metadata says about the cluster's restore points.

use bytes::Bytes;
use storage::remote::PointId;
use storage::remote::codec::Document;
use storage::wire_struct;

/// The cluster's [archive](storage::remote::Archive). It does not go by the cluster id, which an empty successor may have too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The archive's id.
    pub id: u64,
    /// This cluster among its owners.
    pub owner: u64,
    /// Grows with each lease, and has random bits, so that copies of the cluster's disks come to differ. The sequence of a point is this
    /// plus its metadata offset. It is 0 from a takeover until the first lease.
    pub lease_epoch: u64,
    /// While this is set, no partition but those of the catalog serves.
    pub restoring: Option<Restoring>,
}
wire_struct!(Backup: id, owner, lease_epoch, restoring);

impl Document for Backup {
    const MAGIC: [u8; 4] = *b"BKUP";
}

/// What replicas need in order to restore identical logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restoring {
    /// The restore point.
    pub point: PointId,
    /// Replaces the secret of ZooKeeper sessions, so that none can be resumed.
    pub session_secret: Bytes,
}
wire_struct!(Restoring: point, session_secret);

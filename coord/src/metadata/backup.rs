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
    /// Added to metadata offsets, so that the sequences of points still grow after the disks were restored from older copies.
    pub sequence_base: u64,
    /// While this is set, no partition but those of the catalog serves.
    pub restoring: Option<Restoring>,
}
wire_struct!(Backup: id, owner, sequence_base, restoring);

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

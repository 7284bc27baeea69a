//! Tiered storage in the simulation. `bucket` is the object store, `points` checks its restore points,
//! `catalog` checks manifests and the producer state after a full truncation, `restore` ends a run by
//! restoring a new cluster, and `faults` destroys objects and catalogs or copies a cluster.

mod bucket;
mod catalog;
mod faults;
mod points;
mod restore;

pub(crate) use bucket::{BucketClient, SimBucket};
pub(crate) use catalog::Manifests;
pub(crate) use faults::ClusterCopy;
pub(crate) use restore::Predecessor;

use super::random::Random;

/// The name prefix of cloned topics, which clients do not see.
pub(crate) const CLONE_PREFIX: &str = "clone-";

/// The parameters of a run with tiered topics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TieringProfile {
    /// Whether `t0` is compacted.
    pub compacts: bool,
    /// Whether the workload includes a share group.
    pub has_share_group: bool,
    /// Whether `t0` is cloned.
    pub clones: bool,
    /// The time to restore to. Set only in the restored cluster.
    pub restores_to_ms: Option<i64>,
}

impl TieringProfile {
    /// Generates the parameters of the first cluster.
    pub(crate) fn generate(random: &mut Random) -> Self {
        let kind = random.below(5);
        TieringProfile {
            compacts: kind < 2,
            has_share_group: kind == 2,
            clones: random.one_in(2),
            restores_to_ms: None,
        }
    }
}

//! Tiered storage: `bucket` is the object store, `points` checks every restore point in it, `catalog` checks
//! manifests and seeds, `restore` ends a run with a new cluster, and `accidents` has the faults that destroy
//! objects and catalogs or copy a cluster.

mod accidents;
mod bucket;
mod catalog;
mod points;
mod restore;

pub(crate) use accidents::Snapshot;
pub(crate) use bucket::{BucketClient, SimBucket};
pub(crate) use catalog::Manifests;
pub(crate) use restore::Predecessor;

use super::random::Random;

/// The name prefix of cloned topics, which clients do not see.
pub(crate) const CLONE_PREFIX: &str = "clone-";

/// The parameters of a run with tiered topics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TieringProfile {
    /// Whether `t0` is compacted.
    pub compacts: bool,
    /// Whether a share group consumes.
    pub has_queue: bool,
    /// Whether `t0` is cloned.
    pub clones: bool,
    /// Set in the second cluster, which is restored to this time.
    pub restores_to_ms: Option<i64>,
}

impl TieringProfile {
    /// Generates the parameters of the first cluster.
    pub(crate) fn generate(random: &mut Random) -> Self {
        let kind = random.below(5);
        TieringProfile {
            compacts: kind < 2,
            has_queue: kind == 2,
            clones: random.one_in(2),
            restores_to_ms: None,
        }
    }
}

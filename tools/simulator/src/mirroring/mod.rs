//! Cluster mirroring in the simulation: two clusters, of which the *standby* mirrors the other until they switch.
//!
//! | module | contents |
//! |---|---|
//! | `pair` | The event loop of both clusters, and the faulty link between them |
//! | `operator` | The commands that pause, resync and switch the mirror; a source that loses its tail |
//! | `model` | What each cluster's oracle records, and how it discards a suffix of a history |
//! | `checks`, `logs` | The invariants across both clusters |
//!
//! `shard::source` is the mirror's client of the other cluster.

mod checks;
mod logs;
mod model;
mod operator;
mod pair;

use std::fmt;
use std::rc::Rc;

use coord::metadata::MetadataImage;
use coord::types::BrokerId;
pub(crate) use model::{MirrorModel, pending_truncation};
pub(crate) use pair::Pair;

use crate::random::Random;
use crate::shard::Shard;

/// The name of the mirror in both clusters.
const MIRROR: &str = "dr";
/// The mirrored topics. Transactors read the second, and write to the first.
const TOPICS: [&str; 2] = ["t0", "t1"];
/// The values of `delete.retention.ms`.
const SHORT_RETENTION_MS: u64 = 1_500;
/// Longer than any clock error, so that no tombstone expires.
const LONG_RETENTION_MS: u64 = 100 * 24 * 3_600_000;
/// The number of transactors.
pub(crate) const TRANSACTORS: u32 = 2;

/// The parameters of a run that both clusters share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MirroringProfile {
    /// The `delete.retention.ms` of `t0`, if it is compacted.
    pub delete_retention_ms: Option<u64>,
    pub has_transactions: bool,
    /// Selects each transactor's version of the transaction protocol.
    pub version_bits: u64,
    /// Whether the source sometimes elects a leader that lacks committed records.
    loses_tails: bool,
    /// Whether the operator pauses and switches the mirror.
    switches: bool,
    /// The approximate interval between the operator's commands.
    command_interval_us: u64,
    /// The minimum delay of a message between the clusters.
    latency_us: u64,
    /// One in this many messages between the clusters is held back, and then delivered or lost.
    stall_one_in: u64,
}

impl MirroringProfile {
    /// Whether tombstones expire during the run. A mirror can then only detect that it has missed one if the
    /// clocks are right.
    pub(crate) fn expires_tombstones(&self) -> bool {
        self.delete_retention_ms == Some(SHORT_RETENTION_MS)
    }

    fn generate(random: &mut Random) -> Self {
        MirroringProfile {
            delete_retention_ms: random
                .one_in(2)
                .then(|| [SHORT_RETENTION_MS, LONG_RETENTION_MS][random.below(2) as usize]),
            has_transactions: !random.one_in(5),
            version_bits: random.bits(),
            loses_tails: random.one_in(2),
            switches: true,
            command_interval_us: 400_000 << random.below(3),
            latency_us: [200, 5_000, 25_000][random.below(3) as usize],
            stall_one_in: [40, 200, 2_000][random.below(3) as usize],
        }
    }

    /// Lets the source lose the tail of any partition, during the whole run.
    fn with_many_lost_tails(self) -> Self {
        Self {
            loses_tails: true,
            switches: false,
            has_transactions: false,
            delete_retention_ms: None,
            ..self
        }
    }
}

/// The address of a cluster.
pub(crate) fn address(image: &MetadataImage) -> String {
    format!("{}:9092", image.cluster_id())
}

/// The recipient of a [`Call`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    Node(BrokerId),
    AnyNode,
    Controller,
}

/// A request or response to the other cluster, as the code that its recipient runs. Dropping it resets the
/// connection.
pub(crate) struct Call(pub Box<Handler>);

type Handler = dyn FnOnce(&Rc<Shard>);

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Call")
    }
}

//! Replication: the shell around [`coord::replica`]. It owns what a [`coord::replica::Replica`] only decides about: logs, links, waiting producers.
//!
//! - `host`: what a shard is to its replicas, so that they also run in a test without sockets, and in the simulator;
//! - [`replicas`]: the replicas of a shard: inputs in, effects carried out;
//! - `hosted`: one of them, with its log and whoever waits for it;
//! - `outbox`: what is to be said to one follower, and the next frame for it; `frame_limit`: how large that may be;
//! - `stale_leader`: leaders that nobody follows any more, and do not know it;
//! - [`storing`]: a follower's side: what a leader's message does to the log; `aside`: its former log, while it copies a partition again;
//! - [`log_start`]: how the log start offset reaches followers; `release`: when those of a tiered log may follow it;
//! - `message`: the frames, byte by byte;
//! - [`links`]: both ends of the links;
//! - [`witness`]: what a simulation sees of replicas;
//! - `pace`: how fast followers that are behind are served from segments, and throttled ones at all; [`throttle`]: the rates for these;
//! - [`metrics`]: what operators watch.
//!
//! A leader's shard dials one link to each node that follows it in anything, and all its partitions with that node share it: a frame carries whatever
//! is ready, as slices of the cache. Costs follow the bytes; a partition without news costs nothing and has no timer. The follower's node hands each
//! partition of a frame to the shard that owns it. That one appends to its journal and says what is durable once for each of its commits. How many bytes may be
//! under way to a follower is bounded; it gives them back when it has taken them.
//!
//! A message that cannot be stored at present (no space, say) ends the link instead: with the next one everything that was under way is said again. What is wrong
//! with one partition, such as a batch that its follower does not take or cannot read, concerns that partition alone: it falls out of sync, and the link goes on.

mod aside;
mod frame_limit;
pub(crate) mod host;
mod hosted;
pub mod links;
pub mod log_start;
pub(crate) mod message;
pub mod metrics;
mod outbox;
mod pace;
pub(crate) mod release;
pub mod replicas;
pub(crate) mod stale_leader;
pub mod storing;
#[cfg(test)]
mod tests;
pub mod throttle;
pub mod witness;

pub use host::{Host, LinkedHost, ReplicaLink, Route};
pub use hosted::{CommitOutcome, Hosted};
pub use message::{PartitionAppends, PartitionReply};
pub use outbox::{FrameSizes, Outbox};
pub use pace::Pace;
pub use replicas::{LeadError, Replicas};

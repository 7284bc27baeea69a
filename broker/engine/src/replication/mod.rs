//! Replication: the I/O layer around [`coord::replica`]. It drives each [`coord::replica::Replica`], and owns
//! the logs, links and waiting producers.
//!
//! - `host`: the interface to the shard, which unit tests and the simulator also implement;
//! - [`replicas`]: a shard's replicas; delivers their inputs and applies their effects;
//! - `hosted_replica`: one replica, with its log and waiters;
//! - `outbox`: builds the frames for one follower; `frame_limit`: their maximum size;
//! - `stale_leader`: detects leaders that can no longer commit; `former_leader`: resolves their last appends;
//! - [`follower`]: applies a leader's messages to the log; `former_log`: the log saved while a partition is
//!   copied again;
//! - [`log_start`]: replicates the log start offset; `release`: delays that for tiered logs until their
//!   chunks are verified;
//! - `message`: the wire format;
//! - [`links`]: the tasks at both ends of a link;
//! - [`event`]: the replica events that the simulator observes;
//! - `rate_limiter`: limits catch-up reads and throttled replication; [`throttle`]: computes the throttled
//!   rates;
//! - [`metrics`]: counters and lag gauges.
//!
//! A leader's shard opens one link to each node that follows any of its partitions, and those partitions
//! share the link. A frame carries the data that is ready, up to a size limit, as slices of the cache. The
//! cost is proportional to the bytes sent: an idle partition costs nothing and has no timer. The follower's
//! node dispatches each partition of a frame to the owning shard, which appends to its journal and reports
//! the durable end offsets once per commit. The bytes in flight to a follower are bounded, and the follower
//! returns credit as it processes frames.
//!
//! If a follower temporarily cannot store a message, it closes the link, and the leader resends everything in
//! flight on the next one. While only reserved disk space is left, the link stays up for internal topics and
//! transaction markers, and closes once there is space again. A problem with one partition, such as an
//! oversized or corrupt batch, affects only that partition: it falls out of sync, and the link stays up.

pub mod event;
pub mod follower;
pub(crate) mod former_leader;
mod former_log;
mod frame_limit;
pub(crate) mod host;
mod hosted_replica;
pub mod links;
pub mod log_start;
pub(crate) mod message;
pub mod metrics;
mod outbox;
mod rate_limiter;
pub(crate) mod release;
pub mod replicas;
pub(crate) mod stale_leader;
#[cfg(test)]
mod tests;
pub mod throttle;

pub use host::{Host, LinkedHost, ReplicaLink, Route};
pub use hosted_replica::{CommitOutcome, HostedReplica};
pub use message::{PartitionAppends, PartitionReply};
pub use outbox::{FrameSizes, Outbox};
pub use rate_limiter::RateLimiter;
pub use replicas::{LeaderAppendError, Replicas};

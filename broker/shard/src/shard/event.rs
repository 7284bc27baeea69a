//! What shards report to the main thread, and the phases that it leads them through.

use broker_runtime::placement::ShardId;

/// What happens to the process.
#[derive(Debug)]
pub enum Event {
    /// SIGTERM or SIGINT.
    Signal(i32),
    /// The shard has reached the phase.
    Reached(ShardId, Phase),
    /// The shard cannot go on.
    Failed(ShardId, String),
    /// The disk of the data directory at this position has failed.
    DiskFailed(usize, String),
}

/// All shards enter a phase together, after the last one has done with the former.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Open logs, recover.
    Starting,
    /// Let a change of the number of shards count. Nothing may be acknowledged before the first shard of each directory has written that down.
    Settling,
    /// Let clients in.
    Serving,
    /// Clients are still served; other brokers take over what this one leads.
    Leaving,
    /// Let nobody in, finish requests.
    Draining,
    /// Flush, mark clean.
    Closing,
    /// End the executors.
    Stopped,
}

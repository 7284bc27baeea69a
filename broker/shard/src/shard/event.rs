//! The events that shards report to the main thread, and the phases of their lifecycle.

use broker_runtime::placement::ShardId;

/// An event for the main thread.
#[derive(Debug)]
pub enum Event {
    /// SIGTERM or SIGINT.
    Signal(i32),
    /// The shard has completed the phase.
    PhaseCompleted(ShardId, Phase),
    /// The shard has had a fatal error.
    Failed(ShardId, String),
    /// The disk of the data directory at this position has failed, or an additional directory is too full to
    /// open.
    DiskFailed(usize, String),
}

/// A lifecycle phase. All shards enter it together, once every shard has completed the previous phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Opens and recovers the logs.
    Starting,
    /// Commits a change of the shard count. Nothing may be acknowledged until the first shard of each data
    /// directory has recorded the new count.
    CommittingLayout,
    /// Accepts clients.
    Serving,
    /// Still serves clients, while partition leadership moves to other brokers.
    ControlledShutdown,
    /// Stops accepting connections, and completes the requests in flight.
    Draining,
    /// Flushes the logs and records a clean shutdown.
    Closing,
    /// The executors exit.
    Stopped,
}

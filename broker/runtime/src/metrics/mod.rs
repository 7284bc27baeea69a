//! Metric primitives. Each shard has its own counters; a scrape collects [`Samples`] from all shards and
//! merges them.
//!
//! - `counter`: a monotonic counter;
//! - `histogram`: latencies, with a relative error of at most 1/16;
//! - `process`: the resources that the process uses;
//! - `samples`: collected values and the Prometheus text format.

mod counter;
mod histogram;
pub mod process;
mod samples;

pub use counter::Counter;
pub use histogram::Histogram;
pub use samples::{Kind, Samples, Series};

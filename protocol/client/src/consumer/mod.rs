//! A consumer of manually assigned partitions.
//!
//! | module | subject |
//! |---|---|
//! | `config`, `event` | settings; the events and errors of a poll |
//! | `assignment` | the partitions and their positions |
//! | `poll` | looking up start offsets, fetching and decoding |
//! | `recovery` | retries, offline partitions and metadata refreshes |

mod assignment;
mod config;
mod event;
mod poll;
mod recovery;

pub use assignment::Consumer;
pub use config::ConsumerConfig;
pub(crate) use config::MULTI_LEADER_MAX_WAIT_MS;
pub use event::{ConsumeError, ConsumerEvent};
pub(crate) use poll::MAX_DECOMPRESSED_BYTES;

//! Share partitions on their leaders: the I/O layer around [`coord::share`]. A loaded share partition is
//! called a queue.
//!
//! - [`fetch`]: acquires records and waits for them; [`acknowledge`]: acknowledgements and session close;
//! - `queues`: a shard's queues and their metrics; `queue`: one queue; `tasks`: its loading, timers and state
//!   writes;
//! - `dead_letters`: copies records to the dead-letter topic; `dead_letter_batch`: their format;
//! - [`peers`]: requests to the group's coordinator and to the leader of the dead-letter partition;
//! - `host`: the interface to the shard.

pub mod acknowledge;
mod dead_letter_batch;
mod dead_letter_error;
mod dead_letters;
pub mod fetch;
mod host;
pub mod peers;
mod queue;
mod queues;
mod tasks;

pub use dead_letter_error::DeadLetterError;
pub use host::ShareHost;
pub use queues::Queues;

//! Share partitions on their leaders: the I/O layer around [`coord::share`].
//!
//! - [`fetch`]: acquires records and waits for them; [`acknowledge`]: acknowledgements and session close;
//! - `table`: a shard's loaded share partitions and their metrics; `hosted_partition`: one of them; `tasks`:
//!   its loading, timers and state writes;
//! - `dead_letters`: copies records to the dead-letter topic; `dead_letter_batch`: their format;
//!   `dead_letter_error`: why a copy failed; [`resume`]: continues them on a new leader;
//! - [`peers`]: requests to the group's coordinator and to the leader of the dead-letter partition;
//! - `host`: the interface to the shard.

pub mod acknowledge;
mod dead_letter_batch;
mod dead_letter_error;
mod dead_letters;
pub mod fetch;
mod host;
mod hosted_partition;
pub mod peers;
pub mod resume;
mod table;
mod tasks;

pub use dead_letter_error::DeadLetterError;
pub use host::ShareHost;
pub use table::{BlockedPartition, HostedSharePartitions};

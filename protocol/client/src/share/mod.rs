//! Share groups (KIP-932).
//!
//! - `consumer`: fetching from the assigned partitions, with retries;
//! - `member`: heartbeats; `session`: the share session with one leader; `acquired`: the records of a
//!   response;
//! - `offsets`: describing, resetting and deleting start offsets.

mod acquired;
mod consumer;
mod member;
mod offsets;
mod session;

pub use acquired::{Acknowledgement, ShareRecord};
pub use consumer::ShareConsumer;
pub use offsets::{ShareOffset, ShareOffsets};
pub use session::ShareFetchOptions;

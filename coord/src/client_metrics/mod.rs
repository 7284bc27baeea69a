//! Client metrics (KIP-714), without I/O.
//!
//! - `subscriptions`: the union of the subscriptions that match one client;
//! - `admission`: whether a client instance may push now.

mod admission;
mod subscriptions;

pub use admission::{Admission, Rejection};
pub use subscriptions::{RequestedMetrics, Subscriptions};

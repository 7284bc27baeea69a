//! Client metrics (KIP-714), without I/O.
//!
//! - `requested`: what all subscriptions together ask of one client;
//! - `admission`: whether a client instance may push now.

mod admission;
mod requested;

pub use admission::{Admission, Rejection};
pub use requested::{Requested, Subscriptions};

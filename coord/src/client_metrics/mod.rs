//! Client metrics (KIP-714), without I/O.
//!
//! - `subscription`: one subscription, and the clients that it matches;
//! - `requested`: what all subscriptions together ask of one client;
//! - `admission`: whether a client instance may push now.

mod admission;
mod requested;
mod subscription;

pub use admission::{Admission, Rejection};
pub use requested::{Requested, Subscriptions};
pub use subscription::{ClientInstance, SUBSCRIPTIONS_MAX, Subscription};

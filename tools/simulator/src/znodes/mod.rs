//! The invariants of the znode tree. [`history`] records every committed state, and [`model`] computes the
//! expected responses.

mod history;
mod model;

pub(crate) use history::{Exchange, ZnodeHistory, stamp};

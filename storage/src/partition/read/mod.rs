//! The read path of a log.
//!
//! | module | subject |
//! |---|---|
//! | `fetch`, `cold` | reads from memory and from segment files |
//! | `lookup` | offset lookup by timestamp |
//! | `remote` | reads from tiered storage |
//! | `load_index` | loading and rebuilding indexes |
//! | `scan` | iterating over a segment's batches |

pub(crate) mod cold;
mod fetch;
mod load_index;
pub(super) mod lookup;
mod remote;
pub(crate) mod scan;

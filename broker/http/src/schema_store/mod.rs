//! This node's part of the schema registry. Until it is used, it has no state and no process.
//!
//! - `store`: the copy of the registry's state, and changes to it;
//! - `job`, `worker`, `pool`: the processes that parse schemas and records;
//! - `codec`: decodes and encodes records by their schema ids.

mod codec;
mod job;
mod pool;
mod store;
mod worker;

pub use codec::Decoded;
pub(crate) use codec::group_by_id;
pub(crate) use job::Inspection;
pub use job::Operation;
pub use store::{Freshness, SchemaStore};
pub use worker::run_schema_worker;

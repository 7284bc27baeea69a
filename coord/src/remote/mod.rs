//! The catalog of tiered storage: the manifest of each tiered partition, and the objects that await deletion.
//!
//! - `catalog`: the coordinator of one partition of `__remote_logs`;
//! - `record`: its commands and records;
//! - `step`: the requests to all brokers for restore points, restores, clones and partition recovery.

mod catalog;
mod record;
mod step;

pub use catalog::{Catalog, CatalogReply, CloneFamily};
pub use record::{CatalogRecord, Command, Garbage, GarbageKey};
pub use step::{Leadership, PackRequest, Report, Step};

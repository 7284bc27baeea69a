//! Removal of expired records, producer state and partition directories.
//!
//! | module | subject |
//! |---|---|
//! | `retention`, `spares` | deleting old segments; keeping their files for recycling |
//! | `compaction` | choosing the next log to compact |
//! | `producers` | expiry of producer state, and the limit on it |
//! | `reassigned` | removed replicas of tiered partitions, until their chunks are verified |
//! | `strays` | leftover data of deleted or unknown partitions |

mod compaction;
pub(super) mod producers;
pub(super) mod reassigned;
pub(super) mod retention;
pub(crate) mod spares;
pub(crate) mod strays;

//! Recovery of a log at startup, and the state that a new replica starts from.
//!
//! | module | subject |
//! |---|---|
//! | `segments` | segment recovery at startup |
//! | `stash` | a copy of a dropped log, kept while the log is replicated again |
//! | `seed` | the initial epochs and producers of a new replica of a tiered log |
//! | `salvage` | damage found at startup |

mod salvage;
pub(super) mod seed;
pub(crate) mod segments;
pub(super) mod stash;

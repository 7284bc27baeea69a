//! The write path of a log.
//!
//! | module | subject |
//! |---|---|
//! | `append` | validation of client batches, and the append path shared with replication |
//! | `flush` | flushing batches to segment files; rolling segments |
//! | `large_batch`, `bypass`, `backlog` | journal bypass for large batches and busy logs |
//! | `preallocation` | preallocated space in the active segment |
//! | `recycle` | reuse of deleted segment files |
//! | `truncate` | truncation of a follower's log |
//! | `flush_policy` | `flush.messages` and `flush.ms` |
//! | `projection` | the projected segments after the next flush |

pub(super) mod append;
pub(crate) mod backlog;
mod bypass;
pub(crate) mod flush;
pub(crate) mod flush_policy;
pub(crate) mod large_batch;
mod preallocation;
mod projection;
pub(crate) mod recycle;
pub(super) mod truncate;

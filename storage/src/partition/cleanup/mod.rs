//! Removal of records: retention, DeleteRecords and compaction.
//!
//! | module | subject |
//! |---|---|
//! | [`cleaner`] | log compaction |
//! | `log_start`, [`retention`] | DeleteRecords; the retention policy |

pub mod cleaner;
mod log_start;
pub mod retention;

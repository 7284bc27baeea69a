//! The caches that the readers of a store share.
//!
//! | module | subject |
//! |---|---|
//! | [`cache`], `cache_demand` | the tail cache over the journal's commit buffers; its adaptive size |
//! | `read_ahead` | read-ahead for sequential readers of cold data |

pub mod cache;
pub(super) mod cache_demand;
pub(crate) mod read_ahead;

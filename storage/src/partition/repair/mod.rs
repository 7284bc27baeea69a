//! Detection, quarantine and repair of damaged segments.
//!
//! | module | subject |
//! |---|---|
//! | `intact_batches`, `scrub`, `rewrite` | reading a damaged segment; verifying segments; rewriting them from other replicas |
//! | `damage`, `damaged_files` | damage tracking; quarantined files |

pub(crate) mod damage;
pub(crate) mod damaged_files;
pub(super) mod intact_batches;
pub(super) mod rewrite;
mod scrub;

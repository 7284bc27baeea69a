//! Copies ACLs and quotas, and lists the users whose passwords have to be set again. Nothing is removed or
//! replaced in the target cluster.
//!
//! - `step`: reads both clusters, and reports the result;
//! - `acls`: which ACLs are created, in which order, and which topics they leave exposed.

mod acls;
mod step;

pub(crate) use step::copy;

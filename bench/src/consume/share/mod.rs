//! `bench consume --share`: consumers of a temporary share group, which accept every record.
//!
//! - `measure`: options, the group and the report; `worker`: the consumers of one core;
//! - `delivery`: the counts of one fetch; `tracker`: lost and duplicated records, across all consumers.

mod delivery;
mod measure;
mod tracker;
mod worker;

pub(crate) use measure::{ShareArgs, measure};

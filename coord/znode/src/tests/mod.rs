//! Tests of the coordinator through the ZooKeeper protocol: edge cases, and random operations against a naive
//! model.

mod harness;
mod limits;
mod model;
mod permissions;
mod restore;
mod sessions;
mod tree;
mod watches;

//! The coordinator as its clients see it: the traps of ZooKeeper's protocol and tree, and random operations beside a naive model.

mod harness;
mod limits;
mod model;
mod permissions;
mod restore;
mod sessions;
mod tree;
mod watches;

//! Sockets.
//!
//! - `listener`: one listening socket per shard, all on the same port;
//! - `socket`: system calls on sockets; `resolver`: host name lookups;
//! - `send`: vectored sends from where the records are; `zero_copy`: sends that the kernel does not copy either;
//! - `tls`: encryption of outgoing data.

pub mod listener;
pub mod resolver;
pub mod send;
pub mod socket;
pub mod tls;
pub mod zero_copy;

/// Size of the length in front of each frame.
pub const LENGTH_BYTES: usize = 4;

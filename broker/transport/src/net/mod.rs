//! Socket I/O.
//!
//! - `listener`: one listening socket per shard, all on the same port;
//! - `socket`: system calls on sockets; `resolver`: host name lookups;
//! - `send`: vectored sends without copies in user space; `zero_copy`: sends that the kernel does not copy
//!   either;
//! - `tls`: encryption of outgoing data.

pub mod listener;
pub mod resolver;
pub mod send;
pub mod socket;
pub mod tls;
pub mod zero_copy;

/// The size of a frame's length prefix.
pub const LENGTH_BYTES: usize = 4;

//! The transport layer: moves bytes between sockets and memory, independently of Kafka requests.
//!
//! - `net`: listening sockets, vectored and zero-copy sends, TLS records, name resolution;
//! - `cluster`: authenticated, encrypted links between nodes.

pub mod cluster;
pub mod net;

//! The part of [`protocol`](../protocol/index.html) that handles every record. It is a crate of its own so that development builds
//! can optimize it, and nothing else.
//!
//! - [`records`]: record batches: parsing, validation and building; [`compression`]: their codecs;
//! - [`message_set`]: records in the formats of clients before Kafka 0.11;
//! - [`error`]: Kafka's error codes, which validation returns.

pub mod compression;
pub mod error;
pub mod message_set;
pub mod records;

//! The per-record code of [`protocol`](../protocol/index.html). It is a separate crate so that development
//! builds can optimize just this part.
//!
//! - [`records`]: record batches: parsing, validation and building; [`compression`]: their codecs;
//! - [`message_set`]: records in the formats of clients before Kafka 0.11;
//! - [`cursor`]: bounds-checked reads from a slice;
//! - [`error`]: Kafka's error codes, which validation returns.

pub mod compression;
pub mod cursor;
pub mod error;
pub mod message_set;
pub mod records;

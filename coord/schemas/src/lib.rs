//! Schemas and their registry, without I/O.
//!
//! | module | subject |
//! |---|---|
//! | `error`, `source` | errors; a schema's text with its references, and their limits |
//! | [`json`] | JSON that keeps the order of keys and the digits of numbers |
//! | `tokens`, `numbers` | tokenization; canonical forms of numbers |
//! | `avro`, `protobuf`, `json_schema` | parsing, printing, compatibility and records of each format |
//! | `parsed` | one interface to the three formats |
//! | [`registry`] | subjects, ids and settings. It never parses a schema. |
//!
//! The libraries for Protobuf and JSON Schema have no bound on their time and may panic, so the broker uses
//! [`ParsedSchema`] only in worker processes.

mod avro;
mod error;
pub mod json;
mod json_schema;
mod numbers;
mod parsed;
mod protobuf;
pub mod registry;
mod source;
mod tokens;

pub use error::SchemaError;
pub use parsed::ParsedSchema;

pub use source::{Format, RECORD_BYTES_MAX, SCHEMA_BYTES_MAX, Source};

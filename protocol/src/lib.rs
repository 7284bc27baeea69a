//! Kafka's wire protocol.
//!
//! - [`message_set`]: records in the formats of clients before Kafka 0.11;
//! - [`messages`]: the structs of all requests, responses and coordinator records, generated from
//!   `protocol/schema`;
//! - [`wire`]: the primitive types, the bounded [`Decoder`] and the [`Encoder`] that shares large records;
//! - [`frame`]: whole frames with length prefix and [`header`];
//! - [`acl`]: the entries of access control lists;
//! - [`api`]: API keys and header versions;
//! - [`error`]: Kafka's error codes;
//! - [`client`]: types and helpers that clients share;
//! - [`crypto`]: hashes and MACs;
//! - [`cursor`]: bounds-checked reads from a slice;
//! - [`duration`]: ISO 8601 durations in configs;
//! - [`escape`], [`redact`]: text without control characters, and without secrets;
//! - [`java_regex`]: the regular expressions in Kafka's settings;
//! - [`otlp`]: the metrics that clients push;
//! - [`partitioner`]: mapping keys to partitions;
//! - [`properties`]: Java's properties files; [`providers`]: references in their values; [`jaas`]: login
//!   configuration;
//! - [`records`]: parsing, validating and building record batches; [`compression`]: their codecs;
//! - [`sasl`]: SASL authentication mechanisms;
//! - [`splitmix`]: reproducible pseudorandom numbers;
//! - [`status`], [`table`]: the progress lines and tables of the command-line tools;
//! - [`uuid_text`](mod@uuid_text): Kafka's text form of UUIDs;
//! - [`zookeeper`]: ZooKeeper's protocol, for its clients.

pub mod acl;
pub mod api;
pub mod client;
pub mod crypto;
pub mod duration;
pub mod frame;
pub mod header;
pub mod jaas;
pub mod java_regex;
pub mod messages;
pub mod otlp;
pub mod partitioner;
pub mod properties;
pub mod providers;
pub mod sasl;
pub mod uuid_text;
pub mod wire;
pub mod zookeeper;

pub use api::ApiKey;
pub use error::ErrorCode;
pub use protocol_records::{compression, cursor, error, message_set, records};
pub use protocol_splitmix as splitmix;
pub use protocol_text::{escape, redact, status, table};
pub use uuid_text::{parse_uuid_text, uuid_text};
pub use wire::{DecodeError, Decoder, EncodeError, Encoder, Message, Records, Request, TaggedFields};

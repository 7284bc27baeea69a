//! The client of a mirror's source cluster: this broker, or Kafka 2.8 or later.
//!
//! Each [`ClusterSource`] has a thread, because files, DNS, OAuth token requests and Kerberos block. They delay
//! neither a shard nor another mirror.
//!
//! - `source`: the shard's side; `worker`: the thread; `clients`: its connections;
//! - `settings`: the files in `mirror_config_dir`; `transport`: TCP and TLS; `error`: what callers are told;
//! - `topics`: names, ids and leaders; `fetch`, `offsets`, `groups`, `admin`: the requests.

mod admin;
mod clients;
mod error;
mod fetch;
mod groups;
mod offsets;
mod settings;
mod source;
mod topics;
mod transport;
mod worker;

pub use settings::config_file;
pub use source::ClusterSource;

//! Client connection settings: TLS and SASL credentials. They use the names of Kafka's `client.properties`,
//! and some of librdkafka's.
//!
//! - [`args`]: command-line options;
//! - [`profiles`]: saved connection profiles;
//! - [`settings`]: parsing a properties file into [`ClientSecurity`]; `credentials`, `oauth`, `unsecured`:
//!   its SASL settings;
//! - `jvm`: the settings in `KAFKA_OPTS`;
//! - [`connector`]: the settings that all connections of a program share;
//! - [`rest`]: requests to another schema registry;
//! - [`tls`]: the TLS client configuration.

pub mod args;
pub mod connector;
mod credentials;
mod https;
mod jvm;
mod oauth;
pub mod profiles;
pub mod rest;
pub mod settings;
pub mod tls;
mod unsecured;

pub use args::{Cluster, ConnectArgs, exit_with_usage, parse_bootstrap};
pub use connector::Connector;
pub use jvm::JvmOptions;
pub use profiles::{Profile, Profiles};
pub use settings::{ClientSecurity, Settings, SettingsError};

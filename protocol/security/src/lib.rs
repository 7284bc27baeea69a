//! A client's TLS and SASL settings, for the tools and for mirrors. They use the names of Kafka's
//! `client.properties`, and some of librdkafka's.
//!
//! - [`settings`]: parsing a properties file into [`ClientSecurity`]; `credentials`, `oauth`, `unsecured`:
//!   its SASL settings;
//! - `jvm`: the settings in `KAFKA_OPTS`;
//! - [`connector`]: the settings that all connections to a cluster share;
//! - [`tls`]: the TLS client configuration; [`https`]: an HTTP client that uses it.

pub mod connector;
mod credentials;
pub mod https;
mod jvm;
mod oauth;
pub mod settings;
pub mod tls;
mod unsecured;

pub use connector::Connector;
pub use jvm::JvmOptions;
pub use settings::{ClientSecurity, Settings, SettingsError};

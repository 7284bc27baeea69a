//! How a client connects: what is encrypted, and who it says it is. The settings are those of Kafka's tools (`client.properties`), and some that librdkafka calls
//! otherwise.
//!
//! - [`args`]: the options that say where and how to connect;
//! - [`profiles`]: connections that are written down once;
//! - [`settings`]: from a file to [`ClientSecurity`];
//! - [`connector`]: what all connections of a program have in common;
//! - [`tls`]: what the client agrees on with a broker;

pub mod args;
pub mod connector;
pub mod profiles;
pub mod settings;
pub mod tls;

pub use args::{Cluster, ConnectArgs};
pub use connector::Connector;
pub use profiles::{Profile, Profiles};
pub use settings::{ClientSecurity, Settings, SettingsError};

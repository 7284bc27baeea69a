//! The `kafka-client` crate on blocking sockets.
//!
//! - `transport`: TCP and TLS streams, and the system clock;
//! - `blocking`: the client's operations as blocking calls.

mod blocking;
mod transport;

pub use client_security::Connector;
pub use kafka_client::*;

pub(crate) use self::blocking::BlockingShareConsumer;
pub use self::blocking::{Client, Connection};

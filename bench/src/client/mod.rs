//! The Kafka client (`kafka_client`) on the broker's runtime.
//!
//! The client does everything except the produce and fetch loops, which borrow a connection's [`Socket`] and
//! pipeline requests on it.
//!
//! | module | contents |
//! |---|---|
//! | `brokers` | the target cluster and its clients |
//! | `transport` | the client's transport |
//! | `socket`, `tls` | frames over TCP and TLS |
//! | `topic` | creating a topic, looking up its offsets |

mod brokers;
mod socket;
mod tls;
mod topic;
mod transport;

pub(crate) use brokers::{Brokers, CLIENT_ID, ConnectionSettings, REQUEST_TIMEOUT, connect_to_broker};
pub(crate) use kafka_client::Topic;
pub(crate) use socket::{FrameReader, Socket};
pub(crate) use topic::{ensure_topic, leaders, list_offsets};
pub(crate) use transport::{Client, Connection, FramedSocket, TransactionalProducer};

//! Connects the console to the Kafka client.
//!
//! - `transport`: carries the client's requests to nodes;
//! - `routing`: takes leaders and replicas from this node's metadata image, so that pages need no Metadata requests;
//! - `error`: turns client errors into HTTP responses.

mod error;
mod routing;
mod transport;

pub use error::topic_error;
pub use routing::{all_leaders, leader, leaders, leaders_in, partition_indexes, replicas, require_leader};
pub use transport::Client;

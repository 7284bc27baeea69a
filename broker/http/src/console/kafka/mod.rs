//! Connects the console to the Kafka client.
//!
//! - `transport`: carries the client's requests to nodes;
//! - `routing`: takes leaders and replicas from this node's metadata image, so that pages need no Metadata requests;
//! - `fetched`: fetches records;
//! - `error`: turns client errors into HTTP responses.

mod error;
mod fetched;
mod routing;
mod transport;

pub use error::topic_error;
pub use fetched::{Fetched, fetch};
pub use routing::{
    all_leaders, leader, leaders, leaders_in, partition_indexes, replicas, require_leader,
    selected_partitions,
};
pub use transport::Client;

//! Connects HTTP handlers to the Kafka client.
//!
//! - `operator`: the caller; `view`: the cluster metadata that it may see;
//! - `transport`: carries the client's requests to nodes;
//! - `routing`: reads leaders and replicas from this node's metadata image, so that handlers need no Metadata
//!   requests;
//! - `fetched`: fetches records; `payload`: decompresses them; `positions`: a reader's offsets;
//! - `retry`: waits out transient errors of a partition;
//! - `error`: turns client errors into HTTP responses.

mod error;
mod fetched;
mod operator;
mod payload;
mod positions;
mod retry;
mod routing;
mod transport;
mod view;

pub use error::{require, topic_error};
pub use fetched::{BATCH_TOO_LARGE, FetchedBatches, fetch};
pub use operator::Operator;
pub use payload::{Payload, PayloadError};
pub use positions::Positions;
pub use retry::ProducerLease;
pub use routing::{
    all_leaders, leader, leaders, leaders_in, partition_indexes, partitions_to_read, replicas,
    require_leader, selected_partitions, topic_leaders,
};
pub use transport::Client;
pub use view::MetadataView;

//! The Kafka client of `brokerctl`, `bench`, the console and the HTTP proxy.
//!
//! The client is asynchronous and has no executor. A [`Transport`] supplies its sockets and clock; only SASL
//! session renewal reads the system's clock. The methods of [`Client`] take `&self` and may run concurrently.
//! Futures need not be `Send`.
//!
//! | module | subject |
//! |---|---|
//! | `transport` | the sockets and clock that the application supplies |
//! | `connection`, `sasl` | one connection: version negotiation, authentication, requests |
//! | `client`, `pool` | routing, retries, connection reuse |
//! | `fan_out` | concurrent requests to several brokers, with partial results |
//! | `metadata`, `new_topic`, `coordinator` | topics, leaders and coordinators |
//! | `offsets`, `position`, `produce`, `fetch` | partition data |
//! | `leaders`, `fetch_round` | cached leaders, and fetches routed with them |
//! | `consumer` | reading records from assigned partitions, with retries |
//! | `group` | descriptions and offset resets of all group types; consumer groups' offsets and membership |
//! | `share` | share groups: the consumer, start offsets |
//! | `transaction` | transactions: the producer, descriptions, finding and aborting hanging transactions |
//! | `admin` | topics, configs, ACLs, users, quotas, reassignments, the cluster, this broker's extensions |
//! | `error` | error types |

mod admin;
mod client;
mod connection;
mod consumer;
mod coordinator;
mod error;
mod fan_out;
mod fetch;
mod fetch_round;
mod group;
mod leaders;
mod metadata;
mod new_topic;
mod offsets;
mod pool;
mod position;
mod produce;
mod sasl;
mod share;
#[cfg(test)]
mod tests;
mod transaction;
mod transport;

pub use protocol::client::lag::LogRange;
pub use protocol::client::{Partition, Topic, TopicPartition};

pub use admin::*;
pub use client::{Client, Config, RETRY_BACKOFF};
pub use connection::{Connection, Versions};
pub use consumer::{ConsumeError, Consumer, ConsumerConfig, ConsumerEvent};
pub use coordinator::{CoordinatorType, OFFSETS_TOPIC, UnavailableCoordinator};
pub use error::{ClientError, check, code_text, nearest};
pub use fan_out::{Partial, PartitionsByBroker};
pub use fetch::FetchLimits;
pub use fetch_round::{FetchOptions, FetchRound, FetchedPartition};
pub use group::*;
pub use leaders::LeaderCache;
pub use metadata::{is_recreated, select_partitions};
pub use offsets::OffsetSpec;
pub use pool::PooledConnection;
pub use position::LogPosition;
pub use produce::{AppendInfo, ProduceBatch};
pub use sasl::{BearerSource, Credentials};
pub use share::*;
pub use transaction::*;
pub use transport::{Route, Stream, Target, Transport};

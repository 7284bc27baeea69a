//! A client transport without sockets. It hands request frames to this node's handlers, or to another node
//! over the cluster links.
//!
//! Frames are encoded and decoded on the HTTP thread, not on a shard.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_runtime::placement::ShardId;
use broker_server::api::console_links;
use broker_server::shard::InternalRequestError;
use broker_server::shard::peers::PeerError;
use broker_transport::net::LENGTH_BYTES;
use bytes::Bytes;
use coord::types::BrokerId;
use kafka_client::{ClientError, Config, Route, Stream, Target, Transport};
use protocol::ApiKey;
use protocol::wire::Few;

use super::error::no_memory;
use crate::access::Port;
use crate::kafka::Operator;
use crate::limits::{self, FETCHES, LimitError, Share, Tenant, account};

/// The timeout that is sent in requests.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Additional time to wait for a response, so that a node can report its own timeout.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);

/// The multiple of a response's size that is charged for it and its decoded form.
const RESPONSE_COPIES: usize = 3;

/// Versions are not negotiated. Every release that can be in the same cluster must support these.
const VERSIONS: &[(ApiKey, i16)] = &[
    (ApiKey::AlterClientQuotas, 1),
    (ApiKey::AlterUserScramCredentials, 0),
    (ApiKey::ConsumerGroupDescribe, 1),
    (ApiKey::CreateAcls, 3),
    (ApiKey::CreatePartitions, 3),
    (ApiKey::CreateTopics, 7),
    (ApiKey::DeleteAcls, 3),
    (ApiKey::DeleteGroups, 2),
    (ApiKey::DeleteTopics, 6),
    (ApiKey::DescribeAcls, 3),
    (ApiKey::DescribeClientQuotas, 1),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::DescribeGroups, 6),
    (ApiKey::DescribeLogDirs, 4),
    (ApiKey::DescribeProducers, 0),
    (ApiKey::DescribeQuorum, 2),
    (ApiKey::DescribeTransactions, 0),
    (ApiKey::DescribeUserScramCredentials, 0),
    (ApiKey::Fetch, 12),
    (ApiKey::FindCoordinator, 4),
    (ApiKey::IncrementalAlterConfigs, 1),
    (ApiKey::InitProducerId, 5),
    (ApiKey::ListGroups, 5),
    (ApiKey::ListOffsets, 7),
    (ApiKey::ListTransactions, 1),
    (ApiKey::Metadata, 12),
    (ApiKey::OffsetCommit, 9),
    (ApiKey::OffsetFetch, 8),
    (ApiKey::Produce, 12),
    // Only sent to a node that has listed a streams group.
    (ApiKey::StreamsGroupDescribe, 1),
    (ApiKey::WriteTxnMarkers, 1),
    // Only sent for a tiered topic.
    (ApiKey::DescribeTieredLogs, 0),
    // Only sent for a share group.
    (ApiKey::AlterShareGroupOffsets, 0),
    (ApiKey::DescribeShareGroupOffsets, 1),
    (ApiKey::ShareGroupDescribe, 1),
    // Only sent in format version 3.
    (ApiKey::DescribeMirrors, 0),
    // A node that rejects it is reported as running an earlier release.
    (ApiKey::DescribeConnections, 0),
];

/// The console's Kafka client.
pub type Client<'a> = kafka_client::Client<NodeTransport<'a>>;

impl<'a> Operator<'a> {
    /// A client with this caller's permissions. It does not retry, so a request fails fast and a change is
    /// never sent twice.
    pub fn client(self) -> Client<'a> {
        self.retrying_client(Duration::ZERO)
    }

    /// A client for one group or transactional id. It waits for a coordinator that is loading or moving.
    pub fn coordinator_client(self) -> Client<'a> {
        self.retrying_client(REQUEST_TIMEOUT)
    }

    /// A client that retries, for requests that are safe to repeat.
    pub fn retrying_client(self, retry_timeout: Duration) -> Client<'a> {
        self.client_with(retry_timeout, None)
    }

    /// A client for fetches. If `reservation` is absent, released or too small, a response needs a share of
    /// [`FETCHES`] on arrival, and is dropped without one.
    pub(super) fn fetching_client(self, reservation: Weak<Share>) -> Client<'a> {
        self.client_with(Duration::ZERO, Some(reservation))
    }

    fn client_with(self, retry_timeout: Duration, reservation: Option<Weak<Share>>) -> Client<'a> {
        let config = Config {
            retry_timeout,
            ..Config::new(self.caller.port.client_id(), Vec::new(), REQUEST_TIMEOUT)
        };
        Client::new(NodeTransport { operator: self, reservation }, config)
    }
}

/// Reaches nodes by id.
pub struct NodeTransport<'a> {
    operator: Operator<'a>,
    reservation: Option<Weak<Share>>,
}

impl NodeTransport<'_> {
    /// This node if it is a broker, otherwise an unfenced broker.
    async fn any_broker(&self) -> Result<BrokerId, ClientError> {
        if self.operator.admin.broker.config.process_roles.broker() {
            return Ok(self.operator.node_id());
        }
        let unavailable = |reason: &str| ClientError::Connect {
            address: "a broker".to_owned(),
            source: io::Error::other(reason),
        };
        let view =
            self.operator.view().await.map_err(|_| unavailable("this node has no cluster metadata yet"))?;
        view.active().first().copied().ok_or_else(|| unavailable("all brokers are down"))
    }
}

impl<'a> Transport for NodeTransport<'a> {
    type Stream = NodeStream<'a>;

    async fn connect(&self, address: &str, _timeout: Duration) -> Result<NodeStream<'a>, ClientError> {
        let source = io::Error::new(io::ErrorKind::Unsupported, "the console reaches nodes only by id");
        Err(ClientError::Connect { address: address.to_owned(), source })
    }

    async fn route(&self, target: Target) -> Result<Option<Route<NodeStream<'a>>>, ClientError> {
        let node = match target {
            Target::AnyBroker => self.any_broker().await?,
            // Every node forwards to the active controller.
            Target::Controller => self.operator.node_id(),
            Target::Broker(id) => BrokerId(id),
        };
        let is_forwarded = matches!(target, Target::Controller);
        let stream = NodeStream {
            operator: self.operator,
            reservation: self.reservation.clone(),
            node,
            is_forwarded,
            request: None,
        };
        let versions = VERSIONS.iter().map(|&(key, version)| (key as i16, version..=version)).collect();
        Ok(Some(Route { peer: stream.peer(), stream, versions }))
    }

    fn now(&self) -> Duration {
        self.operator.admin.broker.started.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Exchanges one request at a time with one node. A request is delivered when its response is awaited.
pub struct NodeStream<'a> {
    operator: Operator<'a>,
    reservation: Option<Weak<Share>>,
    node: BrokerId,
    /// Whether `node` forwards the requests to the active controller.
    is_forwarded: bool,
    /// The pending request, without its length prefix.
    request: Option<Bytes>,
}

impl NodeStream<'_> {
    fn peer(&self) -> String {
        match self.is_forwarded {
            true => "the active controller".to_owned(),
            false => format!("node {}", self.node.0),
        }
    }

    fn error(&self, reason: impl Into<String>) -> ClientError {
        ClientError::Connection { address: self.peer(), source: io::Error::other(reason.into()) }
    }

    /// Sends a request and awaits its response. The inner error is the reason that the response was dropped.
    async fn exchange(&self, request: Bytes) -> Result<Result<ResponseFrame, LimitError>, ExchangeError> {
        static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);
        let Operator { admin, caller } = self.operator;
        let (node, is_local) = (self.node, self.node == self.operator.node_id());
        let (reservation, tenant) = (self.reservation.clone(), account::tenant().on_node(node.0));
        let session = caller.session.clone();
        if console_links::is_change_request(&request) {
            caller.mark_audited();
        }
        let shard = match caller.port {
            Port::Proxy => ShardId(NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % admin.broker.shard_count()),
            _ => CONTROLLER_SHARD,
        };
        let response = admin.shards.call(shard, move |shard| {
            let shard = shard.clone();
            async move {
                if shard.net.get().is_none() {
                    return Err(ExchangeError::Starting);
                }
                let segments = match is_local {
                    true => console_links::handle_locally(&shard, session, request).await?,
                    false => console_links::handle_remotely(&shard, node, session, request).await?,
                };
                Ok(ResponseFrame::new(segments, reservation, tenant))
            }
        });
        response.await
    }
}

/// Why a node did not respond.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("this node is still starting")]
    Starting,
    #[error(transparent)]
    Local(#[from] InternalRequestError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// A response in transit from a shard to an HTTP thread.
struct ResponseFrame {
    segments: Vec<Bytes>,
    bytes: usize,
    _share: Option<Arc<Share>>,
}

impl ResponseFrame {
    fn new(
        segments: Vec<Bytes>,
        reservation: Option<Weak<Share>>,
        tenant: Tenant,
    ) -> Result<ResponseFrame, LimitError> {
        let bytes = limits::check_item(segments.iter().map(Bytes::len).sum())?;
        let share = reservation.filter(|_| bytes > account::FREE_BYTES).map(|reservation| {
            // The largest reservation is half of the largest response.
            let reserved = reservation.upgrade().filter(|share| bytes <= 2 * share.amount());
            reserved.or_else(|| FETCHES.try_take(tenant, bytes).map(Arc::new)).ok_or_else(|| {
                // A long poll never had a reservation, and is retried with one.
                let shortage = LimitError::Exhausted(FETCHES.name);
                if reservation.ptr_eq(&Weak::new()) { shortage } else { FETCHES.reject(shortage) }
            })
        });
        Ok(ResponseFrame { segments, bytes, _share: share.transpose()? })
    }
}

impl Stream for NodeStream<'_> {
    fn throttled(&mut self, time_ms: i32) {
        self.operator.admin.throttles.record(self.operator.caller, time_ms.into());
    }

    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError> {
        self.request = Some(frame_body(&frame));
        Ok(())
    }

    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError> {
        let request = self.request.take().ok_or_else(|| self.error("no request is pending"))?;
        let is_fetch = request.starts_with(&(ApiKey::Fetch as i16).to_be_bytes());
        // This request has no timeout of its own whose response would be worth waiting for.
        let is_immediate = request.starts_with(&(ApiKey::DescribeConnections as i16).to_be_bytes());
        let grace = if is_immediate { Duration::ZERO } else { RESPONSE_GRACE };
        match tokio::time::timeout(timeout + grace, self.exchange(request)).await {
            Ok(Ok(frame)) => {
                let ResponseFrame { segments, bytes, _share } = frame.map_err(no_memory)?;
                // Readers fetch in a loop, and charge their batches themselves.
                if !is_fetch && bytes > account::FREE_BYTES {
                    account::charge(RESPONSE_COPIES * bytes).map_err(no_memory)?;
                }
                Ok(frame_body(&segments))
            }
            Ok(Err(ExchangeError::Peer(error))) if error.suggests_older_release() => {
                Err(ClientError::Rejected {
                    action: self.peer(),
                    code: protocol::ErrorCode::UNSUPPORTED_VERSION,
                    message: Some(format!(
                        "{} must be upgraded before it can serve the HTTP requests of users",
                        self.peer()
                    )),
                })
            }
            Ok(Err(error)) => Err(self.error(error.to_string())),
            Err(_) => Err(ClientError::Connection {
                address: self.peer(),
                source: io::Error::new(io::ErrorKind::TimedOut, "request timed out"),
            }),
        }
    }
}

/// Joins the segments of a frame and strips its length prefix. A truncated frame becomes empty, which fails
/// to decode.
fn frame_body(segments: &[Bytes]) -> Bytes {
    let frame: Bytes = match segments {
        [frame] => frame.clone(),
        _ => segments.concat().into(),
    };
    frame.slice(LENGTH_BYTES.min(frame.len())..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_response_counts_as_a_rejection_unless_its_fetch_is_retried() {
        let (tenant, bytes) = (Tenant::named("reader").on_node(1), 1 << 20);
        let _all: Vec<_> = std::iter::from_fn(|| FETCHES.try_take(tenant, bytes)).collect();
        let released = Arc::downgrade(&Arc::new(FETCHES.empty(tenant)));
        for (reservation, rejections) in [(Weak::new(), 0), (released, 1)] {
            assert!(ResponseFrame::new(vec![vec![0; bytes].into()], Some(reservation), tenant).is_err());
            assert_eq!(FETCHES.usage().rejections, rejections);
        }
    }

    #[test]
    fn the_length_prefix_is_stripped_wherever_the_segments_are_split() {
        let frame = Bytes::from_static(b"\0\0\0\x02ab");
        assert_eq!(frame_body(std::slice::from_ref(&frame)), "ab");
        for split in 0..=frame.len() {
            assert_eq!(frame_body(&[frame.slice(..split), frame.slice(split..)]), "ab");
        }
        assert_eq!(frame_body(&[frame.slice(..2)]), "");
        assert_eq!(frame_body(&[]), "");
    }
}

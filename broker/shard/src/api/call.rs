//! The context of a request in progress, and the row type of the request table.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use broker_config::{ClientListener, Config};
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::security::{AuthorizerConfig, Operation, ResourceType};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::RequestHeader;
use protocol::{ApiKey, Decoder, Message, Request};
use uuid::Uuid;

use super::offsets::rewind::RewindObserver;
use crate::net::activity::TopicUse;
use crate::net::{Connection, DispatchOutcome};
use crate::security::Session;
use crate::shard::Shard;

const LOGGER: &str = "broker::api::call";

/// The kind of node that handles a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandledBy {
    /// The receiving broker. Controller-only nodes do not serve the request, because they host no partitions
    /// or groups.
    Broker,
    /// The receiving node, whatever its roles. Controller-only nodes accept these requests and those of
    /// `ActiveController`, which lets admin clients connect to them directly (KIP-919).
    AnyNode,
    /// The active controller. Other nodes forward the request.
    ActiveController,
}

/// An ACL operation on a type of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequiredPermission {
    pub operation: Operation,
    pub resource_type: ResourceType,
}

/// One row of the table of supported requests.
pub struct ApiSpec {
    pub key: ApiKey,
    /// The lowest advertised version.
    pub min_version: i16,
    /// The highest advertised version.
    pub max_version: i16,
    pub handled_by: HandledBy,
    /// The permissions that the handler checks, as documented in `docs/reference/requests.md`.
    pub permissions: &'static [RequiredPermission],
    /// Whether the API is fully supported. If not, it is advertised only with `unstable_api_versions_enable`.
    pub is_stable: bool,
    pub handler: fn(Call) -> LocalBoxFuture<'static, DispatchOutcome>,
}

impl ApiSpec {
    /// Whether this configuration enables the API. ApiVersions also omits the APIs that the node's roles
    /// exclude, and the telemetry APIs while there is no subscription.
    pub fn is_advertised(&self, config: &Config) -> bool {
        match self.is_telemetry() {
            true => config.client_metrics_enable,
            false => self.is_stable || config.unstable_api_versions_enable,
        }
    }

    /// Whether this is a client metrics API (KIP-714).
    pub fn is_telemetry(&self) -> bool {
        matches!(self.key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry)
    }

    /// Whether the API needs no permission other than Describe and DescribeConfigs. True if it needs none.
    pub fn only_describes(&self) -> bool {
        self.permissions.iter().all(|permission| {
            matches!(permission.operation, Operation::Describe | Operation::DescribeConfigs)
        })
    }
}

/// Whether this node's roles allow it to serve the API.
pub fn is_served_here(shard: &Shard, spec: &ApiSpec) -> bool {
    shard.config().process_roles.broker() || spec.handled_by != HandledBy::Broker
}

/// A request that has been routed to its handler.
pub struct Call {
    /// The shard that handles the request, and owns its connection if it has one.
    pub shard: Rc<Shard>,
    /// `None` for forwarded requests, those from the HTTP layer, and those that a node issues itself.
    pub connection: Option<Rc<Connection>>,
    /// The node that received the request from the client.
    pub received_by: BrokerId,
    /// The client's authenticated identity.
    pub session: Arc<Session>,
    /// The request's row in the request table.
    pub spec: &'static ApiSpec,
    pub key: ApiKey,
    /// The API version of the request and its response.
    pub version: i16,
    pub correlation_id: i32,
    /// The authorizer config that applies to the request.
    pub authorizer_config: AuthorizerConfigSource,
    /// The longest pause of the connection that this request has caused; the response reports at least this.
    pub throttle_time_ms: Cell<i32>,
    /// Set by the audit log for a commit without membership.
    pub rewind_observer: Cell<Option<RewindObserver>>,
    pub(super) frame: Bytes,
    pub(super) body_offset: usize,
}

/// The source of the authorizer config for a request.
pub enum AuthorizerConfigSource {
    /// This node's config.
    Local,
    /// An explicit config, such as that of the forwarding node. `None` if ACLs are not enforced.
    Explicit(Option<Arc<AuthorizerConfig>>),
}

pub type HandlerResult = Result<DispatchOutcome, FatalRequestError>;

/// Boxes a handler's future for the connection to poll. An error closes the connection.
pub fn boxed(
    handler: impl Future<Output = HandlerResult> + 'static,
) -> LocalBoxFuture<'static, DispatchOutcome> {
    Box::pin(handler.map(into_outcome))
}

fn into_outcome(result: HandlerResult) -> DispatchOutcome {
    result.unwrap_or_else(|error| DispatchOutcome::Close(error.to_string()))
}

impl Call {
    /// Creates a call that this broker received, with no connection set. `body_bytes` is the length of the
    /// frame after the header.
    pub fn new(
        shard: &Rc<Shard>,
        session: Arc<Session>,
        spec: &'static ApiSpec,
        header: &RequestHeader<'_>,
        frame: &Bytes,
        body_bytes: usize,
    ) -> Call {
        Call {
            shard: Rc::clone(shard),
            connection: None,
            received_by: shard.broker_id(),
            session,
            spec,
            key: spec.key,
            version: header.request_api_version,
            correlation_id: header.correlation_id,
            authorizer_config: AuthorizerConfigSource::Local,
            throttle_time_ms: Cell::new(0),
            rewind_observer: Cell::new(None),
            frame: frame.clone(),
            body_offset: frame.len() - body_bytes,
        }
    }

    /// A decoder at the start of the request body.
    pub fn decoder(&self) -> Decoder<'_> {
        Decoder::new(&self.frame[self.body_offset..])
    }

    /// Decodes the request body, borrowing from the frame. Trailing bytes are ignored, as in Kafka.
    pub fn decode<'a, M: Request<'a>>(&'a self) -> Result<M, FatalRequestError> {
        M::decode(&mut self.decoder(), self.version)
            .map_err(|error| FatalRequestError::malformed(self.key.name(), error))
    }

    /// The client id in the request header, or an empty string.
    pub fn client_id(&self) -> Cow<'_, str> {
        let header = decode_request_header(&self.frame).map(|(header, _)| header);
        header.ok().and_then(|header| header.client_id).unwrap_or_default()
    }

    /// The client's address. Unspecified for a node's own requests.
    pub fn client_address(&self) -> IpAddr {
        self.session.client_address
    }

    /// The name of the listener that the client connected to, which selects the advertised addresses.
    pub fn listener(&self) -> &str {
        &self.session.listener
    }

    /// The local listener that the client connected to, or the main listener if there is no connection.
    pub fn local_listener(&self) -> &ClientListener {
        let broker = &self.shard.broker;
        self.connection
            .as_ref()
            .map_or(broker.main_listener(), |connection| broker.listener(connection.listener))
    }

    /// Records that the request needs the shard `owner`. A connection may move to the shard that serves most
    /// of its requests.
    pub fn record_affinity(&self, owner: ShardId) {
        if let Some(connection) = &self.connection {
            connection.record_affinity(owner, self.shard.shard_count());
        }
    }

    /// Records that the request uses a topic, which must exist and be authorized.
    pub(crate) fn record_topic(&self, id: Uuid, usage: TopicUse) {
        if let Some(connection) = &self.connection {
            connection.record_topic(id, usage);
        }
    }

    /// The raw request, without its length prefix.
    pub fn frame(&self) -> Bytes {
        self.frame.clone()
    }

    pub fn frame_bytes(&self) -> usize {
        self.frame.len()
    }

    /// The request body, which can outlive the call or move to another shard.
    pub fn body(&self) -> Bytes {
        self.frame.slice(self.body_offset..)
    }

    /// Converts a slice borrowed by [`Call::decode`] into `Bytes`, which can outlive the call or move to
    /// another shard.
    pub fn slice_ref(&self, part: &[u8]) -> Bytes {
        self.frame.slice_ref(part)
    }

    /// Drops this call's reference to the request buffer. The request cannot be decoded afterwards.
    pub fn release_frame(&mut self) {
        self.frame = Bytes::new();
        self.body_offset = 0;
    }

    /// Encodes the response in the request's version.
    pub fn respond<'a, M: Message<'a>>(&self, response: &M) -> HandlerResult {
        self.respond_in_version(response, self.version)
    }

    /// Encodes the response in the given version. Only ApiVersions needs one that differs from the request's.
    pub fn respond_in_version<'a, M: Message<'a>>(&self, response: &M, version: i16) -> HandlerResult {
        let throttled = match self.throttle_time_ms.get() > response.throttle_time_ms() {
            true => response.with_throttle_time_ms(self.throttle_time_ms.get()),
            false => None,
        };
        match encode_response(self.correlation_id, throttled.as_ref().unwrap_or(response), version) {
            Ok(segments) => Ok(DispatchOutcome::Respond(segments)),
            Err(error) => {
                broker_log::error!(request = self.key.name(), version, %error, "cannot encode response");
                Err(FatalRequestError::new(format!(
                    "cannot encode the {} response: {error}",
                    self.key.name()
                )))
            }
        }
    }
}

/// An error that closes the connection without a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalRequestError(String);

impl FatalRequestError {
    /// `reason` is logged.
    pub fn new(reason: impl Into<String>) -> Self {
        FatalRequestError(reason.into())
    }

    pub fn malformed(context: &str, error: impl fmt::Display) -> Self {
        FatalRequestError(format!("malformed request ({context}): {error}"))
    }
}

impl fmt::Display for FatalRequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

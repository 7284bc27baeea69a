//! One request on its way through its handler.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use broker_config::{ClientListener, Config};
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::security::{Operation, ResourceType, Rules};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::RequestHeader;
use protocol::{ApiKey, Decoder, Message, Request};

use crate::net::{Connection, DispatchOutcome};
use crate::security::Session;
use crate::shard::Shard;

const LOGGER: &str = "broker::api::call";

/// The node that answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The broker that the client sends it to. A node that is a controller only does not serve it, because it holds no partitions and coordinates no
    /// groups.
    Broker,
    /// The node that the client sends it to, whatever its roles are. With the requests for the active controller these are what Kafka serves on its
    /// controllers' listener (KIP-919).
    AnyNode,
    /// The active controller. Every other node passes the request on.
    ActiveController,
}

/// Something that a client may be allowed to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Right {
    /// The operation.
    pub operation: Operation,
    /// The type of what it is done to.
    pub resource_type: ResourceType,
}

/// One row of the table of supported requests.
pub struct Served {
    /// Which request.
    pub key: ApiKey,
    /// The lowest version that clients are told.
    pub min_version: i16,
    /// The highest version that clients are told.
    pub max_version: i16,
    /// The node that answers.
    pub answered_by: AnsweredBy,
    /// The rights that its handler asks for; `docs/protocol.md` lists them for people.
    pub needs: &'static [Right],
    /// Whether all of it works. If not, clients hear of it only with `unstable_api_versions_enable`.
    pub is_stable: bool,
    /// The function that answers.
    pub handler: fn(Call) -> LocalBoxFuture<'static, DispatchOutcome>,
}

impl Served {
    /// Whether a node with these settings lets clients know of it.
    pub fn is_offered(&self, config: &Config) -> bool {
        match self.is_telemetry() {
            true => config.client_metrics_enable,
            false => self.is_stable || config.unstable_api_versions_enable,
        }
    }

    /// Whether it is one of the requests for client metrics (KIP-714).
    pub fn is_telemetry(&self) -> bool {
        matches!(self.key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry)
    }

    /// Whether it needs no permission other than to describe.
    pub fn only_describes(&self) -> bool {
        self.needs
            .iter()
            .all(|right| matches!(right.operation, Operation::Describe | Operation::DescribeConfigs))
    }
}

/// Whether this node serves a request of the table.
pub fn is_served_here(shard: &Shard, served: &Served) -> bool {
    shard.config().process_roles.broker() || served.answered_by != AnsweredBy::Broker
}

/// A request that has been routed to its handler.
pub struct Call {
    /// The shard that has the connection.
    pub shard: Rc<Shard>,
    /// Where it came from; none if another node of the cluster has passed it on to this one, the active controller.
    pub connection: Option<Rc<Connection>>,
    /// The broker that the client has sent it to.
    pub received_by: BrokerId,
    /// Who the client is.
    pub session: Arc<Session>,
    /// Its row in the table of requests.
    pub served: &'static Served,
    /// What is asked.
    pub key: ApiKey,
    /// In which version; the answer has the same.
    pub version: i16,
    /// Ties the answer to the request.
    pub correlation_id: i32,
    /// The authorizer rules that apply to it.
    pub rules: RulesSource,
    /// The longest pause of the connection that this request has caused; the response reports at least this.
    pub throttle_time_ms: Cell<i32>,
    pub(super) frame: Bytes,
    pub(super) body_at: usize,
}

/// Whose authorizer rules decide on a request.
pub enum RulesSource {
    /// This node's.
    Local,
    /// These, such as those of the node that forwarded it; none if ACLs are not enforced.
    Given(Option<Arc<Rules>>),
}

/// What a handler returns.
pub type Answer = Result<DispatchOutcome, Refusal>;

/// A handler's future in the form that a connection polls. A refused request costs the client its connection.
pub fn boxed(handler: impl Future<Output = Answer> + 'static) -> LocalBoxFuture<'static, DispatchOutcome> {
    Box::pin(handler.map(outcome))
}

fn outcome(answer: Answer) -> DispatchOutcome {
    answer.unwrap_or_else(|refusal| DispatchOutcome::Close(refusal.to_string()))
}

impl Call {
    /// A request that this broker has received, and not on a connection. `body_bytes` stand behind its header.
    pub fn new(
        shard: &Rc<Shard>,
        session: Arc<Session>,
        served: &'static Served,
        header: &RequestHeader<'_>,
        frame: &Bytes,
        body_bytes: usize,
    ) -> Call {
        Call {
            shard: Rc::clone(shard),
            connection: None,
            received_by: shard.broker_id(),
            session,
            served,
            key: served.key,
            version: header.request_api_version,
            correlation_id: header.correlation_id,
            rules: RulesSource::Local,
            throttle_time_ms: Cell::new(0),
            frame: frame.clone(),
            body_at: frame.len() - body_bytes,
        }
    }

    /// Reads the request; what it borrows lives in the frame. Bytes after it are ignored, as Kafka does.
    pub fn decode<'a, M: Request<'a>>(&'a self) -> Result<M, Refusal> {
        let mut body = Decoder::new(&self.frame[self.body_at..]);
        M::decode(&mut body, self.version).map_err(|error| Refusal::malformed(self.key.name(), error))
    }

    /// The name that the client has given itself in the request's header; empty if none.
    pub fn client_id(&self) -> Cow<'_, str> {
        let header = decode_request_header(&self.frame).map(|(header, _)| header);
        header.ok().and_then(|header| header.client_id).unwrap_or_default()
    }

    /// The client's address; that of nobody if a node of the cluster asks for itself.
    pub fn client_address(&self) -> IpAddr {
        self.session.client_address
    }

    /// The name of the listener that the client has come to: it is told of addresses under that name.
    pub fn listener(&self) -> &str {
        &self.session.listener
    }

    /// This broker's listener that the client has come to.
    pub fn own_listener(&self) -> &ClientListener {
        let broker = &self.shard.broker;
        self.connection
            .as_ref()
            .map_or(broker.main_listener(), |connection| broker.listener(connection.listener))
    }

    /// Notes that the request needs this shard: a connection may move to where most of its requests go.
    pub fn note_call(&self, owner: ShardId) {
        if let Some(connection) = &self.connection {
            connection.note_call(owner, self.shard.count());
        }
    }

    /// The request as it came, without its length.
    pub fn frame(&self) -> Bytes {
        self.frame.clone()
    }

    /// How long the request is.
    pub fn frame_bytes(&self) -> usize {
        self.frame.len()
    }

    /// The request without its header, to outlive the call or to go to another shard.
    pub fn body(&self) -> Bytes {
        self.frame.slice(self.body_at..)
    }

    /// A part of the request (a slice that [`Call::decode`] gave) that outlives it and may go to another shard.
    pub fn share(&self, part: &[u8]) -> Bytes {
        self.frame.slice_ref(part)
    }

    /// Lets go of the request's memory, as far as nothing shares it. What has been read from the request is gone, too.
    pub fn let_go_of_frame(&mut self) {
        self.frame = Bytes::new();
        self.body_at = 0;
    }

    /// The answer as it goes to the client.
    pub fn respond<'a, M: Message<'a>>(&self, response: &M) -> Answer {
        self.respond_in_version(response, self.version)
    }

    /// The answer in another version than the request's, which only ApiVersions may need.
    pub fn respond_in_version<'a, M: Message<'a>>(&self, response: &M, version: i16) -> Answer {
        let throttled = match self.throttle_time_ms.get() > response.throttle_time_ms() {
            true => response.with_throttle_time_ms(self.throttle_time_ms.get()),
            false => None,
        };
        match encode_response(self.correlation_id, throttled.as_ref().unwrap_or(response), version) {
            Ok(segments) => Ok(DispatchOutcome::Respond(segments)),
            Err(error) => {
                broker_log::error!(request = self.key.name(), version, %error, "cannot encode response");
                Err(Refusal::new(format!("cannot encode the {} response: {error}", self.key.name())))
            }
        }
    }
}

/// Why a request gets no answer but costs the client its connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(String);

impl Refusal {
    /// A refusal with its reason, for the log.
    pub fn new(reason: impl Into<String>) -> Self {
        Refusal(reason.into())
    }

    /// The bytes are not what they claim to be.
    pub fn malformed(what: &str, error: impl fmt::Display) -> Self {
        Refusal(format!("malformed request ({what}): {error}"))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

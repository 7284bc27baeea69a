//! Routes a request to its handler, or to the active controller.

use std::rc::Rc;
use std::sync::Arc;

use broker_config::authorizer::config_before_first_broker;
use broker_engine::metrics::requests::name_of;
use broker_runtime::clock;
use bytes::Bytes;
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::ApiKey;
use protocol::frame::decode_request_header;
use protocol::wire::Few;

use super::call::{ApiSpec, AuthorizerConfigSource, Call, FatalRequestError, HandledBy, is_served_here};
use super::security::sasl_authenticate;
use super::{changes, forward, table};
use crate::access::{discovery, login, quotas};
use crate::net::{Connection, DispatchOutcome};
use crate::security::Session;
use crate::shard::Shard;

/// Handles one request. `frame` excludes the length prefix.
///
/// The returned future is polled once before the connection's next request is dispatched, so order-sensitive
/// work must precede its first `await`. It may be dropped at any `await` if the client disconnects, so work
/// that must complete needs its own task.
pub fn dispatch(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    frame: Bytes,
) -> LocalBoxFuture<'static, DispatchOutcome> {
    route(shard, connection, frame)
        .unwrap_or_else(|error| std::future::ready(DispatchOutcome::Close(error.to_string())).boxed_local())
}

/// Finds the handler. As in Kafka, an unsupported API or version closes the connection, except for an unknown
/// version of ApiVersions.
fn route(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    frame: Bytes,
) -> Result<LocalBoxFuture<'static, DispatchOutcome>, FatalRequestError> {
    if connection.auth_state.borrow().awaits_raw_message() {
        return Ok(
            sasl_authenticate::handle_raw(Rc::clone(shard), Rc::clone(connection), frame).boxed_local()
        );
    }
    let (header, body) =
        decode_request_header(&frame).map_err(|error| FatalRequestError::malformed("header", error))?;
    let client_id = header.client_id.as_deref().unwrap_or_default();
    connection.record_client_id(client_id);
    let (key, version) = (header.request_api_key, header.request_api_version);
    let api = table::find(key).filter(|api| api.is_advertised(shard.config())).ok_or_else(|| {
        FatalRequestError::new(format!("request type {} ({key}) is not supported", name_of(key)))
    })?;
    if !is_served_here(shard, api) {
        let name = api.key.name();
        return Err(FatalRequestError::new(format!("{name} is not supported on a controller-only node")));
    }
    let is_known_version = (api.min_version..=api.max_version).contains(&version);
    if !is_known_version && api.key != ApiKey::ApiVersions {
        return Err(FatalRequestError::new(format!(
            "version {version} of {} is not supported",
            api.key.name()
        )));
    }
    let session = session(shard, connection, api)?;
    // As in Kafka, SASL requests are never throttled: their responses have no throttle time.
    let throttle_time_ms = match api.key {
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => 0,
        _ => quotas::charge_request_time(shard, connection, &session, client_id),
    };
    let mut call = Call::new(shard, session, api, &header, &frame, body.remaining());
    call.throttle_time_ms.set(throttle_time_ms);
    call.authorizer_config = authorizer_config_for(shard, connection, api);
    call.connection = Some(Rc::clone(connection));
    Ok(execute(call))
}

/// Selects the authorizer config for a request. Until the first broker registers, a controller-only node
/// cannot know whether the cluster will be secured. It then allows only super users to make changes from
/// other hosts, because a password set now would remain valid in the secured cluster.
fn authorizer_config_for(shard: &Shard, connection: &Connection, api: &ApiSpec) -> AuthorizerConfigSource {
    if api.handled_by == HandledBy::Broker || api.only_describes() {
        return AuthorizerConfigSource::Local;
    }
    match config_before_first_broker(shard.config(), &shard.image()) {
        Some(authorizer_config) if !connection.is_from_this_host() => {
            broker_log::info!(
                target: "audit",
                client_address = %connection.peer.ip(),
                request = api.key.name(),
                "no broker has registered yet, so only super users may change the cluster from another host"
            );
            AuthorizerConfigSource::Explicit(Some(Arc::new(authorizer_config)))
        }
        _ => AuthorizerConfigSource::Local,
    }
}

/// Runs a request that this node has received, and audits it if it is an administrative change.
pub(super) fn execute(call: Call) -> LocalBoxFuture<'static, DispatchOutcome> {
    changes::execute(call, handle_or_forward)
}

/// Runs the request's handler, or forwards the request to the active controller.
fn handle_or_forward(call: Call) -> LocalBoxFuture<'static, DispatchOutcome> {
    let api = call.spec;
    if call.shard.broker.cluster.is_some() && forward::is_for_controller(api, &call) {
        return forward::handle(call).boxed_local();
    }
    (api.handler)(call)
}

/// The requests that are allowed before authentication.
const LOGIN_REQUESTS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

/// Returns the session for a request. Fails if the connection is unauthenticated or its session has expired,
/// except for login requests.
fn session(shard: &Shard, connection: &Connection, api: &ApiSpec) -> Result<Arc<Session>, FatalRequestError> {
    let is_login = LOGIN_REQUESTS.contains(&api.key);
    let name = api.key.name();
    match login::session(shard, connection) {
        Some(session) if is_login || session.expires_at.is_none_or(|end| clock::monotonic_ms() < end) => {
            Ok(session)
        }
        Some(_) => Err(FatalRequestError::new(format!(
            "received {name} after the session expired (connections.max.reauth.ms)"
        ))),
        None if is_login => Ok(login::unauthenticated_session(shard, connection)),
        None => {
            let reason = login::unauthenticated_reason(shard, connection);
            Err(FatalRequestError::new(format!("received {name} before authentication ({reason})")))
        }
    }
}

/// Handles a request that a node, possibly this one, has forwarded to this node as the active controller.
/// Returns `None` if the request is invalid, is not for the controller, or produces no response.
pub(crate) async fn handle_forwarded(
    shard: &Rc<Shard>,
    received_by: BrokerId,
    frame: Bytes,
) -> Option<Few<Bytes>> {
    let (session, frame) = match Session::split_off(&frame) {
        Some(parts) => parts,
        // A malformed client session must not be mistaken for a node's own request.
        None if frame.ends_with(b"SESS") => return None,
        None => (Session::for_node(), frame),
    };
    let authorizer_config = match session.is_privileged || received_by == shard.broker_id() {
        true => AuthorizerConfigSource::Local,
        false => AuthorizerConfigSource::Explicit(
            discovery::sender_authorizer_config(shard, received_by).await.map(Arc::new),
        ),
    };
    let (header, body) = decode_request_header(&frame).ok()?;
    let (key, version) = (header.request_api_key, header.request_api_version);
    let api = table::find(key).filter(|api| (api.min_version..=api.max_version).contains(&version))?;
    let mut call = Call::new(shard, Arc::new(session), api, &header, &frame, body.remaining());
    (call.received_by, call.authorizer_config) = (received_by, authorizer_config);
    if !forward::is_for_controller(api, &call) {
        return None;
    }
    match (api.handler)(call).await {
        DispatchOutcome::Respond(segments) => Some(segments),
        _ => None,
    }
}

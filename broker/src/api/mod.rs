//! Request handlers: one request type, one file; [`table`] says which versions of which are served, and is the list that clients see.
//!
//! - [`call`]: one request on its way: decoding it, answering it, refusing it;
//! - [`table`]: the requests served, with their versions, their handlers and the nodes that answer them;
//! - `authorize`: what a handler asks before it does something;
//! - [`leader_hints`]: who leads, for clients that asked somebody else;
//! - [`old_versions`]: errors for clients that do not know them; [`old_produce`], [`old_fetch`]: records in their formats;
//! - [`operator`]: requests that come without a connection, from the console;
//! - [`forward`]: requests that the active controller answers, wherever a client sends them;
//! - everything else: the handler of the request that gives the file its name.

mod acls;
pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod add_raft_voter;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_user_scram_credentials;
pub mod api_versions;
pub mod authorize;
pub mod call;
mod configs;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
mod coordinate;
pub mod coordinator_topic;
pub mod copy_records;
pub mod create_acls;
pub mod create_delegation_token;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_delegation_token;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod end_txn;
pub mod expire_delegation_token;
pub mod fetch;
pub mod find_coordinator;
mod forward;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
mod leader_hints;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
mod loggers;
mod merge;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
mod old_fetch;
mod old_produce;
mod old_versions;
pub mod operator;
pub mod produce;
pub mod remove_raft_voter;
pub mod renew_delegation_token;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod sync_group;
pub mod table;
mod tokens;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod update_features;
pub mod write_txn_markers;

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::ApiKey;
use protocol::frame::decode_request_header;
use protocol::wire::Few;

use call::RulesSource;
pub use call::{Answer, Call, Refusal};
use table::{AnsweredBy, Served};

use crate::net::{Connection, DispatchOutcome};
use crate::runtime::clock;
use crate::security::authorize::discovery;
use crate::security::{Session, login, quotas};
use crate::shard::Shard;

/// Answers one request: `frame` is the request without the length in front. The returned future is polled once before the next request
/// of the connection is looked at, so what must happen in order belongs before its first wait. It may be dropped at any wait, when the client goes
/// away: what must be finished regardless belongs into a task of its own.
pub fn dispatch(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    frame: Bytes,
) -> LocalBoxFuture<'static, DispatchOutcome> {
    route(shard, connection, frame).unwrap_or_else(|refusal| {
        std::future::ready(DispatchOutcome::Close(refusal.to_string())).boxed_local()
    })
}

/// Finds the handler. As in Kafka, whatever has none costs the client its connection, except ApiVersions in a version from the future.
fn route(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    frame: Bytes,
) -> Result<LocalBoxFuture<'static, DispatchOutcome>, Refusal> {
    if login::awaits_raw_message(connection) {
        return Ok(
            sasl_authenticate::answer_raw(Rc::clone(shard), Rc::clone(connection), frame).boxed_local()
        );
    }
    let (header, body) =
        decode_request_header(&frame).map_err(|error| Refusal::malformed("header", error))?;
    let (key, version) = (header.request_api_key, header.request_api_version);
    let served = table::find(key)
        .filter(|served| served.is_offered(shard.config()))
        .ok_or_else(|| Refusal::new(format!("request type {} ({key}) is not supported", name_of(key))))?;
    if !is_served_here(shard, served) {
        let name = served.key.name();
        return Err(Refusal::new(format!("this node is a controller only, and does not serve {name}")));
    }
    let is_known_version = (served.min_version..=served.max_version).contains(&version);
    if !is_known_version && served.key != ApiKey::ApiVersions {
        return Err(Refusal::new(format!("version {version} of {} is not supported", served.key.name())));
    }
    let session = session(shard, connection, served)?;
    // As in Kafka, a login is never throttled: its responses have no field to say so.
    let throttle_time_ms = match served.key {
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => 0,
        _ => {
            quotas::note_request(shard, connection, &session, header.client_id.as_deref().unwrap_or_default())
        }
    };
    let call = Call::new(shard, session, served, &header, &frame, body.remaining());
    call.throttle_time_ms.set(throttle_time_ms);
    Ok(carry_out(Call { connection: Some(Rc::clone(connection)), ..call }))
}

/// Has the request answered: by its handler here, or by the active controller.
fn carry_out(call: Call) -> LocalBoxFuture<'static, DispatchOutcome> {
    let served = call.served;
    if call.shard.broker.cluster.is_some() && forward::is_for_controller(served, &call) {
        return forward::handle(call).boxed_local();
    }
    (served.handler)(call)
}

/// The requests by which clients say who they are.
const LOGIN_REQUESTS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

/// Who sends the request.
fn session(shard: &Shard, connection: &Connection, served: &Served) -> Result<Arc<Session>, Refusal> {
    let is_login = LOGIN_REQUESTS.contains(&served.key);
    let name = served.key.name();
    match login::session(shard, connection) {
        Some(session) if is_login || session.ends.is_none_or(|end| clock::monotonic_ms() < end) => {
            Ok(session)
        }
        Some(_) => {
            Err(Refusal::new(format!("{name} after the end of the session (connections.max.reauth.ms)")))
        }
        None if is_login => Ok(login::stranger(shard, connection)),
        None => {
            let why = login::why_unknown(shard, connection);
            Err(Refusal::new(format!("{name} before the client has said who it is ({why})")))
        }
    }
}

/// Whether this node serves a request of the table.
fn is_served_here(shard: &Shard, served: &Served) -> bool {
    shard.config().process_roles.broker() || served.answered_by != AnsweredBy::Broker
}

/// Answers a request that another broker passes on, or this one to itself, because it is for the active controller: this node. None if it cannot be
/// answered.
pub async fn answer_for(shard: &Rc<Shard>, received_by: BrokerId, frame: Bytes) -> Option<Few<Bytes>> {
    let (session, frame) = match Session::split_off(&frame) {
        Some(of_client) => of_client,
        // A client whose session cannot be read must not pass for a node.
        None if frame.ends_with(b"SESS") => return None,
        None => (Session::of_node(), frame),
    };
    let rules = match session.is_node || received_by == shard.broker_id() {
        true => RulesSource::Local,
        false => RulesSource::Sender(discovery::rules_of_sender(shard, received_by).await.map(Arc::new)),
    };
    let (header, body) = decode_request_header(&frame).ok()?;
    let (key, version) = (header.request_api_key, header.request_api_version);
    let served =
        table::find(key).filter(|served| (served.min_version..=served.max_version).contains(&version))?;
    let call = Call::new(shard, Arc::new(session), served, &header, &frame, body.remaining());
    let call = Call { received_by, rules, ..call };
    if !forward::is_for_controller(served, &call) {
        return None;
    }
    match (served.handler)(call).await {
        DispatchOutcome::Respond(segments) => Some(segments),
        _ => None,
    }
}

/// The name of a request type in metrics, as Kafka's.
pub fn name_of(api_key: i16) -> &'static str {
    ApiKey::from_i16(api_key).map_or("Unknown", ApiKey::name)
}

//! Serves and sends the Kafka and status requests of console links. [`crate::shard::peers`] has the format.

use std::rc::Rc;
use std::sync::Arc;

use broker_engine::links::rpc::serve_rpc;
use broker_runtime as runtime;
use broker_transport::cluster::Purpose;
use bytes::{Buf, Bytes};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;
use protocol::frame::decode_request_header;

use crate::access::discovery::NodeSecurity;
use crate::api::call::Call;
use crate::api::{changes, connectionless, table};
use crate::net::DispatchOutcome;
use crate::security::Session;
use crate::shard::peers::{
    self, CLIENT_METRICS, HISTORY, KAFKA_REQUEST, OPERATOR_REQUEST, PeerError, RESPONSE_BYTES_MAX, SECURITY,
    STATUS_OK, USER_CHANGE, USER_REQUEST,
};
use crate::shard::{InternalRequestError, Shard};

const STATUS_REJECTED: u8 = 1;

/// Registers the handler for this shard's console links.
pub fn serve(shard: &Rc<Shard>) {
    let weak_shard = Rc::downgrade(shard);
    shard.cluster.serve(Purpose::Console, move |link| {
        if let Some(shard) = weak_shard.upgrade() {
            runtime::spawn(serve_rpc(link, error_frame("the response is too large"), move |frame| {
                handle(Rc::clone(&shard), frame)
            }));
        }
    });
}

async fn handle(shard: Rc<Shard>, mut frame: Bytes) -> Vec<Bytes> {
    let result = match frame.try_get_u8() {
        Ok(KAFKA_REQUEST) => {
            handle_locally(&shard, Session::for_node(), frame).await.map_err(|error| error.to_string())
        }
        Ok(kind @ (USER_REQUEST | USER_CHANGE | OPERATOR_REQUEST)) => match Session::split_off(&frame) {
            Some((session, request)) => {
                let session = Session { is_privileged: kind == OPERATOR_REQUEST, ..session };
                handle_locally(&shard, session, request).await.map_err(|error| error.to_string())
            }
            None => Err("the request has no session".to_owned()),
        },
        Ok(HISTORY) => to_json(&shard.broker.history.all()),
        Ok(SECURITY) => to_json(&NodeSecurity::local(&shard.broker, &shard.image())),
        Ok(CLIENT_METRICS) => {
            let report = shard.client_metrics.report(String::from_utf8_lossy(&frame).into_owned()).await;
            report.map(|json| vec![json.into()]).ok_or_else(|| "the console thread has stopped".to_owned())
        }
        _ => Err("unknown request type; this node may run an earlier version".to_owned()),
    };
    match result {
        Ok(segments) => std::iter::once(Bytes::from_static(&[STATUS_OK])).chain(segments).collect(),
        Err(reason) => vec![error_frame(&reason)],
    }
}

fn to_json(value: &impl serde::Serialize) -> Result<Vec<Bytes>, String> {
    serde_json::to_vec(value).map(|json| vec![json.into()]).map_err(|error| error.to_string())
}

fn error_frame(reason: &str) -> Bytes {
    [&[STATUS_REJECTED], reason.as_bytes()].concat().into()
}

/// Handles a Kafka request on this node. Fails if the request is invalid or the response is too large for a
/// link.
pub async fn handle_locally(
    shard: &Rc<Shard>,
    session: Session,
    frame: Bytes,
) -> Result<Vec<Bytes>, InternalRequestError> {
    let response =
        connectionless::handle(shard, session, frame).await.map_err(InternalRequestError::Rejected)?;
    let segments: Vec<Bytes> = response.into_iter().collect();
    let bytes: usize = segments.iter().map(Bytes::len).sum();
    if bytes > RESPONSE_BYTES_MAX {
        return Err(InternalRequestError::ResponseTooLarge { bytes });
    }
    Ok(segments)
}

/// Has `node` handle a client's Kafka request. That node audits it, since it has the old values. If it has no
/// audit log, this node does.
pub fn handle_remotely<'a>(
    shard: &'a Rc<Shard>,
    node: BrokerId,
    session: Session,
    frame: Bytes,
) -> LocalBoxFuture<'a, Result<Vec<Bytes>, PeerError>> {
    Box::pin(async move {
        let change = administrative_change(shard, &session, &frame);
        let is_operator = session.is_privileged && !session.is_node();
        if (is_operator || change.is_some())
            && let Some(response) = peers::forward_audited(shard, node, &session, &frame).await?
        {
            return Ok(vec![response]);
        }
        let Some(call) = change else { return peers::forward_to_node(shard, node, &session, frame).await };
        let forward = move |call: Call| -> LocalBoxFuture<'static, DispatchOutcome> {
            Box::pin(async move {
                match peers::forward_to_node(&call.shard, node, &call.session, call.frame()).await {
                    Ok(segments) => DispatchOutcome::Respond(segments.into_iter().collect()),
                    Err(error) => DispatchOutcome::Close(error.to_string()),
                }
            })
        };
        match changes::audit(call, Box::new(forward)).await {
            DispatchOutcome::Respond(segments) => Ok(segments.into_iter().collect()),
            DispatchOutcome::Close(reason) => Err(PeerError::Rejected(reason)),
            _ => Err(PeerError::Rejected("the request returned no response".to_owned())),
        }
    })
}

/// Whether the request is of a type that changes the cluster. `frame` excludes the length prefix.
pub fn is_change_request(frame: &[u8]) -> bool {
    let api = frame.first_chunk().and_then(|key| table::find(i16::from_be_bytes(*key)));
    api.is_some_and(|api| changes::is_change(api.key))
}

/// The request as a call, if it has an audit record whatever its effect.
fn administrative_change(shard: &Rc<Shard>, session: &Session, frame: &Bytes) -> Option<Call> {
    let (header, body) = decode_request_header(frame).ok()?;
    let api = table::find(header.request_api_key).filter(|api| changes::is_change(api.key))?;
    let call = Call::new(shard, Arc::new(session.clone()), api, &header, frame, body.remaining());
    changes::is_always_audited(&call).then_some(call)
}

//! Serves the requests that other nodes send over console links. [`crate::shard::peers`] has the format.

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
use crate::api::changes::AuditedRequest;
use crate::api::{connectionless, table};
use crate::security::Session;
use crate::shard::peers::{
    self, CLIENT_METRICS, HISTORY, KAFKA_REQUEST, PeerError, RESPONSE_BYTES_MAX, SECURITY, STATUS_OK,
    USER_REQUEST,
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
        Ok(USER_REQUEST) => match Session::split_off(&frame) {
            Some((session, request)) => {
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

/// Sends a Kafka request of the HTTP layer to another node. That node audits the changes of users. It cannot
/// tell an operator from a node, so an operator's changes are audited here.
pub fn handle_remotely<'a>(
    shard: &'a Rc<Shard>,
    node: BrokerId,
    session: &'a Session,
    frame: Bytes,
) -> LocalBoxFuture<'a, Result<Vec<Bytes>, PeerError>> {
    Box::pin(async move {
        let mut audited = None;
        if session.is_privileged
            && let Ok((header, body)) = decode_request_header(&frame)
            && let Some(api) = table::find(header.request_api_key)
        {
            let call = Call::new(shard, Arc::new(session.clone()), api, &header, &frame, body.remaining());
            audited = AuditedRequest::begin(&call).map_err(|error| PeerError::Rejected(error.to_string()))?;
        }
        if let Some(audited) = &mut audited
            && let Some(query) = audited.offset_query.take()
            && let Ok(response) = peers::forward_to_node(shard, node, session, query).await
        {
            audited.set_old_offsets(&response.concat());
        }
        let response = peers::forward_to_node(shard, node, session, frame).await?;
        if let Some(audited) = audited {
            audited.finish(&response.concat());
        }
        Ok(response)
    })
}

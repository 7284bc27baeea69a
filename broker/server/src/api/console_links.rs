//! Serves the requests that other nodes send over console links. [`crate::shard::peers`] has the format.

use std::rc::Rc;

use broker_engine::links::rpc::serve_rpc;
use broker_runtime as runtime;
use broker_transport::cluster::Purpose;
use bytes::{Buf, Bytes};

use crate::access::discovery::NodeSecurity;
use crate::api::connectionless;
use crate::security::Session;
use crate::shard::peers::{
    CLIENT_METRICS, HISTORY, KAFKA_REQUEST, OPERATOR_REQUEST, RESPONSE_BYTES_MAX, SECURITY, STATUS_OK,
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
        Ok(kind @ (USER_REQUEST | OPERATOR_REQUEST)) => match Session::split_off(&frame) {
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

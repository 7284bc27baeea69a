//! Serves the requests that other nodes send over console links. [`crate::shard::peers`] has the format.

use std::rc::Rc;

use broker_engine::links::asking::answer_all;
use broker_runtime as runtime;
use broker_transport::cluster::Purpose;
use bytes::{Buf, Bytes};

use crate::access::discovery::NodeSecurity;
use crate::api::operator;
use crate::security::Session;
use crate::shard::Shard;
use crate::shard::peers::{
    ANSWER_BYTES_MAX, ANSWERED, CLIENT_METRICS, HISTORY, KAFKA_REQUEST, SECURITY, USER_REQUEST,
};

const REFUSED: u8 = 1;

/// Registers the handler for this shard's console links.
pub fn serve(shard: &Rc<Shard>) {
    let shard_of_links = Rc::downgrade(shard);
    shard.cluster.serve(Purpose::Console, move |link| {
        if let Some(shard) = shard_of_links.upgrade() {
            runtime::spawn(answer_all(link, refusal("the response is too large"), move |frame| {
                answer(Rc::clone(&shard), frame)
            }));
        }
    });
}

async fn answer(shard: Rc<Shard>, mut frame: Bytes) -> Vec<Bytes> {
    let answered = match frame.try_get_u8() {
        Ok(KAFKA_REQUEST) => answer_here(&shard, Session::of_node(), frame).await,
        Ok(USER_REQUEST) => match Session::split_off(&frame) {
            Some((session, request)) => answer_here(&shard, session, request).await,
            None => Err("the request has no session".to_owned()),
        },
        Ok(HISTORY) => to_json(&shard.broker.history.all()),
        Ok(SECURITY) => to_json(&NodeSecurity::of(&shard.broker, &shard.image())),
        Ok(CLIENT_METRICS) => {
            let report = shard.client_metrics.report(String::from_utf8_lossy(&frame).into_owned()).await;
            report.map(|json| vec![json.into()]).ok_or_else(|| "the admin thread has ended".to_owned())
        }
        _ => Err("unknown request type; this node may run an earlier version".to_owned()),
    };
    match answered {
        Ok(segments) => std::iter::once(Bytes::from_static(&[ANSWERED])).chain(segments).collect(),
        Err(reason) => vec![refusal(&reason)],
    }
}

fn to_json(value: &impl serde::Serialize) -> Result<Vec<Bytes>, String> {
    serde_json::to_vec(value).map(|json| vec![json.into()]).map_err(|error| error.to_string())
}

fn refusal(reason: &str) -> Bytes {
    [&[REFUSED], reason.as_bytes()].concat().into()
}

/// Handles a Kafka request on this node. Fails if the request is invalid or the response is too large for a
/// link.
pub async fn answer_here(shard: &Rc<Shard>, session: Session, frame: Bytes) -> Result<Vec<Bytes>, String> {
    let answered = operator::answer(shard, session, frame).await.map_err(|refusal| refusal.to_string())?;
    let segments: Vec<Bytes> = answered.into_iter().collect();
    let bytes: usize = segments.iter().map(Bytes::len).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(format!("response of {bytes} bytes exceeds the limit of {ANSWER_BYTES_MAX}"));
    }
    Ok(segments)
}

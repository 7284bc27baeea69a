//! What operators ask of other nodes through this one, over links between the nodes ([`crate::cluster::asking`]).
//!
//! ```text
//! request := kind u8 | content
//! answer  := status u8 | content
//! ```
//!
//! | kind | content | answered by |
//! |---|---|---|
//! | 0 | Kafka's request without its length | Kafka's response with its length |
//! | 1 | nothing | JSON: the points of [`super::history`] |
//! | 2 | nothing | JSON: [`NodeSecurity`], for the active controller |
//!
//! Status 0: this is the answer. Status 1: it is UTF-8 text that says why there is none.

use std::io;
use std::rc::Rc;

use bytes::{Buf, Bytes};
use coord::types::BrokerId;

use super::history::Point;
use crate::api::operator;
use crate::cluster::asking::answer_all;
use crate::cluster::{LinkError, Purpose};
use crate::runtime;
use crate::security::Session;
use crate::security::authorize::discovery::NodeSecurity;
use crate::shard::Shard;

const KAFKA_REQUEST: u8 = 0;
const HISTORY: u8 = 1;
const SECURITY: u8 = 2;

const ANSWERED: u8 = 0;
const REFUSED: u8 = 1;

/// Larger answers are refused: a batch of records that is larger than this is not for looking at.
pub const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Answers the requests that come over links of this shard.
pub fn serve(shard: &Rc<Shard>) {
    let shard_of_links = Rc::downgrade(shard);
    shard.cluster.serve(Purpose::Console, move |link| {
        if let Some(shard) = shard_of_links.upgrade() {
            runtime::spawn(answer_all(link, refusal("the answer is too large"), move |frame| {
                answer(Rc::clone(&shard), frame)
            }));
        }
    });
}

async fn answer(shard: Rc<Shard>, mut frame: Bytes) -> Vec<Bytes> {
    let answered = match frame.try_get_u8() {
        Ok(KAFKA_REQUEST) => answer_here(&shard, Session::of_node(), frame).await,
        Ok(HISTORY) => to_json(&shard.broker.history.all()),
        Ok(SECURITY) => to_json(&NodeSecurity::of(&shard.broker, &shard.image())),
        _ => Err("this node does not know what is asked; it may be of an earlier version".to_owned()),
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

/// Has this node answer Kafka's request; the error says why it does not.
pub async fn answer_here(shard: &Rc<Shard>, session: Session, frame: Bytes) -> Result<Vec<Bytes>, String> {
    let answered = operator::answer(shard, session, frame).await.map_err(|refusal| refusal.to_string())?;
    let segments: Vec<Bytes> = answered.into_iter().collect();
    let bytes: usize = segments.iter().map(Bytes::len).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(format!("the answer has {bytes} bytes, and {ANSWER_BYTES_MAX} are allowed here"));
    }
    Ok(segments)
}

/// Has another node answer it.
pub async fn answer_there(shard: &Rc<Shard>, node: BrokerId, frame: Bytes) -> Result<Vec<Bytes>, String> {
    let answer = ask(shard, node, KAFKA_REQUEST, &frame).await??;
    Ok(vec![answer])
}

/// What another node has done in the last minutes.
pub async fn history_of(shard: &Rc<Shard>, node: BrokerId) -> Result<Vec<Point>, String> {
    let answer = ask(shard, node, HISTORY, &[]).await??;
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}

/// Another node's security settings; none if its release does not know the request.
pub async fn security_of(shard: &Rc<Shard>, node: BrokerId) -> Result<Option<NodeSecurity>, String> {
    let Ok(answer) = ask(shard, node, SECURITY, &[]).await? else { return Ok(None) };
    serde_json::from_slice(&answer).map(Some).map_err(|error| error.to_string())
}

/// The outer error is a failure of the link, the inner one the node's refusal.
async fn ask(
    shard: &Rc<Shard>,
    node: BrokerId,
    kind: u8,
    content: &[u8],
) -> Result<Result<Bytes, String>, String> {
    let request = Bytes::from([&[kind], content].concat());
    let answered = shard.console_nodes.ask(shard, node, request).await;
    let mut answer = answered.map_err(|error| match error {
        LinkError::NotProved => {
            "it is of an earlier version, or does not know the cluster's secret".to_owned()
        }
        // So a node ends what it does not understand.
        LinkError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it has ended the connection; it may be of an earlier version".to_owned()
        }
        error => error.to_string(),
    })?;
    Ok(match answer.first() {
        Some(&ANSWERED) => {
            answer.advance(1);
            Ok(answer)
        }
        _ => Err(String::from_utf8_lossy(answer.get(1..).unwrap_or_default()).into_owned()),
    })
}

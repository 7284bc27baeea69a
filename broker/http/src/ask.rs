//! Kafka's requests in the name of an operator, to any node of the cluster. They are encoded and decoded on the thread that serves HTTP.

use std::net::IpAddr;
use std::time::Duration;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_server::api::operator_links;
use broker_server::security::Session;
use broker_server::shard::peers;
use broker_transport::net::LENGTH_BYTES;
use bytes::Bytes;
use coord::types::BrokerId;
use protocol::frame::{decode_response, encode_request};
use protocol::{ErrorCode, Request};

use crate::Admin;
use crate::http::Response;

/// A node that does not answer for so long is not waited for.
const PATIENCE: Duration = Duration::from_secs(15);

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The node gives none, or cannot be reached.
    #[error("Broker {node} does not answer: {reason}.")]
    Silent {
        /// Which.
        node: i32,
        /// In words.
        reason: String,
    },
    /// The request cannot be written, or the answer not be read.
    #[error("{0}")]
    Garbled(String),
}

impl From<AskError> for Response {
    fn from(error: AskError) -> Response {
        let status = if matches!(error, AskError::Silent { .. }) { 503 } else { 500 };
        Response::error(status, error.to_string())
    }
}

/// A refusal of Kafka's, as JSON: with the words of the answer, or those of the error code.
pub fn refusal(code: i16, message: Option<&str>) -> Response {
    let code = ErrorCode(code);
    let status = match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::RESOURCE_NOT_FOUND
        | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => 404,
        code if code.is_retriable() => 503,
        _ => 409,
    };
    let message = message.filter(|message| !message.is_empty()).unwrap_or(code.message());
    let body = serde_json::json!({ "error": message, "code": code.name() });
    Response { status, ..Response::json(&body) }
}

/// Nothing, or a refusal.
pub fn check(code: i16, message: Option<&str>) -> Result<(), Response> {
    if code == 0 { Ok(()) } else { Err(refusal(code, message)) }
}

/// Somebody who asks.
#[derive(Clone, Copy)]
pub struct Operator<'a> {
    /// Of this node.
    pub admin: &'a Admin,
    /// From where.
    pub address: IpAddr,
}

impl Operator<'_> {
    /// This node.
    pub fn here(&self) -> BrokerId {
        BrokerId(self.admin.broker.config.node_id)
    }

    /// Asks a node; `read` makes of the answer what is to be kept.
    ///
    /// # Errors
    /// There is no answer. The node may have carried out the request all the same.
    pub async fn ask<'q, Q: Request<'q>, R>(
        &self,
        node: BrokerId,
        request: &Q,
        version: i16,
        read: impl for<'r> FnOnce(Q::Response<'r>) -> R,
    ) -> Result<R, AskError> {
        let segments = encode_request(0, Some("console"), request, version);
        let segments =
            segments.map_err(|error| AskError::Garbled(format!("This cannot be asked: {error}.")))?;
        let frame = Bytes::from(segments.concat()).slice(LENGTH_BYTES..);
        let answer = self.answer(node, frame).await?;
        let (_, response) =
            decode_response::<Q::Response<'_>>(answer.get(LENGTH_BYTES..).unwrap_or_default(), version)
                .map_err(|error| {
                    AskError::Garbled(format!("The answer of broker {} cannot be read: {error}.", node.0))
                })?;
        Ok(read(response))
    }

    async fn answer(&self, node: BrokerId, frame: Bytes) -> Result<Bytes, AskError> {
        let silent = |reason: String| AskError::Silent { node: node.0, reason };
        let is_here = node == self.here();
        let session = Session::of_operator(self.address, self.admin.broker.main_listener().name.clone());
        let answered = self.admin.shards.call(CONTROLLER_SHARD, move |shard| {
            let shard = shard.clone();
            async move {
                // Before that there is nothing to answer with.
                if shard.net.get().is_none() {
                    return Err("it is starting".to_owned());
                }
                match is_here {
                    true => operator_links::answer_here(&shard, session, frame).await,
                    false => peers::answer_there(&shard, node, frame).await,
                }
            }
        });
        let answered = tokio::time::timeout(PATIENCE, answered).await;
        let segments = answered.map_err(|_| silent("it takes too long".to_owned()))?.map_err(silent)?;
        Ok(match <[Bytes; 1]>::try_from(segments) {
            Ok([whole]) => whole,
            Err(segments) => segments.concat().into(),
        })
    }
}

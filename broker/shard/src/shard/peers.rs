//! Kafka, metrics and security requests to other nodes over links ([`broker_engine::links::rpc`]).
//!
//! ```text
//! request  := kind u8 | content
//! response := status u8 | content
//! ```
//!
//! | kind | request content | response content |
//! |---|---|---|
//! | 0 | a Kafka request without its length prefix | a Kafka response with its length prefix |
//! | 1 | nothing | JSON: the points of [`broker_engine::metrics::history`] |
//! | 2 | nothing | JSON: `NodeSecurity`, for the active controller |
//! | 3 | a client instance id, or nothing | JSON: see [`crate::client_metrics::Collector::report`] |
//! | 4 | as 0, followed by a user's [`Session`] | as 0 |
//! | 5 | as 4, with an operator's address and listener | as 0 |
//! | 6 | as 4, for an administrative change | as 0 |
//!
//! Status 0 is success. With status 1, the content is a UTF-8 error message.

use std::io;
use std::rc::Rc;

use broker_engine::metrics::history::Point;
use broker_transport::cluster::LinkError;
use bytes::{Buf, Bytes};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;

use crate::security::Session;
use crate::shard::Shard;

/// A Kafka request of a node, which has all permissions.
pub const KAFKA_REQUEST: u8 = 0;
/// A request for the metrics history.
pub const HISTORY: u8 = 1;
/// A request for the node's security settings.
pub const SECURITY: u8 = 2;
/// A request for the metrics of clients.
pub const CLIENT_METRICS: u8 = 3;
/// A Kafka request of a user. It is a separate kind because earlier releases would ignore the session and
/// grant everything.
pub const USER_REQUEST: u8 = 4;
/// A Kafka request of an operator. It has all permissions, and is audited.
pub const OPERATOR_REQUEST: u8 = 5;
/// An administrative change of a user. It is a separate kind because earlier releases would not audit it.
pub const USER_CHANGE: u8 = 6;

pub const STATUS_OK: u8 = 0;

/// The maximum size of a Kafka response to the HTTP layer (even from the local node) or over these links. A
/// larger record batch would be too large for the console to display.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Why a request to another node failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("the node runs an earlier version or has a different cluster secret")]
    AuthenticationFailed,
    #[error("the node closed the connection; it may run an earlier version")]
    Closed,
    #[error(transparent)]
    Link(LinkError),
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

impl PeerError {
    /// Whether the node's release may be too old for the request.
    pub fn suggests_older_release(&self) -> bool {
        match self {
            PeerError::Closed | PeerError::Link(LinkError::NotEncrypted) => true,
            // The wire carries only a message. In every release, the message for an unknown request kind ends
            // with this text.
            PeerError::Rejected(message) => message.ends_with("earlier version"),
            _ => false,
        }
    }
}

/// Forwards a Kafka request to `node` and returns its response.
pub fn forward_to_node<'a>(
    shard: &'a Rc<Shard>,
    node: BrokerId,
    session: &'a Session,
    frame: Bytes,
) -> LocalBoxFuture<'a, Result<Vec<Bytes>, PeerError>> {
    Box::pin(async move {
        let kind = if session.is_privileged { KAFKA_REQUEST } else { USER_REQUEST };
        let response = send_request(shard, node, kind, &session.append_to(&frame)).await?;
        Ok(vec![response])
    })
}

/// Forwards a client's Kafka request to `node`, which audits it. Returns `None` if the node has not run the
/// request because it has no audit log, as in releases up to 0.3.0.
pub async fn forward_audited(
    shard: &Rc<Shard>,
    node: BrokerId,
    session: &Session,
    frame: &Bytes,
) -> Result<Option<Bytes>, PeerError> {
    let kind = if session.is_privileged { OPERATOR_REQUEST } else { USER_CHANGE };
    let request = Session { is_privileged: false, ..session.clone() }.append_to(frame);
    match send_request(shard, node, kind, &request).await {
        Err(error @ PeerError::Rejected(_)) if error.suggests_older_release() => Ok(None),
        response => response.map(Some),
    }
}

/// Fetches another node's recent metrics history.
pub fn fetch_history<'a>(
    shard: &'a Rc<Shard>,
    node: BrokerId,
) -> LocalBoxFuture<'a, Result<Vec<Point>, PeerError>> {
    Box::pin(async move {
        let response = send_request(shard, node, HISTORY, &[]).await?;
        Ok(serde_json::from_slice(&response)?)
    })
}

/// The report on the client instances that push to another node.
pub fn fetch_client_metrics<'a>(
    shard: &'a Rc<Shard>,
    node: BrokerId,
    id: &'a str,
) -> LocalBoxFuture<'a, Result<Bytes, PeerError>> {
    Box::pin(async move { send_request(shard, node, CLIENT_METRICS, id.as_bytes()).await })
}

/// Sends a request to `node`, and returns the content of its response.
pub async fn send_request(
    shard: &Rc<Shard>,
    node: BrokerId,
    kind: u8,
    content: &[u8],
) -> Result<Bytes, PeerError> {
    let request = Bytes::from([&[kind], content].concat());
    let result = shard.console_rpc.call(shard, node, request).await;
    let mut response = result.map_err(|error| match error {
        LinkError::AuthenticationFailed => PeerError::AuthenticationFailed,
        // A node closes the connection during the handshake if it does not know the link's purpose.
        LinkError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => PeerError::Closed,
        error => PeerError::Link(error),
    })?;
    match response.first() {
        Some(&STATUS_OK) => {
            response.advance(1);
            Ok(response)
        }
        _ => Err(PeerError::Rejected(
            String::from_utf8_lossy(response.get(1..).unwrap_or_default()).into_owned(),
        )),
    }
}

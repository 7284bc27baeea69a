//! Kafka requests that a node issues internally, with its own permissions.

use std::rc::Rc;

use broker_engine::links::rpc::{client_request_frame, decode_response_frame};
use protocol::Request;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};

use super::connectionless;
use crate::security::Session;
use crate::shard::{InternalRequestError, Shard};

const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_TOPICS_TIMEOUT_MS: i32 = 5_000;

/// Error codes and their messages.
pub type Outcomes = Vec<(i16, Option<String>)>;

/// Handles an internal request locally, or forwards it to the active controller. `read` extracts the error
/// codes and messages from the response.
pub async fn send<'q, Q: Request<'q>>(
    shard: &Rc<Shard>,
    request: &Q,
    version: i16,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> Outcomes,
) -> Result<Outcomes, InternalRequestError> {
    send_as(shard, Session::for_node(), request, version, read).await
}

/// Like [`send`], on behalf of a client.
pub(crate) async fn send_as<'q, Q: Request<'q>>(
    shard: &Rc<Shard>,
    session: Session,
    request: &Q,
    version: i16,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> Outcomes,
) -> Result<Outcomes, InternalRequestError> {
    let frame = client_request_frame(0, Some("broker"), request, version)?;
    let response_segments =
        connectionless::handle(shard, session, frame).await.map_err(InternalRequestError::Rejected)?;
    let encoded = response_segments.concat();
    let response = decode_response_frame::<Q::Response<'_>>(&encoded, version)?;
    Ok(read(response))
}

/// Creates a topic with this node's permissions. Returns the controller's error code and message.
pub async fn create_topic(
    shard: &Rc<Shard>,
    topic: CreatableTopic<'_>,
) -> Result<(protocol::ErrorCode, Option<String>), InternalRequestError> {
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: CREATE_TOPICS_TIMEOUT_MS,
        ..Default::default()
    };
    let outcomes = send(shard, &request, CREATE_TOPICS_VERSION, |response| {
        response
            .topics
            .iter()
            .map(|topic| (topic.error_code, topic.error_message.as_deref().map(str::to_owned)))
            .collect()
    });
    let (code, reason) = outcomes.await?.pop().ok_or(InternalRequestError::EmptyResponse)?;
    Ok((protocol::ErrorCode(code), reason))
}

//! Transaction requests between nodes: Kafka requests and responses without the length prefix, over dedicated
//! links ([`crate::links::asking`]). Group coordinators also use them to request end offsets.

use std::rc::Rc;

use broker_runtime as runtime;
use broker_transport::cluster::{LinkError, Purpose};
use bytes::Bytes;
use coord::types::BrokerId;
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::{AddPartitionsToTxnRequest, ListOffsetsRequest, WriteTxnMarkersRequest};
use protocol::{ApiKey, Message, Request};

use super::host::TransactionHost;
use super::{add, write};
use crate::links::ClusterHost;
use crate::links::asking::answer_all;
use crate::links::asking::{request_frame, response_in};
use crate::transactions::lag;

/// Sends a request to another node, and passes the response to `parse`.
///
/// # Errors
/// Fails if no valid response arrives. The node may still have executed the request.
pub async fn ask<'a, H: TransactionHost, Q: Request<'a>, R>(
    host: &Rc<H>,
    node: BrokerId,
    request: &Q,
    version: i16,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> R,
) -> Result<R, LinkError> {
    let frame = request_frame(request, version).map_err(|error| LinkError::Garbage(error.to_string()))?;
    let answer = host.ask_node(node, frame).await?;
    let response = response_in(&answer, version).map_err(|error| LinkError::Garbage(error.to_string()))?;
    Ok(read(response))
}

/// Serves this shard's links with `handler`, which should fall back to [`handle`].
pub fn serve<H: ClusterHost + 'static, F: Future<Output = Vec<Bytes>> + 'static>(
    host: &Rc<H>,
    answer: fn(Rc<H>, Bytes) -> F,
) {
    let host_of_links = Rc::downgrade(host);
    host.cluster().serve(Purpose::Transactions, move |link| {
        if let Some(host) = host_of_links.upgrade() {
            runtime::spawn(answer_all(link, Bytes::new(), move |frame| answer(Rc::clone(&host), frame)));
        }
    });
}

/// Handles another node's request. An invalid request gets an empty response, which the sender fails to
/// decode.
pub async fn answer<H: TransactionHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    let version = header.request_api_version;
    match ApiKey::from_i16(header.request_api_key) {
        Some(ApiKey::WriteTxnMarkers) => {
            let Ok(request) = WriteTxnMarkersRequest::decode(&mut body, version) else { return Vec::new() };
            respond(&write::write_for_coordinator(&host, &request).await, version)
        }
        Some(ApiKey::AddPartitionsToTxn) => {
            let Ok(request) = AddPartitionsToTxnRequest::decode(&mut body, version) else {
                return Vec::new();
            };
            respond(&add::add(&host, &request).await, version)
        }
        Some(ApiKey::ListOffsets) => {
            let Ok(request) = ListOffsetsRequest::decode(&mut body, version) else { return Vec::new() };
            respond(&lag::answer(&host, &request).await, version)
        }
        _ => Vec::new(),
    }
}

pub(crate) fn respond<'a, M: Message<'a>>(response: &M, version: i16) -> Vec<Bytes> {
    encode_response(0, response, version).map(|segments| segments.into_iter().collect()).unwrap_or_default()
}

//! Transaction requests between nodes: Kafka requests without their length prefix and responses with it, over
//! RPC links ([`crate::links::rpc`]). Consumer lag, share groups, tiered storage and the schema registry use
//! the same links.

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
use crate::links::rpc::serve_rpc;
use crate::links::rpc::{decode_response_frame, request_frame};
use crate::transactions::log_ranges;

/// Sends a request to another node, and passes the response to `parse`.
///
/// # Errors
/// Fails if no valid response arrives. The node may still have executed the request.
pub async fn send_request<'a, H: TransactionHost, Q: Request<'a>, R>(
    host: &Rc<H>,
    node: BrokerId,
    request: &Q,
    version: i16,
    parse: impl for<'r> FnOnce(Q::Response<'r>) -> R,
) -> Result<R, LinkError> {
    let frame =
        request_frame(request, version).map_err(|error| LinkError::ProtocolViolation(error.to_string()))?;
    let response_frame = host.send_to_node(node, frame).await?;
    let response = decode_response_frame(&response_frame, version)
        .map_err(|error| LinkError::ProtocolViolation(error.to_string()))?;
    Ok(parse(response))
}

/// Serves this shard's links with `handler`, which should fall back to [`handle`].
pub fn serve<H: ClusterHost + 'static, F: Future<Output = Vec<Bytes>> + 'static>(
    host: &Rc<H>,
    handler: fn(Rc<H>, Bytes) -> F,
) {
    let weak_host = Rc::downgrade(host);
    host.cluster().serve(Purpose::Transactions, move |link| {
        if let Some(host) = weak_host.upgrade() {
            runtime::spawn(serve_rpc(link, Bytes::new(), move |frame| handler(Rc::clone(&host), frame)));
        }
    });
}

/// Handles another node's request. An invalid request gets an empty response, which the sender fails to
/// decode.
pub async fn handle<H: TransactionHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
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
            respond(&add::add_partitions(&host, &request).await, version)
        }
        Some(ApiKey::ListOffsets) => {
            let Ok(request) = ListOffsetsRequest::decode(&mut body, version) else { return Vec::new() };
            respond(&log_ranges::handle(&host, &request).await, version)
        }
        _ => Vec::new(),
    }
}

pub(crate) fn respond<'a, M: Message<'a>>(response: &M, version: i16) -> Vec<Bytes> {
    encode_response(0, response, version).map(|segments| segments.into_iter().collect()).unwrap_or_default()
}

//! Requests without a client connection: those that this node issues, for itself or on behalf of a client,
//! and those from the HTTP layer of any node. They are authorized and forwarded like client requests.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use protocol::frame::decode_request_header;
use protocol::wire::Few;

use super::call::{Call, FatalRequestError, is_served_here};
use super::dispatch::execute;
use super::table;
use crate::net::DispatchOutcome;
use crate::security::Session;
use crate::shard::Shard;

/// Handles one request. `frame` excludes the length prefix; the response includes it.
///
/// # Errors
/// Any failure that would close a client's connection.
pub(crate) fn handle<'a>(
    shard: &'a Rc<Shard>,
    session: Session,
    frame: Bytes,
) -> LocalBoxFuture<'a, Result<Few<Bytes>, FatalRequestError>> {
    Box::pin(async move {
        let (header, body) =
            decode_request_header(&frame).map_err(|error| FatalRequestError::malformed("header", error))?;
        let (key, version) = (header.request_api_key, header.request_api_version);
        let api = table::find(key)
            .filter(|api| (api.min_version..=api.max_version).contains(&version))
            .filter(|api| api.is_advertised(shard.config()))
            .ok_or_else(|| {
                FatalRequestError::new(format!(
                    "version {version} of request {key} is not supported on this node"
                ))
            })?;
        if !is_served_here(shard, api) {
            let name = api.key.name();
            return Err(FatalRequestError::new(format!("{name} is not supported on a controller-only node")));
        }
        let call = Call::new(shard, Arc::new(session), api, &header, &frame, body.remaining());
        match execute(call).await {
            DispatchOutcome::Respond(segments) => Ok(segments),
            DispatchOutcome::Close(reason) => Err(FatalRequestError::new(reason)),
            _ => Err(FatalRequestError::new(format!("{} returned no response", api.key.name()))),
        }
    })
}

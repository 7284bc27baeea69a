//! Requests without a client connection, such as those of this or another node's console. They are authorized
//! and forwarded like any client's.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use protocol::frame::decode_request_header;
use protocol::wire::Few;

use super::call::{Call, Refusal, is_served_here};
use super::dispatch::carry_out;
use super::table;
use crate::net::DispatchOutcome;
use crate::security::Session;
use crate::shard::Shard;

/// Handles one request. `frame` excludes the length prefix; the response includes it.
///
/// # Errors
/// Any failure that would close a client's connection.
pub fn answer<'a>(
    shard: &'a Rc<Shard>,
    session: Session,
    frame: Bytes,
) -> LocalBoxFuture<'a, Result<Few<Bytes>, Refusal>> {
    Box::pin(async move {
        let (header, body) =
            decode_request_header(&frame).map_err(|error| Refusal::malformed("header", error))?;
        let (key, version) = (header.request_api_key, header.request_api_version);
        let served = table::find(key)
            .filter(|served| (served.min_version..=served.max_version).contains(&version))
            .filter(|served| served.is_offered(shard.config()))
            .ok_or_else(|| {
                Refusal::new(format!("version {version} of request {key} is not supported on this node"))
            })?;
        if !is_served_here(shard, served) {
            let name = served.key.name();
            return Err(Refusal::new(format!("{name} is not supported on a controller-only node")));
        }
        let call = Call::new(shard, Arc::new(session), served, &header, &frame, body.remaining());
        match carry_out(call).await {
            DispatchOutcome::Respond(segments) => Ok(segments),
            DispatchOutcome::Close(reason) => Err(Refusal::new(reason)),
            _ => Err(Refusal::new(format!("{} returned no response", served.key.name()))),
        }
    })
}

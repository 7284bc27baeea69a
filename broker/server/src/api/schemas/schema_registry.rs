//! SchemaRegistry (key 20041): a request to the registry's REST API, authorized as the connection's
//! principal. It needs no HTTP port.

use std::sync::Arc;

use protocol::messages::{SchemaRegistryRequest, SchemaRegistryResponse};

use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::shard::http::{RegistryCall, RegistryJob};

/// Passes the request to the registry, which authorizes it.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: SchemaRegistryRequest<'_> = call.decode()?;
    let forwarded = RegistryCall {
        session: Arc::clone(&call.session),
        method: request.method.into_owned(),
        target: request.target.into_owned(),
        body: call.slice_ref(&request.body),
    };
    let outcome = call.shard.http.submit(|result| RegistryJob::Call(forwarded, result)).await;
    let (status, body) = outcome.map_err(|_| FatalRequestError::new("the schema registry has stopped"))?;
    call.respond(&SchemaRegistryResponse {
        status: status as i16,
        body: body[..].into(),
        ..Default::default()
    })
}

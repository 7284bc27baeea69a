//! SchemaLog (key 20040): the registry's log. Clients may only read it, for an export.

use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::commands::sync_metadata;
use broker_engine::schemas::{self, SchemaLogResult};
use coord::names::SCHEMAS_TOPIC;
use coord::security::Operation;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::ErrorCode;
use protocol::messages::{SchemaLogRequest, SchemaLogResponse};
use storage::data_dir::FormatVersion;

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinators::coordinator_topic::create_schemas_topic;
use crate::shard::Shard;

/// The timeout for syncing the metadata. Short, because callers retry and abandoned attempts would
/// accumulate.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Requires ALTER on the cluster, because the log reveals all subjects. A client with that permission could
/// grant itself access to them anyway.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: SchemaLogRequest<'_> = call.decode()?;
    let outcome = match call.authorize_cluster(Operation::Alter) {
        Ok(()) if request.batch.is_empty() => {
            exchange(&call.shard, schemas::to_owned_request(&request)).await
        }
        Ok(()) => Err(ErrorCode::INVALID_REQUEST),
        Err(code) => Err(code),
    };
    call.respond(&schemas::into_response(outcome))
}

/// Like [`schemas::send_to_leader`], but a missing topic is an empty log, which the first append creates.
pub fn exchange(
    shard: &Rc<Shard>,
    request: SchemaLogRequest<'static>,
) -> LocalBoxFuture<'static, SchemaLogResult> {
    let shard = Rc::clone(shard);
    let exchanged = async move {
        if shard.net.get().is_none() {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        let is_missing = || shard.image().topic(SCHEMAS_TOPIC).is_none();
        if is_missing() {
            sync_metadata(&shard, SYNC_TIMEOUT).await.map_err(|error| error.code())?;
        }
        if shard.image().restoring().is_some() || shard.is_closing.get() {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        if is_missing() {
            if request.batch.is_empty() {
                return Ok(SchemaLogResponse { starts_over: true, is_at_end: true, ..Default::default() });
            }
            // Earlier releases would let clients write to the topic.
            if shard.image().format_version() < FormatVersion::V2 {
                return Err(ErrorCode::UNSUPPORTED_VERSION);
            }
            create_schemas_topic(&shard).await?;
        }
        schemas::send_to_leader(&shard, request).await
    };
    exchanged.boxed_local()
}

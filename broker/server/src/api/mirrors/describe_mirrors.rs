//! DescribeMirrors (key 20061): the state, lag and problems of mirrors.

use broker_engine::mirror::control;
use coord::security::Operation;
use protocol::messages::{DescribeMirrorsRequest, DescribeMirrorsResponse};

use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeMirrorsRequest<'_> = call.decode()?;
    call.respond(&match super::authorize(&call, &[Operation::Describe]) {
        Ok(()) if super::check_finalized(&call).is_err() => DescribeMirrorsResponse::default(),
        Ok(()) => control::describe(&call.shard, &request).await,
        Err((code, message)) => DescribeMirrorsResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        },
    })
}

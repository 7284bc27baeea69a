//! ExpireDelegationToken (key 40): changes a token's expiry time, or removes the token if the period is
//! negative (KIP-48).
//!
//! Source: `DelegationTokenControlManager.expireDelegationToken`.

use coord::metadata::decide::TokenChange;
use protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::tokens;
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ExpireDelegationTokenRequest<'_> = call.decode()?;
    let changed = tokens::alter(&call, &request.hmac, |now_ms| match request.expiry_time_period_ms {
        ..0 => TokenChange::Remove,
        period_ms => TokenChange::ExpireAt { ms: now_ms.saturating_add(period_ms) },
    });
    let (error_code, expiry_timestamp_ms) = changed.await;
    call.respond(&ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() })
}

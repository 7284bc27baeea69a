//! Code shared by the delegation token requests (KIP-48).

use broker_engine::controller;
use broker_runtime::clock::wall_clock_ms;
use broker_transport::cluster::Secret;
use coord::metadata::decide::TokenChange;
use coord::security::Principal;
use coord::security::principal::USER;
use protocol::ErrorCode;

use crate::access::{login, tokens};
use crate::api::call::Call;

/// Whether the client may manage tokens: it has authenticated on a Kafka listener, and not with a token. The
/// connection of a deleted user stays open, but must not obtain a new credential.
pub(crate) fn is_allowed(call: &Call) -> bool {
    call.session.may_create_tokens
        && call.connection.as_ref().is_none_or(|connection| !login::is_user_deleted(&call.shard, connection))
}

/// Returns the key from which token secrets are derived, if the client may manage tokens.
pub(crate) fn key(call: &Call) -> Result<&Secret, ErrorCode> {
    if !is_allowed(call) {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    call.shard.broker.delegation_token_key.as_ref().ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
}

/// Parses a principal of a token request. Only the type `User` is valid.
pub(crate) fn principal(kind: &str, name: &str) -> Result<Principal, ErrorCode> {
    let parsed = Principal::parse(&format!("{kind}:{name}")).filter(|principal| principal.kind() == USER);
    parsed.ok_or(ErrorCode::INVALID_PRINCIPAL_TYPE)
}

/// Renews or expires the token with this secret. `change` receives the current time in ms. Returns the error
/// code and the new expiry time, which is -1 after an error.
pub(crate) async fn alter(call: &Call, secret: &[u8], change: impl FnOnce(i64) -> TokenChange) -> (i16, i64) {
    try_alter(call, secret, change)
        .await
        .map_or_else(|error| (error.code(), -1), |expires_ms| (ErrorCode::NONE.code(), expires_ms))
}

async fn try_alter(
    call: &Call,
    secret: &[u8],
    change: impl FnOnce(i64) -> TokenChange,
) -> Result<i64, ErrorCode> {
    let key = key(call)?;
    let image = call.shard.image();
    let id = tokens::find(image.security(), key, secret).map(|token| token.id.clone());
    let id = id.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?;
    let now_ms = wall_clock_ms().0;
    let requester = call.session.principal.clone();
    let altered = controller::commands::alter_token(&call.shard, id, requester, change(now_ms), now_ms);
    altered.await.map_err(|error| error.code())
}

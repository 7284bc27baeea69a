//! CreateDelegationToken (key 38): issues a temporary credential with which programs act on behalf of its
//! owner (KIP-48, KIP-373).
//!
//! Source: `KafkaApis.handleCreateTokenRequest`, `DelegationTokenControlManager.createDelegationToken`.

use broker_engine::controller;
use broker_runtime::clock::wall_clock_ms;
use coord::security::{DelegationToken, Operation, Principal, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use uuid::Uuid;

use super::tokens;
use crate::access::tokens::derive_secret;
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: CreateDelegationTokenRequest<'_> = call.decode()?;
    match create(&call, &request).await {
        Ok((token, secret)) => call.respond(&CreateDelegationTokenResponse {
            principal_type: token.owner.kind().into(),
            principal_name: token.owner.name().into(),
            token_requester_principal_type: token.requester.kind().into(),
            token_requester_principal_name: token.requester.name().into(),
            issue_timestamp_ms: token.issued_ms,
            expiry_timestamp_ms: token.expires_ms,
            max_timestamp_ms: token.max_timestamp_ms,
            token_id: token.id.as_str().into(),
            hmac: secret.as_slice().into(),
            ..Default::default()
        }),
        Err(error) => call.respond(&CreateDelegationTokenResponse {
            error_code: error.code(),
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            ..Default::default()
        }),
    }
}

async fn create(
    call: &Call,
    request: &CreateDelegationTokenRequest<'_>,
) -> Result<(DelegationToken, Vec<u8>), ErrorCode> {
    let key = tokens::key(call)?;
    let requester = call.session.principal.clone();
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => tokens::principal(request.owner_principal_type.as_deref().unwrap_or_default(), name)?,
    };
    // If the owner is the requester under any of its aliases, use the requester's principal, so that the
    // token keeps all aliases.
    let owner = if requester.is(owner.as_str()) { requester.clone() } else { owner };
    if owner != requester {
        call.authorize(Operation::CreateTokens, ResourceType::User, owner.as_str())?;
    }
    let renewers = request.renewers.iter();
    let renewers =
        renewers.map(|renewer| tokens::principal(&renewer.principal_type, &renewer.principal_name));
    let config = call.shard.config();
    let max_lifetime_ms = config.delegation_token_max_lifetime_ms;
    let lifetime_ms = if request.max_lifetime_ms > 0 {
        request.max_lifetime_ms.min(max_lifetime_ms)
    } else {
        max_lifetime_ms
    };
    let issued_ms = wall_clock_ms().0;
    let max_timestamp_ms = issued_ms.saturating_add(lifetime_ms);
    let token = DelegationToken {
        id: Uuid::new_v4().to_string(),
        owner,
        // Only the owner's aliases are stored.
        requester: Principal::user(requester.name()),
        renewers: renewers.collect::<Result<_, _>>()?,
        issued_ms,
        expires_ms: issued_ms.saturating_add(config.delegation_token_expiry_time_ms).min(max_timestamp_ms),
        max_timestamp_ms,
    };
    let secret = derive_secret(key, &token.id);
    let created = controller::commands::create_token(&call.shard, token.clone()).await;
    created.map_err(|error| error.code())?;
    Ok((token, secret))
}

//! SaslHandshake (key 17): selects the SASL mechanism and starts the exchange.
//!
//! Source: KIP-43, KIP-152, `SaslServerAuthenticator.handleHandshakeRequest`.

use protocol::ErrorCode;
use protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::access::login;
use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::net::DispatchOutcome;

/// The first version that wraps SASL messages in SaslAuthenticate. Earlier ones send them without request
/// headers.
const FIRST_VERSION_WITH_AUTHENTICATE: i16 = 1;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: SaslHandshakeRequest<'_> = call.decode()?;
    let Some(connection) = &call.connection else {
        return Err(FatalRequestError::new("SaslHandshake cannot be forwarded from another node"));
    };
    let is_raw = call.version < FIRST_VERSION_WITH_AUTHENTICATE;
    let result = login::begin(&call.shard, connection, &request.mechanism, is_raw);
    let offered = login::mechanisms(&call.shard, connection);
    let outcome = call.respond(&SaslHandshakeResponse {
        error_code: result.err().unwrap_or(ErrorCode::NONE).code(),
        mechanisms: offered.iter().map(|name| (*name).into()).collect(),
    })?;
    Ok(match (result, outcome) {
        (Err(error), DispatchOutcome::Respond(segments)) => {
            let requested: String = request.mechanism.chars().take(40).collect();
            let reason = format!(
                "SASL handshake for mechanism {requested:?} failed: {}; enabled mechanisms: {}",
                error.message(),
                offered.join(", ")
            );
            DispatchOutcome::RespondAndClose(segments, reason)
        }
        (_, outcome) => outcome,
    })
}

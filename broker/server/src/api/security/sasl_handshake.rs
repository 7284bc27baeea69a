//! SaslHandshake (key 17): selects the SASL mechanism and starts the exchange.
//!
//! Source: KIP-43, KIP-152, `SaslServerAuthenticator.handleHandshakeRequest`.

use protocol::ErrorCode;
use protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::access::login;
use crate::api::call::{Answer, Call, Refusal};
use crate::net::DispatchOutcome;

/// Before this version the mechanism's messages follow without headers.
const FIRST_VERSION_WITH_AUTHENTICATE: i16 = 1;

pub async fn handle(call: Call) -> Answer {
    let request: SaslHandshakeRequest<'_> = call.decode()?;
    let Some(connection) = &call.connection else {
        return Err(Refusal::new("SaslHandshake cannot be forwarded from another node"));
    };
    let is_raw = call.version < FIRST_VERSION_WITH_AUTHENTICATE;
    let begun = login::begin(&call.shard, connection, &request.mechanism, is_raw);
    let offered = login::mechanisms(&call.shard, connection);
    let answer = call.respond(&SaslHandshakeResponse {
        error_code: begun.err().unwrap_or(ErrorCode::NONE).code(),
        mechanisms: offered.iter().map(|name| (*name).into()).collect(),
    })?;
    Ok(match (begun, answer) {
        (Err(error), DispatchOutcome::Respond(segments)) => {
            let wanted: String = request.mechanism.chars().take(40).collect();
            let why = format!(
                "SASL handshake for mechanism {wanted:?} failed: {}; enabled mechanisms: {}",
                error.message(),
                offered.join(", ")
            );
            DispatchOutcome::RespondAndClose(segments, why)
        }
        (_, answer) => answer,
    })
}

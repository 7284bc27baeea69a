//! SaslAuthenticate (key 36): carries the messages of a SASL exchange.
//!
//! Source: KIP-152, KIP-368, `SaslServerAuthenticator.handleSaslToken`.

use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use protocol::wire::Few;

use crate::access::login::{self, AUTH_FAILED_MESSAGE};
use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::net::{Connection, DispatchOutcome};
use crate::shard::Shard;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: SaslAuthenticateRequest<'_> = call.decode()?;
    let Some(connection) = &call.connection else {
        return Err(FatalRequestError::new("SaslAuthenticate cannot be forwarded from another node"));
    };
    match login::step(&call.shard, connection, &request.auth_bytes).await {
        Ok(reply) => call.respond(&SaslAuthenticateResponse {
            error_message: None,
            auth_bytes: reply.message.as_slice().into(),
            session_lifetime_ms: reply.lifetime_ms,
            ..Default::default()
        }),
        Err(error) => {
            let response = SaslAuthenticateResponse {
                error_code: error.code(),
                error_message: Some(AUTH_FAILED_MESSAGE.into()),
                ..Default::default()
            };
            Ok(match call.respond(&response)? {
                DispatchOutcome::Respond(segments) => {
                    DispatchOutcome::RespondAndClose(segments, "authentication failed".to_owned())
                }
                outcome => outcome,
            })
        }
    }
}

/// Handles a raw SASL message, as sent after SaslHandshake v0. That format has no error field, so a failure
/// only closes the connection.
pub(crate) async fn handle_raw(
    shard: Rc<Shard>,
    connection: Rc<Connection>,
    message: Bytes,
) -> DispatchOutcome {
    match login::step(&shard, &connection, &message).await {
        // GSSAPI ends with the client's message.
        Ok(_) if connection.auth_state.borrow().mechanism == Some(kafka_kerberos::NAME) => {
            DispatchOutcome::NoResponse
        }
        Ok(reply) => {
            let mut frame = BytesMut::with_capacity(4 + reply.message.len());
            frame.put_u32(reply.message.len() as u32);
            frame.put_slice(&reply.message);
            DispatchOutcome::Respond(Few::one(frame.freeze()))
        }
        Err(_) => DispatchOutcome::Close("authentication failed".to_owned()),
    }
}

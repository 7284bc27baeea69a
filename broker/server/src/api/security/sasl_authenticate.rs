//! SaslAuthenticate (key 36): carries the messages of a SASL exchange.
//!
//! Source: KIP-152, KIP-368, `SaslServerAuthenticator.handleSaslToken`.

use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use protocol::wire::Few;

use crate::access::login::{self, REFUSAL};
use crate::api::call::{Answer, Call, Refusal};
use crate::net::{Connection, DispatchOutcome};
use crate::shard::Shard;

pub async fn handle(call: Call) -> Answer {
    let request: SaslAuthenticateRequest<'_> = call.decode()?;
    let Some(connection) = &call.connection else {
        return Err(Refusal::new("SaslAuthenticate cannot be forwarded from another node"));
    };
    match login::step(&call.shard, connection, &request.auth_bytes).await {
        Ok(answer) => call.respond(&SaslAuthenticateResponse {
            error_message: None,
            auth_bytes: answer.message.as_slice().into(),
            session_lifetime_ms: answer.lifetime_ms,
            ..Default::default()
        }),
        Err(error) => {
            let refusal = SaslAuthenticateResponse {
                error_code: error.code(),
                error_message: Some(REFUSAL.into()),
                ..Default::default()
            };
            Ok(match call.respond(&refusal)? {
                DispatchOutcome::Respond(segments) => {
                    DispatchOutcome::RespondAndClose(segments, "authentication failed".to_owned())
                }
                answer => answer,
            })
        }
    }
}

/// Handles a raw SASL message, as sent after SaslHandshake v0. That format has no error field, so a failure
/// only closes the connection.
pub async fn answer_raw(shard: Rc<Shard>, connection: Rc<Connection>, message: Bytes) -> DispatchOutcome {
    match login::step(&shard, &connection, &message).await {
        // GSSAPI ends with the client's message.
        Ok(_) if connection.login.borrow().mechanism == Some(kafka_kerberos::NAME) => {
            DispatchOutcome::NoResponse
        }
        Ok(answer) => {
            let mut frame = BytesMut::with_capacity(4 + answer.message.len());
            frame.put_u32(answer.message.len() as u32);
            frame.put_slice(&answer.message);
            DispatchOutcome::Respond(Few::one(frame.freeze()))
        }
        Err(_) => DispatchOutcome::Close("authentication failed".to_owned()),
    }
}

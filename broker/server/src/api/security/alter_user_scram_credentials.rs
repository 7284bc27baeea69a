//! AlterUserScramCredentials (key 51): sets and deletes SCRAM credentials (KIP-554). Clients send salted
//! passwords. The stored keys reveal neither the password nor its salted form.
//!
//! Source: `ScramControlManager.alterCredentials`.

use broker_engine::controller;
use coord::metadata::decide::AlterCredential;
use coord::security::{Operation, ScramCredential};
use protocol::ErrorCode;
use protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialUpsertion,
};
use protocol::sasl::scram::Mechanism;

use crate::api::call::{Call, HandlerResult};

/// Each user succeeds or fails independently.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterUserScramCredentialsRequest<'_> = call.decode()?;
    let error_response = |error: ErrorCode, message: &str| {
        let deleted = request.deletions.iter().map(|deletion| &deletion.name);
        let mut users: Vec<_> =
            deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
        users.sort_unstable();
        users.dedup();
        let rows = users.into_iter().map(|user| row(user.to_string(), error, Some(message.to_owned())));
        AlterUserScramCredentialsResponse { results: rows.collect(), ..Default::default() }
    };
    if let Err(denied) = call.authorize_cluster(Operation::Alter) {
        return call.respond(&error_response(denied, denied.message()));
    }
    let deletions = request.deletions.iter().map(|deletion| AlterCredential {
        user: deletion.name.to_string(),
        mechanism: deletion.mechanism,
        credential: None,
    });
    let changes = deletions.chain(request.upsertions.iter().map(upsertion)).collect();
    match controller::commands::alter_credentials(&call.shard, changes).await {
        Ok(outcomes) => {
            let rows = outcomes.into_iter().map(|(user, outcome)| match outcome {
                Ok(()) => row(user, ErrorCode::NONE, None),
                Err(error) => row(user, error.code(), Some(error.to_string())),
            });
            call.respond(&AlterUserScramCredentialsResponse { results: rows.collect(), ..Default::default() })
        }
        Err(error) => call.respond(&error_response(error.code(), &error.to_string())),
    }
}

fn upsertion(upsertion: &ScramCredentialUpsertion<'_>) -> AlterCredential {
    // The controller rejects an unknown mechanism, so the fallback is never stored.
    let mechanism = Mechanism::from_wire(upsertion.mechanism).unwrap_or(Mechanism::Sha256);
    AlterCredential {
        user: upsertion.name.to_string(),
        mechanism: upsertion.mechanism,
        credential: Some(ScramCredential {
            salt: upsertion.salt.to_vec(),
            iterations: u32::try_from(upsertion.iterations).unwrap_or(0),
            keys: mechanism.keys(&upsertion.salted_password),
        }),
    }
}

fn row(user: String, error: ErrorCode, message: Option<String>) -> AlterUserScramCredentialsResult<'static> {
    AlterUserScramCredentialsResult {
        user: user.into(),
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..Default::default()
    }
}

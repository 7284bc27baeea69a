//! DescribeUserScramCredentials (key 50): the SCRAM users with their mechanisms and iteration counts
//! (KIP-554). Salts and keys are never returned.
//!
//! Source: `ScramImage.describe`.

use std::collections::BTreeMap;

use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};

use crate::api::call::{Call, HandlerResult};

/// Responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeUserScramCredentialsRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Describe) {
        return call.respond(&DescribeUserScramCredentialsResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let image = call.shard.image();
    let credentials = &image.security().credentials;
    // The number of times that each user occurs in the request.
    let mut occurrences: BTreeMap<&str, usize> = BTreeMap::new();
    match &request.users {
        Some(users) if !users.is_empty() => {
            users.iter().for_each(|user| *occurrences.entry(&user.name).or_default() += 1);
        }
        _ => occurrences.extend(credentials.users().map(|user| (user, 1))),
    }
    let results = occurrences.into_iter().map(|(user, count)| {
        let infos: Vec<_> = credentials
            .for_user(user)
            .map(|(mechanism, credential)| CredentialInfo {
                mechanism: mechanism.wire(),
                iterations: credential.iterations as i32,
                ..Default::default()
            })
            .collect();
        let (error, message) = match (count, infos.is_empty()) {
            (1, false) => (ErrorCode::NONE, None),
            (1, true) => {
                let text = format!("Attempt to describe a user credential that does not exist: {user}");
                (ErrorCode::RESOURCE_NOT_FOUND, Some(text))
            }
            _ => {
                let text = format!(
                    "Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
                );
                (ErrorCode::DUPLICATE_RESOURCE, Some(text))
            }
        };
        DescribeUserScramCredentialsResult {
            user: user.into(),
            error_code: error.code(),
            error_message: message.map(Into::into),
            credential_infos: if error == ErrorCode::NONE { infos } else { Vec::new() },
            ..Default::default()
        }
    });
    call.respond(&DescribeUserScramCredentialsResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    })
}

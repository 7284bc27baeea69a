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

use crate::api::call::{Answer, Call};

/// Responds from this shard's image.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeUserScramCredentialsRequest<'_> = call.decode()?;
    if let Err(refused) = call.check_cluster(Operation::Describe) {
        return call.respond(&DescribeUserScramCredentialsResponse {
            error_code: refused.code(),
            error_message: Some(refused.message().into()),
            ..Default::default()
        });
    }
    let image = call.shard.image();
    let credentials = &image.security().credentials;
    // The number of times that each user occurs in the request.
    let mut asked: BTreeMap<&str, usize> = BTreeMap::new();
    match &request.users {
        Some(users) if !users.is_empty() => {
            users.iter().for_each(|user| *asked.entry(&user.name).or_default() += 1);
        }
        _ => asked.extend(credentials.users().map(|user| (user, 1))),
    }
    let results = asked.into_iter().map(|(user, times)| {
        let infos: Vec<_> = credentials
            .of(user)
            .map(|(mechanism, credential)| CredentialInfo {
                mechanism: mechanism.wire(),
                iterations: credential.iterations as i32,
                ..Default::default()
            })
            .collect();
        let (error, message) = match (times, infos.is_empty()) {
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

//! SCRAM credentials.

use protocol::ErrorCode;
use protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use protocol::sasl::scram::Mechanism;

use crate::{Client, ClientError, Transport, check};

/// A user with SCRAM credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScramUser {
    pub name: String,
    /// Mechanism names with their iteration counts.
    pub mechanisms: Vec<(String, i32)>,
}

impl<T: Transport> Client<T> {
    /// All users with SCRAM credentials.
    pub async fn scram_users(&self) -> Result<Vec<ScramUser>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
        let mut connection = self.any().await?;
        let response = connection.call(&request).await?;
        check(|| "listing users".to_owned(), response.error_code, response.error_message.as_deref())?;
        let users = response.results.iter().map(|user| ScramUser {
            name: user.user.to_string(),
            mechanisms: user
                .credential_infos
                .iter()
                .map(|info| {
                    let name = Mechanism::from_wire(info.mechanism).map_or("UNKNOWN", Mechanism::name);
                    (name.to_owned(), info.iterations)
                })
                .collect(),
        });
        Ok(users.collect())
    }

    /// Sets a user's password. Only salted hashes are sent; each mechanism's salt is derived from the random
    /// `seed`.
    pub async fn set_password(
        &self,
        user: &str,
        password: &str,
        mechanisms: &[Mechanism],
        iterations: u32,
        seed: &[u8],
    ) -> Result<(), ClientError> {
        const SALT_BYTES: usize = 16;
        let salt_password = |mechanism: &Mechanism| {
            let salt = mechanism.hmac(seed, b"salt")[..SALT_BYTES].to_vec();
            (mechanism.salt_password(password, &salt, iterations), salt)
        };
        let salted: Vec<_> = mechanisms.iter().map(salt_password).collect();
        let upsertions =
            mechanisms.iter().zip(&salted).map(|(mechanism, (salted, salt))| ScramCredentialUpsertion {
                name: user.into(),
                mechanism: mechanism.wire(),
                iterations: iterations as i32,
                salt: salt.as_slice().into(),
                salted_password: salted.as_slice().into(),
                ..Default::default()
            });
        self.alter_user(AlterUserScramCredentialsRequest {
            upsertions: upsertions.collect(),
            ..Default::default()
        })
        .await
    }

    /// Deletes a user's credentials for these mechanisms.
    async fn delete_credentials(&self, user: &str, mechanisms: &[Mechanism]) -> Result<(), ClientError> {
        let deletions = mechanisms.iter().map(|mechanism| ScramCredentialDeletion {
            name: user.into(),
            mechanism: mechanism.wire(),
            ..Default::default()
        });
        self.alter_user(AlterUserScramCredentialsRequest {
            deletions: deletions.collect(),
            ..Default::default()
        })
        .await
    }

    /// Deletes all credentials of a user. Returns whether the user existed.
    pub async fn delete_user(&self, user: &str) -> Result<bool, ClientError> {
        let Some(found) = self.scram_users().await?.into_iter().find(|found| found.name == user) else {
            return Ok(false);
        };
        let mechanisms: Vec<_> =
            found.mechanisms.iter().filter_map(|(name, _)| Mechanism::from_name(name)).collect();
        self.delete_credentials(user, &mechanisms).await.map(|()| true)
    }

    /// Changes all mechanisms atomically if the broker can. Kafka rejects two changes for one user, even for
    /// different mechanisms, and gets them one at a time.
    async fn alter_user(&self, request: AlterUserScramCredentialsRequest<'_>) -> Result<(), ClientError> {
        match self.send_credentials(&request).await {
            Err(error) if error.code() == Some(ErrorCode::DUPLICATE_RESOURCE) => {}
            result => return result,
        }
        for deletion in request.deletions {
            self.send_credentials(&AlterUserScramCredentialsRequest {
                deletions: vec![deletion],
                ..Default::default()
            })
            .await?;
        }
        for upsertion in request.upsertions {
            self.send_credentials(&AlterUserScramCredentialsRequest {
                upsertions: vec![upsertion],
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn send_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest<'_>,
    ) -> Result<(), ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(request).await?;
        let mut results = response.results.iter();
        results.try_for_each(|row| {
            check(|| format!("changing user '{}'", row.user), row.error_code, row.error_message.as_deref())
        })
    }
}

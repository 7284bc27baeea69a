//! Users, access control lists and quotas.

use protocol::messages::alter_client_quotas::{self, AlterClientQuotasRequest, OpData};
use protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use protocol::messages::describe_acls::DescribeAclsRequest;
use protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use protocol::sasl::scram::Mechanism;

use coord::security::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};

use super::Client;
use super::error::{ClientError, check};

/// Which entries are meant; what is none is of no consequence.
#[derive(Debug, Clone, Default)]
pub struct AclQuestion {
    /// The type of the resources.
    pub resource_type: Option<ResourceType>,
    /// A resource's name: entries that are about it, whatever their pattern.
    pub resource_name: Option<String>,
    /// Exactly this principal.
    pub principal: Option<String>,
}

/// Kafka's numbers in filters.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// A user, and how often each mechanism's password is hashed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScramUser {
    /// The name.
    pub name: String,
    /// Mechanisms with their iterations.
    pub mechanisms: Vec<(String, i32)>,
}

/// Somebody's quotas: the parts of his name, and what they limit.
#[derive(Debug, Clone, PartialEq)]
pub struct QuotaEntry {
    /// `user`, `client-id` or `ip`, with a name or the default.
    pub entity: Vec<(String, Option<String>)>,
    /// Kafka's names with their values.
    pub quotas: Vec<(String, f64)>,
}

impl Client {
    /// All users of SCRAM.
    pub fn scram_users(&mut self) -> Result<Vec<ScramUser>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
        let response = self.any()?.call(&request)?;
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

    /// Gives a user a password for some mechanisms. The password stays here: what is sent is salted and hashed.
    /// Each mechanism gets its own salt, derived from the random `seed`.
    pub fn set_password(
        &mut self,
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
        self.alter_users(AlterUserScramCredentialsRequest {
            upsertions: upsertions.collect(),
            ..Default::default()
        })
    }

    /// Takes a user's passwords away.
    pub fn remove_user(&mut self, user: &str, mechanisms: &[Mechanism]) -> Result<(), ClientError> {
        let deletions = mechanisms.iter().map(|mechanism| ScramCredentialDeletion {
            name: user.into(),
            mechanism: mechanism.wire(),
            ..Default::default()
        });
        self.alter_users(AlterUserScramCredentialsRequest {
            deletions: deletions.collect(),
            ..Default::default()
        })
    }

    fn alter_users(&mut self, request: AlterUserScramCredentialsRequest<'_>) -> Result<(), ClientError> {
        let response = self.any()?.call(&request)?;
        let mut results = response.results.iter();
        results.try_for_each(|row| {
            check(|| format!("changing user '{}'", row.user), row.error_code, row.error_message.as_deref())
        })
    }

    /// Entries of access control lists.
    pub fn acls(&mut self, question: &AclQuestion) -> Result<Vec<AclBinding>, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: question.resource_type.map_or(ANY, ResourceType::wire),
            resource_name_filter: question.resource_name.as_deref().map(Into::into),
            pattern_type_filter: if question.resource_name.is_some() { MATCH } else { ANY },
            principal_filter: question.principal.as_deref().map(Into::into),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let response = self.any()?.call(&request)?;
        check(|| "listing ACLs".to_owned(), response.error_code, response.error_message.as_deref())?;
        let mut found = Vec::new();
        for resource in &response.resources {
            for entry in &resource.acls {
                // What a newer broker knows besides is not shown.
                let known = (
                    ResourceType::from_wire(resource.resource_type),
                    PatternType::from_wire(resource.pattern_type),
                    Operation::from_wire(entry.operation),
                    Permission::from_wire(entry.permission_type),
                );
                if let (Some(resource_type), Some(pattern_type), Some(operation), Some(permission)) = known {
                    found.push(AclBinding {
                        resource_type,
                        resource_name: resource.resource_name.to_string(),
                        pattern_type,
                        principal: entry.principal.to_string(),
                        host: entry.host.to_string(),
                        operation,
                        permission,
                    });
                }
            }
        }
        Ok(found)
    }

    /// Adds entries.
    pub fn add_acls(&mut self, entries: &[AclBinding]) -> Result<(), ClientError> {
        let creations = entries.iter().map(|entry| AclCreation {
            resource_type: entry.resource_type.wire(),
            resource_name: entry.resource_name.as_str().into(),
            resource_pattern_type: entry.pattern_type.wire(),
            principal: entry.principal.as_str().into(),
            host: entry.host.as_str().into(),
            operation: entry.operation.wire(),
            permission_type: entry.permission.wire(),
            ..Default::default()
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let response = self.any()?.call(&request)?;
        let mut results = response.results.iter();
        results.try_for_each(|row| {
            check(|| "adding ACLs".to_owned(), row.error_code, row.error_message.as_deref())
        })
    }

    /// Removes exactly these entries.
    pub fn remove_acls(&mut self, entries: &[AclBinding]) -> Result<(), ClientError> {
        let filters = entries.iter().map(|entry| DeleteAclsFilter {
            resource_type_filter: entry.resource_type.wire(),
            resource_name_filter: Some(entry.resource_name.as_str().into()),
            pattern_type_filter: entry.pattern_type.wire(),
            principal_filter: Some(entry.principal.as_str().into()),
            host_filter: Some(entry.host.as_str().into()),
            operation: entry.operation.wire(),
            permission_type: entry.permission.wire(),
            ..Default::default()
        });
        let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
        let response = self.any()?.call(&request)?;
        let mut results = response.filter_results.iter();
        results.try_for_each(|row| {
            check(|| "removing ACLs".to_owned(), row.error_code, row.error_message.as_deref())
        })
    }

    /// All quotas.
    pub fn quotas(&mut self) -> Result<Vec<QuotaEntry>, ClientError> {
        let response = self.any()?.call(&DescribeClientQuotasRequest::default())?;
        check(|| "listing quotas".to_owned(), response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.iter().flatten().map(|entry| QuotaEntry {
            entity: entry
                .entity
                .iter()
                .map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)))
                .collect(),
            quotas: entry.values.iter().map(|value| (value.key.to_string(), value.value)).collect(),
        });
        Ok(entries.collect())
    }

    /// Sets quotas, or removes those without a value.
    pub fn alter_quotas(
        &mut self,
        entity: &[(String, Option<String>)],
        changes: &[(String, Option<f64>)],
    ) -> Result<(), ClientError> {
        let parts = entity.iter().map(|(kind, name)| alter_client_quotas::EntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
            ..Default::default()
        });
        let ops = changes.iter().map(|(key, value)| OpData {
            key: key.as_str().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        });
        let entry = alter_client_quotas::EntryData {
            entity: parts.collect(),
            ops: ops.collect(),
            ..Default::default()
        };
        let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
        let response = self.any()?.call(&request)?;
        let mut results = response.entries.iter();
        results.try_for_each(|row| {
            check(|| "changing quotas".to_owned(), row.error_code, row.error_message.as_deref())
        })
    }
}

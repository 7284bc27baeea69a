//! Access control lists.

use protocol::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use protocol::messages::describe_acls::DescribeAclsRequest;

use crate::{Client, ClientError, Transport, check};

/// The filter value that matches everything.
const ANY: i8 = 1;

/// The pattern type filter that selects every pattern that matches a name.
const MATCH: i8 = 2;

/// Selects ACLs. `None` matches everything.
#[derive(Debug, Clone, Default)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    /// Selects the ACLs that apply to this resource, including prefixed and wildcard ones.
    pub resource_name: Option<String>,
    /// The exact principal.
    pub principal: Option<String>,
}

impl<T: Transport> Client<T> {
    /// The ACLs that match `filter`. Fails with SECURITY_DISABLED if there is no authorizer.
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<AclBinding>, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type.map_or(ANY, ResourceType::wire),
            resource_name_filter: filter.resource_name.as_deref().map(Into::into),
            pattern_type_filter: if filter.resource_name.is_some() { MATCH } else { ANY },
            principal_filter: filter.principal.as_deref().map(Into::into),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let mut connection = self.any().await?;
        let response = connection.call(&request).await?;
        check(|| "listing ACLs".to_owned(), response.error_code, response.error_message.as_deref())?;
        let mut bindings = Vec::new();
        for resource in &response.resources {
            for entry in &resource.acls {
                // ACLs with types or operations from a newer Kafka version are omitted.
                let known = (
                    ResourceType::from_wire(resource.resource_type),
                    PatternType::from_wire(resource.pattern_type),
                    Operation::from_wire(entry.operation),
                    Permission::from_wire(entry.permission_type),
                );
                if let (Some(resource_type), Some(pattern_type), Some(operation), Some(permission)) = known {
                    bindings.push(AclBinding {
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
        Ok(bindings)
    }

    pub async fn add_acls(&self, entries: &[AclBinding]) -> Result<(), ClientError> {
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
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let mut results = response.results.iter();
        results.try_for_each(|row| {
            check(|| "adding ACLs".to_owned(), row.error_code, row.error_message.as_deref())
        })
    }

    /// Deletes exactly these ACLs and returns how many existed.
    pub async fn remove_acls(&self, entries: &[AclBinding]) -> Result<usize, ClientError> {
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
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        response.filter_results.iter().try_fold(0, |deleted, row| {
            check(|| "removing ACLs".to_owned(), row.error_code, row.error_message.as_deref())?;
            Ok(deleted + row.matching_acls.len())
        })
    }
}

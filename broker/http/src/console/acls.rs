//! Access control lists.

use coord::security::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use protocol::ErrorCode;
use protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use protocol::messages::describe_acls::DescribeAclsRequest;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::list::{Listed, Window, matches};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};

/// Kafka's number for whatever there is, in filters.
const ANY: i8 = 1;

/// An entry, with Kafka's words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

#[derive(Debug, Serialize)]
struct Acls {
    /// If not, everybody may do everything, and there are no entries.
    is_enforced: bool,
    #[serde(flatten)]
    listed: Listed<Entry>,
}

impl Entry {
    fn binding(&self) -> Result<AclBinding, Response> {
        let unknown = |what: &str, word: &str| Response::error(400, format!("{what} '{word}' is not known."));
        Ok(AclBinding {
            resource_type: ResourceType::from_name(&self.resource_type)
                .ok_or_else(|| unknown("The resource type", &self.resource_type))?,
            resource_name: self.resource_name.clone(),
            pattern_type: PatternType::from_name(&self.pattern_type)
                .ok_or_else(|| unknown("The pattern type", &self.pattern_type))?,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::from_name(&self.operation)
                .ok_or_else(|| unknown("The operation", &self.operation))?,
            permission: Permission::from_name(&self.permission)
                .ok_or_else(|| unknown("The permission", &self.permission))?,
        })
    }
}

/// `GET /v1/acls`: `search` in principals and names of resources, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let everything = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        principal_filter: None,
        host_filter: None,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let described = operator.ask(operator.some_broker().await?, &everything, 3, |response| {
        if ErrorCode(response.error_code) == ErrorCode::SECURITY_DISABLED {
            return Ok(None);
        }
        check(response.error_code, response.error_message.as_deref())?;
        let word = |known: Option<&'static str>| known.unwrap_or("UNKNOWN").to_owned();
        let entries = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(move |acl| Entry {
                resource_type: word(ResourceType::from_wire(resource.resource_type).map(ResourceType::name)),
                resource_name: resource.resource_name.to_string(),
                pattern_type: word(PatternType::from_wire(resource.pattern_type).map(PatternType::name)),
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: word(Operation::from_wire(acl.operation).map(Operation::name)),
                permission: word(Permission::from_wire(acl.permission_type).map(Permission::name)),
            })
        });
        Ok::<Option<Vec<Entry>>, Response>(Some(entries.collect()))
    });
    let search = request.query.get("search");
    let known = described.await??;
    let is_enforced = known.is_some();
    let mut entries = known.unwrap_or_default();
    entries.retain(|entry| matches(&entry.principal, search) || matches(&entry.resource_name, search));
    let (items, total) = window.cut(entries);
    let listed = Listed { total, from: window.from, items, silent_brokers: Vec::new() };
    Ok(Response::json(&Acls { is_enforced, listed }))
}

/// `POST /v1/acls`: an entry as the list has them
pub async fn create(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let entry: Entry = request.json().await?;
    let binding = entry.binding()?;
    let creation = AclCreation {
        resource_type: binding.resource_type.wire(),
        resource_name: (&binding.resource_name).into(),
        resource_pattern_type: binding.pattern_type.wire(),
        principal: (&binding.principal).into(),
        host: (&binding.host).into(),
        operation: binding.operation.wire(),
        permission_type: binding.permission.wire(),
        ..Default::default()
    };
    let change = CreateAclsRequest { creations: vec![creation], ..Default::default() };
    let created = operator.ask(operator.here(), &change, 3, |response| {
        response.results.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    created.await??;
    Ok(Response { status: 201, ..Response::json(&entry) })
}

/// `POST /v1/acls/delete`: an entry as the list has them
pub async fn delete(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let entry: Entry = request.json().await?;
    let binding = entry.binding()?;
    let filter = DeleteAclsFilter {
        resource_type_filter: binding.resource_type.wire(),
        resource_name_filter: Some((&binding.resource_name).into()),
        pattern_type_filter: binding.pattern_type.wire(),
        principal_filter: Some((&binding.principal).into()),
        host_filter: Some((&binding.host).into()),
        operation: binding.operation.wire(),
        permission_type: binding.permission.wire(),
        ..Default::default()
    };
    let change = DeleteAclsRequest { filters: vec![filter], ..Default::default() };
    let deleted = operator.ask(operator.here(), &change, 3, |response| {
        response.filter_results.iter().try_fold(0, |deleted, row| {
            check(row.error_code, row.error_message.as_deref())?;
            Ok::<usize, Response>(deleted + row.matching_acls.len())
        })
    });
    match deleted.await?? {
        0 => Err(Response::error(404, "There is no such entry.")),
        deleted => Ok(Response::json(&json!({ "deleted": deleted }))),
    }
}

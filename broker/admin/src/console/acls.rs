//! Access control lists.

use coord::security::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use kafka_client::AclFilter;
use protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::console::list::{Page, PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

/// An ACL in requests and responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Acl {
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

impl Acl {
    fn binding(&self) -> Result<AclBinding, Response> {
        let unknown = |field: &str, value: &str| Response::error(400, format!("unknown {field} {value:?}"));
        Ok(AclBinding {
            resource_type: ResourceType::from_name(&self.resource_type)
                .ok_or_else(|| unknown("resource_type", &self.resource_type))?,
            resource_name: self.resource_name.clone(),
            pattern_type: PatternType::from_name(&self.pattern_type)
                .ok_or_else(|| unknown("pattern_type", &self.pattern_type))?,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::from_name(&self.operation)
                .ok_or_else(|| unknown("operation", &self.operation))?,
            permission: Permission::from_name(&self.permission)
                .ok_or_else(|| unknown("permission", &self.permission))?,
        })
    }
}

impl From<AclBinding> for Acl {
    fn from(binding: AclBinding) -> Acl {
        Acl {
            resource_type: binding.resource_type.name().to_owned(),
            resource_name: binding.resource_name,
            pattern_type: binding.pattern_type.name().to_owned(),
            principal: binding.principal,
            host: binding.host,
            operation: binding.operation.name().to_owned(),
            permission: binding.permission.name().to_owned(),
        }
    }
}

#[derive(Debug, Serialize)]
struct AclList {
    /// False if there is no authorizer. The list is then empty.
    is_enforced: bool,
    #[serde(flatten)]
    page: Page<Acl>,
}

/// `GET /v1/acls`: `search` (in principals and resource names), `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let (is_enforced, mut acls) = match operator.client().acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => (false, Vec::new()),
        result => (true, result?),
    };
    let search = request.query.get("search");
    acls.retain(|acl| matches(&acl.principal, search) || matches(&acl.resource_name, search));
    Ok(Response::json(&AclList { is_enforced, page: page_request.page(acls).map(Acl::from) }))
}

/// `POST /v1/acls`: the body is an ACL in the format of the list
pub(crate) async fn create(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let acl: Acl = request.json().await?;
    request.set_audit_object(&acl);
    operator.client().add_acls(&[acl.binding()?]).await?;
    Ok(Response { status: 201, ..Response::json(&acl) })
}

/// `POST /v1/acls/delete`: the body is an ACL in the format of the list
pub(crate) async fn delete(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let acl: Acl = request.json().await?;
    request.set_audit_object(&acl);
    match operator.client().remove_acls(&[acl.binding()?]).await? {
        0 => Err(Response::error(404, "no matching ACL exists")),
        deleted => Ok(Response::json(&json!({ "deleted": deleted }))),
    }
}

//! Authorization checks that run before a handler.

use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};

use broker_http::access::Caller;
use broker_http::http::{Request, Response};

/// Authorizes routes that have a body, and routes that are not backed by Kafka requests. Kafka handlers do
/// their own authorization.
pub(crate) fn check(caller: &Caller, request: &Request, path: &[&str]) -> Result<(), Response> {
    match (request.method.as_str(), path) {
        (_, ["cluster" | "history"] | ["mirrors", ..]) => caller.require_on_cluster(Operation::Describe),
        ("GET", ["client-metrics", ..]) => caller.require_on_cluster(Operation::DescribeConfigs),
        (_, ["client-metrics", ..]) => caller.require_on_cluster(Operation::AlterConfigs),
        // Znodes have ACLs of their own, and a transaction that the caller cannot see would seem to hang.
        (_, ["znodes"] | ["transactions", "hanging", ..]) => caller.require_super_user(),
        ("POST", _) => check_before_body(caller, request, path),
        _ => Ok(()),
    }
}

/// Performs the Kafka request's authorization early, before the body is buffered.
fn check_before_body(caller: &Caller, request: &Request, path: &[&str]) -> Result<(), Response> {
    use {Operation as Op, ResourceType as Type};
    let (operation, resource_type, name) = match path {
        ["topics"] if may_create_topics(caller) => return Ok(()),
        ["topics"] => (Op::Create, Type::Cluster, CLUSTER_NAME),
        ["topics", topic, "partitions"] => (Op::Alter, Type::Topic, *topic),
        ["topics", topic, "configs"] => (Op::AlterConfigs, Type::Topic, *topic),
        ["topics", topic, "records"] => (Op::Write, Type::Topic, *topic),
        ["group", "offsets"] => (Op::Read, Type::Group, request.query.required("id")?),
        ["group", "configs"] => (Op::AlterConfigs, Type::Group, request.query.required("id")?),
        ["users"] | ["acls", ..] => (Op::Alter, Type::Cluster, CLUSTER_NAME),
        ["quotas"] => (Op::AlterConfigs, Type::Cluster, CLUSTER_NAME),
        _ => return Ok(()),
    };
    broker_http::kafka::require(caller, operation, resource_type, name)
}

/// Whether the caller may create at least one topic. The name is in the body, which has not been read yet.
fn may_create_topics(caller: &Caller) -> bool {
    let authorizer = caller.policy.as_ref().map(|policy| policy.authorizer(&caller.session));
    authorizer.is_none_or(|authorizer| authorizer.allows_any(Operation::Create, ResourceType::Topic))
}

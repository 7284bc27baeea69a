//! Console sessions: login, logout and the caller's permissions.

use broker_config::console::Console;
use coord::security::Operation;
use serde_json::json;

use broker_http::access::Logins;
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;
use broker_http::state::Admin;

/// `GET /v1/login`: the available login methods; needs no credentials
pub(crate) async fn methods(admin: &Admin, request: &Request) -> Response {
    let policy = admin.logins.policy().await;
    let accepts_credentials = Logins::accepts_credentials(&policy, request);
    Response::json(&json!({
        "password": policy.accepts_passwords && accepts_credentials,
        "token": admin.broker.admin_token.is_some() || policy.accepts_tokens && accepts_credentials,
        "needs_tls": policy.requires_login && !accepts_credentials,
    }))
}

/// `GET /v1/session`
pub(crate) fn describe(Operator { admin, caller }: Operator<'_>) -> Response {
    Response::json(&json!({
        "principal": caller.policy.as_ref().map(|_| caller.session.principal.as_str()),
        "is_super_user": caller.is_super_user(),
        "may_describe_cluster": caller.may_on_cluster(Operation::Describe),
        "may_describe_configs": caller.may_on_cluster(Operation::DescribeConfigs),
        "may_create_topics": caller.may_on_cluster(Operation::Create) || caller.policy.as_ref().is_some_and(|policy| {
            policy.authorizer(&caller.session).allows_any(Operation::Create, coord::security::ResourceType::Topic)
        }),
        "is_read_only": admin.broker.config.console == Console::ReadOnly,
    }))
}

/// `POST /v1/session`: exchanges a password for a token
pub(crate) fn open(
    Operator { admin, caller }: Operator<'_>,
    request: &Request,
) -> Result<Response, Response> {
    let token = admin
        .logins
        .open_session(caller, request)
        .ok_or_else(|| Response::error(400, "a session needs a user name and password"))?;
    caller.log_session();
    Ok(Response::json(&json!({ "token": token })))
}

/// `DELETE /v1/session`
pub(crate) fn close(operator: Operator<'_>, request: &Request) -> Response {
    operator.admin.logins.close_session(request.token().unwrap_or_default());
    Response::json(&json!({}))
}

/// `GET /v1/permissions`: the operations that the caller may perform on `topic`, `subject` or `group`
pub(crate) fn permissions(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    use coord::security::ResourceType::{Group, Topic};
    let (kind, name) = match (request.query.get_raw("group"), request.query.get_raw("subject")) {
        (Some(group), _) => (Group, group),
        (_, Some(subject)) => (Topic, schemas::registry::subject::topic_of(subject)),
        _ => (Topic, request.query.required("topic")?),
    };
    let is_internal =
        kind == Topic && request.query.get_raw("subject").is_none() && coord::names::is_internal(name);
    let is_offered =
        |operation: &&Operation| !is_internal || ![Operation::Write, Operation::Delete].contains(operation);
    let allowed = kind
        .operations()
        .iter()
        .filter(is_offered)
        .filter(|operation| operator.caller.may(**operation, kind, name));
    Ok(Response::json(&allowed.map(Operation::to_string).collect::<serde_json::Value>()))
}

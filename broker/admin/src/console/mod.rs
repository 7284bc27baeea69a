//! The console's JSON API under `/v1/`, documented in `docs/http-api.md`. Handlers validate input, call the Kafka client and format its results.
//!
//! `list` does pagination, `permissions` authorizes requests, and each other module has the handlers of one resource.

mod acls;
mod client_metrics;
mod cluster;
mod configs;
pub(crate) mod groups;
mod list;
mod permissions;
mod quorum;
mod quotas;
mod records;
mod session;
mod subjects;
mod topics;
mod transactions;
mod users;
mod znodes;

use futures::FutureExt;
use hyper::Method;

use broker_http::http::{Reply, Request, Response};
use broker_http::kafka::Operator;
use broker_http::state::Admin;
use broker_http::{guard, registry};

/// Answers a request for something below `/v1/`.
pub async fn answer(admin: &Admin, request: &mut Request) -> Reply {
    let path = request.path.clone();
    let path: Vec<&str> = path.iter().skip(1).map(String::as_str).collect();
    if request.method == Method::GET && path == ["login"] {
        return session::methods(admin, request).await.into();
    }
    let caller = match guard::admit_to_console(admin, request).await {
        Ok(caller) => caller,
        Err(refusal) => return refusal.into(),
    };
    let is_change = match &path[..] {
        ["session"] => false,
        ["registry", rest @ ..] => registry::is_change(&request.method, rest),
        _ => request.method != Method::GET,
    };
    if is_change && let Err(refusal) = guard::check_change(admin, request) {
        return refusal.into();
    }
    let log = is_change.then(|| caller.log_change(request));
    let handler = handle(Operator { admin, caller: &caller }, request, &path)
        .map(|outcome| outcome.unwrap_or_else(Reply::from));
    let reply = admin.throttles.run(&caller, handler.boxed_local()).await;
    if let Some(log) = log {
        log.finish(&reply.response);
    }
    reply
}

async fn handle(operator: Operator<'_>, request: &mut Request, path: &[&str]) -> Result<Reply, Response> {
    confirm_access(operator, request).await?;
    permissions::check(operator.caller, request, path)?;
    match path {
        ["registry", rest @ ..] => {
            registry::boxed_route(operator.admin, operator.caller, request, rest).await
        }
        _ => route(operator, request, path).await.map(Reply::from),
    }
}

/// A controller-only node serves without a quorum, so its metadata may predate the cluster's ACLs. Before a request without a token, it catches up with the
/// active controller and checks again. The state of the nodes is exempt, because operators need it while there is no quorum.
async fn confirm_access(operator: Operator<'_>, request: &Request) -> Result<(), Response> {
    let broker = &operator.admin.broker;
    let is_status = request.method == Method::GET
        && request
            .path
            .get(1)
            .is_some_and(|part| ["cluster", "history", "quorum", "session"].contains(&part.as_str()));
    let has_token = broker.admin_token.is_some() && operator.caller.policy.is_none();
    if is_status || has_token || broker.config.process_roles.broker() {
        return Ok(());
    }
    // The controller's response arrives once this node has applied as much as the controller.
    quorum::describe(Operator::node(operator.admin)).await?;
    guard::admit_to_console(operator.admin, request).await.map(drop)
}

async fn route(operator: Operator<'_>, request: &mut Request, path: &[&str]) -> Result<Response, Response> {
    let method = request.method.as_str().to_owned();
    match (method.as_str(), path) {
        ("GET", ["session"]) => Ok(session::describe(operator)),
        ("POST", ["session"]) => session::open(operator, request),
        ("DELETE", ["session"]) => Ok(session::close(operator, request)),
        ("GET", ["permissions"]) => session::permissions(operator, request),
        ("GET", ["subjects"]) => subjects::list(operator, request).await,
        ("GET", ["cluster"]) => cluster::overview(operator).await,
        ("GET", ["history"]) => cluster::history(operator, request).await,
        ("GET", ["brokers", id, "configs"]) => configs::describe_broker(operator, id).await,
        ("GET", ["brokers", id, "disks"]) => cluster::disks(operator, id).await,
        ("GET", ["topics"]) => topics::list(operator, request).await,
        ("POST", ["topics"]) => topics::create(operator, request).await,
        ("GET", ["topics", topic]) => topics::describe(operator, request, topic).await,
        ("DELETE", ["topics", topic]) => topics::delete(operator, topic).await,
        ("POST", ["topics", topic, "partitions"]) => topics::add_partitions(operator, request, topic).await,
        ("GET", ["topics", topic, "configs"]) => configs::describe_topic(operator, topic).await,
        ("POST", ["topics", topic, "configs"]) => configs::alter_topic(operator, request, topic).await,
        ("GET", ["topics", topic, "records"]) => records::list(operator, request, topic).await,
        ("POST", ["topics", topic, "records"]) => records::produce(operator, request, topic).await,
        ("GET", ["topics", topic, "records", partition, offset]) => {
            records::whole(operator, request, topic, partition, offset).await
        }
        ("GET", ["topics", topic, "groups"]) => groups::of_topic(operator, request, topic).await,
        ("GET", ["groups"]) => groups::list(operator, request).await,
        ("GET", ["group"]) => groups::describe(operator, request).await,
        ("DELETE", ["group"]) => groups::delete(operator, request).await,
        ("GET", ["group", "offsets"]) => groups::offsets::plan(operator, request).await,
        ("POST", ["group", "offsets"]) => groups::offsets::commit(operator, request).await,
        ("GET", ["group", "configs"]) => configs::describe_group(operator, request).await,
        ("POST", ["group", "configs"]) => configs::alter_group(operator, request).await,
        ("GET", ["quorum"]) => quorum::describe(operator).await,
        ("GET", ["transactions"]) => transactions::list(operator, request).await,
        ("POST", ["transaction", "abort"]) => transactions::abort(operator, request).await,
        ("GET", ["transactions", "hanging"]) => transactions::hanging::list(operator, request).await,
        ("POST", ["transactions", "hanging", "abort"]) => {
            transactions::hanging::abort(operator, request).await
        }
        ("GET", ["users"]) => users::list(operator, request).await,
        ("POST", ["users"]) => users::set(operator, request).await,
        ("DELETE", ["user"]) => users::delete(operator, request).await,
        ("GET", ["quotas"]) => quotas::list(operator, request).await,
        ("POST", ["quotas"]) => quotas::alter(operator, request).await,
        ("GET", ["acls"]) => acls::list(operator, request).await,
        ("POST", ["acls"]) => acls::create(operator, request).await,
        ("POST", ["acls", "delete"]) => acls::delete(operator, request).await,
        ("GET", ["client-metrics", "subscriptions"]) => client_metrics::list_subscriptions(operator).await,
        ("POST", ["client-metrics", "subscriptions"]) => {
            client_metrics::set_subscription(operator, request).await
        }
        ("DELETE", ["client-metrics", "subscription"]) => {
            client_metrics::delete_subscription(operator, request).await
        }
        ("GET", ["client-metrics", "instances"]) => client_metrics::list_instances(operator, request).await,
        ("GET", ["client-metrics", "instances", id]) => client_metrics::describe_instance(operator, id).await,
        ("GET", ["znodes"]) => znodes::show(operator, request).await,
        ("POST", ["znodes"]) => znodes::set(operator, request).await,
        ("DELETE", ["znodes"]) => znodes::delete(operator, request).await,
        _ => Err(Response::error(404, "no route for this method and path; see docs/http-api.md")),
    }
}

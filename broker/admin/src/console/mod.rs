//! The console's JSON API under `/v1/`, documented in `docs/http-api.md`. Handlers validate input, call the
//! Kafka client and format its results.
//!
//! `list` does pagination, `permissions` authorizes requests, and each other module has the handlers of one
//! resource.

mod acls;
mod client_metrics;
mod cluster;
mod configs;
mod connections;
pub(crate) mod groups;
mod list;
mod mirrors;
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

use futures::future::{self, FutureExt, LocalBoxFuture};
use hyper::Method;

use broker_http::http::{Reply, Request, Response};
use broker_http::kafka::Operator;
use broker_http::state::Admin;
use broker_http::{guard, registry};

type Handler<'a> = LocalBoxFuture<'a, Result<Response, Response>>;

/// Handles a request under `/v1/`.
pub(crate) async fn handle(admin: &Admin, request: &mut Request) -> Reply {
    let path = request.path.clone();
    let path: Vec<&str> = path.iter().skip(1).map(String::as_str).collect();
    if request.method == Method::GET && path == ["login"] {
        return session::methods(admin, request).await.into();
    }
    let caller = match guard::admit_to_console(admin, request).await {
        Ok(caller) => caller,
        Err(rejection) => return rejection.into(),
    };
    let is_change = match &path[..] {
        ["session"] => false,
        ["registry", rest @ ..] => registry::is_change(&request.method, rest),
        _ => request.method != Method::GET,
    };
    let is_administrative = is_change && !matches!(path[..], ["topics", _, "records"]);
    if is_change && let Err(rejection) = guard::check_change(admin, request) {
        if is_administrative {
            caller.record_rejection(request, rejection.status);
        }
        return rejection.into();
    }
    let log = is_change.then(|| caller.log_change(request));
    let handler = authorize_and_route(Operator { admin, caller: &caller }, request, &path)
        .map(|outcome| outcome.unwrap_or_else(Reply::from));
    let reply = admin.throttles.run(&caller, handler.boxed_local()).await;
    if is_administrative && reply.response.status >= 400 {
        caller.record_rejection(request, reply.response.status);
    }
    if let Some(log) = log {
        log.finish(&reply.response);
    }
    reply
}

async fn authorize_and_route(
    operator: Operator<'_>,
    request: &mut Request,
    path: &[&str],
) -> Result<Reply, Response> {
    confirm_access(operator, request).await?;
    permissions::check(operator.caller, request, path)?;
    match path {
        ["registry", rest @ ..] => {
            registry::boxed_route(operator.admin, operator.caller, request, rest).await
        }
        _ => route(operator, request, path).await.map(Reply::from),
    }
}

/// A controller-only node serves without a quorum, so its metadata may predate the cluster's ACLs. Before a
/// request without the admin token, it catches up with the active controller and admits the request again.
/// Reads of the cluster overview, history, quorum and session are exempt, because operators need them while
/// there is no quorum.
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

/// Each handler is boxed, so that it is compiled as a function of its own, and a request allocates only the
/// state of its handler.
fn route<'a>(operator: Operator<'a>, request: &'a mut Request, path: &'a [&'a str]) -> Handler<'a> {
    let done = |outcome| future::ready(outcome).boxed_local();
    let method = request.method.as_str().to_owned();
    match (method.as_str(), path) {
        ("GET", ["session"]) => done(Ok(session::describe(operator))),
        ("POST", ["session"]) => done(session::open(operator, request)),
        ("DELETE", ["session"]) => done(Ok(session::close(operator, request))),
        ("GET", ["permissions"]) => done(session::permissions(operator, request)),
        ("GET", ["subjects"]) => subjects::list(operator, request).boxed_local(),
        ("GET", ["cluster"]) => cluster::overview(operator).boxed_local(),
        ("GET", ["history"]) => cluster::history(operator, request).boxed_local(),
        ("GET", ["brokers", id, "configs"]) => configs::describe_broker(operator, id).boxed_local(),
        ("GET", ["brokers", id, "disks"]) => cluster::disks(operator, id).boxed_local(),
        ("GET", ["connections"]) => connections::list(operator, request).boxed_local(),
        ("GET", ["topics"]) => topics::list(operator, request).boxed_local(),
        ("POST", ["topics"]) => topics::create(operator, request).boxed_local(),
        ("GET", ["topics", topic]) => topics::describe(operator, request, topic).boxed_local(),
        ("DELETE", ["topics", topic]) => topics::delete(operator, topic).boxed_local(),
        ("POST", ["topics", topic, "partitions"]) => {
            topics::add_partitions(operator, request, topic).boxed_local()
        }
        ("GET", ["topics", topic, "configs"]) => configs::describe_topic(operator, topic).boxed_local(),
        ("POST", ["topics", topic, "configs"]) => {
            configs::alter_topic(operator, request, topic).boxed_local()
        }
        ("GET", ["topics", topic, "records"]) => records::list(operator, request, topic).boxed_local(),
        ("POST", ["topics", topic, "records"]) => records::produce(operator, request, topic).boxed_local(),
        ("GET", ["topics", topic, "records", partition, offset]) => {
            records::get(operator, request, topic, partition, offset).boxed_local()
        }
        ("GET", ["topics", topic, "groups"]) => {
            groups::list_for_topic(operator, request, topic).boxed_local()
        }
        ("GET", ["groups"]) => groups::list(operator, request).boxed_local(),
        ("GET", ["group"]) => groups::describe(operator, request).boxed_local(),
        ("DELETE", ["group"]) => groups::delete(operator, request).boxed_local(),
        ("GET", ["group", "offsets"]) => groups::offsets::plan(operator, request).boxed_local(),
        ("POST", ["group", "offsets"]) => groups::offsets::commit(operator, request).boxed_local(),
        ("GET", ["group", "configs"]) => configs::describe_group(operator, request).boxed_local(),
        ("POST", ["group", "configs"]) => configs::alter_group(operator, request).boxed_local(),
        ("GET", ["quorum"]) => quorum::describe(operator).boxed_local(),
        ("GET", ["mirrors"]) => mirrors::list(operator, request).boxed_local(),
        ("GET", ["mirrors", name, "topics"]) => mirrors::topics(operator, request, name).boxed_local(),
        ("GET", ["transactions"]) => transactions::list(operator, request).boxed_local(),
        ("POST", ["transaction", "abort"]) => transactions::abort(operator, request).boxed_local(),
        ("GET", ["transactions", "hanging"]) => transactions::hanging::list(operator, request).boxed_local(),
        ("POST", ["transactions", "hanging", "abort"]) => {
            transactions::hanging::abort(operator, request).boxed_local()
        }
        ("GET", ["users"]) => users::list(operator, request).boxed_local(),
        ("POST", ["users"]) => users::set(operator, request).boxed_local(),
        ("DELETE", ["user"]) => users::delete(operator, request).boxed_local(),
        ("GET", ["quotas"]) => quotas::list(operator, request).boxed_local(),
        ("POST", ["quotas"]) => quotas::alter(operator, request).boxed_local(),
        ("GET", ["acls"]) => acls::list(operator, request).boxed_local(),
        ("POST", ["acls"]) => acls::create(operator, request).boxed_local(),
        ("POST", ["acls", "delete"]) => acls::delete(operator, request).boxed_local(),
        ("GET", ["client-metrics", "subscriptions"]) => {
            client_metrics::list_subscriptions(operator).boxed_local()
        }
        ("POST", ["client-metrics", "subscriptions"]) => {
            client_metrics::set_subscription(operator, request).boxed_local()
        }
        ("DELETE", ["client-metrics", "subscription"]) => {
            client_metrics::delete_subscription(operator, request).boxed_local()
        }
        ("GET", ["client-metrics", "instances"]) => {
            client_metrics::list_instances(operator, request).boxed_local()
        }
        ("GET", ["client-metrics", "instances", id]) => {
            client_metrics::describe_instance(operator, id).boxed_local()
        }
        ("GET", ["znodes"]) => znodes::show(operator, request).boxed_local(),
        ("POST", ["znodes"]) => znodes::set(operator, request).boxed_local(),
        ("DELETE", ["znodes"]) => znodes::delete(operator, request).boxed_local(),
        _ => done(Err(Response::error(404, "no route for this method and path; see docs/http-api.md"))),
    }
}

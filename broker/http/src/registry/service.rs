//! The registry's entry points: requests from its port, and jobs from the shards.

use std::net::SocketAddr;
use std::time::Duration;

use broker_server::shard::http::{RegistryCall, RegistryJob, RegistryJobs};
use futures::FutureExt;
use hyper::header;

use super::{routes, validation};
use crate::access::{Caller, Port};
use crate::body::Body;
use crate::guard;
use crate::http::{Channel, Reply, Request, Response, spawn};
use crate::limits::account::{self, Account};
use crate::limits::{Tenant, VALIDATIONS};
use crate::schema_store::Freshness;
use crate::state::Admin;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Handles a request to the registry's port.
pub(crate) async fn handle(admin: &Admin, mut request: Request) -> Reply {
    let mut reply = match guard::admit(admin, &request, Port::Registry).await {
        Ok(caller) => handle_as(admin, &caller, &mut request).await,
        Err(rejection) => rejection.into_confluent().into(),
    };
    reply.response = super::strict_clients::adapt(&request, reply.response);
    let wants_plain = request
        .header(header::ACCEPT)
        .is_some_and(|types| types.contains("application/json") && !types.contains(MEDIA_TYPE));
    if !wants_plain {
        reply.response.content_type = MEDIA_TYPE;
    }
    reply
}

async fn handle_as(admin: &Admin, caller: &Caller, request: &mut Request) -> Reply {
    let path = request.path.clone();
    let path = Request::segments(&path);
    let log = routes::is_change(&request.method, &path).then(|| caller.log_change(request));
    let handler =
        routes::route(admin, caller, request, &path).map(|outcome| outcome.unwrap_or_else(Reply::from));
    let Reply { response, stream } = admin.throttles.run(caller, handler.boxed_local()).await;
    if let Some(log) = log {
        log.finish(&response);
    }
    Reply { response: response.into_confluent(), stream }
}

async fn handle_call(admin: &Admin, call: RegistryCall) -> Result<Response, Response> {
    let request = hyper::Request::builder()
        .method(&*call.method)
        .uri(call.target)
        .body(Body::Complete(Some(call.body)));
    let request = request.map_err(|error| Response::error(400, error.to_string()))?;
    let mut request =
        Request::new(request, SocketAddr::new(call.session.client_address, 0), Channel::default())?;
    let caller = Caller {
        traffic: crate::access::TrafficClass::Other,
        session: (*call.session).clone(),
        port: Port::Registry,
        policy: Some(admin.logins.policy().await),
        audited: Default::default(),
    };
    let response = handle_as(admin, &caller, &mut request).await.collect().await?;
    Ok(Response { body: account::finish_step(response.body)?, ..response })
}

/// Runs the shards' jobs, if this thread owns their queue.
pub(crate) async fn serve_shards(admin: &'static Admin, jobs: Option<RegistryJobs>) {
    let Some(mut jobs) = jobs else { return };
    while let Some(job) = jobs.recv().await {
        match job {
            RegistryJob::Call(call, result) => {
                let account =
                    Account::new(Tenant::for_user(&call.session.principal, call.session.client_address));
                spawn(account.run(async move {
                    let response = handle_call(admin, call).await.unwrap_or_else(Response::into_confluent);
                    drop(result.send((response.status, response.body)));
                }));
            }
            RegistryJob::Mirror(job, result) => {
                let task = async move { drop(result.send(super::mirror::run(admin, job).await)) };
                spawn(Account::new(Tenant::named(coord::names::SCHEMAS_TOPIC)).run(task));
            }
            RegistryJob::Check(check, result) => {
                spawn(Account::new(Tenant::named(&check.topic)).run(async move {
                    drop(result.send(match VALIDATIONS.wait(account::tenant(), 1).await {
                        Ok(_permit) => validation::check(admin, &check).await,
                        Err(shortage) => Err(validation::overloaded(shortage)),
                    }));
                }))
            }
        }
    }
}

/// Follows the log, so that this node can serve every id while the log has no leader.
pub(crate) async fn keep_current(admin: &Admin) {
    while !admin.is_ready() {
        tokio::time::sleep(READY_CHECK_INTERVAL).await;
    }
    loop {
        // Without the topic there is nothing to follow, and a sync would cost a round of the metadata quorum.
        if admin.topic(coord::names::SCHEMAS_TOPIC).await.is_some() {
            drop(admin.schemas.sync(Freshness::Current).await);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

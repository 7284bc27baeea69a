//! Request routing of the HTTP proxy.

use std::rc::Rc;

use futures::FutureExt;
use hyper::header;

use super::context::{Context, Proxy};
use super::{metadata, plain_consume, plain_produce, reader, v2, v3};
use crate::access::Port;
use crate::guard;
use crate::http::{Reply, Request, Response};

/// Handles a request to the proxy's port.
pub(crate) async fn handle(proxy: Rc<Proxy>, request: Request) -> Reply {
    let (admin, path) = (proxy.admin, request.path.clone());
    let (path, wants_events) = (Request::segments(&path), plain_consume::wants_events(&request));
    let last_event_id =
        wants_events.then(|| plain_consume::last_event_id(&request).map(str::to_owned)).flatten();
    // Confluent Server has this prefix.
    let path = path.strip_prefix(&["kafka"]).unwrap_or(&path);
    let Reply { response, stream } = match guard::admit(admin, &request, Port::Proxy).await {
        Ok(caller) => {
            let context = Context { proxy, caller };
            let handler = route(&context, request, path).map(|outcome| outcome.unwrap_or_else(Reply::from));
            admin.throttles.run(&context.caller, handler.boxed_local()).await
        }
        Err(rejection) => rejection.into(),
    };
    let response = match path.first() {
        Some(&"v1") if wants_events && reader::is_transient(&response) => {
            plain_consume::failed_stream(&response, last_event_id.as_deref())
        }
        Some(&"v1") => response.into_plain(),
        Some(&"v3") => response.into_confluent(),
        _ => Response { content_type: "application/vnd.kafka.v2+json", ..response.into_confluent() },
    };
    Reply { response, stream }
}

async fn route(context: &Context, mut request: Request, path: &[&str]) -> Result<Reply, Response> {
    if request.header(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(Response::error(415, "Content-Encoding is not supported"));
    }
    if let ["v3", "clusters", id, ..] = path
        && context.proxy.admin.cluster_id().await != *id
    {
        return Err(Response::error(404, "unknown cluster id; GET /v3/clusters returns it"));
    }
    // Boxed, so that a request allocates only the state of its own handler.
    let handler = match (request.method.clone().as_str(), path) {
        ("GET", ["v1", "topics", topic, "records"]) => {
            return plain_consume::read(context, request, topic).boxed_local().await;
        }
        ("POST", ["v3", "clusters", id, "topics", topic, "records"]) => {
            return v3::produce(context, request, id, topic).boxed_local().await;
        }
        ("POST", ["v1", "topics", topic, "records"]) => {
            plain_produce::produce(context, &mut request, topic).boxed_local()
        }
        ("POST", ["v1", "groups", group, "offsets"]) => {
            plain_consume::commit(context, &mut request, group).boxed_local()
        }
        ("POST", ["topics", topic]) => v2::produce(context, &mut request, topic, None).boxed_local(),
        ("POST", ["topics", topic, "partitions", partition]) => {
            v2::produce(context, &mut request, topic, Some(metadata::partition_number(partition)?))
                .boxed_local()
        }
        (_, ["consumers", ..]) => {
            return Err(Response::error(
                404,
                "consumer instances are not supported; use GET /v1/topics/TOPIC/records",
            ));
        }
        ("GET", _) => metadata::describe(context, path).map(|json| Ok(Response::json(&json?))).boxed_local(),
        _ => return Err(metadata::not_found()),
    };
    handler.await.map(Reply::from)
}

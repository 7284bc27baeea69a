//! Request routing of the schema registry.

use coord::security::{Operation, ResourceType};
use hyper::Method;
use protocol::records::SchemaId;
use schemas::registry::{Code, DeletedFilter, Selector, subject};
use serde_json::{Value, json};

use super::call::{Call, HandlerResult};
use crate::access::Caller;
use crate::body::{self, Body};
use crate::http::{Reply, Request, Response};
use crate::schema_store::Freshness;
use crate::state::Admin;

/// The context's prefix and the rest of a path.
fn split_context<'a>(path: &'a [&'a str]) -> (String, &'a [&'a str]) {
    match path {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (subject::context_prefix(name), rest),
        _ => (String::new(), path),
    }
}

/// Lookups and compatibility checks use POST, but change nothing.
pub fn is_change(method: &Method, path: &[&str]) -> bool {
    !matches!(
        (method.as_str(), split_context(path).1),
        ("GET", _) | ("POST", ["subjects", _] | ["compatibility", ..])
    )
}

/// `route` for other crates, which would otherwise compile every handler again.
#[inline(never)]
pub fn boxed_route<'a>(
    admin: &'a Admin,
    caller: &'a Caller,
    request: &'a mut Request,
    path: &'a [&'a str],
) -> futures::future::LocalBoxFuture<'a, Result<Reply, Response>> {
    Box::pin(route(admin, caller, request, path))
}

/// Handles a request whose path within the registry is `path`.
pub(crate) async fn route(
    admin: &Admin,
    caller: &Caller,
    request: &mut Request,
    path: &[&str],
) -> Result<Reply, Response> {
    let outcome = handle(admin, caller, request, path).await;
    if outcome.as_ref().is_err_and(|response| response.status == 403) && is_change(&request.method, path) {
        caller.record_rejection(request, 403);
    }
    outcome
}

async fn handle(
    admin: &Admin,
    caller: &Caller,
    request: &mut Request,
    path: &[&str],
) -> Result<Reply, Response> {
    let (context, path) = split_context(path);
    // Serializers register their schema at every start.
    if request.method == Method::POST && matches!(path, ["subjects", _, "versions"]) {
        request.audit.is_logged_separately.set(true);
    }
    let call = Call { admin, caller, query: &request.query, context: &context };
    let json = match (request.method.as_str(), path) {
        ("GET" | "POST", []) => json!({}),
        ("GET", ["schemas", "types"]) => json!(["JSON", "PROTOBUF", "AVRO"]),
        ("GET", ["v1", "metadata", "id"]) => Box::pin(identity(admin)).await,
        ("GET", ["schemas", kind @ ("ids" | "guids"), id, rest @ ..]) => {
            let parsed = if *kind == "ids" {
                id.parse().ok().map(SchemaId::Number)
            } else {
                id.parse().ok().map(SchemaId::Guid)
            };
            let id =
                parsed.ok_or_else(|| Code::SchemaNotFound.with_message(format!("Schema {id} not found")))?;
            match rest {
                [] if call.query.get("format").is_none() && !call.query.flag("fetchMaxId") => {
                    return Ok(
                        Response::new(200, "application/json", call.find(id).await?.to_text() + "\n").into()
                    );
                }
                [] | ["schema"] => Box::pin(call.by_id(id)).await?,
                [list @ ("subjects" | "versions" | "ids")] => Box::pin(call.uses_of(id, list)).await?,
                _ => return Err(not_found()),
            }
        }
        // Boxed, so that a lookup by id does not allocate the state of the other routes.
        ("GET", ["schemas"]) => {
            Box::pin(admin.schemas.sync(Freshness::Current)).await?;
            return call.list_schemas(super::strict_clients::is_strict(request));
        }
        (
            method,
            ["schemas" | "subjects" | "contexts" | "compatibility" | "config" | "mode", ..]
            | ["v1", "import"],
        ) => {
            Box::pin(admin.schemas.sync_or(&|| method == "GET" && is_known_version(call, path))).await?;
            let mut body = Value::Null;
            if matches!(method, "POST" | "PUT") {
                authorize(call, method, path)?;
                body = Box::pin(read_body(&mut request.body)).await?;
            }
            if method == "PUT" {
                request.set_audit_object(&body);
            }
            Box::pin(route_current(call, method, path, &body)).await?
        }
        _ => return Err(not_found()),
    };
    Ok(Reply::from(match path {
        ["schemas", _, _, "schema"] | ["subjects", _, "versions", _, "schema"] => {
            Response::new(200, "application/json", json["schema"].as_str().unwrap_or_default().to_owned())
        }
        _ if json.is_null() => Response::new(204, "application/json", ""),
        _ => Response::json(&json),
    }))
}

/// Rejects a request before its body is read, if no body could be allowed. The handlers make the exact
/// checks.
fn authorize(call: Call<'_>, method: &str, path: &[&str]) -> Result<(), Response> {
    match (method, path) {
        ("POST", ["subjects", name, rest @ ..] | ["compatibility", "subjects", name, rest @ ..]) => {
            let subject = call.qualify(name);
            let is_referenced = || {
                let versions = call.versions(&subject, DeletedFilter::Included);
                versions.iter().any(|version| call.admin.schemas.is_readable(call.caller, version))
            };
            let may_write =
                || call.caller.may(Operation::Write, ResourceType::Topic, subject::topic_of(&subject));
            if call.caller.may_describe_subject(&subject) || may_write() || is_referenced() {
                return Ok(());
            }
            let is_registration = path[0] == "subjects" && !rest.is_empty();
            call.require(if is_registration { Operation::Write } else { Operation::Describe }, &subject)
        }
        ("PUT", ["config" | "mode", ..]) => call.require_settings(&call.qualify(path.get(1).unwrap_or(&""))),
        ("POST", ["v1", "import"]) => call.caller.require_on_cluster(Operation::Alter),
        _ => Err(not_found()),
    }
}

/// Deserializers resolve references by version number, which must work whenever lookups by id do.
fn is_known_version(call: Call<'_>, path: &[&str]) -> bool {
    let (["subjects", name, "versions", number] | ["subjects", name, "versions", number, "schema"]) = path
    else {
        return false;
    };
    let Ok(selector @ Selector::Number(_)) = Selector::parse(number) else { return false };
    let (store, subject) = (&call.admin.schemas, call.subject(name));
    let version = store.read(|state| state.version(&subject, selector, call.deleted()).ok().cloned());
    version.is_some_and(|version| store.is_readable(call.caller, &version))
}

async fn route_current(call: Call<'_>, method: &str, path: &[&str], body: &Value) -> HandlerResult {
    let scope = || call.qualify(path.get(1).unwrap_or(&""));
    match (method, path) {
        ("GET", ["subjects"]) => call.list_subjects(),
        ("GET", ["contexts"]) => call.list_contexts(),
        ("GET", ["subjects", name, "versions"]) => call.list_versions(&call.subject(name)),
        ("GET", ["subjects", name, "metadata"]) => {
            call.render(&*call.latest_with_metadata(&call.subject(name))?).await
        }
        (
            "GET",
            ["subjects", name, "versions", version] | ["subjects", name, "versions", version, "schema"],
        ) => {
            call.render(&*call.version(&call.subject(name), Selector::parse(version)?, call.deleted())?).await
        }
        ("GET", ["subjects", name, "versions", version, "referencedby"]) => {
            call.referrers(&call.subject(name), Selector::parse(version)?)
        }
        ("POST", ["subjects", name]) => call.render(&*call.look_up(&call.subject(name), body).await?).await,
        ("POST", ["subjects", name, "versions"]) => {
            call.render_registered(&*call.register(&call.subject(name), body).await?, body).await
        }
        ("POST", ["compatibility", "subjects", name, "versions", version @ ..]) if version.len() < 2 => {
            call.check(
                &call.subject(name),
                version.first().map(|text| Selector::parse(text)).transpose()?,
                body,
            )
            .await
        }
        ("DELETE", ["subjects", name]) => call.delete(&call.qualify(name), None).await,
        ("DELETE", ["subjects", name, "versions", version]) => {
            call.delete(&call.qualify(name), Some(Selector::parse(version)?)).await
        }
        ("DELETE", ["contexts", name]) => call.delete_context(&subject::context_prefix(name)).await,
        ("GET", ["config"] | ["config", _]) => call.config(&scope()),
        ("PUT", ["config"] | ["config", _]) => call.set_config(&scope(), Some(body)).await,
        ("DELETE", ["config"] | ["config", _]) => call.set_config(&scope(), None).await,
        ("GET", ["mode"] | ["mode", _]) => call.mode(&scope()),
        ("PUT", ["mode"] | ["mode", _]) => call.set_mode(&scope(), Some(body)).await,
        ("DELETE", ["mode"] | ["mode", _]) => call.set_mode(&scope(), None).await,
        ("POST", ["v1", "import"]) => call.import(body).await,
        _ => Err(not_found()),
    }
}

/// Serializers probe for newer routes, and continue only after a 404.
fn not_found() -> Response {
    Response::confluent_error(404, "HTTP 404 Not Found")
}

async fn read_body(body: &mut Body) -> Result<Value, Response> {
    body::parse_json(&body.read_all().await?).map_err(|error| match error {
        (413, message) => Code::TooLarge.with_message(message).into(),
        (400, message) => Response::confluent_error(400, &message),
        error => error.into(),
    })
}

async fn identity(admin: &Admin) -> Value {
    let id = admin.cluster_id().await;
    json!({ "id": id, "scope": { "path": [], "clusters": { "kafka-cluster": id, "schema-registry-cluster": "schema-registry" } } })
}

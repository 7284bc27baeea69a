//! The console's routes for viewing and editing znodes.

use std::net::SocketAddr;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_server::audit::{Change, Pending, wait_until_committed};
use broker_server::zookeeper::internal_session::{self, Requests};
use broker_server::zookeeper::{audit, requires_login};
use protocol::zookeeper::{Acl, ErrorCode, Op, OpCode, Reader, Reply, ReplyHeader, Request as ZnodeRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

/// The length at which znode data is truncated for display.
const DISPLAY_BYTES_MAX: usize = 64 << 10;

/// The console's sessions bypass the ZooKeeper port, so if that port requires authentication, the caller
/// needs the admin token or a user's credentials.
async fn check_login(operator: Operator<'_>) -> Result<(), Response> {
    let admin = operator.admin;
    if admin.broker.admin_token.is_none()
        && operator.caller.policy.is_none()
        && admin.shards.call(CONTROLLER_SHARD, |shard| std::future::ready(requires_login(shard))).await
    {
        return Err(Response::error(
            403,
            "the ZooKeeper port requires authentication, so the console requires a token for znodes; set admin_token_file",
        ));
    }
    Ok(())
}

/// Executes the requests and returns a reply body or an error code for each. Returns `None` if the shard has
/// not started, or if the tree does not exist and `create_tree` is false.
async fn execute(
    operator: Operator<'_>,
    requests: &[ZnodeRequest<'_>],
    create_tree: bool,
) -> Result<Option<Vec<Result<Vec<u8>, ErrorCode>>>, Response> {
    check_login(operator).await?;
    let mut encoded = Requests::default();
    requests.iter().for_each(|request| encoded.add(request));
    let peer = SocketAddr::new(operator.caller.session.client_address, 0);
    let call = operator.admin.shards.call(CONTROLLER_SHARD, move |shard| {
        let shard = shard.clone();
        async move {
            let is_available =
                shard.net.get().is_some() && (create_tree || shard.znodes.coordinators.topic().is_some());
            if is_available {
                Some(internal_session::execute(&shard, peer, encoded, create_tree).await)
            } else {
                None
            }
        }
    });
    let Some(replies) = call.await else { return Ok(None) };
    let replies = replies.ok_or_else(|| Response::error(503, "no broker is available to serve znodes"))?;
    let parse_reply = |frame: Vec<u8>| {
        let mut reader = Reader::new(&frame);
        match ReplyHeader::read(&mut reader) {
            Ok(header) if header.error == ErrorCode::OK => {
                Ok(frame[frame.len() - reader.remaining()..].to_vec())
            }
            Ok(header) => Err(header.error),
            Err(_) => Err(ErrorCode::MARSHALLING_ERROR),
        }
    };
    Ok(Some(replies.into_iter().map(parse_reply).collect()))
}

/// Begins the audit record of a change. It has only the size of the data, which may be secret.
async fn begin_change(
    operator: Operator<'_>,
    operation: &'static str,
    path: &str,
    new_bytes: Option<usize>,
) -> Result<Pending, Response> {
    let replies = execute(operator, &[ZnodeRequest::Exists { path, watch: false }], false).await?;
    let reply = replies.into_iter().flatten().next().and_then(Result::ok).unwrap_or_default();
    let old = match Reply::read(OpCode::EXISTS, &mut Reader::new(&reply)) {
        Ok(Reply::Stat(stat)) => json!({ "bytes": stat.data_length, "version": stat.version }),
        _ => Value::Null,
    };
    let new = new_bytes.map(|bytes| json!({ "bytes": bytes }));
    Ok(operator.caller.begin_change(operation, Change::new("znode", path, &old, &new.into())))
}

fn error_response(path: &str, code: ErrorCode) -> Response {
    match code {
        ErrorCode::NO_NODE => Response::error(404, format!("znode {path} does not exist")),
        ErrorCode::BAD_ARGUMENTS => Response::error(400, format!("invalid znode path or operation: {path}")),
        code => Response::error(409, format!("{path}: {}", code.name())),
    }
}

/// `GET /v1/znodes`: the znode at `path`; `search`, `from` and `limit` select its children
pub(crate) async fn show(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let path = request.query.get("path").unwrap_or("/");
    let page_request = PageRequest::from_query(&request.query)?;
    let requests = [
        ZnodeRequest::GetData { path, watch: false },
        ZnodeRequest::GetChildren { path, watch: false, with_stat: false },
    ];
    let Some(replies) = execute(operator, &requests, false).await? else {
        return Ok(Response::json(
            &json!({ "path": path, "is_used": false, "children": [], "total": 0, "from": 0 }),
        ));
    };
    let [data, children] = &replies[..] else {
        return Err(error_response(path, ErrorCode::MARSHALLING_ERROR));
    };
    let data = data.as_ref().map_err(|code| error_response(path, *code))?;
    let children = children.as_ref().map_err(|code| error_response(path, *code))?;
    let Ok(Reply::Data(data, stat)) = Reply::read(OpCode::GET_DATA, &mut Reader::new(data)) else {
        return Err(error_response(path, ErrorCode::MARSHALLING_ERROR));
    };
    let Ok(Reply::Names(names)) = Reply::read(OpCode::GET_CHILDREN, &mut Reader::new(children)) else {
        return Err(error_response(path, ErrorCode::MARSHALLING_ERROR));
    };
    let page = page_request.page(names.iter().filter(|name| matches(name, request.query.get("search"))));
    let data = data.map(|data| render_data(&data));
    Ok(Response::json(&json!({
        "path": path,
        "is_used": true,
        "data": data,
        "bytes": stat.data_length,
        "version": stat.version,
        "created_ms": stat.ctime,
        "modified_ms": stat.mtime,
        "session": if stat.ephemeral_owner == 0 { None } else { Some(format!("0x{:x}", stat.ephemeral_owner)) },
        "children": page.items,
        "total": page.total,
        "from": page.from,
    })))
}

/// Renders data as text if it is UTF-8, and otherwise as hexadecimal. Either may be truncated.
fn render_data(data: &[u8]) -> Value {
    let is_truncated = data.len() > DISPLAY_BYTES_MAX;
    let prefix = &data[..data.len().min(DISPLAY_BYTES_MAX)];
    match std::str::from_utf8(prefix) {
        Ok(text) => json!({ "text": text, "is_cut": is_truncated }),
        // Truncation may have split a character.
        Err(error) if is_truncated && error.valid_up_to() + 4 > prefix.len() => {
            json!({ "text": String::from_utf8_lossy(&prefix[..error.valid_up_to()]), "is_cut": true })
        }
        Err(_) => {
            let digits: String = prefix.iter().map(|byte| format!("{byte:02x}")).collect();
            json!({ "hex": digits, "is_cut": is_truncated })
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetZnode {
    path: String,
    data: String,
}

/// `POST /v1/znodes`: `{"path": …, "data": …}`; creates the node, or changes its data
pub(crate) async fn set(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let SetZnode { path, data } = request.json().await?;
    request.set_audit_object(&path);
    let mut pending = begin_change(operator, "SetZnode", &path, Some(data.len())).await?;
    let (path, data) = (path.as_str(), Some(data.as_bytes()));
    let change = Op::SetData { path, data, version: -1 };
    let create =
        Op::Create { kind: OpCode::CREATE, path, data, acl: vec![Acl::OPEN], flags: 0, ttl_ms: None };
    for op in [change, create] {
        let replies = execute(operator, &[ZnodeRequest::Op(op)], true).await?.unwrap_or_default();
        match replies.first() {
            Some(Ok(_)) => {
                pending.finish(&audit::outcome(Ok(())));
                wait_until_committed().await;
                return Ok(Response::json(&json!({ "path": path })));
            }
            // Falls through to the create, for which NO_NODE means that the parent is missing.
            Some(Err(ErrorCode::NO_NODE)) => {}
            Some(Err(code)) => {
                pending.finish(&audit::outcome(Err(*code)));
                return Err(error_response(path, *code));
            }
            None => return Err(Response::error(503, "no broker is available to serve znodes")),
        }
    }
    pending.finish(&audit::outcome(Err(ErrorCode::NO_NODE)));
    Err(Response::error(404, format!("the parent of znode {path} does not exist")))
}

/// `DELETE /v1/znodes`: deletes the znode at `path`, which must have no children
pub(crate) async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let path = request.query.required("path")?;
    let removal = ZnodeRequest::Op(Op::Delete { path, version: -1 });
    let mut pending = begin_change(operator, "DeleteZnode", path, None).await?;
    let replies = execute(operator, &[removal], false).await?;
    let result = replies.into_iter().flatten().next().unwrap_or(Err(ErrorCode::NO_NODE)).map(drop);
    pending.finish(&audit::outcome(result));
    wait_until_committed().await;
    result.map_err(|code| error_response(path, code))?;
    Ok(Response::json(&json!({ "path": path })))
}

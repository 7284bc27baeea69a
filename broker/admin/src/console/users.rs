//! Users who authenticate with passwords (SCRAM and PLAIN).

use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::console::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

/// `GET /v1/users`: `search`, `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let mut users = operator.client().scram_users().await?;
    users.retain(|user| matches(&user.name, request.query.get("search")));
    users.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Response::json(&page_request.page(users).map(|user| {
        let mechanisms: Vec<String> = user.mechanisms.into_iter().map(|(name, _)| name).collect();
        json!({ "name": user.name, "mechanisms": mechanisms })
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetPassword {
    name: String,
    password: String,
}

/// `POST /v1/users`: `{"name": …, "password": …}`; creates the user or changes the password
pub(crate) async fn set(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let SetPassword { name, password } = request.json().await?;
    request.set_audit_object(&name);
    if password.is_empty() {
        return Err(Response::error(400, "password must not be empty"));
    }
    let salt_seed = Uuid::new_v4();
    operator
        .client()
        .set_password(&name, &password, &Mechanism::ALL, ITERATIONS_MIN, salt_seed.as_bytes())
        .await?;
    Ok(Response::json(&json!({ "name": name })))
}

/// `DELETE /v1/user?name=…`
pub(crate) async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let name = request.query.required("name")?;
    if !operator.client().delete_user(name).await? {
        return Err(Response::error(404, format!("user '{name}' does not exist")));
    }
    Ok(Response::json(&json!({ "name": name })))
}

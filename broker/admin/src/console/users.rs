//! Users who authenticate with passwords (SCRAM and PLAIN).

use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::console::list::{PageRequest, matches};
use broker_engine::controller::CONTROLLER_SHARD;
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;
use broker_server::audit::{Change, Outcome};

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
    let new = Mechanism::ALL.iter().map(|kind| (kind.name(), json!({ "iterations": ITERATIONS_MIN })));
    let change = async {
        Ok(operator
            .client()
            .set_password(&name, &password, &Mechanism::ALL, ITERATIONS_MIN, salt_seed.as_bytes())
            .await?)
    };
    audited(operator, &name, new.collect(), change).await?;
    Ok(Response::json(&json!({ "name": name })))
}

/// `DELETE /v1/user?name=…`
pub(crate) async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let name = request.query.required("name")?;
    let change = async {
        match operator.client().delete_user(name).await? {
            true => Ok(()),
            false => Err(Response::error(404, format!("user '{name}' does not exist"))),
        }
    };
    audited(operator, name, serde_json::Value::Null, change).await?;
    Ok(Response::json(&json!({ "name": name })))
}

/// Writes one audit record for a change that takes a Kafka request for each mechanism.
async fn audited(
    operator: Operator<'_>,
    name: &str,
    new: serde_json::Value,
    change: impl Future<Output = Result<(), Response>>,
) -> Result<(), Response> {
    let user = name.to_owned();
    let old = operator.admin.shards.call(CONTROLLER_SHARD, move |shard| {
        let image = shard.image();
        let credentials = image.security().credentials.for_user(&user);
        std::future::ready(
            credentials
                .map(|(kind, stored)| (kind.name(), json!({ "iterations": stored.iterations })))
                .collect::<serde_json::Value>(),
        )
    });
    let mut pending = operator
        .caller
        .begin_change("AlterUserScramCredentials", Change::new("user", name, &old.await, &new));
    let result = change.await;
    pending.finish(&match result.as_ref().map_err(|response| response.status) {
        Ok(()) => Outcome::Success,
        Err(403) => Outcome::Denied("403".to_owned()),
        Err(status @ (400 | 404)) => Outcome::Failed(status.to_string()),
        Err(status) => Outcome::Unknown(Some(status.to_string())),
    });
    result
}

//! Users who log in with passwords (SCRAM and PLAIN).

use std::collections::BTreeMap;

use protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::list::{Listed, Window, matches};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};

/// Users with their mechanisms.
type Users = BTreeMap<String, Vec<Mechanism>>;

async fn users(operator: Operator<'_>) -> Result<Users, Response> {
    let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
    let described = operator.ask(operator.some_broker().await?, &request, 0, |response| {
        check(response.error_code, response.error_message.as_deref())?;
        let users = response.results.iter().map(|user| {
            let mechanisms =
                user.credential_infos.iter().filter_map(|info| Mechanism::from_wire(info.mechanism));
            (user.user.to_string(), mechanisms.collect())
        });
        Ok::<Users, Response>(users.collect())
    });
    described.await?
}

/// `GET /v1/users`: `search`, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let users = users(operator).await?;
    let (shown, total) =
        window.cut(users.iter().filter(|(name, _)| matches(name, request.query.get("search"))));
    let items = shown.into_iter().map(|(name, mechanisms)| {
        json!({ "name": name, "mechanisms": mechanisms.iter().map(|one| one.name()).collect::<Vec<_>>() })
    });
    let items: Vec<Value> = items.collect();
    Ok(Response::json(&Listed { total, from: window.from, items, silent_brokers: Vec::new() }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    password: String,
}

/// `POST /v1/users`: `{"name": …, "password": …}`; changes the password of a user that is there
pub async fn set(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let new: NewUser = request.json().await?;
    if new.password.is_empty() {
        return Err(Response::error(400, "The password is empty."));
    }
    let credential = |mechanism: &Mechanism| {
        let salt = *Uuid::new_v4().as_bytes();
        ScramCredentialUpsertion {
            name: (&new.name).into(),
            mechanism: mechanism.wire(),
            iterations: ITERATIONS_MIN as i32,
            salt: salt.to_vec().into(),
            salted_password: mechanism.salt_password(&new.password, &salt, ITERATIONS_MIN).into(),
            ..Default::default()
        }
    };
    let upsertions = Mechanism::ALL.iter().map(credential).collect();
    alter(operator, AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await?;
    Ok(Response::json(&json!({ "name": new.name })))
}

/// `DELETE /v1/user?name=…`
pub async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let name = request.query.needed("name")?;
    let mut users = users(operator).await?;
    let mechanisms = users.remove(name).ok_or_else(|| Response::error(404, "There is no such user."))?;
    let deletion = |mechanism: &Mechanism| ScramCredentialDeletion {
        name: name.into(),
        mechanism: mechanism.wire(),
        ..Default::default()
    };
    let deletions = mechanisms.iter().map(deletion).collect();
    alter(operator, AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await?;
    Ok(Response::json(&json!({ "name": name })))
}

async fn alter(operator: Operator<'_>, change: AlterUserScramCredentialsRequest<'_>) -> Result<(), Response> {
    let altered = operator.ask(operator.here(), &change, 0, |response| {
        response.results.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    altered.await?
}

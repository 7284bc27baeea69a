//! The SCRAM users of `pending_users_file`, which the container image's `kafka-configs` and `kafka-storage`
//! write before startup.
//!
//! Each line has five tab-separated fields: `initial` or `set`, the mechanism, the iterations, the user and
//! the password. All users become bootstrap users of a new cluster. Those with `set` also replace the
//! credentials of an existing cluster, as `kafka-configs --zookeeper` does.

use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use broker_server::api::internal_requests;
use broker_server::shard::Shard;
use coord::security::{ScramCredential, UserLine};
use protocol::ErrorCode;
use protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use protocol::sasl::scram::{ITERATIONS_MAX, ITERATIONS_MIN, Mechanism};
use uuid::Uuid;

const LOGGER: &str = "broker::process::pending_users";

const ALTER_CREDENTIALS_VERSION: i16 = 0;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// One line, with its password hashed.
pub(super) struct PendingUser {
    replaces_existing: bool,
    name: String,
    mechanism: Mechanism,
    iterations: u32,
    salt: Vec<u8>,
    salted_password: Vec<u8>,
}

/// Reads and parses the file. A missing file yields no users.
pub(super) fn read(file: &Path) -> Result<Vec<PendingUser>, String> {
    let users = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.map_err(|error| error.to_string()).and_then(|text| parse(&text)),
    };
    users.map_err(|error| format!("pending_users_file {}: {error}", file.display()))
}

/// The last line for a user and mechanism wins.
fn parse(text: &str) -> Result<Vec<PendingUser>, String> {
    let mut users: Vec<PendingUser> = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let user = parse_line(line).ok_or_else(|| format!("line {} is not a valid credential", index + 1))?;
        users.retain(|earlier| (&earlier.name, earlier.mechanism) != (&user.name, user.mechanism));
        users.push(user);
    }
    Ok(users)
}

fn parse_line(line: &str) -> Option<PendingUser> {
    let fields: Vec<_> = line.splitn(5, '\t').collect();
    let [action @ ("initial" | "set"), mechanism, iterations, name, password] = fields[..] else {
        return None;
    };
    let mechanism = Mechanism::from_name(mechanism)?;
    let iterations =
        iterations.parse().ok().filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count))?;
    let salt = Uuid::new_v4().as_bytes().to_vec();
    (!name.is_empty() && !password.is_empty()).then(|| PendingUser {
        replaces_existing: action == "set",
        name: name.to_owned(),
        mechanism,
        iterations,
        salted_password: mechanism.salt_password(password, &salt, iterations),
        salt,
    })
}

/// Adds `pending` to the bootstrap users, replacing all configured credentials with the same user name.
pub(super) fn add_to(bootstrap_users: &mut Vec<UserLine>, pending: Vec<PendingUser>) {
    bootstrap_users.retain(|line| pending.iter().all(|user| user.name != line.user));
    bootstrap_users.extend(pending.into_iter().map(
        |PendingUser { name, mechanism, iterations, salt, salted_password, .. }| UserLine {
            user: name,
            mechanism,
            credential: ScramCredential { salt, iterations, keys: mechanism.keys(&salted_password) },
        },
    ));
}

/// Replaces credentials and deletes the file, so that a later start does not undo newer changes. Returns
/// after one attempt, and retries in the background.
pub(super) async fn apply(shard: &Rc<Shard>) {
    let Some(file) = shard.config().pending_users_file.clone() else { return };
    let Err(reason) = try_apply(shard, &file).await else { return };
    broker_log::warn!(reason, "cannot create the users of pending_users_file yet; retrying");
    let shard = Rc::clone(shard);
    runtime::spawn(async move {
        while !*shard.is_draining.borrow() && try_apply(&shard, &file).await.is_err() {
            runtime::sleep(RETRY_BACKOFF).await;
        }
    });
}

/// Applies the `set` lines and deletes the file. Returns an error only if a retry may succeed.
async fn try_apply(shard: &Rc<Shard>, file: &Path) -> Result<(), String> {
    let path = file.to_owned();
    let users = shard.background.run(move || read(&path)).await?;
    for user in users.iter().filter(|user| user.replaces_existing) {
        replace(shard, user).await?;
    }
    let path = file.to_owned();
    if let Err(error) = shard.background.run(move || std::fs::remove_file(path)).await
        && error.kind() != ErrorKind::NotFound
    {
        broker_log::warn!(%error, "cannot delete pending_users_file; the next start applies it again");
    }
    Ok(())
}

async fn replace(shard: &Rc<Shard>, user: &PendingUser) -> Result<(), String> {
    let upsertion = ScramCredentialUpsertion {
        name: user.name.as_str().into(),
        mechanism: user.mechanism.wire(),
        iterations: user.iterations as i32,
        salt: user.salt.as_slice().into(),
        salted_password: user.salted_password.as_slice().into(),
        ..Default::default()
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
    let outcomes = internal_requests::send(shard, &request, ALTER_CREDENTIALS_VERSION, |response| {
        let results = response.results.iter();
        results
            .map(|result| (result.error_code, result.error_message.as_deref().map(str::to_owned)))
            .collect()
    });
    let (code, reason) =
        outcomes.await.map_err(|error| error.to_string())?.pop().ok_or("the response is empty")?;
    match ErrorCode(code) {
        ErrorCode::NONE => {}
        code if code.is_retriable() => return Err(reason.unwrap_or_default()),
        _ => broker_log::error!(user = user.name, reason, "cannot create a user of pending_users_file"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_wins_and_replaces_configured_credentials() {
        let mut users = Vec::new();
        add_to(
            &mut users,
            parse("initial\tSCRAM-SHA-512\t4096\tann\tconfigured\ninitial\tSCRAM-SHA-512\t4096\tbob\tkept")
                .unwrap(),
        );
        add_to(
            &mut users,
            parse("set\tSCRAM-SHA-256\t4096\tann\tfirst\nset\tSCRAM-SHA-256\t4097\tann\tla\tst\n").unwrap(),
        );
        assert_eq!(users.len(), 2);
        for (line, password) in users.iter().zip(["kept", "la\tst"]) {
            let ScramCredential { salt, iterations, keys } = &line.credential;
            assert!(
                keys.matches_password(
                    line.mechanism,
                    &line.mechanism.salt_password(password, salt, *iterations)
                ),
                "{password}"
            );
        }
    }

    #[test]
    fn an_invalid_line_is_named_without_its_password() {
        for line in [
            "set\tPLAIN\t4096\tann\ts3cret",
            "set\tSCRAM-SHA-256\t1\tann\ts3cret",
            "set\tSCRAM-SHA-256\t4096\tann\t",
            "s3cret",
        ] {
            assert_eq!(parse(line).err().as_deref(), Some("line 1 is not a valid credential"));
        }
    }
}

//! `brokerctl user`: SCRAM credentials, which SASL/PLAIN also uses.

use std::io::{BufRead, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use coord::security::{ScramCredential, UserLine};
use protocol::escape::printable;
use protocol::redact;
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};
use serde_json::json;
use uuid::Uuid;

use crate::ctl::table::write_table;
use crate::ctl::{CtlError, GlobalArgs};

const PASSWORDS: &str = "\
The password is the first line of standard input or of --password-file. It is hashed locally and never sent to the broker.";

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List users and their SCRAM mechanisms
    List,
    /// Create a user or change a user's password
    Set(SetArgs),
    /// Remove a user; existing connections stay authenticated until their session ends
    Remove(RemoveArgs),
    /// Print a user's credentials for bootstrap_users_file, without contacting a broker
    Hash(SetArgs),
}

/// Options of `user set` and `user hash`.
#[derive(Debug, Args)]
#[command(after_help = PASSWORDS)]
pub(crate) struct SetArgs {
    /// User name
    name: String,
    /// Read the password from this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// SCRAM-SHA-256 or SCRAM-SHA-512 [default: both]
    #[arg(long, value_parser = mechanism)]
    mechanism: Option<Mechanism>,
    /// SCRAM iteration count, from 4096 to 16384; more iterations make password guessing slower
    #[arg(long, default_value_t = ITERATIONS_MIN, value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
}

/// Options of `user remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// User name
    name: String,
}

fn mechanism(text: &str) -> Result<Mechanism, String> {
    Mechanism::from_name(&text.to_ascii_uppercase())
        .ok_or_else(|| "expected SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}

pub(crate) fn run(
    command: &UserCommand,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    match command {
        UserCommand::List => {
            let users = global.client()?.scram_users()?;
            if global.json {
                let rows: Vec<_> = users
                    .iter()
                    .map(|user| {
                        let mechanisms = user
                            .mechanisms
                            .iter()
                            .map(|(name, iterations)| json!({ "mechanism": name, "iterations": iterations }));
                        json!({ "user": user.name, "credentials": mechanisms.collect::<Vec<_>>() })
                    })
                    .collect();
                return writeln!(out, "{}", json!(rows)).map_err(CtlError::stdout);
            }
            let rows: Vec<_> = users
                .into_iter()
                .map(|user| {
                    let mechanisms: Vec<_> = user.mechanisms.into_iter().map(|(name, _)| name).collect();
                    vec![user.name, mechanisms.join(", ")]
                })
                .collect();
            write_table(out, &["USER", "MECHANISMS"], &rows).map_err(CtlError::stdout)
        }
        UserCommand::Set(args) => {
            let password = password(args, input)?;
            let salt = *Uuid::new_v4().as_bytes();
            global.client()?.set_password(
                &args.name,
                &password,
                &args.mechanisms(),
                args.iterations,
                &salt,
            )?;
            write_result(global, out, &args.name, "password set")
        }
        UserCommand::Remove(RemoveArgs { name }) => {
            if !global.client()?.delete_user(name)? {
                return Err(CtlError::NotFound(format!("user '{name}' does not exist")));
            }
            write_result(global, out, name, "removed")
        }
        UserCommand::Hash(args) => {
            let password = password(args, input)?;
            for mechanism in args.mechanisms() {
                let salt = Uuid::new_v4().as_bytes().to_vec();
                let keys = mechanism.keys(&mechanism.salt_password(&password, &salt, args.iterations));
                let credential = ScramCredential { salt, iterations: args.iterations, keys };
                let line = UserLine { user: args.name.clone(), mechanism, credential };
                writeln!(out, "{line}").map_err(CtlError::stdout)?;
            }
            Ok(())
        }
    }
}

impl SetArgs {
    fn mechanisms(&self) -> Vec<Mechanism> {
        self.mechanism.map_or_else(|| Mechanism::ALL.to_vec(), |mechanism| vec![mechanism])
    }
}

fn write_result(global: &GlobalArgs, out: &mut dyn Write, user: &str, outcome: &str) -> Result<(), CtlError> {
    match global.json {
        true => writeln!(out, "{}", json!({ "user": user })),
        false => writeln!(out, "user '{}': {outcome}", printable(user)),
    }
    .map_err(CtlError::stdout)
}

fn password(args: &SetArgs, input: &mut dyn BufRead) -> Result<String, CtlError> {
    let text = match &args.password_file {
        Some(file) => std::fs::read_to_string(file)
            .map_err(|source| CtlError::Io { context: redact::path(file), source })?,
        None => {
            let mut line = String::new();
            input
                .read_line(&mut line)
                .map_err(|source| CtlError::Io { context: "standard input".to_owned(), source })?;
            line
        }
    };
    let first = text.strip_prefix('\u{feff}').unwrap_or(&text).lines().next().unwrap_or_default();
    match first {
        "" => Err(CtlError::Usage(
            "the password is empty; provide it on standard input or with --password-file".to_owned(),
        )),
        password => Ok(password.to_owned()),
    }
}

//! `brokerctl quota`: quotas of users, client ids and IP addresses.

use std::io::Write;

use clap::{Args, Subcommand};
use serde_json::json;

use crate::ctl::table::write_table;
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Quotas apply per broker:
  producer_byte_rate         bytes produced per second
  consumer_byte_rate         bytes fetched per second
  request_percentage         request processing time, in percent of one core
  controller_mutation_rate   partitions created or deleted per second
  connection_creation_rate   new connections per second from an IP address
The entity name 'default' sets the quota for every user, client id or IP address that has none of its own.";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List quotas
    List,
    /// Set or remove quotas
    Set(SetArgs),
}

/// Options of `quota set`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct SetArgs {
    /// User name
    #[arg(long)]
    user: Option<String>,
    /// Client id; with --user, only that user's clients with this id
    #[arg(long)]
    client_id: Option<String>,
    /// Client IP address
    #[arg(long, conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
    /// Quotas to set; NAME= removes one
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = change)]
    quotas: Vec<(String, Option<f64>)>,
}

fn change(text: &str) -> Result<(String, Option<f64>), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, or NAME= to remove the quota")?;
    let value = match value.trim() {
        "" => None,
        number => Some(number.parse().map_err(|_| format!("quota must be a number, got {number:?}"))?),
    };
    Ok((name.trim().to_owned(), value))
}

pub(crate) fn run(command: &QuotaCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let SetArgs { user, client_id, ip, quotas } = match command {
        QuotaCommand::List => {
            let entries = client.quotas()?;
            let entity_text = |entity: &[(String, Option<String>)]| {
                let parts = entity
                    .iter()
                    .map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("(default)")));
                parts.collect::<Vec<_>>().join(", ")
            };
            if global.json {
                let rows: Vec<_> = entries
                    .iter()
                    .map(|entry| {
                        let entity: serde_json::Map<_, _> =
                            entry.entity.iter().map(|(kind, name)| (kind.clone(), json!(name))).collect();
                        let quotas: serde_json::Map<_, _> =
                            entry.quotas.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
                        json!({ "entity": entity, "quotas": quotas })
                    })
                    .collect();
                return writeln!(out, "{}", json!(rows)).map_err(CtlError::stdout);
            }
            let rows: Vec<Vec<String>> = entries
                .iter()
                .flat_map(|entry| {
                    entry
                        .quotas
                        .iter()
                        .map(|(key, value)| vec![entity_text(&entry.entity), key.clone(), value.to_string()])
                })
                .collect();
            return write_table(out, &["ENTITY", "QUOTA", "VALUE"], &rows).map_err(CtlError::stdout);
        }
        QuotaCommand::Set(args) => args,
    };
    let parts = [("user", user), ("client-id", client_id), ("ip", ip)];
    let entity: Vec<(String, Option<String>)> = parts
        .into_iter()
        .filter_map(|(kind, name)| {
            Some((kind.to_owned(), Some(name.clone()?).filter(|name| name != "default")))
        })
        .collect();
    if entity.is_empty() {
        return Err(CtlError::Usage("no entity specified: use --user, --client-id or --ip".to_owned()));
    }
    client.alter_quotas(&entity, quotas)?;
    match global.json {
        true => writeln!(out, "{}", json!({ "changed": quotas.len() })),
        false => writeln!(out, "quotas updated"),
    }
    .map_err(CtlError::stdout)
}

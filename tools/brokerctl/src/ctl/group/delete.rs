//! `brokerctl group delete`.

use std::io::Write;

use clap::Args;
use protocol::client::text::printable;
use serde_json::json;

use super::TopicSelector;
use super::delete_offsets::OffsetSelection;
use crate::client::{Client, ClientError};
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

/// Options of `group delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// Group ids; the groups must have no active members
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Keep the groups and delete only their committed offsets for this topic or these partitions, such as
    /// orders:0,3 (repeatable); 'group delete-offsets' shows them first
    #[arg(long, short, value_name = "TOPIC[:PARTITIONS]")]
    topic: Vec<TopicSelector>,
    /// Succeed if a group does not exist
    #[arg(long)]
    if_exists: bool,
}

pub(crate) fn run(
    client: &mut Client,
    args: &DeleteArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut failure = None;
    for group in &args.groups {
        let outcome = match args.topic.is_empty() {
            true => client.delete_group(group).map(|()| "deleted".to_owned()).map_err(CtlError::from),
            false => delete_offsets(client, group, &args.topic),
        };
        let (deleted, text) = match outcome {
            Ok(text) => (true, text),
            Err(CtlError::Client(ClientError::NoSuchGroup { .. })) if args.if_exists => {
                (false, "does not exist".to_owned())
            }
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        match json {
            true => writeln!(out, "{}", json!({ "group": group, "deleted": deleted })),
            false => writeln!(out, "{}: {text}", printable(group)),
        }
        .map_err(CtlError::stdout)?;
    }
    failure.map_or(Ok(()), Err)
}

fn delete_offsets(client: &mut Client, group: &str, topics: &[TopicSelector]) -> Result<String, CtlError> {
    let selection = OffsetSelection::load(client, group, topics)?;
    selection.delete(client)?;
    let kind = if selection.is_share { "start" } else { "committed" };
    Ok(match selection.offsets.len() {
        0 => format!("no {kind} offsets for the selected partitions"),
        count => format!("deleted the {kind} offsets of {}", count_text(count, "partition")),
    })
}

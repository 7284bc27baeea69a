//! `brokerctl quorum`: manages the voters of the metadata quorum.

mod recover;

use std::io::Write;

use clap::{Args, Subcommand};
use serde_json::json;

use super::{CtlError, GlobalArgs};
use crate::client::{Client, QuorumMember};

const NOTES: &str = "\
'brokerctl cluster --verbose' lists the voters and observers. A node must be running as an observer before it can become a voter. \
On Apache Kafka, add voters with kafka-metadata-quorum instead, which reads the new controller's listener from its configuration.";

#[derive(Debug, Subcommand)]
pub(crate) enum QuorumCommand {
    /// Promote an observer to voter
    Add(AddArgs),
    /// Remove a voter, before shutting it down permanently or after it has lost its disk
    Remove(RemoveArgs),
    /// Forget a controller-only node that was removed from the voters and shut down
    Unregister(RemoveArgs),
    /// Rebuild the quorum from one stopped node, after a majority of the voters is permanently lost
    Recover(recover::RecoverArgs),
}

/// Options of `quorum add`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct AddArgs {
    /// Node id
    id: i32,
}

/// Options of `quorum remove` and `quorum unregister`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RemoveArgs {
    /// Node id
    id: i32,
}

pub(crate) fn run(command: &QuorumCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let (id, is_voter) = match command {
        QuorumCommand::Recover(args) => return recover::run(args, global, out),
        QuorumCommand::Add(AddArgs { id }) => {
            let mut client = global.client()?;
            let member = member(&mut client, *id)?;
            let brokers = client.describe_cluster()?.brokers;
            let address = brokers.into_iter().find(|broker| broker.id == *id).map(|broker| broker.address);
            client.add_voter(*id, member.directory, &address.unwrap_or_default())?;
            (*id, true)
        }
        QuorumCommand::Unregister(RemoveArgs { id }) => {
            global.client()?.unregister_controller(*id)?;
            (*id, false)
        }
        QuorumCommand::Remove(RemoveArgs { id }) => {
            let mut client = global.client()?;
            let member = member(&mut client, *id)?;
            client.remove_voter(*id, member.directory)?;
            (*id, false)
        }
    };
    match (global.json, is_voter) {
        (true, _) => writeln!(out, "{}", json!({ "node": id, "votes": is_voter })),
        _ if matches!(command, QuorumCommand::Unregister(_)) => writeln!(out, "unregistered controller {id}"),
        (false, true) => writeln!(out, "added node {id} as a voter of the metadata quorum"),
        (false, false) => writeln!(out, "removed node {id} from the voters of the metadata quorum"),
    }
    .map_err(CtlError::stdout)
}

fn member(client: &mut Client, id: i32) -> Result<QuorumMember, CtlError> {
    let members = client.quorum()?.map(|quorum| quorum.members).unwrap_or_default();
    members.into_iter().find(|member| member.id == id).ok_or_else(|| {
        CtlError::NotFound(format!(
            "node {id} is neither a voter nor an observer of the metadata quorum; start it and wait for it to join"
        ))
    })
}

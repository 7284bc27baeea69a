//! `brokerctl broker`.
//!
//! | file | owns |
//! |---|---|
//! | `decommission` | `broker decommission` |
//! | `plan` | replica placement for a decommission |

mod decommission;
mod plan;

use std::io::Write;

use clap::Subcommand;
use serde_json::json;

use super::{CtlError, GlobalArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum BrokerCommand {
    /// Move all replicas off a broker so that it can be shut down permanently
    Decommission(decommission::DecommissionArgs),
    /// Unregister a broker that has been shut down permanently
    Unregister {
        /// Broker id
        id: i32,
    },
}

pub(crate) fn run(command: &BrokerCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    match command {
        BrokerCommand::Decommission(args) => decommission::run(&mut client, args, global.json, out),
        BrokerCommand::Unregister { id } => {
            client.unregister_broker(*id)?;
            match global.json {
                true => writeln!(out, "{}", json!({ "broker": id, "unregistered": true })),
                false => writeln!(out, "broker {id}: unregistered"),
            }
            .map_err(CtlError::stdout)
        }
    }
}

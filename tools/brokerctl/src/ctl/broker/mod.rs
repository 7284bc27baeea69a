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

use super::table::count_text;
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
            // Only the warning needs the topics, so failing to list them is not an error.
            let topics = client.topics().unwrap_or_default();
            client.unregister_broker(*id)?;
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            if let Some(warning) = replicas_warning(*id, partitions.flat_map(|partition| &partition.replicas))
            {
                notice!("brokerctl: warning: {warning}");
            }
            match global.json {
                true => writeln!(out, "{}", json!({ "broker": id, "unregistered": true })),
                false => writeln!(out, "broker {id}: unregistered"),
            }
            .map_err(CtlError::stdout)
        }
    }
}

/// The warning for unregistering broker `id`, if any of the cluster's `replicas` are on it.
fn replicas_warning<'a>(id: i32, replicas: impl IntoIterator<Item = &'a i32>) -> Option<String> {
    let count = replicas.into_iter().filter(|broker| **broker == id).count();
    let remaining = count_text(count, "replica");
    (count > 0)
        .then(|| format!("broker {id} still has {remaining}; reassign with 'brokerctl partition move'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unregistering_warns_only_if_replicas_remain() {
        assert_eq!(replicas_warning(3, &[1, 2]), None);
        assert!(replicas_warning(3, &[1, 3, 3]).unwrap().contains("still has 2 replicas"));
    }
}

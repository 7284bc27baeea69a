//! `brokerctl partition elect`.

use std::io::Write;

use clap::Args;
use protocol::error::ErrorCode;
use serde_json::json;

use super::resolve_selectors;
use crate::client::{Client, ClientError, Election};
use crate::ctl::CtlError;
use crate::ctl::group::TopicSelector;

/// Options of `partition elect`.
#[derive(Debug, Args)]
pub(crate) struct ElectArgs {
    /// Topic, optionally with partitions, such as orders:0,3 [default: all partitions]
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
    /// Allow an out-of-sync replica to lead an offline partition; records that it lacks are lost. Requires
    /// a topic
    #[arg(long, requires = "topics")]
    unclean: bool,
}

pub(crate) fn run(
    client: &mut Client,
    args: &ElectArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let selected = resolve_selectors(client, &args.topics)?.concat();
    let partitions = (!args.topics.is_empty()).then_some(selected.as_slice());
    let elections = client.elect(partitions, args.unclean)?;
    let (failed, succeeded): (Vec<Election>, Vec<Election>) =
        elections.into_iter().partition(|election| !is_success(election));
    if json {
        let rows: Vec<_> = succeeded
            .iter()
            .map(|election| {
                json!({
                    "topic": election.partition.topic, "partition": election.partition.partition,
                    "elected": election.code.is_none(),
                })
            })
            .collect();
        writeln!(out, "{}", json!(rows)).map_err(CtlError::stdout)?;
    } else {
        write(&succeeded, !failed.is_empty(), out).map_err(CtlError::stdout)?;
    }
    match failed.into_iter().next() {
        Some(Election { partition, code, message }) => {
            let context = format!("electing a leader for {partition}");
            Err(ClientError::Rejected { action: context, code, message }.into())
        }
        None => Ok(()),
    }
}

fn is_success(election: &Election) -> bool {
    election.code.is_none() || election.code == ErrorCode::ELECTION_NOT_NEEDED
}

fn write(succeeded: &[Election], has_failures: bool, out: &mut dyn Write) -> std::io::Result<()> {
    let elected: Vec<&Election> = succeeded.iter().filter(|election| election.code.is_none()).collect();
    for election in &elected {
        writeln!(out, "{}: elected a new leader", election.partition)?;
    }
    if elected.is_empty() && !has_failures {
        return writeln!(out, "No election was needed.");
    }
    Ok(())
}

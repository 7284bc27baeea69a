//! `brokerctl broker decommission`.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use coord::names::REMOTE_LOGS_TOPIC;
use protocol::ErrorCode;
use serde_json::json;

use super::plan::plan;
use crate::client::{Client, ClusterBroker, Topic, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::partition::moves::{MoveOptions, Moves, execute_moves};
use crate::ctl::table::{count_text, list_text, write_table};

/// New partitions can be assigned to the broker while it drains, so reassignment is repeated up to this many
/// times.
const MAX_ROUNDS: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const NOTES: &str = "\
Without --execute, only the plan is shown. Each replica moves to the least loaded broker, preferably in a rack that has no other \
replica of the partition. Producers and consumers keep running. A broker that is down can also be decommissioned: its partitions \
are copied from their other replicas. For a running broker, the command also waits until it has verified the chunks of its \
tiered replicas.

When the broker has no replicas left, stop it and run 'brokerctl broker unregister'. If it is a voter of the metadata quorum, the \
command says so: it remains one until you run 'brokerctl quorum remove'.";

/// Options of `broker decommission`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct DecommissionArgs {
    /// Broker id
    id: i32,
    /// Reassign the replicas instead of only showing the plan
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    options: MoveOptions,
}

pub(crate) fn run(
    client: &mut Client,
    args: &DecommissionArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let (topics, moves, leaving) = build_plan(client, args.id)?;
    if !args.execute {
        return write_plan(&topics, &moves, args.id, json, out).map_err(CtlError::stdout);
    }
    let mut moves = moves;
    for _ in 0..MAX_ROUNDS {
        if moves.is_empty() && leaving.is_fenced {
            warn_unverified(&topics, args.id, "it is down");
        } else if moves.is_empty() {
            moves = match await_verification(client, args) {
                // Reassigning needs no DescribeConfigs.
                Err(CtlError::Client(error))
                    if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
                {
                    warn_unverified(&topics, args.id, &error.to_string());
                    Moves::new()
                }
                moves => moves?,
            };
        }
        if moves.is_empty() {
            return finish(client, &leaving, json, out);
        }
        execute_moves(client, moves, &args.options, json, out)?;
        if args.options.no_wait() {
            return Ok(());
        }
        (_, moves, _) = build_plan(client, args.id)?;
    }
    Err(CtlError::Rejected(format!(
        "new partitions keep being assigned to broker {}; stop creating topics and run the command again",
        args.id
    )))
}

fn warn_unverified(topics: &[Topic], id: i32, reason: &str) {
    if topics.iter().any(|topic| topic.name == REMOTE_LOGS_TOPIC) {
        notice!(
            "brokerctl: broker {id} may have the last copy of tiered records ({reason}); keep its disks until 'brokerctl log verify' passes"
        );
    }
}

/// Waits until the broker has verified and deleted its tiered replicas. Returns early with the moves for any
/// newly assigned replicas.
fn await_verification(client: &mut Client, args: &DecommissionArgs) -> Result<Moves, CtlError> {
    let (id, mut reported_count) = (args.id, None);
    while let Some(count) = client.tiered_replicas(id)? {
        let (_, moves, _) = build_plan(client, id)?;
        if !moves.is_empty() {
            return Ok(moves);
        }
        if let Some(cause) = client.tiering_failure(id)? {
            return Err(CtlError::Rejected(format!(
                "broker {id} cannot verify the chunks of its former replicas: {cause}; keep it running, and run the command again when \
                 'brokerctl cluster --check' passes"
            )));
        }
        let replicas = count_text(count, "tiered replica");
        let waiting = format!(
            "broker {id} is still verifying the chunks of {replicas}, which needs a leader for each partition"
        );
        if args.options.no_wait() {
            return Err(CtlError::Rejected(format!("{waiting}; keep it running")));
        }
        if reported_count.replace(count) != Some(count) {
            notice!("brokerctl: {waiting}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    match client.stray_partitions(id)? {
        Some(count) => Err(CtlError::Rejected(coord::health::Problem::strays(id, count).text)),
        None => Ok(Moves::new()),
    }
}

/// Returns all topics, the required reassignments and the broker to decommission.
fn build_plan(client: &mut Client, id: i32) -> Result<(Vec<Topic>, Moves, ClusterBroker), CtlError> {
    let mut brokers = client.describe_cluster()?.brokers;
    let leaving = brokers.iter().find(|broker| broker.id == id).cloned();
    let leaving = leaving.ok_or_else(|| CtlError::NotFound(format!("broker {id} does not exist")))?;
    // Count partitions that are being reassigned by their target replicas.
    let mut topics = client.topics()?;
    for reassignment in client.reassignments()? {
        let topic = topics.iter_mut().find(|topic| topic.name == reassignment.partition.topic);
        let partitions = topic.into_iter().flat_map(|topic| &mut topic.partitions);
        for partition_info in
            partitions.filter(|partition_info| partition_info.index == reassignment.partition.partition)
        {
            partition_info.replicas = reassignment.replicas.clone();
            partition_info.replicas.retain(|broker| !reassignment.removing.contains(broker));
        }
    }
    // Exclude cordoned brokers like fenced ones. If the query fails, the controller still rejects a move to a
    // cordoned broker.
    for broker in brokers.iter_mut().filter(|broker| broker.id != id && !broker.is_fenced) {
        broker.is_fenced = client.is_cordoned(broker.id).unwrap_or(false);
    }
    let moves = plan(&topics, &brokers, id).map_err(|partition| {
        CtlError::Rejected(format!(
            "cannot move {partition} off broker {id}: every other live broker already has a replica or is cordoned; add a broker, or \
             reduce the replication factor with 'brokerctl partition move {}:{} --to …'",
            partition.topic, partition.partition
        ))
    })?;
    Ok((topics, moves, leaving))
}

fn write_plan(
    topics: &[Topic],
    moves: &Moves,
    id: i32,
    json: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let current_replicas = |partition: &TopicPartition| {
        let topic = topics.iter().find(|topic| topic.name == partition.topic);
        let partition_info = topic.and_then(|topic| topic.partition(partition.partition));
        partition_info.map_or(&[][..], |partition_info| &partition_info.replicas)
    };
    if json {
        let row = |(partition, to): (&TopicPartition, &Vec<i32>)| json!({ "topic": partition.topic, "partition": partition.partition, "replicas": current_replicas(partition), "to": to });
        return writeln!(out, "{}", json!(moves.iter().map(row).collect::<Vec<_>>()));
    }
    if moves.is_empty() {
        return writeln!(out, "Broker {id} has no replicas.");
    }
    let row = |(partition, to): (&TopicPartition, &Vec<i32>)| {
        let TopicPartition { topic, partition: index } = partition;
        vec![topic.clone(), index.to_string(), list_text(current_replicas(partition)), list_text(to)]
    };
    let rows: Vec<Vec<String>> = moves.iter().map(row).collect();
    write_table(out, &["TOPIC", "PARTITION", "REPLICAS", "TARGET REPLICAS"], &rows)?;
    writeln!(
        out,
        "{} would be reassigned. No changes were made. Add --execute to apply them.",
        count_text(moves.len(), "partition")
    )
}

/// Unregisters the drained broker if it is down and not a voter, and prints the remaining steps.
fn finish(
    client: &mut Client,
    leaving: &ClusterBroker,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let id = leaving.id;
    let is_voter = client
        .quorum()?
        .is_some_and(|quorum| quorum.members.iter().any(|member| member.is_voter && member.id == id));
    // If the broker is started again, it re-registers.
    if leaving.is_fenced && !is_voter {
        client.unregister_broker(id)?;
    }
    if json {
        let value = json!({ "broker": id, "empty": true, "votes": is_voter, "unregistered": leaving.is_fenced && !is_voter });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let next_step = match (is_voter, leaving.is_fenced) {
        (true, _) => {
            "It is a voter of the metadata quorum: keep it running, or run 'brokerctl quorum remove' before shutting it down permanently."
        }
        (false, true) => "It is down and has been unregistered.",
        (false, false) => "Stop it, then unregister it:",
    };
    let command = match (is_voter, leaving.is_fenced) {
        (false, false) => format!("\n  brokerctl broker unregister {id}"),
        _ => String::new(),
    };
    writeln!(out, "Broker {id} has no replicas left. {next_step}{command}").map_err(CtlError::stdout)
}

//! `brokerctl partition`.
//!
//! | file | owns |
//! |---|---|
//! | `moves` | starts reassignments, waits for them and shows their progress |
//! | `throttle` | throttles in `partition list`; `partition unthrottle` |
//! | `elect` | `partition elect` |

mod elect;
pub(crate) mod moves;
mod throttle;

use std::io::Write;

use clap::{Args, Subcommand};
use serde_json::json;

use super::group::TopicSelector;
use super::table::{list_text, write_table};
use super::{CtlError, GlobalArgs};
use crate::client::{Client, Reassignment, TopicPartition, select_partitions};
use moves::{MoveOptions, Moves};

const MOVE_EXAMPLES: &str = "\
New replicas are added first, and the old ones are removed once all new ones are in sync. Producers and consumers keep running.

The first broker in --to becomes the preferred leader. For several partitions of a topic, the list is rotated by one broker per \
partition to spread leadership.

--throttle limits the replication traffic and is removed when the reassignment completes. It stays in place after --no-wait or an \
interruption: 'brokerctl partition list' shows it, and 'brokerctl partition unthrottle' removes it.

Examples:
  brokerctl partition move orders:0 --to 2,3,4        # one partition
  brokerctl partition move orders --to 2,3,4          # all partitions of a topic
  brokerctl partition move orders --to 2,3,4 --throttle 50000000
  brokerctl partition move orders payments:0,1 --to 4,5 --no-wait";

#[derive(Debug, Subcommand)]
pub(crate) enum PartitionCommand {
    /// Reassign partitions to other brokers and wait for completion
    Move(MoveArgs),
    /// List ongoing reassignments and replication throttles
    List,
    /// Cancel reassignments and keep the original replicas
    Cancel(CancelArgs),
    /// Remove all replication throttles; ongoing reassignments continue at full speed
    Unthrottle,
    /// Run a preferred or unclean leader election
    Elect(elect::ElectArgs),
}

/// Options of `partition move`.
#[derive(Debug, Args)]
#[command(after_help = MOVE_EXAMPLES)]
pub(crate) struct MoveArgs {
    /// Topic, optionally with partitions, such as orders:0,3
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
    /// Target replicas, as comma-separated broker ids
    #[arg(long, required = true, value_delimiter = ',', value_name = "BROKERS")]
    to: Vec<i32>,
    #[command(flatten)]
    options: MoveOptions,
}

/// Options of `partition cancel`.
#[derive(Debug, Args)]
pub(crate) struct CancelArgs {
    /// Topic, optionally with partitions, such as orders:0,3
    #[arg(required_unless_present = "all", value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
    /// Cancel all reassignments
    #[arg(long, conflicts_with = "topics")]
    all: bool,
}

pub(crate) fn run(
    command: &PartitionCommand,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut client = global.client()?;
    match command {
        PartitionCommand::Move(args) => {
            let selected = resolve_selectors(&mut client, &args.topics)?;
            moves::execute_moves(&mut client, targets(selected, &args.to), &args.options, global.json, out)
        }
        PartitionCommand::List => {
            let in_progress = client.reassignments()?;
            write_reassignments(&in_progress, global.json, out).map_err(CtlError::stdout)?;
            if global.json { Ok(()) } else { throttle::list(&mut client, out) }
        }
        PartitionCommand::Cancel(args) => cancel(&mut client, args, global.json, out),
        PartitionCommand::Unthrottle => throttle::remove(&mut client, global.json, out),
        PartitionCommand::Elect(args) => elect::run(&mut client, args, global.json, out),
    }
}

/// Returns the selected partitions, grouped by selector.
fn resolve_selectors(
    client: &mut Client,
    selectors: &[TopicSelector],
) -> Result<Vec<Vec<TopicPartition>>, CtlError> {
    let mut partitions = Vec::new();
    for selector in selectors {
        let topic = client.topic(&selector.topic, false)?;
        partitions.push(select_partitions(&topic, &selector.partitions)?);
    }
    Ok(partitions)
}

/// Assigns `brokers` to every partition, rotating the list by one for each partition of a topic to spread
/// leadership.
fn targets(selected: Vec<Vec<TopicPartition>>, brokers: &[i32]) -> Moves {
    let mut moves = Moves::new();
    for partitions in selected {
        for (index, partition) in partitions.into_iter().enumerate() {
            let mut replicas = brokers.to_vec();
            replicas.rotate_left(index % brokers.len());
            moves.insert(partition, replicas);
        }
    }
    moves
}

fn cancel(client: &mut Client, args: &CancelArgs, json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let selected = resolve_selectors(client, &args.topics)?.concat();
    let in_progress = client.reassignments()?.into_iter().map(|reassignment| reassignment.partition);
    let in_progress: Vec<TopicPartition> =
        in_progress.filter(|partition| args.all || selected.contains(partition)).collect();
    if let Some(idle) = selected.iter().find(|partition| !args.all && !in_progress.contains(partition)) {
        return Err(CtlError::NotFound(format!("no reassignment is in progress for {idle}")));
    }
    client.cancel_reassignments(&in_progress)?;
    match json {
        true => {
            let rows: Vec<_> = in_progress
                .iter()
                .map(|partition| json!({ "topic": partition.topic, "partition": partition.partition }))
                .collect();
            writeln!(out, "{}", json!(rows))
        }
        false if in_progress.is_empty() => writeln!(out, "No reassignments are in progress."),
        false => {
            in_progress.iter().try_for_each(|partition| writeln!(out, "{partition}: reassignment canceled"))
        }
    }
    .map_err(CtlError::stdout)
}

fn write_reassignments(in_progress: &[Reassignment], json: bool, out: &mut dyn Write) -> std::io::Result<()> {
    if json {
        let row = |reassignment: &Reassignment| {
            json!({
                "topic": reassignment.partition.topic, "partition": reassignment.partition.partition, "replicas": reassignment.replicas,
                "adding": reassignment.adding, "removing": reassignment.removing,
            })
        };
        return writeln!(out, "{}", json!(in_progress.iter().map(row).collect::<Vec<_>>()));
    }
    if in_progress.is_empty() {
        return writeln!(out, "No reassignments are in progress.");
    }
    let row = |reassignment: &Reassignment| {
        vec![
            reassignment.partition.topic.clone(),
            reassignment.partition.partition.to_string(),
            list_text(&reassignment.replicas),
            list_text(&reassignment.adding),
            list_text(&reassignment.removing),
        ]
    };
    let rows: Vec<Vec<String>> = in_progress.iter().map(row).collect();
    write_table(out, &["TOPIC", "PARTITION", "REPLICAS", "ADDING", "REMOVING"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replica_list_is_rotated_per_selected_partition() {
        let partitions = |indexes: &[i32]| indexes.iter().map(|i| TopicPartition::new("t", *i)).collect();
        let all = targets(vec![partitions(&[0, 1, 2, 3])], &[7, 8, 9]);
        let lists: Vec<Vec<i32>> = all.into_values().collect();
        assert_eq!(lists, [[7, 8, 9], [8, 9, 7], [9, 7, 8], [7, 8, 9]]);
        let single = targets(vec![partitions(&[3])], &[9, 7]);
        assert_eq!(single[&TopicPartition::new("t", 3)], [9, 7]);
    }
}

//! `brokerctl records delete`: deletes records by advancing the log start offset.

use std::collections::BTreeMap;
use std::io::Write;

use clap::{Args, Subcommand};
use serde_json::json;

use super::consume::parse_position;
use super::table::write_table;
use super::{CtlError, GlobalArgs};
use crate::client::{LogPosition, OffsetSpec, TopicPartition, select_partitions};

#[derive(Debug, Subcommand)]
pub(crate) enum RecordsCommand {
    /// Delete a topic's records before an offset or timestamp
    Delete(DeleteArgs),
}

/// Options of `records delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// Topic name
    topic: String,
    /// Comma-separated partitions [default: all]
    #[arg(long, short, value_delimiter = ',')]
    partition: Vec<i32>,
    /// First record to keep: an offset, -N (keep the last N offsets of each partition), @TIME (a date, or
    /// Unix time in milliseconds), or latest to delete all records
    #[arg(long, allow_hyphen_values = true, value_name = "POSITION", value_parser = parse_position)]
    before: LogPosition,
    /// Delete the records instead of only showing what would be deleted
    #[arg(long)]
    execute: bool,
}

pub(crate) fn run(
    command: &RecordsCommand,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let RecordsCommand::Delete(args) = command;
    let mut client = global.client()?;
    let topic = client.topic(&args.topic, false)?;
    let partitions = select_partitions(&topic, &args.partition)?;
    let start = client.offsets([&topic], &partitions, OffsetSpec::Earliest)?;
    let end = client.offsets([&topic], &partitions, OffsetSpec::Latest)?;
    // Fail rather than delete records from only the online partitions.
    client.require_leaders([&topic], &partitions)?;
    let before = client.resolve_position([&topic], &partitions, args.before, &end)?;
    let mut plan: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    for (partition, offset) in before {
        let (start, end) = (start.get(&partition).copied(), end.get(&partition).copied());
        let (start, end) = (start.unwrap_or_default(), end.unwrap_or_default());
        // An offset beyond the log end offset deletes all records.
        plan.insert(partition, offset.clamp(start, end.max(start)));
    }
    let starts = match args.execute {
        true => client.delete_records(&topic, &plan)?,
        false => plan,
    };
    let deleted = |partition: &TopicPartition, new_start: i64| {
        new_start - start.get(partition).copied().unwrap_or(new_start)
    };
    if global.json {
        let rows: Vec<_> = starts
            .iter()
            .map(|(partition, new_start)| {
                json!({
                    "topic": partition.topic, "partition": partition.partition, "log_start_offset": new_start,
                    "log_end_offset": end.get(partition), "deleted_offsets": deleted(partition, *new_start),
                })
            })
            .collect();
        return writeln!(out, "{}", json!({ "executed": args.execute, "partitions": rows }))
            .map_err(CtlError::stdout);
    }
    let row = |(partition, new_start): (&TopicPartition, &i64)| {
        let old_start = start.get(partition).copied().unwrap_or_default();
        let end = end.get(partition).copied().unwrap_or_default();
        [i64::from(partition.partition), old_start, *new_start, end, deleted(partition, *new_start)]
            .iter()
            .map(i64::to_string)
            .collect()
    };
    let rows: Vec<Vec<String>> = starts.iter().map(row).collect();
    write_table(out, &["PARTITION", "OLD START OFFSET", "NEW START OFFSET", "END OFFSET", "DELETED"], &rows)
        .map_err(CtlError::stdout)?;
    if !args.execute {
        writeln!(out, "No changes were made. Add --execute to apply them.").map_err(CtlError::stdout)?;
    }
    Ok(())
}

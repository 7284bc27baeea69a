//! `brokerctl group reset`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use protocol::client::text::{decode, printable};
use serde_json::{Value, json};

use super::offsets_file::parse_offsets;
use super::{TopicSelector, find_share_group};
use crate::client::{
    Client, CommittedOffsets, GroupDescription, PartitionsByBroker, ResetPlan, ResetTarget, ShareOffsets,
    Topic, TopicPartition, select_partitions,
};
use crate::ctl::CtlError;
use crate::ctl::table::{cell, count_text, write_table};
use crate::ctl::time::parse_timestamp;

const EXAMPLES: &str = "\
Without --execute, only the plan is shown. To execute it, the group must have no active members, because they would overwrite \
the new offsets.

Examples:
  brokerctl group reset billing --topic orders --to-earliest             # dry run
  brokerctl group reset billing --topic orders --to-earliest --execute
  brokerctl group reset billing --topic orders:0,3 --shift-by -100
  brokerctl group reset billing --all-topics --to-datetime 2026-01-31T12:00:00Z
  brokerctl group reset billing --all-topics --shift-by 0 --export > offsets.csv
  brokerctl group reset workers --share --topic jobs --to-earliest --execute
  brokerctl group reset billing --from-file offsets.csv --execute";

/// Options of `group reset`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ResetArgs {
    /// Group id
    group: String,
    /// Require a share group, and create one if the group does not exist; an existing share group needs no
    /// flag
    #[arg(long)]
    share: bool,
    /// Topic, optionally with partitions, such as orders:0,3 (repeatable)
    #[arg(long, short, value_name = "TOPIC[:PARTITIONS]", conflicts_with_all = ["all_topics", "from_file"])]
    topic: Vec<TopicSelector>,
    /// Select all topics for which the group has committed offsets
    #[arg(long, conflicts_with = "from_file")]
    all_topics: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Show the new offsets without committing them (the default)
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
    /// Print the new offsets as topic,partition,offset lines, for --from-file
    #[arg(long)]
    export: bool,
}

/// The reset target. Exactly one option is required.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct TargetArgs {
    /// Reset to the log start offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the log end offset
    #[arg(long)]
    to_latest: bool,
    /// Reset every selected partition to this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Shift the committed offsets by N, which may be negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time: 2026-01-31, 2026-01-31T12:30:00Z, -2h (two hours
    /// ago), or Unix time in milliseconds
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    to_datetime: Option<i64>,
    /// Reset to the offsets in this file of topic,partition,offset lines, as written by --export; a header, a
    /// leading group column, and semicolons, tabs or spaces as separators are also accepted
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

pub(crate) fn run(
    client: &mut Client,
    args: &ResetArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    // Committing offsets creates a group, but --all-topics needs an existing one.
    let found =
        if args.share { find_share_group(client, &args.group)? } else { client.find_group(&args.group)? };
    let group = match found {
        None if args.all_topics => Some(client.describe_group(&args.group)?),
        found => found,
    };
    let is_share = group.as_ref().map_or(args.share, GroupDescription::is_share);
    // Fail before planning; the reset checks again.
    if let Some(group) = group.as_ref().filter(|_| args.execute) {
        group.require_inactive()?;
    }
    let plan = if is_share {
        let offsets =
            if group.is_some() { client.share_offsets(&args.group)? } else { ShareOffsets::default() };
        plan(client, args, &offsets.to_committed(), offsets.0.into_keys().collect())?.for_share_group()
    } else {
        let committed = client.committed(&args.group)?;
        plan(client, args, &committed, committed.keys().cloned().collect())?
    };
    let changes = plan.changes();
    if args.execute && is_share {
        client.alter_share_offsets(&args.group, &changes)?;
    } else if args.execute {
        client.reset_offsets(&args.group, &changes)?;
    }
    match (json, args.export) {
        (true, _) => writeln!(out, "{}", plan_json(&plan, args)),
        (false, true) => write_export(&plan, out),
        (false, false) => write_plan(&plan, is_share, out)
            .and_then(|()| write_outcome(args, group.as_ref(), changes.len(), out)),
    }
    .map_err(CtlError::stdout)
}

fn write_outcome(
    args: &ResetArgs,
    group: Option<&GroupDescription>,
    changes: usize,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    match (args.execute, changes) {
        (true, 0) => return writeln!(out, "No changes were needed."),
        (true, _) => return writeln!(out, "Done."),
        (false, 0) => return writeln!(out, "No changes are needed."),
        (false, _) => {}
    }
    match group {
        None => writeln!(out, "Group '{}' does not exist and would be created.", printable(&args.group))?,
        Some(group) if !group.members.is_empty() => {
            let members = count_text(group.members.len(), "active member");
            writeln!(out, "The group has {members}. Stop its consumers before using --execute.")?;
        }
        Some(_) => {}
    }
    writeln!(out, "No changes were made. Add --execute to apply them.")
}

/// `all` are the partitions that `--all-topics` selects.
fn plan(
    client: &mut Client,
    args: &ResetArgs,
    committed: &CommittedOffsets,
    all: Vec<TopicPartition>,
) -> Result<ResetPlan, CtlError> {
    let from_file = args.target.from_file.as_ref().map(|path| read_offsets(path, &args.group)).transpose()?;
    let (topics, partitions) = match &from_file {
        Some(offsets) => with_topics(client, offsets.keys().cloned().collect())?,
        None if args.all_topics => with_topics(client, all)?,
        None => selected_partitions(client, args)?,
    };
    let target = match (from_file, &args.target) {
        (Some(offsets), _) => ResetTarget::Offsets(offsets),
        (_, TargetArgs { to_offset: Some(offset), .. }) => ResetTarget::Offset(*offset),
        (_, TargetArgs { shift_by: Some(by), .. }) => ResetTarget::Shift(*by),
        (_, TargetArgs { to_datetime: Some(ms), .. }) => ResetTarget::Timestamp(*ms),
        (_, TargetArgs { to_earliest: true, .. }) => ResetTarget::Earliest,
        _ => ResetTarget::Latest,
    };
    client.require_leaders(&topics, &partitions)?;
    let leaders = PartitionsByBroker::leaders(&topics, &partitions);
    Ok(client.on_leaders(leaders, async |client, leaders| {
        client.plan_reset(leaders, &partitions, committed, &target).await.complete()
    })?)
}

fn read_offsets(path: &std::path::Path, group: &str) -> Result<BTreeMap<TopicPartition, i64>, CtlError> {
    let io_error = |source| CtlError::Io { context: format!("cannot read {}", path.display()), source };
    let bytes = std::fs::read(path).map_err(io_error)?;
    let offsets =
        decode(&bytes).map_err(|error| error.to_string()).and_then(|text| parse_offsets(&text, group));
    offsets.map_err(|reason| CtlError::Data(format!("{}: {reason}", path.display())))
}

/// Looks up the topics of `partitions`. Fails if a topic or partition does not exist.
fn with_topics(
    client: &mut Client,
    partitions: Vec<TopicPartition>,
) -> Result<(Vec<Topic>, Vec<TopicPartition>), CtlError> {
    let names: BTreeSet<&str> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let mut topics = Vec::new();
    for name in names {
        let topic = client.topic(name, false)?;
        let topic_partitions = partitions.iter().filter(|partition| partition.topic == name);
        let indexes: Vec<i32> = topic_partitions.map(|partition| partition.partition).collect();
        select_partitions(&topic, &indexes)?;
        topics.push(topic);
    }
    Ok((topics, partitions))
}

fn selected_partitions(
    client: &mut Client,
    args: &ResetArgs,
) -> Result<(Vec<Topic>, Vec<TopicPartition>), CtlError> {
    if args.topic.is_empty() {
        return Err(CtlError::Usage(
            "no topics specified: use --topic orders, --topic orders:0,3 or --all-topics".to_owned(),
        ));
    }
    Ok(TopicSelector::resolve(client, &args.topic)?)
}

fn plan_json(plan: &ResetPlan, args: &ResetArgs) -> Value {
    let rows = plan.partitions.iter().map(|(partition, reset)| {
        json!({
            "topic": partition.topic, "partition": partition.partition, "committed": reset.committed,
            "new": reset.new, "log_start_offset": reset.log.map(|log| log.start),
            "log_end_offset": reset.log.map(|log| log.end), "note": reset.note,
        })
    });
    json!({
        "group": args.group, "executed": args.execute, "changes": plan.changes().len(),
        "partitions": Value::from_iter(rows),
    })
}

fn write_export(plan: &ResetPlan, out: &mut dyn Write) -> std::io::Result<()> {
    for (partition, reset) in &plan.partitions {
        if let Some(new) = reset.new {
            writeln!(out, "{},{},{new}", partition.topic, partition.partition)?;
        }
    }
    Ok(())
}

fn write_plan(plan: &ResetPlan, is_share: bool, out: &mut dyn Write) -> std::io::Result<()> {
    let rows = plan.partitions.iter().map(|(partition, reset)| {
        vec![
            partition.topic.clone(),
            partition.partition.to_string(),
            cell(reset.committed),
            cell(reset.new),
            cell(reset.new_lag().or(reset.lag())),
            reset.note.to_owned(),
        ]
    });
    let current = if is_share { "START OFFSET" } else { "COMMITTED OFFSET" };
    let header = ["TOPIC", "PARTITION", current, "NEW OFFSET", "NEW LAG", "NOTE"];
    write_table(out, &header, &rows.collect::<Vec<_>>())
}

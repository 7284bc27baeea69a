//! `brokerctl txn hanging|abort`.

use std::io::Write;

use clap::Args;
use serde_json::{Value, json};

use crate::client::{
    Client, DEFAULT_HANGING_IDLE_SECONDS, OffsetSpec, PartitionsByBroker, Topic, TopicPartition,
    select_partitions,
};
use crate::ctl::CtlError;
use crate::ctl::group::TopicSelector;
use crate::ctl::table::write_table;
use crate::ctl::time::{now_ms, utc_text};

const NOTES: &str = "\
Without --execute, the command only shows the transaction and how many offsets it holds back from read_committed consumers. \
'brokerctl txn hanging' lists the partitions and start offsets.

A transaction that its coordinator knows ends after its timeout. Aborting such a live transaction requires --force, because only \
this partition is aborted and the producer can still commit in the others. Coordinators list only the transactional ids that you \
may describe, so --force is also required without DESCRIBE permission on all of them and on the cluster.";

/// Options of `txn hanging`.
#[derive(Debug, Args)]
pub(crate) struct HangingArgs {
    /// Topic, optionally with partitions, such as orders:0,3 (repeatable) [default: all topics]
    #[arg(long, short, value_name = "TOPIC[:PARTITIONS]")]
    topic: Vec<TopicSelector>,
    /// Ignore transactions whose producer has written a record within this many seconds
    #[arg(long, default_value_t = u64::from(DEFAULT_HANGING_IDLE_SECONDS), value_name = "SECONDS")]
    idle: u64,
}

/// Options of `txn abort`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct AbortArgs {
    /// Topic name
    topic: String,
    /// Partition number
    partition: i32,
    /// Start offset of the transaction
    start_offset: i64,
    /// Abort the transaction instead of only showing it
    #[arg(long)]
    execute: bool,
    /// Abort even if the transaction is live or its coordinator cannot be queried; a later commit then
    /// succeeds without this partition's records
    #[arg(long)]
    force: bool,
}

/// Runs `txn hanging`.
pub(crate) fn find(
    client: &mut Client,
    args: &HangingArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let before_ms = now_ms() - i64::try_from(args.idle.saturating_mul(1000)).unwrap_or(i64::MAX);
    let leaders = selected_leaders(client, &args.topic)?;
    let hanging = client.on_leaders(leaders, async |client, leaders| {
        client.hanging_transactions(leaders, before_ms).await?.complete()
    })?;
    if json {
        let rows = hanging.iter().map(|txn| {
            json!({
                "topic": txn.partition.topic, "partition": txn.partition.partition, "start_offset": txn.start_offset,
                "producer_id": txn.producer_id, "producer_epoch": txn.producer_epoch,
                "coordinator_epoch": txn.coordinator_epoch,
                "last_timestamp_ms": txn.last_timestamp_ms,
            })
        });
        return writeln!(out, "{}", Value::from_iter(rows)).map_err(CtlError::stdout);
    }
    if hanging.is_empty() {
        return writeln!(out, "No hanging transactions found.").map_err(CtlError::stdout);
    }
    let rows = hanging.into_iter().map(|txn| {
        vec![
            txn.partition.topic,
            txn.partition.partition.to_string(),
            txn.start_offset.to_string(),
            txn.producer_id.to_string(),
            txn.producer_epoch.to_string(),
            utc_text(txn.last_timestamp_ms),
        ]
    });
    let header = ["TOPIC", "PARTITION", "START OFFSET", "PRODUCER ID", "EPOCH", "LAST TIMESTAMP"];
    write_table(out, &header, &rows.collect::<Vec<_>>()).map_err(CtlError::stdout)
}

/// Runs `txn abort`.
pub(crate) fn abort(
    client: &mut Client,
    args: &AbortArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let topic = client.topic(&args.topic, false)?;
    let partition = select_partitions(&topic, &[args.partition])?.remove(0);
    let leader = client.leader(&topic, args.partition)?;
    let plan = client.plan_abort(leader, &partition, args.start_offset, args.force)?;
    let end = client.offsets([&topic], std::slice::from_ref(&partition), OffsetSpec::Latest)?;
    let held_back = end.get(&partition).map_or(0, |end| plan.transaction().blocked_offsets(*end));
    if args.execute {
        client.abort_transaction(&plan)?;
    }
    let (producer_id, producer_epoch) = (plan.transaction().producer_id, plan.transaction().producer_epoch);
    if json {
        let value = json!({
            "topic": args.topic, "partition": args.partition, "start_offset": args.start_offset,
            "producer_id": producer_id, "producer_epoch": producer_epoch, "offsets_held_back": held_back,
            "aborted": args.execute, "live_transactional_id": plan.live_transactional_id(),
        });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let transaction = format!("the transaction of producer {producer_id} at offset {}", args.start_offset);
    match (args.execute, plan.check()) {
        (true, _) => writeln!(out, "{partition}: {transaction} was aborted"),
        (false, Err(error)) => writeln!(out, "{}. No changes were made.", CtlError::from(error)),
        (false, Ok(())) => writeln!(
            out,
            "{partition}: {transaction} would be aborted; it holds back {held_back} offsets from read_committed \
             consumers. No changes were made. Add --execute to apply them."
        ),
    }
    .map_err(CtlError::stdout)
}

/// The selected partitions, which must be online, or all online partitions if there is no selection.
fn selected_leaders(
    client: &mut Client,
    selectors: &[TopicSelector],
) -> Result<PartitionsByBroker, CtlError> {
    if selectors.is_empty() {
        let topics = client.topics()?;
        let partitions: Vec<TopicPartition> = topics.iter().flat_map(Topic::topic_partitions).collect();
        return Ok(PartitionsByBroker::leaders(&topics, &partitions));
    }
    let (topics, partitions) = TopicSelector::resolve(client, selectors)?;
    client.require_leaders(&topics, &partitions)?;
    Ok(PartitionsByBroker::leaders(&topics, &partitions))
}

//! `brokerctl txn hanging|abort`.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Args;
use coord::metadata::names::TRANSACTION_STATE_TOPIC;
use protocol::client::text::printable;
use serde_json::{Value, json};

use crate::client::{Client, OffsetSpec, PartitionProducer, Topic, TopicPartition, choose};
use crate::ctl::CtlError;
use crate::ctl::group::TopicChoice;
use crate::ctl::table::write_table;
use crate::ctl::time::{now_ms, utc_text};

/// Kafka's default of `transaction.max.timeout.ms`: for longer no coordinator lets a transaction be.
const MAX_TIMEOUT_SECONDS: u64 = 15 * 60;

const NOTES: &str = "\
Nothing is changed without --execute: what would be aborted is shown, with what consumers that read only committed records wait for.
'brokerctl txn hanging' shows the partitions and offsets. A transaction that its coordinator knows ends by itself after its time-out.
Aborting such a live transaction needs --force: only this partition hears of the abort, so its producer can still commit the records
in the others. Coordinators list only the transactional ids that you may describe, so --force is also needed without DESCRIBE on all
of them and on the cluster.";

/// Options of `txn hanging`.
#[derive(Debug, Args)]
pub struct HangingArgs {
    /// Only this topic, or some of its partitions: orders:0,3 (may be repeated) [default: all topics]
    #[arg(long, short, value_name = "TOPIC[:PARTITIONS]")]
    topic: Vec<TopicChoice>,
    /// Leave out transactions whose producer has written something in the last so many seconds
    #[arg(long, default_value_t = MAX_TIMEOUT_SECONDS, value_name = "SECONDS")]
    idle: u64,
}

/// Options of `txn abort`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub struct AbortArgs {
    /// The topic
    topic: String,
    /// The partition
    partition: i32,
    /// The first offset of the transaction
    start_offset: i64,
    /// Do it
    #[arg(long)]
    execute: bool,
    /// Abort also if a coordinator has the transaction or cannot be asked; its commit then succeeds without this partition's records
    #[arg(long)]
    force: bool,
}

/// An open transaction in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Open {
    partition: TopicPartition,
    producer: PartitionProducer,
    start: i64,
}

/// Runs `txn hanging`.
pub fn find(
    client: &mut Client,
    args: &HangingArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let before_ms = now_ms() - i64::try_from(args.idle.saturating_mul(1000)).unwrap_or(i64::MAX);
    let mut open = Vec::new();
    for (topic, partitions) in chosen(client, &args.topic)? {
        for (partition, producers) in client.producers(&topic, &partitions)? {
            open.extend(open_in(&TopicPartition::new(topic.name.as_str(), partition), producers, before_ms));
        }
    }
    let ids = transactional_ids(client, &open)?;
    let hanging: Vec<Open> =
        open.into_iter().zip(ids).filter(|(_, id)| id.is_none()).map(|(open, _)| open).collect();
    if json {
        let rows = hanging.iter().map(|found| {
            let (producer_id, producer_epoch) = found.producer.producer;
            json!({
                "topic": found.partition.topic, "partition": found.partition.partition, "start_offset": found.start,
                "producer_id": producer_id, "producer_epoch": producer_epoch,
                "coordinator_epoch": found.producer.coordinator_epoch,
                "last_timestamp_ms": found.producer.last_timestamp_ms,
            })
        });
        return writeln!(out, "{}", Value::from_iter(rows)).map_err(CtlError::stdout);
    }
    if hanging.is_empty() {
        return writeln!(out, "No transaction hangs.").map_err(CtlError::stdout);
    }
    let rows = hanging.into_iter().map(|found| {
        let (producer_id, producer_epoch) = found.producer.producer;
        vec![
            found.partition.topic,
            found.partition.partition.to_string(),
            found.start.to_string(),
            producer_id.to_string(),
            producer_epoch.to_string(),
            utc_text(found.producer.last_timestamp_ms),
        ]
    });
    let header = ["TOPIC", "PARTITION", "START-OFFSET", "PRODUCER", "EPOCH", "LAST-RECORDS"];
    write_table(out, &header, &rows.collect::<Vec<_>>()).map_err(CtlError::stdout)
}

/// Runs `txn abort`.
pub fn abort(client: &mut Client, args: &AbortArgs, json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let topic = client.topic(&args.topic, false)?;
    let partition = choose(&topic, &[args.partition])?.remove(0);
    let producers = client.producers(&topic, &[args.partition])?.remove(&args.partition).unwrap_or_default();
    let starts: Vec<String> =
        producers.iter().filter_map(|producer| Some(producer.transaction_start?.to_string())).collect();
    let found = producers.into_iter().find(|producer| producer.transaction_start == Some(args.start_offset));
    let Some(producer) = found else {
        let open = match starts.is_empty() {
            true => "it has none".to_owned(),
            false => format!("they begin at {}", starts.join(", ")),
        };
        return Err(CtlError::NotFound(format!(
            "no open transaction of {partition} begins at offset {}: {open}",
            args.start_offset
        )));
    };
    let end = client.offsets([&topic], std::slice::from_ref(&partition), OffsetSpec::Latest)?;
    let waiting = end.get(&partition).map_or(0, |end| (end - args.start_offset).max(0));
    let open = Open { partition: partition.clone(), producer: producer.clone(), start: args.start_offset };
    let live_id = match transactional_ids(client, &[open]) {
        Ok(mut ids) => ids.pop().flatten(),
        Err(_) if args.force => None,
        Err(error) => return Err(error),
    };
    let objection = match &live_id {
        _ if args.force => None,
        Some(id) => Some(format!(
            "the transaction at offset {} of {partition} is live: the coordinator of transactional id '{}' has it, and ends it after \
             its timeout at the latest. Aborting it in one partition would let the rest commit; --force does so anyway",
            args.start_offset,
            printable(id)
        )),
        None if client.may_describe_any_transaction()? => None,
        None => Some(format!(
            "the transaction at offset {} of {partition} may be live: telling needs DESCRIBE on all transactional ids and the cluster. Aborting a live \
             one in one partition would let the rest commit; --force does so anyway",
            args.start_offset
        )),
    };
    if args.execute {
        if let Some(objection) = objection {
            return Err(CtlError::Refused(objection));
        }
        // If it ended before the coordinator was asked, the marker would hit the producer's next transaction.
        let producers =
            client.producers(&topic, &[args.partition])?.remove(&args.partition).unwrap_or_default();
        if producers.iter().all(|now| now.transaction_start != producer.transaction_start) {
            return Err(CtlError::NotFound(format!(
                "the transaction at offset {} of {partition} has ended meanwhile",
                args.start_offset
            )));
        }
        client.abort_in_partition(&topic, args.partition, &producer)?;
    }
    let (producer_id, producer_epoch) = producer.producer;
    if json {
        let value = json!({
            "topic": args.topic, "partition": args.partition, "start_offset": args.start_offset,
            "producer_id": producer_id, "producer_epoch": producer_epoch, "offsets_held_back": waiting,
            "aborted": args.execute, "live_transactional_id": live_id,
        });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let transaction = format!("the transaction of producer {producer_id} from offset {}", args.start_offset);
    match (args.execute, objection) {
        (true, _) => writeln!(out, "{partition}: {transaction} is aborted"),
        (false, Some(objection)) => writeln!(out, "{objection}. Nothing was changed"),
        (false, None) => writeln!(
            out,
            "{partition}: {transaction} would be aborted; it holds back {waiting} offsets from consumers that read only committed \
             records. Nothing was changed: add --execute"
        ),
    }
    .map_err(CtlError::stdout)
}

/// Topics with the partitions that were asked for; without a choice all that have leaders.
fn chosen(client: &mut Client, choices: &[TopicChoice]) -> Result<Vec<(Topic, Vec<i32>)>, CtlError> {
    if choices.is_empty() {
        let led =
            |topic: &Topic| topic.partitions.iter().filter(|p| p.leader >= 0).map(|p| p.index).collect();
        let topics = client.topics()?;
        let found = topics.into_iter().map(|topic| {
            let partitions = led(&topic);
            (topic, partitions)
        });
        return Ok(found.collect());
    }
    let mut found = Vec::new();
    for choice in choices {
        let topic = client.topic(&choice.topic, false)?;
        let partitions = choose(&topic, &choice.partitions)?.into_iter().map(|partition| partition.partition);
        let partitions = partitions.collect();
        found.push((topic, partitions));
    }
    Ok(found)
}

fn open_in(
    partition: &TopicPartition,
    producers: Vec<PartitionProducer>,
    before_ms: i64,
) -> impl Iterator<Item = Open> {
    producers.into_iter().filter(move |producer| producer.last_timestamp_ms <= before_ms).filter_map(
        |producer| {
            let start = producer.transaction_start?;
            Some(Open { partition: partition.clone(), producer, start })
        },
    )
}

/// For each open transaction, the id under which a coordinator has it with this partition; `None` if it hangs.
fn transactional_ids(client: &mut Client, open: &[Open]) -> Result<Vec<Option<String>>, CtlError> {
    let mut producers: Vec<i64> = open.iter().map(|open| open.producer.producer.0).collect();
    producers.sort_unstable();
    producers.dedup();
    if producers.is_empty() {
        return Ok(Vec::new());
    }
    // Those of a partition without a leader are nobody's only for now.
    for topic in client.topics_named(&[TRANSACTION_STATE_TOPIC])?.values() {
        if let Some(partition) = topic.partitions.iter().find(|partition| partition.leader < 0) {
            return Err(client.no_leader(topic, partition.index).into());
        }
    }
    let mut known = BTreeMap::new();
    for listing in client.list_transactions(&[], &producers)? {
        let described = client.describe_transaction(&listing.id)?;
        known.insert(described.producer.0, described);
    }
    let id_of = |open: &Open| {
        let described = known.get(&open.producer.producer.0)?;
        let partitions = described.partitions.get(&open.partition.topic)?;
        partitions.contains(&open.partition.partition).then(|| described.id.clone())
    };
    Ok(open.iter().map(id_of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_open_while_it_has_a_start_and_idle_since_its_last_records() {
        let producer = |id: i64, last_timestamp_ms: i64, transaction_start: Option<i64>| PartitionProducer {
            producer: (id, 0),
            coordinator_epoch: -1,
            last_timestamp_ms,
            transaction_start,
        };
        let producers = vec![producer(1, 100, Some(5)), producer(2, 100, None), producer(3, 201, Some(7))];
        let found: Vec<Open> = open_in(&TopicPartition::new("t", 0), producers, 200).collect();
        assert_eq!(
            found.iter().map(|open| (open.producer.producer.0, open.start)).collect::<Vec<_>>(),
            [(1, 5)]
        );
    }
}

//! `brokerctl log rebuild`: fills the missing offsets of tiered partitions from chunks in the bucket that
//! they do not list.

use std::io::Write;

use clap::Args;
use kafka_client::RebuiltRange;
use serde_json::{Value, json};

use super::cluster::points::parse_id;
use super::group::TopicSelector;
use super::table::write_table;
use super::{CtlError, GlobalArgs};
use crate::client::TopicPartition;

const NOTES: &str = "\
Brokers rebuild a lost or outdated list of chunks by themselves if only one history fits. A generation is a directory of chunks \
under chunks/ in the bucket. A topic, each of its clones and each restored cluster write their own, so the same offsets may hold different \
records. On a compacted topic, older chunks may bring back keys that were deleted.";

/// Options of `log rebuild`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RebuildArgs {
    /// Tiered topics, each optionally with partitions, such as orders:0,3
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
    /// Take the offsets from this generation; repeat it to name several, the preferred one first
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    generation: Vec<u64>,
    /// Rebuild instead of only showing what would be done
    #[arg(long)]
    execute: bool,
}

pub(crate) fn run(args: &RebuildArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let (topics, partitions) = TopicSelector::resolve(&mut client, &args.topics)?;
    let mut ranges: Vec<(TopicPartition, RebuiltRange)> = Vec::new();
    for partition in partitions {
        let topic = topics
            .iter()
            .find(|topic| topic.name == partition.topic)
            .expect("each partition belongs to a resolved topic");
        let leader = client.leader(topic, partition.partition)?;
        let found = client.rebuild_log(leader, &partition, &args.generation, !args.execute)?;
        ranges.extend(found.into_iter().map(|range| (partition.clone(), range)));
    }
    let generation = |range: &RebuiltRange| range.generation.map(|id| format!("{id:016x}"));
    let as_json = |(topic_partition, range): &(TopicPartition, RebuiltRange)| {
        json!({
            "topic": topic_partition.topic, "partition": topic_partition.partition, "start_offset": range.offsets.start, "end_offset": range.offsets.end,
            "generation": generation(range), "used": range.is_chosen,
        })
    };
    let row = |(topic_partition, range): &(TopicPartition, RebuiltRange)| {
        let action = match range.generation {
            Some(_) if range.is_chosen && args.execute => "used",
            Some(_) if range.is_chosen => "use",
            Some(_) => "none: choose it with --generation",
            None => "none: they stay missing",
        };
        let offsets = format!("{} to {}", range.offsets.start, range.offsets.end - 1);
        vec![
            topic_partition.to_string(),
            offsets,
            generation(range).unwrap_or("-".to_owned()),
            action.to_owned(),
        ]
    };
    match ranges.is_empty() {
        _ if global.json => writeln!(
            out,
            "{}",
            json!({ "executed": args.execute, "ranges": Value::from_iter(ranges.iter().map(as_json)) })
        ),
        true => writeln!(out, "No offsets are missing."),
        false => write_table(
            out,
            &["PARTITION", "OFFSETS", "GENERATION", "ACTION"],
            &ranges.iter().map(row).collect::<Vec<_>>(),
        ),
    }
    .map_err(CtlError::stdout)?;
    if !args.execute && !global.json && ranges.iter().any(|(_, range)| range.is_chosen) {
        writeln!(out, "No changes were made. Add --execute to use these chunks.")
            .map_err(CtlError::stdout)?;
    }
    match args.execute && ranges.iter().any(|(_, range)| range.generation.is_none()) {
        true => Err(CtlError::Data(
            "offsets are still missing; choose a generation that has them, or see 'brokerctl log repair'"
                .to_owned(),
        )),
        false => Ok(()),
    }
}

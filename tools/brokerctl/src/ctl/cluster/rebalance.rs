//! `brokerctl cluster rebalance`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use clap::Args;
use coord::metadata::balance::{DiskBudget, Load, PartitionPlacement, balance, loads};
use coord::names::is_internal;
use serde_json::json;

use crate::client::{Client, Topic, TopicPartition};
use crate::ctl::partition::moves::{MoveOptions, Moves, execute_moves};
use crate::ctl::table::{bytes_text, count_text, list_text, write_table};
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Without --execute, only the plan is shown. It spreads the replicas of each partition over racks, then evens out the number of \
replicas, disk use and preferred leaders of all brokers. Producers and consumers keep running. All brokers must be up, \
except those listed in --exclude.";

/// Twice the default `low_space_bytes`, which a client cannot read.
const RESERVE_BYTES: u64 = 2 << 30;

/// Options of `cluster rebalance`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RebalanceArgs {
    /// Reassign the replicas instead of only showing the plan
    #[arg(long)]
    execute: bool,
    /// Comma-separated brokers whose partitions stay as they are, and which get no others
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    exclude: Vec<i32>,
    #[command(flatten)]
    options: MoveOptions,
}

pub(crate) fn run(args: &RebalanceArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let racks = racks(&mut client, &args.exclude)?;
    let Placement { partitions: before, capacity, growing } = placement(&mut client, &racks)?;
    let after = balance(&before, &racks, capacity);
    let lacks_capacity = after != balance(&before, &racks, DiskBudget::default());
    if lacks_capacity && before == after {
        return Err(CtlError::Rejected(
            "the cluster cannot be balanced further: no disk has room for the remaining moves, or those that do are cordoned".to_owned(),
        ));
    }
    if lacks_capacity && !global.json {
        writeln!(
            out,
            "The plan leaves out moves for lack of disk space. Cordoned directories count as full."
        )
        .map_err(CtlError::stdout)?;
    }
    if !growing.is_empty() && !global.json {
        writeln!(out, "Left out while they have fewer replicas than they could: {}.", growing.join(", "))
            .map_err(CtlError::stdout)?;
    }
    if !args.execute {
        let omissions = global.json.then(|| json!({ "lacks_room": lacks_capacity, "topics": growing }));
        return write_plan(&before, &after, &racks, omissions, out).map_err(CtlError::stdout);
    }
    let name = |entry: &PartitionPlacement| TopicPartition::new(&*entry.topic, entry.partition);
    let moves: Moves = changes(&before, &after).map(|(_, to)| (name(to), to.replicas.clone())).collect();
    if !moves.is_empty() {
        execute_moves(&mut client, moves, &args.options, global.json, out)?;
        if args.options.no_wait() {
            return Ok(());
        }
    }
    if !after.is_empty() {
        // If an election fails, the partition keeps its current leader until the controller's next leader
        // rebalance.
        client.elect(Some(&after.iter().map(name).collect::<Vec<_>>()), false)?;
    }
    match global.json || lacks_capacity {
        true => Ok(()),
        false => writeln!(out, "The cluster is balanced.").map_err(CtlError::stdout),
    }
}

/// Returns the rack of each broker that is not excluded. Fails if one of them is down or a user topic is
/// being reassigned.
fn racks(client: &mut Client, excluded: &[i32]) -> Result<BTreeMap<i32, Option<String>>, CtlError> {
    let mut brokers = client.describe_cluster()?.brokers;
    if let Some(unknown) = excluded.iter().find(|id| brokers.iter().all(|broker| broker.id != **id)) {
        return Err(CtlError::NotFound(format!("broker {unknown} does not exist")));
    }
    brokers.retain(|broker| !excluded.contains(&broker.id));
    if let Some(id) = brokers.iter().find(|broker| broker.is_fenced).map(|broker| broker.id) {
        return Err(CtlError::Rejected(format!(
            "broker {id} is down; start it, run 'brokerctl broker decommission {id}', or add --exclude {id}"
        )));
    }
    if client.reassignments()?.iter().any(|reassignment| !is_internal(&reassignment.partition.topic)) {
        return Err(CtlError::Rejected(
            "reassignments are in progress; see 'brokerctl partition list'".to_owned(),
        ));
    }
    Ok(brokers.into_iter().map(|broker| (broker.id, broker.rack)).collect())
}

/// The current placement, which is the input of the plan.
struct Placement {
    /// The partitions that have no replica on an excluded broker.
    partitions: Vec<PartitionPlacement>,
    capacity: DiskBudget,
    /// The internal topics to which the controller may be adding replicas.
    growing: Vec<String>,
}

fn placement(client: &mut Client, racks: &BTreeMap<i32, Option<String>>) -> Result<Placement, CtlError> {
    let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
    let mut capacity = DiskBudget::default();
    for broker in racks.keys() {
        let mut directories = client.log_dirs(*broker, None)?;
        directories.retain(|directory| !directory.is_offline);
        let used =
            directories.iter().flat_map(|directory| &directory.replicas).map(|replica| replica.bytes).sum();
        let uncordoned = directories.iter().filter(|directory| !directory.is_cordoned);
        let free: Option<u64> = uncordoned.map(|directory| directory.usable_bytes).sum();
        let total: Option<u64> = directories.iter().map(|directory| directory.total_bytes).sum();
        if let Some((total, free)) = total.zip(free) {
            capacity.set(*broker, used, free, RESERVE_BYTES.min(total / 10));
        }
        for replica in directories.into_iter().flat_map(|directory| directory.replicas) {
            let size = sizes.entry(replica.partition).or_default();
            *size = replica.bytes.max(*size);
        }
    }
    let mut placement = Vec::new();
    let topics = client.topics()?;
    let names: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    if sizes.keys().any(|partition| !names.contains(partition.topic.as_str())) {
        return Err(CtlError::Rejected("the brokers hold topics that you may not describe, or that are being deleted; a plan needs all topics".to_owned()));
    }
    let reassignments = client.reassignments()?;
    let is_growing = |topic: &Topic| {
        is_internal(&topic.name)
            && (reassignments.iter().any(|reassignment| reassignment.partition.topic == topic.name)
                || topic.partitions.iter().any(|info| info.replicas.len() < racks.len().min(3)))
    };
    let (growing, settled): (Vec<_>, Vec<_>) = topics.into_iter().partition(is_growing);
    for topic in settled {
        for info in
            topic.partitions.into_iter().filter(|info| info.replicas.iter().all(|id| racks.contains_key(id)))
        {
            let partition = TopicPartition::new(&topic.name, info.index);
            if info.leader < 0 {
                return Err(CtlError::Rejected(format!("{partition} is offline; see 'brokerctl cluster'")));
            }
            let bytes = sizes.get(&partition).copied().unwrap_or_default();
            placement.push(PartitionPlacement {
                topic: topic.name.as_str().into(),
                partition: info.index,
                replicas: info.replicas,
                bytes,
            });
        }
    }
    Ok(Placement {
        partitions: placement,
        capacity,
        growing: growing.into_iter().map(|topic| topic.name).collect(),
    })
}

fn changes<'a>(
    before: &'a [PartitionPlacement],
    after: &'a [PartitionPlacement],
) -> impl Iterator<Item = (&'a PartitionPlacement, &'a PartitionPlacement)> {
    before.iter().zip(after).filter(|(from, to)| from != to)
}

/// Writes the plan: as JSON if `omissions` is given, otherwise as tables.
fn write_plan(
    before: &[PartitionPlacement],
    after: &[PartitionPlacement],
    racks: &BTreeMap<i32, Option<String>>,
    omissions: Option<serde_json::Value>,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let [current, planned] = [before, after].map(|placement| loads(placement, racks.keys().copied()));
    let copies = |(from, to): (&PartitionPlacement, &PartitionPlacement)| {
        to.replicas.iter().filter(|id| !from.replicas.contains(id)).count() as u64 * to.bytes
    };
    let copied_bytes: u64 = changes(before, after).map(copies).sum();
    if let Some(omissions) = omissions {
        let load =
            |load: &Load| json!({ "replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes });
        let brokers: Vec<_> = racks
            .keys()
            .map(|id| json!({ "id": id, "now": load(&current[id]), "planned": load(&planned[id]) }))
            .collect();
        let row = |(from, to): (&PartitionPlacement, &PartitionPlacement)| json!({ "topic": *to.topic, "partition": to.partition, "replicas": from.replicas, "to": to.replicas });
        let moves: Vec<_> = changes(before, after).map(row).collect();
        return writeln!(
            out,
            "{}",
            json!({ "brokers": brokers, "moves": moves, "copied_bytes": copied_bytes, "left_out": omissions })
        );
    }
    let row = |(from, to): (&PartitionPlacement, &PartitionPlacement)| {
        vec![
            to.topic.to_string(),
            to.partition.to_string(),
            list_text(&from.replicas),
            list_text(&to.replicas),
        ]
    };
    let rows: Vec<Vec<String>> = changes(before, after).map(row).collect();
    if rows.is_empty() {
        return writeln!(out, "The cluster is balanced.");
    }
    write_table(out, &["TOPIC", "PARTITION", "REPLICAS", "TARGET REPLICAS"], &rows)?;
    let broker = |id: &i32| {
        let change = |text: fn(&Load) -> String| format!("{} -> {}", text(&current[id]), text(&planned[id]));
        vec![
            id.to_string(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| bytes_text(load.bytes)),
        ]
    };
    writeln!(out)?;
    write_table(
        out,
        &["BROKER", "REPLICAS", "PREFERRED LEADERS", "SIZE"],
        &racks.keys().map(broker).collect::<Vec<_>>(),
    )?;
    let (count, bytes) = (count_text(rows.len(), "partition"), bytes_text(copied_bytes));
    writeln!(
        out,
        "{count} would be reassigned, and {bytes} copied. No changes were made. Add --execute to apply them."
    )
}

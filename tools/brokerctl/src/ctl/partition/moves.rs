//! Runs partition reassignments with limited concurrency, waits for them, and shows their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use crate::client::{Client, ClientError, ReplicaAssignments, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::progress::Progress;
use crate::ctl::table::list_text;

/// The interval between checks for completed reassignments.
const POLL: Duration = Duration::from_millis(500);
/// The interval between queries of the new replicas' sizes.
const SIZE_POLL: Duration = Duration::from_secs(2);

/// The target replicas by partition, with the preferred leader first.
pub type Moves = ReplicaAssignments;

/// Options of the commands that reassign partitions.
#[derive(Debug, Clone, Args)]
pub struct MoveOptions {
    /// Start the reassignments and exit; 'brokerctl partition list' shows those in progress
    #[arg(long)]
    no_wait: bool,
    /// Maximum number of partitions to reassign concurrently
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..), conflicts_with = "no_wait")]
    at_once: u16,
    /// Limit the replication traffic of out-of-sync replicas, in bytes per second per broker and direction
    #[arg(long, value_name = "BYTES_PER_SECOND", value_parser = clap::value_parser!(u64).range(1..=i64::MAX as u64))]
    throttle: Option<u64>,
}

impl MoveOptions {
    /// Whether the command exits without waiting for the reassignments.
    pub fn is_hurried(&self) -> bool {
        self.no_wait
    }
}

/// Runs the reassignments under the optional throttle, and reports each completion. If the command is
/// interrupted, those in progress continue in the cluster.
pub fn carry_out(
    client: &mut Client,
    moves: Moves,
    options: &MoveOptions,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let Some(rate) = options.throttle else { return carry_out_freely(client, moves, options, json, out) };
    let throttle = client.set_throttle(&moves, rate)?;
    let outcome = carry_out_freely(client, moves, options, json, out);
    client.clear_throttle_if_idle(&throttle)?;
    outcome
}

fn carry_out_freely(
    client: &mut Client,
    moves: Moves,
    options: &MoveOptions,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    if options.no_wait {
        client.start_reassignments(&moves)?;
        return tell(&moves, "is being reassigned to", json, out).map_err(CtlError::stdout);
    }
    let mut share = Share::new(client, &moves)?;
    let mut waiting = moves;
    let mut under_way = Moves::new();
    loop {
        let free = usize::from(options.at_once) - under_way.len();
        let next: Vec<TopicPartition> = waiting.keys().take(free).cloned().collect();
        let next: Moves = next.into_iter().filter_map(|partition| waiting.remove_entry(&partition)).collect();
        client.start_reassignments(&next)?;
        under_way.extend(next);
        let arrived = arrived(client, &under_way)?;
        under_way.retain(|partition, _| !arrived.contains_key(partition));
        tell(&arrived, "reassigned to", json, out).and_then(|()| out.flush()).map_err(CtlError::stdout)?;
        share.draw(client, &arrived, &under_way);
        if under_way.is_empty() && waiting.is_empty() {
            return Ok(());
        }
        sleep(POLL);
    }
}

/// The reassignments that have completed. Fails if one has ended with other replicas than its target.
fn arrived(client: &mut Client, under_way: &Moves) -> Result<Moves, CtlError> {
    let finished = client.finished_reassignments(under_way)?;
    match finished.iter().find(|(partition, replicas)| under_way.get(partition) != Some(replicas)) {
        None => Ok(finished),
        Some((partition, replicas)) => Err(CtlError::Refused(format!(
            "the reassignment of {partition} was changed or canceled by another client; its replicas are now {}",
            list_text(replicas)
        ))),
    }
}

fn tell(moves: &Moves, verb: &str, json: bool, out: &mut dyn Write) -> std::io::Result<()> {
    for (partition, to) in moves {
        match json {
            true => {
                let row =
                    json!({ "topic": partition.topic, "partition": partition.partition, "replicas": to });
                writeln!(out, "{row}")?;
            }
            false => writeln!(out, "{partition} {verb} {}", list_text(to))?,
        }
    }
    Ok(())
}

/// Tracks the bytes copied, for the progress line.
struct Share {
    progress: Progress,
    /// The expected final size of each new replica that is still incomplete.
    missing: BTreeMap<(TopicPartition, i32), u64>,
    all: u64,
    copied: u64,
    next: Instant,
}

impl Share {
    fn new(client: &mut Client, moves: &Moves) -> Result<Share, CtlError> {
        let progress = Progress::new(true).counting("partitions");
        let missing = if progress.is_shown() { new_replicas(client, moves)? } else { BTreeMap::new() };
        Ok(Share { progress, all: missing.values().sum(), missing, copied: 0, next: Instant::now() })
    }

    /// Accounts for the `completed` reassignments and redraws the progress line.
    fn draw(&mut self, client: &mut Client, arrived: &Moves, under_way: &Moves) {
        self.progress.add(arrived.len() as u64, 0);
        self.missing.retain(|(partition, _), _| !arrived.contains_key(partition));
        if !self.progress.is_shown() || Instant::now() < self.next {
            return self.progress.draw();
        }
        self.next = Instant::now() + SIZE_POLL;
        let brokers: BTreeSet<i32> = under_way.values().flatten().copied().collect();
        let sizes: BTreeMap<i32, BTreeMap<TopicPartition, u64>> =
            brokers.into_iter().map(|broker| (broker, sizes(client, broker))).collect();
        let left = self.missing.iter().map(|((partition, broker), bytes)| {
            let there = sizes.get(broker).and_then(|sizes| sizes.get(partition));
            bytes.saturating_sub(there.copied().unwrap_or_default())
        });
        let copied = self.all.saturating_sub(left.sum()).max(self.copied);
        self.progress.add(0, copied - self.copied);
        self.copied = copied;
        self.progress.set_share(copied, self.all);
        self.progress.draw();
    }
}

/// The replicas that `moves` adds, each with the size of the leader's replica.
fn new_replicas(
    client: &mut Client,
    moves: &Moves,
) -> Result<BTreeMap<(TopicPartition, i32), u64>, ClientError> {
    let names: BTreeSet<&str> = moves.keys().map(|partition| partition.topic.as_str()).collect();
    let topics = client.topics_named(&names.into_iter().collect::<Vec<_>>())?;
    let mut new: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    for (partition, to) in moves {
        let topic = topics.get(&partition.topic);
        let Some(found) = topic.and_then(|topic| topic.partition(partition.partition)) else { continue };
        let added = to.iter().filter(|broker| !found.replicas.contains(broker));
        new.entry(found.leader).or_default().extend(added.map(|broker| (partition.clone(), *broker)));
    }
    let mut bytes = BTreeMap::new();
    for (leader, replicas) in new {
        let of_leader = sizes(client, leader);
        bytes.extend(replicas.into_iter().map(|replica| {
            let bytes = of_leader.get(&replica.0).copied().unwrap_or_default();
            (replica, bytes)
        }));
    }
    Ok(bytes)
}

/// The sizes of a broker's replicas; empty if the request fails.
fn sizes(client: &mut Client, broker: i32) -> BTreeMap<TopicPartition, u64> {
    let dirs = client.log_dirs(broker, None).unwrap_or_default();
    dirs.into_iter().flat_map(|dir| dir.replicas).map(|replica| (replica.partition, replica.bytes)).collect()
}

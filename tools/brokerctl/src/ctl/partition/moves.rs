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
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between queries of the new replicas' sizes.
const SIZE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The target replicas by partition, with the preferred leader first.
pub(crate) type Moves = ReplicaAssignments;

/// Options of the commands that reassign partitions.
#[derive(Debug, Clone, Args)]
pub(crate) struct MoveOptions {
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
    pub(crate) fn no_wait(&self) -> bool {
        self.no_wait
    }
}

/// Runs the reassignments under the optional throttle, and reports each completion. If the command is
/// interrupted, those in progress continue in the cluster.
pub(crate) fn execute_moves(
    client: &mut Client,
    moves: Moves,
    options: &MoveOptions,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let Some(rate) = options.throttle else { return run_reassignments(client, moves, options, json, out) };
    let throttle = client.set_throttle(&moves, rate)?;
    let outcome = run_reassignments(client, moves, options, json, out);
    client.clear_throttle_if_idle(&throttle)?;
    outcome
}

fn run_reassignments(
    client: &mut Client,
    moves: Moves,
    options: &MoveOptions,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    if options.no_wait {
        client.start_reassignments(&moves)?;
        return report(&moves, "is being reassigned to", json, out).map_err(CtlError::stdout);
    }
    let mut progress = MoveProgress::new(client, &moves)?;
    let mut pending = moves;
    let mut in_progress = Moves::new();
    loop {
        let free_slots = usize::from(options.at_once) - in_progress.len();
        let next: Vec<TopicPartition> = pending.keys().take(free_slots).cloned().collect();
        let next: Moves = next.into_iter().filter_map(|partition| pending.remove_entry(&partition)).collect();
        client.start_reassignments(&next)?;
        in_progress.extend(next);
        let completed = completed_moves(client, &in_progress)?;
        in_progress.retain(|partition, _| !completed.contains_key(partition));
        report(&completed, "reassigned to", json, out)
            .and_then(|()| out.flush())
            .map_err(CtlError::stdout)?;
        progress.draw(client, &completed, &in_progress);
        if in_progress.is_empty() && pending.is_empty() {
            return Ok(());
        }
        sleep(POLL_INTERVAL);
    }
}

/// The reassignments that have completed. Fails if one has ended with other replicas than its target.
fn completed_moves(client: &mut Client, in_progress: &Moves) -> Result<Moves, CtlError> {
    let finished = client.finished_reassignments(in_progress)?;
    match finished.iter().find(|(partition, replicas)| in_progress.get(partition) != Some(replicas)) {
        None => Ok(finished),
        Some((partition, replicas)) => Err(CtlError::Rejected(format!(
            "the reassignment of {partition} was changed or canceled by another client; its replicas are now {}",
            list_text(replicas)
        ))),
    }
}

fn report(moves: &Moves, verb: &str, json: bool, out: &mut dyn Write) -> std::io::Result<()> {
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
struct MoveProgress {
    progress: Progress,
    /// The expected final size of each new replica that is still incomplete.
    expected_bytes: BTreeMap<(TopicPartition, i32), u64>,
    total_bytes: u64,
    copied: u64,
    next_size_poll: Instant,
}

impl MoveProgress {
    fn new(client: &mut Client, moves: &Moves) -> Result<MoveProgress, CtlError> {
        let progress = Progress::new(true).with_unit("partitions");
        let expected_bytes = if progress.is_shown() { new_replicas(client, moves)? } else { BTreeMap::new() };
        Ok(MoveProgress {
            progress,
            total_bytes: expected_bytes.values().sum(),
            expected_bytes,
            copied: 0,
            next_size_poll: Instant::now(),
        })
    }

    /// Accounts for the `completed` reassignments and redraws the progress line.
    fn draw(&mut self, client: &mut Client, completed: &Moves, in_progress: &Moves) {
        self.progress.add(completed.len() as u64, 0);
        self.expected_bytes.retain(|(partition, _), _| !completed.contains_key(partition));
        if !self.progress.is_shown() || Instant::now() < self.next_size_poll {
            return self.progress.draw();
        }
        self.next_size_poll = Instant::now() + SIZE_POLL_INTERVAL;
        let brokers: BTreeSet<i32> = in_progress.values().flatten().copied().collect();
        let sizes: BTreeMap<i32, BTreeMap<TopicPartition, u64>> =
            brokers.into_iter().map(|broker| (broker, sizes(client, broker))).collect();
        let remaining = self.expected_bytes.iter().map(|((partition, broker), bytes)| {
            let current = sizes.get(broker).and_then(|sizes| sizes.get(partition));
            bytes.saturating_sub(current.copied().unwrap_or_default())
        });
        let copied = self.total_bytes.saturating_sub(remaining.sum()).max(self.copied);
        self.progress.add(0, copied - self.copied);
        self.copied = copied;
        self.progress.set_fraction(copied, self.total_bytes);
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
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    for (partition, to) in moves {
        let topic = topics.get(&partition.topic);
        let Some(info) = topic.and_then(|topic| topic.partition(partition.partition)) else { continue };
        let added = to.iter().filter(|broker| !info.replicas.contains(broker));
        by_leader.entry(info.leader).or_default().extend(added.map(|broker| (partition.clone(), *broker)));
    }
    let mut bytes = BTreeMap::new();
    for (leader, replicas) in by_leader {
        let leader_sizes = sizes(client, leader);
        bytes.extend(replicas.into_iter().map(|replica| {
            let bytes = leader_sizes.get(&replica.0).copied().unwrap_or_default();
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

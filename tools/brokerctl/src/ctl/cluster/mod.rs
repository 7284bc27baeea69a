//! `brokerctl cluster`: shows brokers, the metadata quorum and unhealthy partitions, or all partitions with
//! `--verbose`.
//!
//! | file | owns |
//! |---|---|
//! | `finalize` | `cluster finalize` |
//! | `rebalance` | `cluster rebalance` |
//! | `restore` | `cluster restore` |
//! | `points` | `cluster restore-points`, `cluster verify` |
//! | `ownership` | `cluster reclaim`, `cluster quarantine` |
//! | `health` | partition health and replica lag |
//! | `problems` | the problems that make the cluster unhealthy |

mod finalize;
mod health;
mod ownership;
pub(super) mod points;
mod problems;
mod rebalance;
mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use coord::health::ProblemKind;
use coord::metadata::decide::FORMAT_VERSION;
use protocol::error::ErrorCode;
use protocol::messages::describe_mirrors::DescribedMirror;
use protocol::uuid_text;
use serde_json::json;
use storage::data_dir::FormatVersion;

use super::table::{bytes_text, cell, count_text, list_text, write_table};
use super::{CtlError, GlobalArgs};
use crate::client::{
    Client, ClientError, ClusterBroker, ConfigResource, Feature, LogDir, Quorum, QuorumMember, ResourceKind,
    Topic, UnavailableCoordinator, mirror_lag,
};
use health::PartitionHealth;
use problems::BrokerProblems;

const NOTES: &str = "\
A partition is listed if it is offline, under-replicated or being reassigned. LAG shows, as broker:records, how far each follower is \
behind the leader. The leader of the metadata quorum is the active controller; observers replicate the metadata log but do not vote.

--check and --wait exit with code 1 if the quorum has no leader, a broker or voter is down, the quorum has two voters and an observer, \
a partition is offline or under-replicated, a replica is damaged, a node has metadata that the quorum has lost, a broker has stray partitions, a broker rejects produce requests, tiered storage is failing, or a partition of __consumer_offsets has no working group coordinator. \
--check also fails for a blocked queue, and for the problems of mirrors. \
Both need Describe on all topics, and Describe and DescribeConfigs on the cluster.";

/// The interval between health checks with `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// If the quorum cannot be described within this time, the cluster is assumed to have no active controller.
const QUORUM_TIMEOUT_SECONDS: u64 = 10;

/// Options of `cluster`.
#[derive(Debug, Args)]
#[command(after_help = NOTES, args_conflicts_with_subcommands = true)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: Option<ClusterCommand>,
    /// Show all partitions, quorum members and feature levels
    #[arg(long, short)]
    verbose: bool,
    /// Exit with code 1 if the cluster is unhealthy
    #[arg(long)]
    check: bool,
    /// Wait up to this long for the cluster to become healthy, then fail; seconds, or a duration such as 30s,
    /// 5m or 1h
    #[arg(long, value_name = "SECONDS", value_parser = parse_wait)]
    wait: Option<u64>,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Finalize an upgrade: enable the new format version, which rules out a downgrade
    Finalize(finalize::FinalizeArgs),
    /// Spread replicas, disk use and leaders evenly over the brokers
    Rebalance(rebalance::RebalanceArgs),
    /// Restore a lost cluster from its bucket onto this empty one
    Restore(restore::RestoreArgs),
    /// List the restore points in the bucket
    RestorePoints,
    /// Read all objects of a restore point, and report what a restore would lack
    Verify(points::VerifyArgs),
    /// Make this cluster the owner of its objects again, after a takeover or a restore of its disks
    Reclaim(ownership::ReclaimArgs),
    /// List the objects in the bucket that the cluster does not know
    Quarantine,
}

impl ClusterArgs {
    /// Whether the command is `cluster rebalance`.
    pub(crate) fn is_rebalance(&self) -> bool {
        matches!(self.command, Some(ClusterCommand::Rebalance(_)))
    }
}

/// `30`, `30s`, `5m` or `1h`, in seconds.
pub(super) fn parse_wait(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.as_bytes().last() {
        Some(b's') => (&text[..text.len() - 1], 1),
        Some(b'm') => (&text[..text.len() - 1], 60),
        Some(b'h') => (&text[..text.len() - 1], 3600),
        _ => (text, 1),
    };
    let seconds = number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    seconds
        .filter(|seconds| *seconds <= 86_400)
        .ok_or_else(|| "expected seconds or a duration such as 30s, 5m or 1h, at most 24h".to_owned())
}

/// The state of the cluster, as reported by its brokers.
struct Cluster {
    id: String,
    controller: i32,
    brokers: Vec<Broker>,
    quorum: Option<Quorum>,
    /// The metadata quorum has no leader.
    lacks_controller: bool,
    broker_problems: BrokerProblems,
    /// The running brokers that advertise a loopback address on which this host has no listener.
    on_other_hosts: Vec<i32>,
    /// All partitions. Lags are fetched only for those that are displayed.
    partitions: Vec<PartitionHealth>,
    features: Vec<Feature>,
    log_dirs: Vec<LogDir>,
    verbose: bool,
}

struct Broker {
    info: ClusterBroker,
    leader_count: usize,
    replicas: usize,
}

pub(crate) fn run(args: &ClusterArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    match &args.command {
        Some(ClusterCommand::Finalize(args)) => finalize::run(args, global, out),
        Some(ClusterCommand::Rebalance(args)) => rebalance::run(args, global, out),
        Some(ClusterCommand::Restore(args)) => restore::run(args, global, out),
        Some(ClusterCommand::RestorePoints) => points::list(global, out),
        Some(ClusterCommand::Verify(args)) => points::verify(args, global, out),
        Some(ClusterCommand::Reclaim(args)) => ownership::reclaim(args, global, out),
        Some(ClusterCommand::Quarantine) => ownership::quarantine(global, out),
        None => show(args, global, out),
    }
}

fn show(args: &ClusterArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let cluster = wait_until_healthy(args, global)?;
    match global.json {
        true => writeln!(out, "{}", cluster.json()),
        false => cluster.write(out),
    }
    .map_err(CtlError::stdout)?;
    let problems = failures(args, &cluster);
    match args.check || args.wait.is_some() {
        true if !problems.is_empty() => {
            Err(CtlError::Rejected(format!("the cluster is unhealthy: {}", problems.join("; "))))
        }
        _ => Ok(()),
    }
}

/// The problems that fail the command. Those of queues and mirrors fail only `--check`: neither one
/// application's configs nor another cluster's outage must stop a rolling restart.
fn failures(args: &ClusterArgs, cluster: &Cluster) -> Vec<String> {
    let mut problems = cluster.observation().problems();
    problems.retain(|problem| {
        args.check || !matches!(problem.kind, ProblemKind::QueueBlocked | ProblemKind::Mirror)
    });
    problems.into_iter().map(|problem| problem.text).collect()
}

/// Describes the cluster once or, with `--wait`, until it is healthy or the deadline passes.
fn wait_until_healthy(args: &ClusterArgs, global: &GlobalArgs) -> Result<Cluster, CtlError> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.unwrap_or_default());
    loop {
        let mut attempt = global.clone();
        if args.wait.is_some() {
            // A broker that accepts the connection but never responds must not make the command overrun its
            // deadline.
            let remaining_secs = deadline.saturating_duration_since(Instant::now()).as_secs();
            attempt.timeout = attempt.timeout.min(remaining_secs.max(1));
        }
        let quorum_args =
            GlobalArgs { timeout: attempt.timeout.min(QUORUM_TIMEOUT_SECONDS), ..attempt.clone() };
        let result = describe(args, attempt.client()?, quorum_args.client()?);
        let is_settled = match &result {
            Ok(cluster) => {
                failures(args, cluster).is_empty() || cluster.broker_problems.authorization_error.is_some()
            }
            Err(error) => !error.is_retriable(),
        };
        if is_settled || Instant::now() + POLL_INTERVAL >= deadline {
            return Ok(result?);
        }
        sleep(POLL_INTERVAL);
    }
}

fn describe(
    args: &ClusterArgs,
    mut client: Client,
    mut quorum_client: Client,
) -> Result<Cluster, ClientError> {
    let description = client.describe_cluster()?;
    let topics = client.topics()?;
    let (quorum, lacks_controller) = match settled_quorum(&mut quorum_client) {
        // A missing active controller is a state to display, not a failure of the command.
        Err(ClientError::Rejected { .. }) => (None, true),
        Err(error) if error.is_retriable() => (None, true),
        outcome => (outcome?, false),
    };
    let lacks_controller = lacks_controller || quorum.as_ref().is_some_and(|quorum| quorum.leader < 0);
    if lacks_controller {
        // An isolated broker closes the connection after its Metadata response.
        client.close_idle();
    }
    let brokers: Vec<Broker> = description
        .brokers
        .into_iter()
        .map(|info| {
            let (leader_count, replicas) = broker_load(&topics, info.id);
            Broker { info, leader_count, replicas }
        })
        .collect();
    let reassignments = if lacks_controller { Vec::new() } else { client.reassignments_if_supported()? };
    let under_replicated: Vec<&str> = topics
        .iter()
        .filter(|topic| topic.partitions.iter().any(|p| p.in_sync_replicas.len() < p.replicas.len()))
        .map(|topic| topic.name.as_str())
        .collect();
    let min_insync_replicas = min_insync_replicas(&mut client, &under_replicated)?;
    let isrs_with_eligible_leaders = client.isrs_with_eligible_leaders(&under_replicated)?;
    let features = client.features()?;
    let format_level =
        features.iter().find(|feature| feature.name == FORMAT_VERSION).and_then(|feature| feature.level);
    let format = if format_level >= Some(2) { FormatVersion::V2 } else { FormatVersion::V1 };
    let assessed =
        health::assess(&topics, &reassignments, &min_insync_replicas, &isrs_with_eligible_leaders, format);
    let (mut shown, rest): (Vec<_>, Vec<_>) =
        assessed.into_iter().partition(|health| args.verbose || health.needs_attention());
    let partitions = shown.iter().map(|health| health.partition.clone()).collect();
    let mut lags = client.follower_lags(&topics, &partitions, &down_brokers(&brokers, &topics))?;
    for health in &mut shown {
        health.lags = lags.remove(&health.partition).unwrap_or_default();
    }
    shown.extend(rest);
    let log_dirs = log_dirs(
        &mut client,
        brokers.iter().filter(|broker| !broker.info.is_fenced).map(|broker| broker.info.id),
    )?;
    let mut broker_problems =
        BrokerProblems::collect(&mut client, &brokers, &topics, &log_dirs, lacks_controller)?;
    if format_level >= Some(3) && !lacks_controller {
        broker_problems.collect_mirrors(&mut quorum_client)?;
    }
    let cluster = Cluster {
        id: description.id,
        controller: description.controller,
        lacks_controller,
        quorum,
        broker_problems,
        partitions: shown,
        features,
        log_dirs,
        brokers,
        on_other_hosts: Vec::new(),
        verbose: args.verbose,
    };
    Ok(Cluster { on_other_hosts: cluster.find_brokers_on_other_hosts(), ..cluster })
}

/// Describes the quorum, retrying if a voter appears unresponsive: release 0.2.0 occasionally reports that
/// for healthy voters.
fn settled_quorum(client: &mut Client) -> Result<Option<Quorum>, ClientError> {
    for _ in 0..2 {
        match client.quorum()? {
            Some(quorum) if quorum.unresponsive_voters().next().is_some() => {
                sleep(Duration::from_millis(300))
            }
            settled => return Ok(settled),
        }
    }
    client.quorum()
}

/// Brokers that hold replicas and are not up.
fn down_brokers(brokers: &[Broker], topics: &[Topic]) -> BTreeSet<i32> {
    let is_up = |id: &i32| brokers.iter().any(|broker| broker.info.id == *id && !broker.info.is_fenced);
    let replica_ids =
        topics.iter().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas);
    replica_ids.filter(|id| !is_up(id)).copied().collect()
}

/// `min.insync.replicas` of those `topics` whose configs can be described.
fn min_insync_replicas(client: &mut Client, topics: &[&str]) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut by_topic = BTreeMap::new();
    for &topic in topics {
        let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() };
        let entries = match client.describe_configs(&resource, false) {
            // The topic may have been deleted since it was listed.
            Err(ClientError::Rejected { .. }) => continue,
            Err(ClientError::Unsupported { .. }) => break,
            outcome => outcome?,
        };
        let entry = entries.into_iter().find(|entry| entry.name == "min.insync.replicas");
        if let Some(value) = entry.and_then(|entry| entry.value?.trim().parse().ok()) {
            by_topic.insert(resource.name, value);
        }
    }
    Ok(by_topic)
}

/// Fails if the brokers hold a topic that is missing from `visible` because the principal may not describe
/// it.
pub(crate) fn check_all_visible(
    client: &mut Client,
    visible: &[Topic],
    log_dirs: &[LogDir],
) -> Result<(), ClientError> {
    let visible: BTreeSet<&str> = visible.iter().map(|topic| topic.name.as_str()).collect();
    let stored_topics =
        log_dirs.iter().flat_map(|dir| &dir.replicas).map(|replica| replica.partition.topic.as_str());
    for name in stored_topics.collect::<BTreeSet<_>>().difference(&visible) {
        match client.topic(name, false) {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => return Err(error),
            // The topic is being created or deleted.
            _ => {}
        }
    }
    Ok(())
}

/// Returns the log directories of all `brokers` that respond.
pub(crate) fn log_dirs(
    client: &mut Client,
    brokers: impl Iterator<Item = i32>,
) -> Result<Vec<LogDir>, ClientError> {
    let mut log_dirs = Vec::new();
    for broker in brokers {
        match client.log_dirs(broker, None) {
            Ok(dirs) => log_dirs.extend(dirs),
            Err(ClientError::Unsupported { .. }) => {}
            // Skip a broker that has just stopped, so that the others are still listed.
            Err(error) if error.code().is_none() && error.is_retriable() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(log_dirs)
}

/// Returns the broker's leader count and replica count.
fn broker_load(topics: &[Topic], broker: i32) -> (usize, usize) {
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let leader_count = partitions().filter(|partition| partition.leader == broker).count();
    (leader_count, partitions().filter(|partition| partition.replicas.contains(&broker)).count())
}

impl Cluster {
    fn displayed_partitions(&self) -> impl Iterator<Item = &PartitionHealth> {
        self.partitions.iter().filter(|health| self.verbose || health.needs_attention())
    }

    fn count(&self, predicate: impl Fn(&PartitionHealth) -> bool) -> usize {
        self.partitions.iter().filter(|health| predicate(health)).count()
    }

    fn json(&self) -> serde_json::Value {
        let broker = |broker: &Broker| {
            let ClusterBroker { id, address, rack, is_fenced } = &broker.info;
            json!({
                "id": id, "address": address, "rack": rack, "fenced": is_fenced,
                "partitions_led": broker.leader_count, "replicas": broker.replicas,
            })
        };
        let rejection = |(broker, cause): &(i32, String)| json!({ "broker": broker, "cause": cause });
        let uncoordinated = |coordinator: &UnavailableCoordinator| json!({ "partition": coordinator.partition, "broker": coordinator.broker, "error": coordinator.code.name() });
        let feature = |feature: &Feature| json!({ "name": feature.name, "level": feature.level, "min": feature.min, "max": feature.max });
        let mirror = |mirror: &DescribedMirror<'_>| json!({ "name": mirror.name, "state": mirror.state, "topics": mirror.topics.len(), "lag": mirror_lag(&mirror.topics) });
        let dir = |dir: &LogDir| {
            json!({
                "broker": dir.broker, "path": dir.path, "replicas": dir.replicas.len(), "bytes": used_bytes(dir),
                "total_bytes": dir.total_bytes, "usable_bytes": dir.usable_bytes, "offline": dir.is_offline,
                "cordoned": dir.is_cordoned,
            })
        };
        let partition = |health: &PartitionHealth| {
            let replica = |id: &i32| json!({ "broker": id, "in_sync": health.in_sync.contains(id), "lag": health.lags.get(id) });
            json!({
                "topic": health.partition.topic, "partition": health.partition.partition, "leader": health.leader,
                "state": health.states(), "replicas": health.replicas.iter().map(replica).collect::<Vec<_>>(),
            })
        };
        json!({
            "id": self.id, "controller": self.controller,
            "brokers": self.brokers.iter().map(broker).collect::<Vec<_>>(),
            "quorum": self.quorum.as_ref().map(quorum_json),
            "problems": self.problems(),
            "produce_refused": self.broker_problems.produce_rejections.iter().map(rejection).collect::<Vec<_>>(),
            "groups_not_coordinated": self.broker_problems.unavailable_coordinators.iter().map(uncoordinated).collect::<Vec<_>>(),
            "damaged_replicas": self.broker_problems.damaged.iter().map(super::log::damage_json).collect::<Vec<_>>(),
            "mirrors": self.broker_problems.mirrors.iter().map(mirror).collect::<Vec<_>>(),
            "partition_counts": {
                "all": self.partitions.len(),
                "offline": self.count(|health| health.is_offline),
                "under_replicated": self.count(|health| health.is_under_replicated),
                "under_min_isr": self.count(|health| health.is_under_min_isr),
                "moving": self.count(|health| health.is_moving),
            },
            "partitions": self.displayed_partitions().map(partition).collect::<Vec<_>>(),
            "features": self.features.iter().map(feature).collect::<Vec<_>>(),
            "log_dirs": self.log_dirs.iter().map(dir).collect::<Vec<_>>(),
        })
    }

    fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        writeln!(out, "cluster {}   controller {}", self.id, self.controller)?;
        let row = |broker: &Broker| {
            let ClusterBroker { id, address, rack, is_fenced } = &broker.info;
            vec![
                id.to_string(),
                address.clone(),
                cell(rack.as_deref()),
                if *is_fenced { "fenced" } else { "up" }.to_owned(),
                broker.leader_count.to_string(),
                broker.replicas.to_string(),
            ]
        };
        let rows: Vec<Vec<String>> = self.brokers.iter().map(row).collect();
        write_table(out, &["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS"], &rows)?;
        let broker_problems: Vec<String> =
            self.broker_problems.problems().into_iter().map(|problem| problem.text).collect();
        if !broker_problems.is_empty() {
            writeln!(out, "\n{}", broker_problems.join("\n"))?;
        }
        self.write_quorum(out)?;
        self.write_partitions(out)?;
        if !self.broker_problems.mirrors.is_empty() {
            writeln!(out)?;
            super::mirror::write_summary(&self.broker_problems.mirrors, out)?;
        }
        if self.verbose && !self.features.is_empty() {
            let row = |feature: &Feature| {
                vec![feature.name.clone(), cell(feature.level), format!("{}..{}", feature.min, feature.max)]
            };
            writeln!(out)?;
            let rows: Vec<Vec<String>> = self.features.iter().map(row).collect();
            write_table(out, &["FEATURE", "LEVEL", "SUPPORTED"], &rows)?;
        }
        if !self.log_dirs.is_empty() {
            let row = |dir: &LogDir| {
                vec![
                    dir.broker.to_string(),
                    match (dir.is_offline, dir.is_cordoned) {
                        (true, _) => format!("{} (offline)", dir.path),
                        (_, true) => format!("{} (cordoned)", dir.path),
                        _ => dir.path.clone(),
                    },
                    dir.replicas.len().to_string(),
                    bytes_text(used_bytes(dir)),
                    cell(dir.usable_bytes.map(bytes_text)),
                    cell(dir.total_bytes.map(bytes_text)),
                ]
            };
            writeln!(out)?;
            let rows: Vec<Vec<String>> = self.log_dirs.iter().map(row).collect();
            write_table(out, &["BROKER", "LOG DIRECTORY", "REPLICAS", "SIZE", "FREE", "CAPACITY"], &rows)?;
        }
        Ok(())
    }

    fn write_quorum(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let Some(quorum) = &self.quorum else { return Ok(()) };
        let ids = |voters: bool| {
            let members = quorum.members.iter().filter(|member| member.is_voter == voters);
            members.map(|member| member.id).collect::<Vec<_>>()
        };
        let (voters, observers) = (ids(true), ids(false));
        write!(out, "\nquorum leader {}   epoch {}", quorum.leader, quorum.epoch)?;
        write!(out, "   high watermark {}   voters {}", quorum.high_watermark, list_text(&voters))?;
        if !observers.is_empty() {
            write!(out, "   observers {}", list_text(&observers))?;
        }
        let max_lag = quorum.members.iter().map(|member| quorum.lag(member)).max().unwrap_or_default();
        writeln!(out, "   max lag {max_lag}")?;
        if let Some(caveat) = self.observation().caveat() {
            writeln!(out, "note: {caveat}")?;
        }
        if !self.verbose {
            return Ok(());
        }
        let row = |member: &QuorumMember| {
            let role = match member.is_voter {
                true if member.id == quorum.leader => "leader",
                true => "voter",
                false => "observer",
            };
            vec![
                member.id.to_string(),
                role.to_owned(),
                member.log_end_offset.to_string(),
                quorum.lag(member).to_string(),
                uuid_text(member.directory),
            ]
        };
        let rows: Vec<Vec<String>> = quorum.members.iter().map(row).collect();
        write_table(out, &["NODE", "ROLE", "LOG END OFFSET", "LAG", "DIRECTORY ID"], &rows)
    }

    fn write_partitions(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let all = count_text(self.partitions.len(), "partition");
        let counts = [
            (self.count(|health| health.is_offline), "offline"),
            (self.count(|health| health.is_under_replicated), "under-replicated"),
            (self.count(|health| health.is_under_min_isr), "under min.insync.replicas"),
            (self.count(|health| health.is_moving), "moving"),
        ];
        let counts: Vec<String> = counts.iter().map(|(count, label)| format!("{count} {label}")).collect();
        writeln!(out, "\n{all}: {}", counts.join(", "))?;
        let row = |health: &PartitionHealth| {
            let lags: Vec<String> = health.lags.iter().map(|(id, lag)| format!("{id}:{lag}")).collect();
            vec![
                health.partition.topic.clone(),
                health.partition.partition.to_string(),
                health.leader.to_string(),
                list_text(&health.replicas),
                list_text(&health.in_sync),
                cell(Some(lags.join(" ")).filter(|text| !text.is_empty())),
                health.states().join(", "),
            ]
        };
        let rows: Vec<Vec<String>> = self.displayed_partitions().map(row).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let header = ["TOPIC", "PARTITION", "LEADER", "REPLICAS", "ISR", "LAG", "STATE"];
        write_table(out, &header, &rows)
    }
}

fn quorum_json(quorum: &Quorum) -> serde_json::Value {
    let member = |member: &QuorumMember| {
        json!({
            "id": member.id, "voter": member.is_voter, "log_end_offset": member.log_end_offset, "lag": quorum.lag(member),
            "caught_up_ms": member.caught_up_ms, "directory": uuid_text(member.directory),
        })
    };
    json!({
        "leader": quorum.leader, "epoch": quorum.epoch, "high_watermark": quorum.high_watermark,
        "members": quorum.members.iter().map(member).collect::<Vec<_>>(),
    })
}

fn used_bytes(dir: &LogDir) -> u64 {
    dir.replicas.iter().map(|replica| replica.bytes).sum()
}

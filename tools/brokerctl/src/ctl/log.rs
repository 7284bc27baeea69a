//! `brokerctl log verify` and `log repair`: finds damaged replicas, and accepts the loss of records that no
//! replica has.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use protocol::error::ErrorCode;
use serde_json::{Value, json};

use super::cluster::{check_all_visible, log_dirs};
use super::group::TopicSelector;
use super::table::{count_text, write_table};
use super::{CtlError, GlobalArgs};
use crate::client::{Client, ClientError, DamageKind, DamagedRange, DamagedReplica, Topic, TopicPartition};

const SALVAGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Options of `log verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Topics, each optionally with partitions, such as orders:0,3 [default: all]
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
}

/// Options of `log repair`.
#[derive(Debug, Args)]
pub(crate) struct RepairArgs {
    /// Topics, each optionally with partitions, such as orders:0,3 [default: all]
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<TopicSelector>,
    /// Accept the loss of the records instead of only showing them
    #[arg(long)]
    execute: bool,
    /// Accept the loss even if a replica that may have the records is down, or the bucket may have them
    #[arg(long)]
    force: bool,
}

/// Describes a replica's damage for display.
pub(crate) fn damage_text(replica: &DamagedReplica) -> String {
    let ranges: Vec<String> = replica.ranges.iter().map(DamagedRange::to_string).collect();
    match &replica.offline_reason {
        Some(reason) => format!("offline: {reason}"),
        None if ranges.is_empty() => "being aligned with the leader's log".to_owned(),
        None => ranges.join(", "),
    }
}

pub(crate) fn damage_json(replica: &DamagedReplica) -> Value {
    json!({
        "topic": replica.partition.topic, "partition": replica.partition.partition, "broker": replica.broker,
        "is_leader": replica.is_leader, "offline_reason": replica.offline_reason,
        "ranges": replica.ranges.iter().map(range_json).collect::<Vec<_>>(),
    })
}

fn range_json(range: &DamagedRange) -> Value {
    let kind = match range.kind {
        DamageKind::Missing => "missing",
        DamageKind::Corrupt => "corrupt",
        DamageKind::LostEnd => "lost_end",
    };
    json!({ "kind": kind, "start_offset": range.start, "end_offset": range.end })
}

/// Returns the replicas of the selected partitions, as pairs of partition and broker id.
fn replicas(
    client: &mut Client,
    selectors: &[TopicSelector],
) -> Result<Vec<(TopicPartition, i32)>, ClientError> {
    let (topics, selected): (Vec<Topic>, _) = match selectors {
        [] => {
            let (topics, brokers) = (client.topics()?, client.live_brokers()?);
            let dirs = log_dirs(client, brokers.into_keys())?;
            check_all_visible(client, &topics, &dirs)?;
            (topics, None)
        }
        _ => TopicSelector::resolve(client, selectors)
            .map(|(topics, partitions)| (topics, Some(BTreeSet::from_iter(partitions))))?,
    };
    let mut replicas = Vec::new();
    for topic in &topics {
        for info in &topic.partitions {
            let partition = TopicPartition::new(&topic.name, info.index);
            if selected.as_ref().is_none_or(|selected| selected.contains(&partition)) {
                replicas.extend(info.replicas.iter().map(|broker| (partition.clone(), *broker)));
            }
        }
    }
    Ok(replicas)
}

/// The known damage among `replicas` on the brokers that are up.
fn damaged_replicas(
    client: &mut Client,
    replicas: &[(TopicPartition, i32)],
) -> Result<Vec<DamagedReplica>, ClientError> {
    let selected: BTreeSet<_> = replicas.iter().map(|(partition, broker)| (partition, *broker)).collect();
    let mut damaged = Vec::new();
    for broker in
        client.live_brokers()?.into_keys().filter(|id| replicas.iter().any(|(_, broker)| broker == id))
    {
        match client.damaged_replicas(broker) {
            Err(ClientError::Unsupported { .. }) => {}
            result => damaged.extend(result?),
        }
    }
    damaged.retain(|replica| selected.contains(&(&replica.partition, replica.broker)));
    damaged.sort_by(|a, b| (&a.partition, a.broker).cmp(&(&b.partition, b.broker)));
    Ok(damaged)
}

/// Returns the damaged replicas once the leaders have salvaged their corrupt segments, or after `timeout`.
/// Until then it is unknown which records are lost.
fn damaged_after_salvage(
    client: &mut Client,
    replicas: &[(TopicPartition, i32)],
    timeout: Duration,
) -> Result<Vec<DamagedReplica>, ClientError> {
    let started_at = Instant::now();
    loop {
        let damaged = damaged_replicas(client, replicas)?;
        if !damaged.iter().any(is_salvaging) || started_at.elapsed() >= timeout {
            return Ok(damaged);
        }
        std::thread::sleep(SALVAGE_POLL_INTERVAL);
    }
}

fn is_salvaging(replica: &DamagedReplica) -> bool {
    replica.is_leader
        && replica.offline_reason.is_none()
        && replica.ranges.iter().any(|range| range.kind == DamageKind::Corrupt)
}

pub(crate) fn verify(args: &VerifyArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let (replicas, live_brokers) = (replicas(&mut client, &args.topics)?, client.live_brokers()?);
    let (mut repaired, mut failed) = (Vec::new(), Vec::new());
    for (partition, broker) in &replicas {
        if !live_brokers.contains_key(broker) {
            failed.push((partition, *broker, "the broker is down".to_owned()));
            continue;
        }
        match client.verify_log(*broker, partition) {
            Ok(was_damaged) => repaired.extend(was_damaged.then_some((partition, *broker))),
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::NOT_LEADER_OR_FOLLOWER)
                ) =>
            {
                failed.push((partition, *broker, error.to_string()));
            }
            Err(error @ ClientError::Unsupported { .. }) => {
                failed.push((partition, *broker, error.to_string()))
            }
            Err(error) => return Err(error.into()),
        }
    }
    let damaged = damaged_replicas(&mut client, &replicas)?;
    let is_damaged = |partition: &TopicPartition, broker: i32| {
        damaged.iter().any(|entry| (&entry.partition, entry.broker) == (partition, broker))
    };
    repaired.retain(|(partition, broker)| !is_damaged(partition, *broker));
    failed.retain(|(partition, broker, _)| !is_damaged(partition, *broker));
    if global.json {
        let repaired: Vec<_> = repaired
            .iter()
            .map(|(id, broker)| json!({ "topic": id.topic, "partition": id.partition, "broker": broker }))
            .collect();
        let failed: Vec<_> = failed.iter().map(|(id, broker, reason)| json!({ "topic": id.topic, "partition": id.partition, "broker": broker, "reason": reason })).collect();
        let damaged: Vec<_> = damaged.iter().map(damage_json).collect();
        let result = json!({ "replicas": replicas.len(), "damaged": damaged, "repaired": repaired, "not_verified": failed });
        writeln!(out, "{result}").map_err(CtlError::stdout)?;
    } else {
        let row = |partition: &TopicPartition, broker: i32, state: String| {
            vec![partition.to_string(), broker.to_string(), state]
        };
        let mut rows: Vec<_> = damaged
            .iter()
            .map(|replica| row(&replica.partition, replica.broker, damage_text(replica)))
            .collect();
        rows.extend(
            repaired.iter().map(|(partition, broker)| {
                row(partition, *broker, "was damaged, and is repaired".to_owned())
            }),
        );
        rows.extend(
            failed.iter().map(|(partition, broker, reason)| {
                row(partition, *broker, format!("not verified: {reason}"))
            }),
        );
        match rows.is_empty() {
            true => writeln!(out, "Verified {}; no damage found.", count_text(replicas.len(), "replica")),
            false => write_table(out, &["PARTITION", "BROKER", "STATE"], &rows),
        }
        .map_err(CtlError::stdout)?;
    }
    match (damaged.len(), failed.len()) {
        (0, 0) => Ok(()),
        (0, count) => Err(CtlError::Data(format!("{} not verified", count_text(count, "replica")))),
        (count, _) => Err(CtlError::Data(format!(
            "{} damaged; brokers repair what another replica has, and 'brokerctl log repair' shows what is lost",
            count_text(count, "replica")
        ))),
    }
}

pub(crate) fn repair(args: &RepairArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let replicas = replicas(&mut client, &args.topics)?;
    let damaged = damaged_after_salvage(&mut client, &replicas, Duration::from_secs(global.timeout))?;
    // Followers copy what the leader has, including its gaps.
    let mut outcomes: Vec<(&DamagedReplica, DamagedRange, Option<String>)> = Vec::new();
    for leader in damaged.iter().filter(|replica| replica.is_leader) {
        for range in &leader.ranges {
            let rejection = match client.accept_log_loss(leader, *range, args.force, !args.execute) {
                Ok(()) => None,
                Err(error)
                    if error.code().is_none_or(|code| code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
                {
                    return Err(error.into());
                }
                Err(error) => Some(error.to_string()),
            };
            outcomes.push((leader, *range, rejection));
        }
    }
    let other_replicas: Vec<_> =
        damaged.iter().filter(|replica| !replica.is_leader || replica.ranges.is_empty()).collect();
    if global.json {
        let loss = |(leader, range, rejection): &(&DamagedReplica, DamagedRange, Option<String>)| json!({ "topic": leader.partition.topic, "partition": leader.partition.partition, "range": range_json(range), "refusal": rejection });
        let result = json!({
            "executed": args.execute, "losses": outcomes.iter().map(loss).collect::<Vec<_>>(),
            "other_damaged_replicas": other_replicas.iter().map(|replica| damage_json(replica)).collect::<Vec<_>>(),
        });
        writeln!(out, "{result}").map_err(CtlError::stdout)?;
    } else {
        write_repair(out, &outcomes, &other_replicas, args.execute).map_err(CtlError::stdout)?;
    }
    match outcomes.iter().filter(|(.., rejection)| rejection.is_some()).count() {
        0 => Ok(()),
        _ if damaged.iter().any(is_salvaging) => Err(CtlError::Rejected(
            "a corrupt segment is not salvaged yet; see the broker's log, and try again".to_owned(),
        )),
        count => Err(CtlError::Rejected(format!(
            "{} cannot be given up; follow the advice above or start any broker that is down, and add --force only if the other copies are gone for good",
            count_text(count, "offset range")
        ))),
    }
}

fn write_repair(
    out: &mut dyn Write,
    outcomes: &[(&DamagedReplica, DamagedRange, Option<String>)],
    other_replicas: &[&DamagedReplica],
    is_executed: bool,
) -> std::io::Result<()> {
    if outcomes.is_empty() && other_replicas.is_empty() {
        return writeln!(out, "No damage is known. 'brokerctl log verify' reads the logs to look for it.");
    }
    let row = |replica: &DamagedReplica, damage: String, action: &str| {
        vec![replica.partition.to_string(), replica.broker.to_string(), damage, action.to_owned()]
    };
    let accepted = if is_executed { "given up" } else { "give up" };
    let mut rows: Vec<_> = outcomes
        .iter()
        .map(|(leader, range, rejection)| {
            row(leader, range.to_string(), rejection.as_deref().unwrap_or(accepted))
        })
        .collect();
    rows.extend(other_replicas.iter().map(|replica| {
        let action = if replica.offline_reason.is_some() {
            "none: see the broker's log"
        } else {
            "none: it is repaired from the other replicas, which needs an intact leader"
        };
        row(replica, damage_text(replica), action)
    }));
    write_table(out, &["PARTITION", "BROKER", "DAMAGE", "ACTION"], &rows)?;
    if !is_executed && outcomes.iter().any(|(.., rejection)| rejection.is_none()) {
        writeln!(out, "No changes were made. Add --execute to give up these records for good.")?;
    }
    Ok(())
}

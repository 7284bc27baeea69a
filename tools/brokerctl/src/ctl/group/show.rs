//! `brokerctl group list|describe`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use clap::Args;
use protocol::client::lag::consumed_partitions;
use protocol::client::text::printable;
use protocol::error::ErrorCode;
use serde_json::{Value, json};

use crate::client::{
    Client, CommittedOffset, GroupDescription, GroupMember, LogRange, PartitionsByBroker, ShareConfigs,
    ShareOffsets, TopicPartition,
};
use crate::ctl::CtlError;
use crate::ctl::table::{cell, count_text, list_text, write_table};

/// Options of `group list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Comma-separated states to list: Stable, Empty, PreparingRebalance, CompletingRebalance, Assigning,
    /// Reconciling, Dead
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    /// Comma-separated group types to list: classic, consumer, share, streams
    #[arg(long = "type", value_delimiter = ',', value_name = "TYPE")]
    kind: Vec<String>,
}

/// Options of `group describe`.
#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// Group ids
    #[arg(required_unless_present = "all", conflicts_with = "all", value_name = "GROUP")]
    groups: Vec<String>,
    /// Describe all groups
    #[arg(long, short)]
    all: bool,
}

pub(crate) fn list(
    client: &mut Client,
    args: &ListArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let groups = client.list_groups(&args.state, &args.kind)?;
    if json {
        let value: Vec<Value> = groups
            .iter()
            .map(|group| {
                json!({
                    "group": group.id, "type": group.kind, "state": group.state,
                    "protocol_type": group.protocol_type, "coordinator": group.coordinator,
                })
            })
            .collect();
        return writeln!(out, "{}", json!(value)).map_err(CtlError::stdout);
    }
    let rows: Vec<Vec<String>> = groups
        .into_iter()
        .map(|group| {
            let protocol = if group.protocol_type.is_empty() { "-".to_owned() } else { group.protocol_type };
            vec![group.id, group.kind, group.state, protocol, group.coordinator.to_string()]
        })
        .collect();
    write_table(out, &["GROUP", "TYPE", "STATE", "PROTOCOL", "COORDINATOR"], &rows).map_err(CtlError::stdout)
}

pub(crate) fn describe(
    client: &mut Client,
    args: &DescribeArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let groups = match args.all {
        true => client.list_groups(&[], &[])?.into_iter().map(|group| group.id).collect(),
        false => args.groups.clone(),
    };
    for (index, group) in groups.iter().enumerate() {
        let report = GroupReport::load(client, group)?;
        match json {
            true => writeln!(out, "{}", report.json()),
            false => report.write(index > 0, out),
        }
        .map_err(CtlError::stdout)?;
    }
    Ok(())
}

/// A group with its offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GroupReport {
    group: GroupDescription,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// The log start and end offsets of each partition that counts toward the lag. `None` if the partition
    /// was deleted or is offline.
    logs: BTreeMap<TopicPartition, Option<LogRange>>,
    /// The number of offline partitions in `logs`. Their lag is unknown.
    leaderless: usize,
    /// Set for a share group, which has no committed offsets.
    share_offsets: Option<ShareOffsets>,
    /// Set for a share group, if the principal may describe its configs.
    share_configs: Option<ShareConfigs>,
    /// Why a share group cannot write its dead letters, according to each leader that reports it.
    blocked: Vec<String>,
}

impl GroupReport {
    fn load(client: &mut Client, id: &str) -> Result<GroupReport, CtlError> {
        let group = client.describe_group(id)?;
        let committed = if group.is_share() { BTreeMap::new() } else { client.committed(id)? };
        let share_offsets = group.is_share().then(|| client.share_offsets(id)).transpose()?;
        let share_configs = match group.is_share().then(|| client.share_configs(id)) {
            Some(Err(error)) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => None,
            configs => configs.transpose()?,
        };
        let stored = committed.keys().chain(share_offsets.iter().flat_map(|offsets| offsets.0.keys()));
        let stored = stored.map(|partition| (partition.topic.as_str(), partition.partition));
        let names: BTreeSet<&str> =
            stored.clone().map(|(topic, _)| topic).chain(group.subscribed_topics()).collect();
        let topics = client.topics_named(&names.into_iter().collect::<Vec<_>>())?;
        let partition_count = |name: &str| topics.get(name).map_or(0, |topic| topic.partitions.len());
        let partitions =
            consumed_partitions(&group.protocol_type, group.subscribed_topics(), stored, partition_count);
        let partitions: Vec<_> =
            partitions.into_iter().map(|(topic, index)| TopicPartition::new(topic, index)).collect();
        let leaders = PartitionsByBroker::leaders(topics.values(), &partitions);
        let mut blocked = Vec::new();
        if share_configs.as_ref().is_some_and(|configs| configs.dead_letter_topic().is_some()) {
            for leader in leaders.brokers() {
                blocked.extend(client.blocked_queue(leader, Some(id))?);
            }
        }
        let ranges = client
            .on_leaders(leaders, async |client, leaders| client.log_ranges(leaders).await.complete())?;
        let is_leaderless = |partition: &&TopicPartition| {
            let info = topics.get(&partition.topic).and_then(|topic| topic.partition(partition.partition));
            info.is_some_and(|info| info.leader < 0)
        };
        let leaderless = partitions.iter().filter(is_leaderless).count();
        let logs = partitions.into_iter().map(|partition| {
            let log = ranges.get(&partition).copied();
            (partition, log)
        });
        Ok(GroupReport {
            group,
            committed,
            logs: logs.collect(),
            leaderless,
            share_offsets,
            share_configs,
            blocked,
        })
    }

    /// Returns `None` if the lag is unknown.
    fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        if let Some(offsets) = &self.share_offsets {
            return offsets.get(partition).lag;
        }
        let committed = self.committed.get(partition).map(|committed| committed.offset);
        Some(self.logs.get(partition).copied().flatten()?.lag(committed))
    }

    fn total_lag(&self) -> i64 {
        self.logs.keys().filter_map(|partition| self.lag(partition)).sum()
    }

    fn json(&self) -> Value {
        let partition = |(partition, log): (&TopicPartition, &Option<LogRange>)| {
            let committed = self.committed.get(partition);
            let mut value = json!({
                "topic": partition.topic, "partition": partition.partition,
                "committed": committed.map(|committed| committed.offset),
                "metadata": committed.map(|committed| &committed.metadata),
                "log_start_offset": log.map(|log| log.start), "log_end_offset": log.map(|log| log.end),
                "lag": self.lag(partition), "member": self.group.owner(partition).map(|member| &member.id),
            });
            if let Some(offsets) = &self.share_offsets {
                value["share_start_offset"] = json!(offsets.get(partition).start_offset);
                value["member_count"] = json!(self.group.assignees(partition).count());
            }
            value
        };
        let member = |member: &GroupMember| {
            json!({
                "id": member.id, "instance_id": member.instance_id, "client_id": member.client_id,
                "host": member.host(), "epoch": member.epoch, "subscription": member.subscription,
                "assignment": member.assignment, "target": member.target, "standby": member.standby,
            })
        };
        let mut value = json!({
            "group": self.group.id, "type": self.group.kind, "state": self.group.state,
            "assignor": self.group.assignor, "coordinator": self.group.coordinator,
            "epoch": self.group.epochs.map(|(epoch, _)| epoch),
            "assignment_epoch": self.group.epochs.map(|(_, epoch)| epoch),
            "lag": self.total_lag(), "partitions_without_leader": self.leaderless,
            "partitions": self.logs.iter().map(partition).collect::<Vec<_>>(),
            "members": self.group.members.iter().map(member).collect::<Vec<_>>(),
        });
        if let Some(configs) = &self.share_configs {
            value["blocked"] = json!(self.blocked);
            value["configs"] =
                configs.0.iter().map(|entry| (entry.name.clone(), json!(entry.value))).collect();
        }
        value
    }

    fn write(&self, needs_separator: bool, out: &mut dyn Write) -> std::io::Result<()> {
        if needs_separator {
            writeln!(out)?;
        }
        let group = &self.group;
        write!(out, "group {}   {}   {}", printable(&group.id), group.kind, printable(&group.state))?;
        if self.share_configs.as_ref().is_some_and(ShareConfigs::is_paused) {
            write!(out, " (paused)")?;
        }
        if !group.assignor.is_empty() {
            write!(out, "   assignor {}", printable(&group.assignor))?;
        }
        if let Some((epoch, assignment)) = group.epochs {
            write!(out, "   epoch {epoch} (assignment {assignment})")?;
        }
        let members = count_text(group.members.len(), "member");
        write!(out, "   coordinator {}   {members}   lag {}", group.coordinator, self.total_lag())?;
        if self.leaderless > 0 {
            write!(out, " (excluding {})", count_text(self.leaderless, "offline partition"))?;
        }
        writeln!(out)?;
        for cause in &self.blocked {
            writeln!(out, "blocked: {}", printable(cause))?;
        }
        match &self.share_offsets {
            Some(offsets) => self.write_share_partitions(offsets, out)?,
            None => self.write_partitions(out)?,
        }
        if !group.members.is_empty() {
            writeln!(out)?;
            self.write_members(out)?;
        }
        if let Some(configs) = &self.share_configs {
            let rows = configs
                .0
                .iter()
                .map(|entry| vec![entry.name.clone(), cell(entry.value.as_ref()), entry.source.to_owned()]);
            writeln!(out)?;
            write_table(out, &["CONFIG", "VALUE", "SOURCE"], &rows.collect::<Vec<_>>())?;
        }
        Ok(())
    }

    fn write_partitions(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let row = |(partition, log): (&TopicPartition, &Option<LogRange>)| {
            vec![
                partition.topic.clone(),
                partition.partition.to_string(),
                cell(self.committed.get(partition).map(|committed| committed.offset)),
                cell(log.map(|log| log.end)),
                cell(self.lag(partition)),
                cell(self.group.owner(partition).map(|member| &member.client_id)),
                cell(self.group.owner(partition).map(GroupMember::host)),
            ]
        };
        let rows: Vec<Vec<String>> = self.logs.iter().map(row).collect();
        write_table(
            out,
            &["TOPIC", "PARTITION", "COMMITTED OFFSET", "END OFFSET", "LAG", "CLIENT ID", "HOST"],
            &rows,
        )
    }

    fn write_share_partitions(&self, offsets: &ShareOffsets, out: &mut dyn Write) -> std::io::Result<()> {
        let rows = self.logs.iter().map(|(partition, log)| {
            vec![
                partition.topic.clone(),
                partition.partition.to_string(),
                cell(offsets.get(partition).start_offset),
                cell(log.map(|log| log.end)),
                cell(self.lag(partition)),
                self.group.assignees(partition).count().to_string(),
            ]
        });
        write_table(
            out,
            &["TOPIC", "PARTITION", "START OFFSET", "END OFFSET", "LAG", "MEMBERS"],
            &rows.collect::<Vec<_>>(),
        )
    }

    fn write_members(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let row = |member: &GroupMember| {
            let name = member.instance_id.clone();
            let mut assignment = assignment_text(&member.assignment);
            if let Some(target) = member.pending_assignment() {
                assignment = format!("{assignment} (target {})", assignment_text(target));
            }
            if !member.standby.is_empty() {
                assignment = format!("{assignment} (standby {})", assignment_text(&member.standby));
            }
            vec![
                member.id.clone(),
                cell(name),
                member.client_id.clone(),
                member.host().to_owned(),
                member.subscription.join(","),
                assignment,
            ]
        };
        let rows: Vec<Vec<String>> = self.group.members.iter().map(row).collect();
        write_table(
            out,
            &["MEMBER ID", "INSTANCE ID", "CLIENT ID", "HOST", "SUBSCRIPTION", "ASSIGNMENT"],
            &rows,
        )
    }
}

/// `orders:0,1 payments:3`
fn assignment_text(assignment: &BTreeMap<String, Vec<i32>>) -> String {
    if assignment.is_empty() {
        return "none".to_owned();
    }
    let topic = |(topic, partitions): (&String, &Vec<i32>)| format!("{topic}:{}", list_text(partitions));
    assignment.iter().map(topic).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> GroupReport {
        let member = GroupMember {
            id: "m-1".to_owned(),
            instance_id: None,
            client_id: "app".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            epoch: Some(3),
            subscription: vec!["t".to_owned()],
            assignment: BTreeMap::from([("t".to_owned(), vec![0, 1])]),
            target: Some(BTreeMap::from([("t".to_owned(), vec![0])])),
            standby: BTreeMap::new(),
        };
        let group = GroupDescription {
            id: "g".to_owned(),
            kind: "consumer",
            protocol_type: "consumer".to_owned(),
            state: "Reconciling".to_owned(),
            assignor: "uniform".to_owned(),
            epochs: Some((4, 4)),
            coordinator: 1,
            members: vec![member],
        };
        let topic_partition = |partition| TopicPartition::new("t", partition);
        let committed = |offset| CommittedOffset { offset, metadata: String::new() };
        GroupReport {
            group,
            committed: BTreeMap::from([
                (topic_partition(0), committed(10)),
                (topic_partition(2), committed(3)),
                (topic_partition(3), committed(7)),
            ]),
            logs: BTreeMap::from([
                (topic_partition(0), Some(LogRange { start: 0, end: 15 })),
                (topic_partition(1), Some(LogRange { start: 0, end: 5 })),
                (topic_partition(2), Some(LogRange { start: 5, end: 9 })),
                (topic_partition(3), None),
            ]),
            leaderless: 0,
            share_offsets: None,
            share_configs: None,
            blocked: Vec::new(),
        }
    }

    #[test]
    fn lag_counts_the_retained_records_after_the_committed_offset() {
        let report = report();
        let lag = |partition| report.lag(&TopicPartition::new("t", partition));
        assert_eq!(lag(0), Some(5));
        assert_eq!(lag(1), Some(5), "nothing has been committed");
        assert_eq!(lag(2), Some(4), "two of the records are gone");
        assert_eq!(lag(3), None, "the partition is gone");
        assert_eq!(report.total_lag(), 14);
    }

    #[test]
    fn the_output_shows_current_and_target_assignments() {
        let mut out = Vec::new();
        report().write(false, &mut out).expect("writing to a Vec cannot fail");
        let text = String::from_utf8(out).expect("text");
        assert!(text.starts_with("group g   consumer   Reconciling   assignor uniform   epoch 4 (assignment 4)   coordinator 1   1 member   lag 14\n"), "{text}");
        assert!(text.contains("t:0,1 (target t:0)"), "{text}");
        assert_eq!(report().json()["partitions"][1]["member"], "m-1");
    }
}

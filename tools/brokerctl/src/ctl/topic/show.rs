//! `brokerctl topic list|describe`.

use std::collections::BTreeMap;
use std::io::Write;

use protocol::client::text::printable;
use protocol::{ErrorCode, uuid_text};
use serde_json::json;

use crate::client::{
    Client, ClientError, ConfigResource, OffsetSpec, PartitionsByBroker, ResourceKind, Topic, TopicPartition,
};
use crate::ctl::CtlError;
use crate::ctl::table::{bytes_text, cell, count_text, list_text, write_table};
use coord::mirror::Pattern;

pub(crate) fn list(
    client: &mut Client,
    names: &[Pattern],
    internal: bool,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let is_selected = |topic: &Topic| {
        (internal || !topic.is_internal)
            && (names.is_empty() || names.iter().any(|pattern| pattern.matches(&topic.name)))
    };
    let topics: Vec<Topic> = client.topics()?.into_iter().filter(is_selected).collect();
    let replication = |topic: &Topic| topic.partitions.iter().map(|p| p.replicas.len()).max().unwrap_or(0);
    if json {
        let value: Vec<_> = topics
            .iter()
            .map(|topic| {
                json!({
                    "name": topic.name, "id": uuid_text(topic.id), "internal": topic.is_internal,
                    "partitions": topic.partitions.len(), "replication_factor": replication(topic),
                })
            })
            .collect();
        return writeln!(out, "{}", json!(value)).map_err(CtlError::stdout);
    }
    let rows: Vec<Vec<String>> = topics
        .iter()
        .map(|topic| {
            let partitions = topic.partitions.len().to_string();
            vec![topic.name.clone(), partitions, replication(topic).to_string(), uuid_text(topic.id)]
        })
        .collect();
    write_table(out, &["TOPIC", "PARTITIONS", "REPLICAS", "ID"], &rows).map_err(CtlError::stdout)
}

/// The data that `topic describe` prints.
struct Description {
    topic: Topic,
    start: BTreeMap<TopicPartition, i64>,
    end: BTreeMap<TopicPartition, i64>,
    /// The size of each partition's log on its leader, in bytes.
    sizes: BTreeMap<TopicPartition, u64>,
    tiered: BTreeMap<TopicPartition, kafka_client::TieredLog>,
    configs: BTreeMap<String, String>,
}

/// A leader that has just stopped stays in the metadata until it is fenced, so connection failures are
/// retried.
const FAILOVER_ATTEMPTS: u32 = 10;
const FAILOVER_BACKOFF: std::time::Duration = std::time::Duration::from_millis(500);

pub(crate) fn describe(
    client: &mut Client,
    name: &str,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut attempts = 1;
    loop {
        let topic = client.topic(name, false)?;
        match describe_topic(client, topic, name, json, out) {
            Err(CtlError::Client(ClientError::Connect { .. })) if attempts < FAILOVER_ATTEMPTS => {
                attempts += 1
            }
            outcome => return outcome,
        }
        std::thread::sleep(FAILOVER_BACKOFF);
    }
}

fn describe_topic(
    client: &mut Client,
    topic: Topic,
    name: &str,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let partitions: Vec<TopicPartition> = topic.topic_partitions().collect();
    let mut description = Description {
        tiered: BTreeMap::new(),
        start: client.offsets([&topic], &partitions, OffsetSpec::Earliest)?,
        end: client.offsets([&topic], &partitions, OffsetSpec::Latest)?,
        sizes: sizes(client, &PartitionsByBroker::leaders([&topic], &partitions))?,
        configs: config_overrides(client, name, json)?,
        topic,
    };
    if description.configs.contains_key("remote.storage.enable") {
        description.tiered =
            client.tiered_logs(&description.topic.partitions.iter().map(|p| p.leader).collect());
        description.tiered.retain(|partition, _| partition.topic == name);
    }
    match json {
        true => writeln!(out, "{}", description.json()),
        false => description.write(out),
    }
    .map_err(CtlError::stdout)
}

/// The log sizes reported by those `leaders` that support DescribeLogDirs, if the user may describe the
/// cluster.
fn sizes(
    client: &mut Client,
    leaders: &PartitionsByBroker,
) -> Result<BTreeMap<TopicPartition, u64>, ClientError> {
    let mut sizes = client.partition_sizes(leaders);
    sizes.broker_errors.retain(|_, error| {
        !matches!(error, ClientError::Unsupported { .. })
            && error.code() != Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    });
    sizes.complete()
}

/// The topic's config overrides; empty if the broker does not support DescribeConfigs. If the user may not
/// describe configs, text output warns and JSON output fails, because a script would mistake an empty object
/// for the absence of overrides.
fn config_overrides(
    client: &mut Client,
    name: &str,
    json: bool,
) -> Result<BTreeMap<String, String>, CtlError> {
    let resource = ConfigResource { kind: ResourceKind::Topic, name: name.to_owned() };
    let entries = match client.describe_configs(&resource, false) {
        Err(ClientError::Unsupported { .. }) => Vec::new(),
        Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) && !json => {
            notice!("brokerctl: configs are not shown: {error}");
            Vec::new()
        }
        entries => entries?,
    };
    let overrides = entries.into_iter().filter(|entry| entry.is_override);
    Ok(overrides.map(|entry| (entry.name, entry.value.unwrap_or_else(|| "(sensitive)".to_owned()))).collect())
}

impl Description {
    fn json(&self) -> serde_json::Value {
        let partitions: Vec<_> = self
            .topic
            .partitions
            .iter()
            .map(|p| {
                let partition = TopicPartition::new(&self.topic.name, p.index);
                let tiered = self.tiered.get(&partition);
                json!({
                    "partition": p.index, "leader": p.leader, "leader_epoch": p.leader_epoch,
                    "replicas": p.replicas, "in_sync_replicas": p.in_sync_replicas,
                    "log_start_offset": self.start.get(&partition),
                    "log_end_offset": self.end.get(&partition),
                    "bytes": self.sizes.get(&partition),
                    "remote_bytes": tiered.map(|log| log.remote_bytes),
                    "local_start_offset": tiered.map(|log| log.local_start),
                    "tiered_end_offset": tiered.map(|log| log.tiered_end),
                })
            })
            .collect();
        json!({
            "name": self.topic.name, "id": uuid_text(self.topic.id), "internal": self.topic.is_internal,
            "configs": self.configs, "partitions": partitions,
        })
    }

    /// The number of offsets between log start and log end, summed over all partitions.
    fn records(&self) -> i64 {
        let start = |partition| self.start.get(partition).copied().unwrap_or_default();
        self.end.iter().map(|(partition, end)| end - start(partition)).sum()
    }

    fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        write!(
            out,
            "topic {}   id {}   {}   {}",
            printable(&self.topic.name),
            uuid_text(self.topic.id),
            count_text(self.topic.partitions.len(), "partition"),
            count_text(usize::try_from(self.records()).unwrap_or_default(), "record"),
        )?;
        if !self.sizes.is_empty() {
            write!(out, "   {}", bytes_text(self.sizes.values().sum()))?;
        }
        if !self.tiered.is_empty() {
            write!(
                out,
                " local   {} remote",
                bytes_text(self.tiered.values().map(|log| log.remote_bytes).sum())
            )?;
        }
        writeln!(out)?;
        for (name, value) in &self.configs {
            writeln!(out, "  {} = {}", printable(name), printable(value))?;
        }
        let row = |p: &crate::client::Partition| {
            let partition = TopicPartition::new(&self.topic.name, p.index);
            let tiered = self.tiered.get(&partition);
            let mut cells = vec![
                p.index.to_string(),
                p.leader.to_string(),
                p.leader_epoch.to_string(),
                list_text(&p.replicas),
                list_text(&p.in_sync_replicas),
                cell(self.start.get(&partition)),
                cell(self.end.get(&partition)),
                cell(self.sizes.get(&partition).map(|bytes| bytes_text(*bytes))),
            ];
            if !self.tiered.is_empty() {
                cells.extend([
                    cell(tiered.map(|log| bytes_text(log.remote_bytes))),
                    cell(tiered.map(|log| log.local_start)),
                    cell(tiered.map(|log| log.tiered_end)),
                ]);
            }
            cells
        };
        let rows: Vec<Vec<String>> = self.topic.partitions.iter().map(row).collect();
        let header =
            ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "START OFFSET", "END OFFSET", "SIZE"];
        let tiers =
            ["REMOTE SIZE", "LOCAL START", "TIERED END"].into_iter().filter(|_| !self.tiered.is_empty());
        write_table(out, &header.into_iter().chain(tiers).collect::<Vec<_>>(), &rows)
    }
}

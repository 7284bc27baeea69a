//! The JSON that Kafka stores in ZooKeeper (`ZkData.scala`). Later versions add fields, which older readers
//! ignore.

use std::collections::BTreeMap;

use coord_base::types::BrokerId;
use coord_metadata::{BrokerRegistration, MetadataImage, PartitionImage, TopicImage};
use protocol::uuid_text;
use serde_json::{Value, json};

/// `/brokers/ids/N`, version 5.
pub fn broker(broker: &BrokerRegistration) -> String {
    let protocol = |number| match number {
        1 => "SSL",
        2 => "SASL_PLAINTEXT",
        3 => "SASL_SSL",
        _ => "PLAINTEXT",
    };
    let endpoints = broker.endpoints.iter();
    let text = |host: &str| if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let addresses: Vec<String> =
        endpoints.clone().map(|e| format!("{}://{}:{}", e.listener, text(&e.host), e.port)).collect();
    let map: BTreeMap<&str, &str> =
        endpoints.clone().map(|e| (&*e.listener, protocol(e.security_protocol))).collect();
    // Clients before 0.9 support only a single plaintext address.
    let plain = endpoints.clone().find(|endpoint| endpoint.security_protocol == 0);
    let mut value = json!({
        "version": 5,
        "host": plain.map(|endpoint| &endpoint.host),
        "port": plain.map_or(-1, |endpoint| i32::from(endpoint.port)),
        "jmx_port": -1,
        "timestamp": "0",
        "endpoints": addresses,
        "listener_security_protocol_map": map,
        "features": {},
    });
    if let Some(rack) = &broker.rack {
        value["rack"] = json!(rack);
    }
    value.to_string()
}

fn broker_ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

/// `/brokers/topics/T`, version 3.
pub fn topic(topic: &TopicImage) -> String {
    let replicas = |field: fn(&PartitionImage) -> &[BrokerId],
                    with_empty: bool|
     -> BTreeMap<String, Vec<i32>> {
        let partitions =
            topic.indexed_partitions().map(|(index, image)| (index.0.to_string(), broker_ids(field(image))));
        partitions.filter(|(_, ids)| with_empty || !ids.is_empty()).collect()
    };
    json!({
        "version": 3,
        "topic_id": uuid_text(topic.id),
        "partitions": replicas(|image| &image.replicas, true),
        "adding_replicas": replicas(|image| &image.adding_replicas, false),
        "removing_replicas": replicas(|image| &image.removing_replicas, false),
    })
    .to_string()
}

/// `/brokers/topics/T/partitions/P/state`.
pub fn partition(image: &PartitionImage) -> String {
    json!({
        "version": 1,
        "controller_epoch": 1,
        "leader": image.leader.0,
        "leader_epoch": image.leader_epoch.0,
        "isr": broker_ids(&image.in_sync_replicas),
    })
    .to_string()
}

/// `/config/KIND/NAME`.
pub fn configs(configs: &BTreeMap<String, String>) -> String {
    let configs: BTreeMap<_, _> =
        configs.iter().filter(|(name, _)| *name != coord_base::config::topic::TIERING_EPOCH).collect();
    json!({ "version": 1, "config": configs }).to_string()
}

/// `/admin/reassign_partitions`: the reassignments in progress, or `None` if there are none.
pub fn reassignments(image: &MetadataImage) -> Option<String> {
    let reassigning = image.topics().flat_map(|topic| {
        let reassigning = topic.indexed_partitions().filter(|(_, partition)| partition.is_reassigning());
        reassigning.map(|(index, partition)| {
            let replicas: Vec<i32> = partition.target_replicas().iter().map(|id| id.0).collect();
            json!({ "topic": &*topic.name, "partition": index.0, "replicas": replicas })
        })
    });
    let reassigning: Vec<Value> = reassigning.collect();
    (!reassigning.is_empty()).then(|| json!({ "version": 1, "partitions": reassigning }).to_string())
}

/// Parses the data of a config node. Returns `None` if it is malformed.
pub fn read_configs(data: &[u8]) -> Option<BTreeMap<String, String>> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Some(value.get("config")?.as_object()?.iter().map(|(name, value)| (name.clone(), text(value))).collect())
}

fn read_ids(value: &Value) -> Option<Vec<BrokerId>> {
    let id = |value: &Value| Some(BrokerId(i32::try_from(value.as_i64()?).ok()?));
    value.as_array()?.iter().map(id).collect()
}

/// Parses the replica assignment of a topic, by partition index.
pub fn read_assignment(data: &[u8]) -> Option<BTreeMap<i32, Vec<BrokerId>>> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let partitions = value.get("partitions")?.as_object()?.iter();
    partitions.map(|(index, ids)| Some((index.parse().ok()?, read_ids(ids)?))).collect()
}

/// Topic, partition index and, if specified, the new replicas.
pub type PartitionEntries = Vec<(String, i32, Option<Vec<BrokerId>>)>;

/// Parses the partitions of a reassignment or an election.
pub fn read_partitions(data: &[u8]) -> Option<PartitionEntries> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let parse_entry = |value: &Value| {
        let index = i32::try_from(value.get("partition")?.as_i64()?).ok()?;
        let replicas = value.get("replicas").map(read_ids);
        if replicas == Some(None) {
            return None;
        }
        Some((value.get("topic")?.as_str()?.to_owned(), index, replicas.flatten()))
    };
    value.get("partitions")?.as_array()?.iter().map(parse_entry).collect()
}

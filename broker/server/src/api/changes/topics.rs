//! Changes of topics and their partitions. A request has one record per topic.
//!
//! A topic without partitions has no record where errors are reported per partition. Its outcome would be
//! unknown even for a client without permissions, and such records are not rate-limited.

use std::collections::BTreeSet;
use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use broker_engine::data::partitions::find_leader_partition;
use broker_runtime::join_all;
use coord::config::ConfigResourceType;
use coord::metadata::{MetadataImage, PartitionImage, TopicImage};
use coord::names::AUDIT_TOPIC;
use coord::security::{Operation, ResourceType};
use protocol::messages::delete_records::DeleteRecordsTopic;
use protocol::{ErrorCode, messages};
use serde_json::{Value, json};
use storage::PartitionId;

use super::applications::remember_on_success;
use super::{Described, Finding, Probe, configs, describe, with_probes};
use crate::api::call::Call;
use crate::audit::Change;
use crate::shard::Shard;

const TOPIC: &str = "topic";

/// An object with a value for each partition index.
fn by_partition(values: impl Iterator<Item = (i32, Value)>) -> Value {
    values.map(|(index, value)| (index.to_string(), value)).collect()
}

fn partition<'i>(image: &'i MetadataImage, topic: &str, index: i32) -> Option<&'i PartitionImage> {
    image.topic(topic)?.partition(PartitionId(index))
}

fn summary(topic: &TopicImage) -> Value {
    json!({
        "id": protocol::uuid_text(topic.id),
        "partitions": topic.partitions.len(),
        "replication_factor": topic.partitions.first().map(|partition| partition.replicas.len()),
        "configs": configs::stored(ConfigResourceType::Topic, &topic.configs),
    })
}

pub(super) fn create(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::CreateTopicsRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.topics.iter().map(|topic| {
        let configs = topic.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
        let mut new = json!({
            "partitions": topic.num_partitions,
            "replication_factor": topic.replication_factor,
            "configs": configs::redacted(ConfigResourceType::Topic, configs),
        });
        if !topic.assignments.is_empty() {
            let replicas = topic.assignments.iter().map(|row| (row.partition_index, json!(row.broker_ids)));
            new["replicas"] = by_partition(replicas);
        }
        Change::new(TOPIC, &topic.name, &Value::Null, &new)
    });
    let read = reader!(CreateTopicsResponse, |response, results| {
        response.topics.iter().for_each(|row| results.add(TOPIC, &row.name, [row.error_code]));
    });
    describe(changes, read)
}

pub(super) fn delete(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::DeleteTopicsRequest<'_> = call.decode()?;
    let by_name = request.topic_names.iter().map(|name| name.to_string());
    let names = by_name.chain(request.topics.iter().map(|topic| {
        match (&topic.name, image.topic_by_id(topic.topic_id)) {
            (Some(name), _) => name.to_string(),
            (None, Some(known)) => known.name.to_string(),
            (None, None) => protocol::uuid_text(topic.topic_id),
        }
    }));
    let changes = names.map(|name| {
        let old = image.topic(&name).map_or(Value::Null, |topic| summary(topic));
        Change::new(TOPIC, &name, &old, &Value::Null)
    });
    let read = reader!(DeleteTopicsResponse, |response, results| {
        for row in &response.responses {
            results.add(TOPIC, &protocol::uuid_text(row.topic_id), [row.error_code]);
            if let Some(name) = &row.name {
                results.add(TOPIC, name, [row.error_code]);
            }
        }
        // The error for a topic id may omit the name.
        if let Some(row) = response.responses.iter().find(|row| row.name.is_none()) {
            results.by_position = vec![row.error_code; response.responses.len()];
        }
    });
    describe(changes, read)
}

pub(super) fn create_partitions(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::CreatePartitionsRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.topics.iter().map(|topic| {
        let old = image.topic(&topic.name).map(|topic| json!({ "partitions": topic.partitions.len() }));
        Change::new(TOPIC, &topic.name, &old.into(), &json!({ "partitions": topic.count }))
    });
    let read = reader!(CreatePartitionsResponse, |response, results| {
        response.results.iter().for_each(|row| results.add(TOPIC, &row.name, [row.error_code]));
    });
    describe(changes, read)
}

pub(super) fn delete_records(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::DeleteRecordsRequest<'_> = call.decode()?;
    let topics = || request.topics.iter().filter(|topic| !topic.partitions.is_empty());
    let changes = topics().map(|topic| {
        let offsets =
            by_partition(topic.partitions.iter().map(|row| (row.partition_index, row.offset.into())));
        Change::new(TOPIC, &topic.name, &Value::Null, &json!({ "start_offsets": offsets }))
    });
    let read = reader!(DeleteRecordsResponse, |response, results| {
        for topic in &response.topics {
            results.add(TOPIC, &topic.name, topic.partitions.iter().map(|row| row.error_code));
        }
    });
    let probes = topics().map(|topic| probe_start_offsets(call, image, topic));
    let description = with_probes(describe(changes, read), probes)?;
    Ok(remember_on_success(call, topics().map(|topic| &*topic.name), description))
}

/// The log start offsets of the partitions that this broker leads and the client may truncate.
fn probe_start_offsets(call: &Call, image: &MetadataImage, requested: &DeleteRecordsTopic<'_>) -> Probe {
    let is_authorized = call.is_authorized(Operation::Delete, ResourceType::Topic, &requested.name);
    let Some(topic) = image.topic(&requested.name).filter(|_| is_authorized) else {
        return Box::pin(std::future::ready(None));
    };
    let indexes = BTreeSet::from_iter(requested.partitions.iter().map(|row| row.partition_index));
    let leaders =
        indexes.into_iter().filter_map(|index| find_leader_partition(&call.shard, topic, index).ok());
    let queries = Vec::from_iter(leaders.map(|leader| {
        call.shard.mesh.call(leader.owner, move |shard: &Rc<Shard>| {
            let start = shard.log(&leader.id).map(|log| log.offsets().log_start_offset.0);
            std::future::ready((leader.id.partition.0, json!(start)))
        })
    }));
    Box::pin(async {
        Some(Finding::old(json!({ "start_offsets": by_partition(join_all(queries).await.into_iter()) })))
    })
}

pub(super) fn elect_leaders(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::ElectLeadersRequest<'_> = call.decode()?;
    let election = if request.election_type == 0 { "preferred" } else { "unclean" };
    let read = reader!(ElectLeadersResponse, |response, results| {
        results.whole = Some(response.error_code);
        for topic in &response.replica_election_results {
            let codes = topic.partition_result.iter().map(|row| row.error_code);
            let codes = codes.filter(|code| *code != ErrorCode::ELECTION_NOT_NEEDED.0);
            results.add(TOPIC, &topic.topic, codes.clone());
            results.add("cluster", "", codes);
        }
    });
    let change = |topic: &str, indexes: &[i32]| {
        let leader = |index: &i32| Some((*index, partition(image, topic, *index)?.leader.0.into()));
        let leaders = by_partition(indexes.iter().filter_map(leader));
        let new = json!({ "election": election, "partitions": indexes });
        Change::new(TOPIC, topic, &json!({ "leaders": leaders }), &new)
    };
    if let Some(topics) = &request.topic_partitions {
        return describe(topics.iter().map(|topic| change(&topic.topic, &topic.partitions)), read);
    }
    // An unclean election can discard audit records, so the log must show that it had one.
    let has_no_leader = partition(image, AUDIT_TOPIC, 0).is_some_and(|state| !state.leader.is_some());
    let audit_log = (election == "unclean" && has_no_leader).then(|| change(AUDIT_TOPIC, &[0]));
    let cluster = Change::new("cluster", "", &Value::Null, &json!({ "election": election }));
    describe(audit_log.into_iter().chain([cluster]), read)
}

pub(super) fn reassign(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::AlterPartitionReassignmentsRequest<'_> = call.decode()?;
    let changes = request.topics.iter().map(|topic| {
        let old = by_partition(topic.partitions.iter().map(|row| {
            let state = partition(image, &topic.name, row.partition_index);
            (
                row.partition_index,
                state.map_or(Value::Null, |state| state.replicas.iter().map(|id| id.0).collect()),
            )
        }));
        let new = by_partition(topic.partitions.iter().map(|row| (row.partition_index, json!(row.replicas))));
        Change::new(TOPIC, &topic.name, &json!({ "replicas": old }), &json!({ "replicas": new }))
    });
    let read = reader!(AlterPartitionReassignmentsResponse, |response, results| {
        results.whole = Some(response.error_code);
        for topic in &response.responses {
            results.add(TOPIC, &topic.name, topic.partitions.iter().map(|row| row.error_code));
        }
    });
    describe(changes, read)
}

pub(super) fn move_replicas(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::AlterReplicaLogDirsRequest<'_> = call.decode()?;
    let changes = request.dirs.iter().flat_map(|dir| {
        dir.topics.iter().filter(|topic| !topic.partitions.is_empty()).map(move |topic| {
            let new = json!({ "log_dir": crate::audit::clip(&dir.path), "partitions": topic.partitions });
            let old = topic.partitions.iter().filter_map(|index| {
                let position = call.shard.directory_of(partition(image, &topic.name, *index)?)?;
                Some((*index, call.shard.broker.data_dirs.path(position).to_string_lossy().into()))
            });
            Change::new(TOPIC, &topic.name, &json!({ "log_dirs": by_partition(old) }), &new)
        })
    });
    let read = reader!(AlterReplicaLogDirsResponse, |response, results| {
        for topic in &response.results {
            results.add(TOPIC, &topic.topic_name, topic.partitions.iter().map(|row| row.error_code));
        }
    });
    describe(changes, read)
}

pub(super) fn write_markers(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::WriteTxnMarkersRequest<'_> = call.decode()?;
    let changes = request.markers.iter().flat_map(|marker| {
        marker.topics.iter().filter(|topic| !topic.partition_indexes.is_empty()).map(move |topic| {
            let new = json!({
                "marker": if marker.transaction_result { "commit" } else { "abort" },
                "producer_id": marker.producer_id,
                "partitions": topic.partition_indexes,
            });
            Change::new(TOPIC, &topic.name, &Value::Null, &new)
        })
    });
    let read = reader!(WriteTxnMarkersResponse, |response, results| {
        for topic in response.markers.iter().flat_map(|marker| &marker.topics) {
            results.add(TOPIC, &topic.name, topic.partitions.iter().map(|row| row.error_code));
        }
    });
    describe(changes, read)
}

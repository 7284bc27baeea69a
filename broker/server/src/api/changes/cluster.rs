//! Changes of features and nodes, repairs, restores and mirrors.

use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use protocol::messages;
use protocol::redact::HIDDEN;
use serde_json::{Value, json};

use super::{Described, Description, ResponseReader, Results, describe};
use crate::api::call::Call;
use crate::audit::{Change, clip};

pub(super) fn update_features(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::UpdateFeaturesRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.feature_updates.iter().map(|update| {
        let old = json!(image.features().get(&*update.feature));
        Change::new("feature", &update.feature, &old, &update.max_version_level.into())
    });
    describe(changes, whole!(UpdateFeaturesResponse))
}

fn node_change(resource_type: &'static str, image: &MetadataImage, id: i32, new: &Value) -> [Change; 1] {
    let old = image.node(BrokerId(id)).map(|node| json!({ "host": node.host, "port": node.port }));
    [Change::new(resource_type, &id.to_string(), &old.into(), new)]
}

pub(super) fn unregister_broker(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::UnregisterBrokerRequest<'_> = call.decode()?;
    describe(node_change("broker", image, request.broker_id, &Value::Null), whole!(UnregisterBrokerResponse))
}

pub(super) fn unregister_controller(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::UnregisterControllerRequest<'_> = call.decode()?;
    describe(
        node_change("controller", image, request.controller_id, &Value::Null),
        whole!(UnregisterControllerResponse),
    )
}

pub(super) fn add_voter(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::AddRaftVoterRequest<'_> = call.decode()?;
    let listeners: Value = request.listeners.iter().map(|row| format!("{}:{}", row.host, row.port)).collect();
    let new =
        json!({ "directory_id": protocol::uuid_text(request.voter_directory_id), "listeners": listeners });
    describe(
        [Change::new("voter", &request.voter_id.to_string(), &Value::Null, &new)],
        whole!(AddRaftVoterResponse),
    )
}

pub(super) fn remove_voter(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::RemoveRaftVoterRequest<'_> = call.decode()?;
    describe(node_change("voter", image, request.voter_id, &Value::Null), whole!(RemoveRaftVoterResponse))
}

pub(super) fn accept_loss(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::AcceptLogLossRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let new = json!({
        "partition": request.partition,
        "lost_offsets": [request.start_offset, request.end_offset],
        "force": request.force,
    });
    describe([Change::new("topic", &request.topic, &Value::Null, &new)], whole!(AcceptLogLossResponse))
}

pub(super) fn rebuild_log(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::RebuildLogRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let generations: Value = request.generations.iter().map(|id| format!("{id:016x}")).collect();
    let new = json!({ "partition": request.partition, "generations": generations });
    let read = reader!(RebuildLogResponse, |response, results| {
        (results.whole, results.is_running) = (Some(response.error_code), response.is_running);
        // Generation 0 marks the offsets that are still missing.
        let ranges = response.ranges.iter().filter(|range| range.is_chosen || range.generation == 0);
        results.only = ranges
            .map(|range| if range.is_chosen { 0 } else { protocol::ErrorCode::OFFSET_NOT_AVAILABLE.0 })
            .collect();
    });
    describe([Change::new("topic", &request.topic, &Value::Null, &new)], read)
}

/// The latest time that the restore point may have. `i64::MAX` in a request means no limit, and is recorded as
/// null.
fn time_limit(time_ms: i64) -> Option<i64> {
    (time_ms != i64::MAX).then_some(time_ms)
}

/// A restore with the options `new`, to which `read` adds the restore point.
fn describe_restore(resource_type: &'static str, name: &str, new: Value, read: ResponseReader) -> Described {
    let description = describe([Change::new(resource_type, name, &Value::Null, &new)], read)?;
    Ok(description.map(|description| Description { requested: Some(new), ..description }))
}

/// Adds the restore point that a response names, if any, to the new value.
fn add_restore_point(results: &mut Results, backup: i64, time_ms: i64) {
    if let Some(new) = results.new.as_mut().filter(|_| backup != 0) {
        new["point"] = json!({ "backup": format!("{backup:016x}"), "time_ms": time_ms });
    }
}

/// Omits the URL, which may contain credentials, and must be the cluster's own anyway.
pub(super) fn restore(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::RestoreClusterRequest<'_> = call.decode()?;
    if request.validate_only || request.url.is_none() {
        return Ok(None);
    }
    let new = json!({
        "backup": (request.backup != 0).then(|| format!("{:016x}", request.backup)),
        "cluster": request.cluster,
        "time_ms": time_limit(request.time_ms),
        "allow_partial": request.allow_partial,
        "force": request.force,
    });
    let read = reader!(RestoreClusterResponse, |response, results| {
        results.whole = Some(response.error_code);
        add_restore_point(results, response.backup, response.time_ms);
    });
    describe_restore("cluster", "", new, read)
}

pub(super) fn restore_topic(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::RestoreTopicRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let new = json!({ "source": request.source, "cluster": request.cluster, "time_ms": time_limit(request.time_ms) });
    let read = reader!(RestoreTopicResponse, |response, results| {
        (results.whole, results.is_running) = (Some(response.error_code), response.is_running);
        add_restore_point(results, response.backup, response.time_ms);
    });
    describe_restore("topic", &request.name, new, read)
}

pub(super) fn clone_topic(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::CloneTopicRequest<'_> = call.decode()?;
    let new = json!({ "source": request.source });
    describe([Change::new("topic", &request.name, &Value::Null, &new)], whole!(CloneTopicResponse))
}

pub(super) fn reclaim_backup(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::ReclaimBackupRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let new = json!({ "force": request.force });
    describe([Change::new("cluster", "", &Value::Null, &new)], whole!(ReclaimBackupResponse))
}

/// The settings of a mirror hold no secrets. Other values are hidden, because they may be misplaced ones.
pub(super) fn alter_mirror(call: &Call, image: &MetadataImage) -> Described {
    const SETTINGS: &str = "bootstrap.servers client.config bucket.config topics.include topics.exclude \
        groups.include groups.exclude acls.include schemas.include max.bytes.per.second";
    let request: messages::AlterMirrorRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let status = image.mirrors().get(&request.name).map(|mirror| &mirror.status);
    let old = status.map(|it| json!({ "state": it.phase.name(), "settings": it.definition.settings() }));
    let settings = request.settings.iter().map(|setting| {
        let is_known = SETTINGS.split_whitespace().any(|name| name == setting.name);
        json!([clip(&setting.name), if is_known { clip(&setting.value) } else { HIDDEN.to_owned() }])
    });
    let new = json!({
        "action": clip(&request.action),
        "settings": settings.collect::<Value>(),
        "topics": request.topics.iter().map(|topic| clip(&topic.name)).collect::<Value>(),
        "consistent": request.is_consistent,
        "keep_source": request.keeps_source,
        "peer_cluster_id": Some(clip(&request.peer_cluster_id)).filter(|id| !id.is_empty()),
    });
    describe([Change::new("mirror", &request.name, &old.into(), &new)], whole!(AlterMirrorResponse))
}

//! Stateless validation and size limits of a heartbeat, applied before any request data is copied.

use std::borrow::Cow;
use std::collections::BTreeSet;

use coord_base::names;
use protocol::ErrorCode;
use protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology,
};

use super::tasks::MAX_TASKS;
use crate::consumer::error::GroupError;
use crate::consumer::member::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};

/// The longest id, host name or client tag.
const MAX_NAME_BYTES: usize = 1_024;
const MAX_CLIENT_TAGS: usize = 32;
/// The maximum size of a topology, which is stored as one record and may share a batch with an assignment.
const MAX_TOPOLOGY_BYTES: usize = 512 << 10;
/// The overhead of each list element that counts towards [`MAX_TOPOLOGY_BYTES`], in addition to its text.
const ELEMENT_BYTES: usize = 16;

pub(super) fn invalid_topology(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message)
}

/// Validates and returns the topic names of a topology.
///
/// # Errors
/// The topology is too large, or a name is invalid or reserved.
pub fn topology_topics<'a>(topology: &'a Topology<'_>) -> Result<BTreeSet<&'a str>, GroupError> {
    let bytes: usize = topology.subtopologies.iter().map(size_of_subtopology).sum();
    if bytes > MAX_TOPOLOGY_BYTES {
        return Err(invalid_topology(format!(
            "The topology has {bytes} bytes; the limit is {MAX_TOPOLOGY_BYTES}."
        )));
    }
    let topics: BTreeSet<&str> = topology.subtopologies.iter().flat_map(topic_names).collect();
    for topic in &topics {
        if names::is_internal(topic) || *topic == names::CLUSTER_METADATA_TOPIC {
            return Err(invalid_topology(format!("A topology cannot use the internal topic {topic}.")));
        }
        // The message quotes the name, and must fit into a response.
        let quoted = &topic[..topic.floor_char_boundary(MAX_NAME_BYTES)];
        names::validate(quoted).map_err(|error| invalid_topology(error.to_string()))?;
    }
    Ok(topics)
}

fn internal_topics<'a>(subtopology: &'a Subtopology<'a>) -> impl Iterator<Item = &'a TopicInfo<'a>> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

fn topic_names<'a>(subtopology: &'a Subtopology<'a>) -> impl Iterator<Item = &'a str> {
    let internal = internal_topics(subtopology).map(|topic| &topic.name);
    subtopology
        .source_topics
        .iter()
        .chain(&subtopology.repartition_sink_topics)
        .chain(internal)
        .map(|name| &**name)
}

fn size_of_subtopology(subtopology: &Subtopology<'_>) -> usize {
    let names = topic_names(subtopology).map(str::len).chain([subtopology.subtopology_id.len()]);
    let configs = internal_topics(subtopology)
        .flat_map(|topic| &topic.topic_configs)
        .map(|config| config.key.len() + config.value.len());
    let groups = subtopology
        .copartition_groups
        .iter()
        .map(|group| ELEMENT_BYTES * (group.source_topics.len() + group.repartition_source_topics.len()));
    names.chain(configs).chain(groups).map(|bytes| bytes + ELEMENT_BYTES).sum()
}

pub(super) fn validate(request: &StreamsGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    check_names(request)?;
    check_task_lists(request)?;
    let problem = match (request.member_epoch, &request.topology) {
        (JOIN_GROUP_MEMBER_EPOCH, _) if request.rebalance_timeout_ms == -1 => {
            "RebalanceTimeoutMs is required when joining.".into()
        }
        (JOIN_GROUP_MEMBER_EPOCH, None) => "Topology is required when joining.".into(),
        (JOIN_GROUP_MEMBER_EPOCH, Some(topology)) => return check_topology(topology),
        (epoch, Some(_)) => format!("Topology is only allowed with MemberEpoch 0, got {epoch}."),
        (LEAVE_GROUP_STATIC_MEMBER_EPOCH, _) if request.instance_id.is_none() => {
            "MemberEpoch -2 requires an InstanceId.".into()
        }
        (epoch, _) if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH => {
            format!("MemberEpoch must be at least -2, got {epoch}.")
        }
        _ => return Ok(()),
    };
    Err(GroupError::invalid_request(problem))
}

fn check_length(field: &str, text: &str) -> Result<(), GroupError> {
    if text.len() > MAX_NAME_BYTES {
        return Err(GroupError::invalid_request(format!(
            "{field} has {} bytes; the limit is {MAX_NAME_BYTES}.",
            text.len()
        )));
    }
    Ok(())
}

fn check_names(request: &StreamsGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    for (field, id) in [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ] {
        let Some(id) = id else { continue };
        check_length(field, id)?;
        if id.trim().is_empty() {
            return Err(GroupError::invalid_request(format!("{field} can't be empty.")));
        }
    }
    request.process_id.iter().try_for_each(|id| check_length("ProcessId", id))?;
    request.user_endpoint.iter().try_for_each(|endpoint| check_length("UserEndpoint", &endpoint.host))?;
    let tags = request.client_tags.as_deref().unwrap_or_default();
    if tags.len() > MAX_CLIENT_TAGS {
        return Err(GroupError::invalid_request(format!(
            "ClientTags has {} entries; the limit is {MAX_CLIENT_TAGS}.",
            tags.len()
        )));
    }
    tags.iter().flat_map(|tag| [&tag.key, &tag.value]).try_for_each(|text| check_length("A client tag", text))
}

fn check_task_lists(request: &StreamsGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let entries = || lists.into_iter().flatten().flatten();
    let present = lists.into_iter().flatten().count();
    if request.member_epoch == JOIN_GROUP_MEMBER_EPOCH
        && (present < lists.len() || entries().next().is_some())
    {
        return Err(GroupError::invalid_request(
            "ActiveTasks, StandbyTasks and WarmupTasks must be empty lists when joining.",
        ));
    }
    if present != 0 && present != lists.len() {
        return Err(GroupError::invalid_request(
            "ActiveTasks, StandbyTasks and WarmupTasks must be all null or all present.",
        ));
    }
    let owned: usize = entries().map(|entry| entry.partitions.len().max(1)).sum();
    let task_count = [&request.task_offsets, &request.task_end_offsets]
        .into_iter()
        .flatten()
        .map(Vec::len)
        .fold(owned, usize::max);
    if task_count > MAX_TASKS {
        return Err(GroupError::invalid_request(format!(
            "The request lists {task_count} tasks; the limit is {MAX_TASKS}."
        )));
    }
    entries().try_for_each(|entry| check_length("SubtopologyId", &entry.subtopology_id))
}

fn check_topology(topology: &Topology<'_>) -> Result<(), GroupError> {
    topology_topics(topology)?;
    if topology.epoch < 0 {
        let message = format!("The topology epoch must not be negative, got {}.", topology.epoch);
        return Err(GroupError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH, message));
    }
    let (mut ids, mut inputs) = (BTreeSet::new(), BTreeSet::<&Cow<'_, str>>::new());
    for subtopology in &topology.subtopologies {
        check_subtopology(subtopology)?;
        if !ids.insert(&subtopology.subtopology_id) {
            return Err(invalid_topology(format!(
                "Subtopology {} is listed twice.",
                subtopology.subtopology_id
            )));
        }
        // A partition has one committed offset, so it must belong to one task.
        let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        if let Some(topic) =
            subtopology.source_topics.iter().chain(repartitioned).find(|topic| !inputs.insert(*topic))
        {
            return Err(invalid_topology(format!("Topic {topic} is listed as a source twice.")));
        }
    }
    Ok(())
}

fn check_subtopology(subtopology: &Subtopology<'_>) -> Result<(), GroupError> {
    let id = &subtopology.subtopology_id;
    check_length("SubtopologyId", id)?;
    if !subtopology.source_topic_regex.is_empty() {
        return Err(GroupError::invalid_request(
            "Source topic patterns are not supported with group.protocol=streams.",
        ));
    }
    if subtopology.source_topics.is_empty() && subtopology.repartition_source_topics.is_empty() {
        return Err(invalid_topology(format!("Subtopology {id} has no source topics.")));
    }
    if let Some(TopicInfo { name, partitions, .. }) =
        subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0)
    {
        return Err(invalid_topology(format!(
            "Changelog topic {name} must not have a partition count, got {partitions}."
        )));
    }
    if let Some(TopicInfo { name, partitions, .. }) =
        subtopology.repartition_source_topics.iter().find(|topic| topic.partitions < 0)
    {
        return Err(invalid_topology(format!(
            "Repartition topic {name} has the invalid partition count {partitions}."
        )));
    }
    let are_below = |indexes: &[i16], count| {
        indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < count))
    };
    let are_valid = subtopology.copartition_groups.iter().all(|group| {
        group.source_topic_regex.is_empty()
            && are_below(&group.source_topics, subtopology.source_topics.len())
            && are_below(&group.repartition_source_topics, subtopology.repartition_source_topics.len())
    });
    if !are_valid {
        return Err(invalid_topology(format!(
            "A copartition group of subtopology {id} has a topic index that is out of range."
        )));
    }
    Ok(())
}

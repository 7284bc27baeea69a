//! Builds the records of a streams group. A value of `None` is a tombstone.

use std::borrow::Cow;

use protocol::messages::streams_group_heartbeat as request;
use protocol::messages::streams_log::*;

use super::group::GroupMetadata;
use super::member::{CurrentAssignment, MemberMetadata};
use super::tasks::{TaskSet, Tasks, by_subtopology, tasks_of};
use crate::record::GroupRecord;

/// The key of the standby count among the stored assignment configs.
pub(super) const STANDBY_REPLICAS_KEY: &str = "num.standby.replicas";

pub(super) fn owned(text: &str) -> Cow<'static, str> {
    text.to_owned().into()
}

/// The group of a streams group record; `None` for other records.
pub(super) fn group_id_of<'a>(record: &'a GroupRecord<'_>) -> Option<&'a str> {
    Some(match record {
        GroupRecord::StreamsGroupMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupMemberMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTargetAssignmentMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTargetAssignmentMember(key, _) => &key.group_id,
        GroupRecord::StreamsGroupCurrentMemberAssignment(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTopology(key, _) => &key.group_id,
        _ => return None,
    })
}

pub(super) fn group(group_id: &str, metadata: Option<GroupMetadata>) -> GroupRecord<'static> {
    let value = metadata.map(|metadata| StreamsGroupMetadataValue {
        epoch: metadata.epoch,
        metadata_hash: metadata.metadata_hash,
        validated_topology_epoch: metadata.validated_topology_epoch,
        empty_since_ms: metadata.empty_since.map_or(-1, |since| since.0),
        last_assignment_configs: Some(vec![LastAssignmentConfig {
            key: STANDBY_REPLICAS_KEY.into(),
            value: metadata.standby_replicas.to_string().into(),
            ..Default::default()
        }]),
        ..Default::default()
    });
    GroupRecord::StreamsGroupMetadata(StreamsGroupMetadataKey { group_id: owned(group_id) }, value)
}

pub(super) fn assignment_epoch(group_id: &str, epoch: Option<i32>) -> GroupRecord<'static> {
    let key = StreamsGroupTargetAssignmentMetadataKey { group_id: owned(group_id) };
    let value = epoch.map(|assignment_epoch| StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        ..Default::default()
    });
    GroupRecord::StreamsGroupTargetAssignmentMetadata(key, value)
}

pub(super) fn member(
    group_id: &str,
    member_id: &str,
    metadata: Option<&MemberMetadata>,
) -> GroupRecord<'static> {
    let key = StreamsGroupMemberMetadataKey { group_id: owned(group_id), member_id: owned(member_id) };
    let value = metadata.map(|metadata| StreamsGroupMemberMetadataValue {
        instance_id: metadata.instance_id.as_deref().map(owned),
        rack_id: metadata.rack_id.as_deref().map(owned),
        client_id: owned(&metadata.client_id),
        client_host: owned(&metadata.client_host),
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        topology_epoch: metadata.topology_epoch,
        process_id: owned(&metadata.process_id),
        user_endpoint: metadata.endpoint.as_ref().map(|(host, port)| Endpoint {
            host: owned(host),
            port: *port,
            ..Default::default()
        }),
        client_tags: metadata
            .client_tags
            .iter()
            .map(|(key, value)| KeyValue { key: owned(key), value: owned(value), ..Default::default() })
            .collect(),
        ..Default::default()
    });
    GroupRecord::StreamsGroupMemberMetadata(key, value)
}

pub(super) fn target(group_id: &str, member_id: &str, target: Option<&Tasks>) -> GroupRecord<'static> {
    let key =
        StreamsGroupTargetAssignmentMemberKey { group_id: owned(group_id), member_id: owned(member_id) };
    let entry =
        |subtopology_id, partitions| TargetTaskIds { subtopology_id, partitions, ..Default::default() };
    let value = target.map(|target| StreamsGroupTargetAssignmentMemberValue {
        active_tasks: by_subtopology(&target.active, entry),
        standby_tasks: by_subtopology(&target.standby, entry),
        ..Default::default()
    });
    GroupRecord::StreamsGroupTargetAssignmentMember(key, value)
}

pub(super) fn current(
    group_id: &str,
    member_id: &str,
    current: Option<&CurrentAssignment>,
) -> GroupRecord<'static> {
    let key =
        StreamsGroupCurrentMemberAssignmentKey { group_id: owned(group_id), member_id: owned(member_id) };
    let entry = |subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
    let value = current.map(|current| {
        let with_epochs = |tasks: &TaskSet| {
            by_subtopology(tasks, |id, partitions| TaskIds {
                assignment_epochs: tasks_of(&id, &partitions)
                    .map(|task| current.assignment_epochs.get(&task).copied())
                    .collect(),
                ..entry(id, partitions)
            })
        };
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: current.member_epoch,
            previous_member_epoch: current.previous_member_epoch,
            state: current.state as i8,
            active_tasks: with_epochs(&current.assigned.active),
            standby_tasks: by_subtopology(&current.assigned.standby, entry),
            active_tasks_pending_revocation: with_epochs(&current.pending_revocation.active),
            standby_tasks_pending_revocation: by_subtopology(&current.pending_revocation.standby, entry),
            ..Default::default()
        }
    });
    GroupRecord::StreamsGroupCurrentMemberAssignment(key, value)
}

pub(super) fn member_tombstones(group_id: &str, member_id: &str) -> [GroupRecord<'static>; 3] {
    [current(group_id, member_id, None), target(group_id, member_id, None), member(group_id, member_id, None)]
}

pub(super) fn topology(
    group_id: &str,
    value: Option<StreamsGroupTopologyValue<'static>>,
) -> GroupRecord<'static> {
    GroupRecord::StreamsGroupTopology(StreamsGroupTopologyKey { group_id: owned(group_id) }, value)
}

/// The stored form of a heartbeat's topology.
pub(super) fn topology_value(topology: &request::Topology<'_>) -> StreamsGroupTopologyValue<'static> {
    let config = |config: &request::KeyValue<'_>| TopicConfig {
        key: owned(&config.key),
        value: owned(&config.value),
        ..Default::default()
    };
    let topic = |topic: &request::TopicInfo<'_>| TopicInfo {
        name: owned(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let group = |group: &request::CopartitionGroup<'_>| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };
    let subtopologies = topology.subtopologies.iter().map(|subtopology| Subtopology {
        subtopology_id: owned(&subtopology.subtopology_id),
        source_topics: subtopology.source_topics.iter().map(|name| owned(name)).collect(),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.iter().map(|name| owned(name)).collect(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    });
    StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: subtopologies.collect(),
        ..Default::default()
    }
}

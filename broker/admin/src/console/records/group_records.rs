//! The records of `__consumer_offsets` as JSON.

use coord::coordinator::CoordinatorRecord;
use coord::group::GroupRecord;
use protocol::records::Record;
use serde_json::{Value, json};

/// Returns the key and the value as JSON. Each is `None` if it is null or of an unknown type.
pub(crate) fn decode(record: &Record<'_>) -> [Option<String>; 2] {
    let decoded = record.key.and_then(|key| describe(GroupRecord::decode(key, record.value).ok()?));
    let (key, value) = decoded.unzip();
    [key, value.flatten()].map(|json| Some(json?.to_string()))
}

/// Generates a match in which each kind shows the listed fields of its key and value.
macro_rules! fields {
    ($record:expr; $($kind:ident($($key:ident),*; $($value:ident $(: $list:ident)?),*);)*) => {
        match $record {
            $(GroupRecord::$kind(key, value) => Some((
                json!({ "type": stringify!($kind), $(stringify!($key): key.$key.to_json()),* }),
                value.map(|value| json!({ $(stringify!($value): value.$value$(.$list())?),* })),
            )),)*
            GroupRecord::Unknown { .. } => None,
        }
    };
}

trait KeyField {
    fn to_json(&self) -> Value;
}

impl KeyField for std::borrow::Cow<'_, str> {
    fn to_json(&self) -> Value {
        json!(self)
    }
}

impl KeyField for i32 {
    fn to_json(&self) -> Value {
        json!(self)
    }
}

impl KeyField for uuid::Uuid {
    fn to_json(&self) -> Value {
        protocol::uuid_text(*self).into()
    }
}

/// Lists of structures are shown by their length.
fn describe(record: GroupRecord<'_>) -> Option<(Value, Option<Value>)> {
    fields! { record;
        OffsetCommit(group, topic, partition; offset, leader_epoch, metadata, commit_timestamp, expire_timestamp);
        GroupMetadata(group; protocol_type, generation, protocol, leader, current_state_timestamp, members: len);
        ConsumerGroupMetadata(group_id; epoch);
        ConsumerGroupPartitionMetadata(group_id; topics: len);
        ConsumerGroupMemberMetadata(group_id, member_id; instance_id, rack_id, client_id, client_host, subscribed_topic_names,
            subscribed_topic_regex, rebalance_timeout_ms, server_assignor);
        ConsumerGroupTargetAssignmentMetadata(group_id; assignment_epoch);
        ConsumerGroupTargetAssignmentMember(group_id, member_id; topic_partitions: len);
        ConsumerGroupCurrentMemberAssignment(group_id, member_id; member_epoch, previous_member_epoch, state, assigned_partitions:
            len, partitions_pending_revocation: len);
        ShareGroupMemberMetadata(group_id, member_id; rack_id, client_id, client_host, subscribed_topic_names);
        ShareGroupMetadata(group_id; epoch);
        ShareGroupCurrentMemberAssignment(group_id, member_id; member_epoch, previous_member_epoch, state, assigned_partitions:
            len);
        ShareSnapshot(group_id, topic_id, partition; token, leader_epoch, start_offset, ranges: len, first_added);
        ShareUpdate(group_id, topic_id, partition; token, leader_epoch, start_offset, ranges: len, first_added);
        ConsumerGroupRegularExpression(group_id, regular_expression; topics, version, timestamp);
        StreamsGroupMetadata(group_id; epoch, validated_topology_epoch, empty_since_ms);
        StreamsGroupMemberMetadata(group_id, member_id; instance_id, rack_id, client_id, client_host, rebalance_timeout_ms,
            topology_epoch, process_id, client_tags: len);
        StreamsGroupTargetAssignmentMetadata(group_id; assignment_epoch, assignment_timestamp);
        StreamsGroupTargetAssignmentMember(group_id, member_id; active_tasks: len, standby_tasks: len, warmup_tasks: len);
        StreamsGroupCurrentMemberAssignment(group_id, member_id; member_epoch, previous_member_epoch, state, active_tasks: len,
            standby_tasks: len, warmup_tasks: len, active_tasks_pending_revocation: len, standby_tasks_pending_revocation: len,
            warmup_tasks_pending_revocation: len);
        StreamsGroupTopology(group_id; epoch, subtopologies: len);
    }
}

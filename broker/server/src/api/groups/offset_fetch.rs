//! OffsetFetch (key 9): the committed offsets of a group, or of several groups from version 8 on.
//!
//! Partitions without a committed offset get -1 and no error, whether they exist or not, unless the topic id
//! is unknown, the topic is unauthorized, or `require_stable` is set and a transactional commit is pending.
//! Source: KIP-709 (several groups), KIP-447 (stable offsets), `KafkaApis.handleOffsetFetchRequest`,
//! `OffsetFetchResponse`.

use coord::group::GroupCoordinator;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest};
use broker_shard::api::offsets::topic_ids::TopicNames;

/// The first version that can request several groups.
const FIRST_VERSION_WITH_GROUPS: i16 = 8;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;
/// The first version with a top-level error code.
const FIRST_VERSION_WITH_ERROR: i16 = 2;
/// The first version whose clients retry on `UNSTABLE_OFFSET_COMMIT`.
const FIRST_VERSION_WITH_UNSTABLE: i16 = 7;
const INVALID_OFFSET: i64 = -1;
/// `RD_KAFKA_OFFSET_STORED`, librdkafka's sentinel for "start at the committed offset".
const LIBRDKAFKA_OFFSET_STORED: i64 = -1000;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request = to_batched(call.decode()?, call.version);
    let version = call.version;
    let encoded_request = CoordinatorRequest::from_call(&call);
    let topics = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
    let topic_names =
        TopicNames::resolve(&call.shard.image(), topics.map(|topic| (topic.topic_id, &*topic.name)));
    let request = with_names(request, &topic_names);
    let fetch_offsets = move |coordinator: &GroupCoordinator, indexes: &[usize]| {
        let request = with_names(to_batched(encoded_request.decode(), version), &topic_names);
        let fetch = |index: &usize| coordinator.offset_fetch(&request.groups[*index], request.require_stable);
        indexes.iter().map(fetch).collect()
    };
    let names: Vec<_> = request.groups.iter().map(|group| group.group_id.clone()).collect();
    let rows = coordinate::read_keys::<GroupCoordinator, _, _>(&call, &names, fetch_offsets).await;
    let found = request.groups.iter().zip(rows).map(|(group, row)| {
        let allowed = call.authorize(Operation::Describe, ResourceType::Group, &group.group_id);
        let found = allowed.and(row).unwrap_or_else(|error| failed_group(group, error, version));
        filter_authorized(&call, group, found)
    });
    let mut found: Vec<_> = found.collect();
    if version >= FIRST_VERSION_WITH_GROUPS {
        return call.respond(&OffsetFetchResponse { groups: found, ..Default::default() });
    }
    let found = found.pop().expect("a request of an old version has one group");
    call.respond(&single_group_response(found, &request.groups[0], version))
}

/// Hides the offsets of topics that the client may not describe. They get an error if requested explicitly,
/// and are omitted from a request for all topics. From version 10 on, the same applies to topics that do not
/// exist.
fn filter_authorized<'a>(
    call: &Call,
    requested: &OffsetFetchRequestGroup<'a>,
    mut found: OffsetFetchResponseGroup<'a>,
) -> OffsetFetchResponseGroup<'a> {
    let has_ids = call.version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let is_denied = |topic: &OffsetFetchResponseTopics<'_>| {
        !call.is_authorized(Operation::Describe, ResourceType::Topic, &topic.name)
    };
    if requested.topics.is_none() {
        found.topics.retain(|topic| !is_denied(topic));
        if has_ids {
            let image = call.shard.image();
            found.topics.retain_mut(|topic| {
                topic.topic_id = image.topic(&topic.name).map(|metadata| metadata.id).unwrap_or_default();
                !topic.topic_id.is_nil()
            });
        }
        return found;
    }
    for topic in &mut found.topics {
        let error = if has_ids && topic.name.is_empty() {
            ErrorCode::UNKNOWN_TOPIC_ID
        } else if is_denied(topic) {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
        } else {
            continue;
        };
        for row in &mut topic.partitions {
            *row = OffsetFetchResponsePartitions {
                partition_index: row.partition_index,
                committed_offset: INVALID_OFFSET,
                metadata: Some("".into()),
                error_code: error.code(),
                ..Default::default()
            };
        }
    }
    found
}

fn with_names<'a>(mut request: OffsetFetchRequest<'a>, names: &TopicNames) -> OffsetFetchRequest<'a> {
    for topic in request.groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten()) {
        names.fill(&mut topic.topic_id, &mut topic.name);
    }
    request
}

/// Converts a request to the batched form of version 8 and later.
fn to_batched(request: OffsetFetchRequest<'_>, version: i16) -> OffsetFetchRequest<'_> {
    if version >= FIRST_VERSION_WITH_GROUPS {
        return request;
    }
    let topics = request.topics.map(|topics| {
        let converted = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        converted.collect()
    });
    let group = OffsetFetchRequestGroup { group_id: request.group_id.clone(), topics, ..Default::default() };
    OffsetFetchRequest { groups: vec![group], topics: None, ..request }
}

/// Converts a group's result to the response format before version 8.
fn single_group_response<'a>(
    found: OffsetFetchResponseGroup<'a>,
    requested: &OffsetFetchRequestGroup<'a>,
    version: i16,
) -> OffsetFetchResponse<'a> {
    let mut topics = found.topics;
    if found.error_code != 0 && version < FIRST_VERSION_WITH_ERROR {
        // These versions have no top-level error code.
        let failed = |topic| failed_topic(topic, INVALID_OFFSET, found.error_code);
        topics = requested.topics.iter().flatten().map(failed).collect();
    }
    let convert_partition = |row: OffsetFetchResponsePartitions<'a>| OffsetFetchResponsePartition {
        partition_index: row.partition_index,
        committed_offset: row.committed_offset,
        committed_leader_epoch: row.committed_leader_epoch,
        metadata: row.metadata,
        error_code: row.error_code,
        ..Default::default()
    };
    let topics = topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(convert_partition).collect(),
        ..Default::default()
    });
    OffsetFetchResponse { topics: topics.collect(), error_code: found.error_code, ..Default::default() }
}

/// The result for a group that failed as a whole.
///
/// Most clients ignore the partitions if the group has an error. librdkafka does not: after an error that
/// triggers a coordinator lookup, it retries only the partitions that are marked unstable, and never consumes
/// the others (<https://github.com/confluentinc/librdkafka/issues/5586>). If its assignment has changed in
/// the meantime, it uses the returned offset. That offset must not be -1, which would reset the consumer to
/// the start or end of the partition.
fn failed_group<'a>(
    group: &OffsetFetchRequestGroup<'a>,
    error: ErrorCode,
    version: i16,
) -> OffsetFetchResponseGroup<'a> {
    let triggers_lookup = matches!(error, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE);
    let unstable = ErrorCode::UNSTABLE_OFFSET_COMMIT.code();
    let mark_unstable = |topic| failed_topic(topic, LIBRDKAFKA_OFFSET_STORED, unstable);
    let topics = match triggers_lookup && version >= FIRST_VERSION_WITH_UNSTABLE {
        true => group.topics.iter().flatten().map(mark_unstable).collect(),
        false => Vec::new(),
    };
    OffsetFetchResponseGroup {
        group_id: group.group_id.clone(),
        topics,
        error_code: error.code(),
        ..Default::default()
    }
}

fn failed_topic<'a>(
    topic: &OffsetFetchRequestTopics<'a>,
    committed_offset: i64,
    error_code: i16,
) -> OffsetFetchResponseTopics<'a> {
    let row = |&partition_index: &i32| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset,
        metadata: Some("".into()),
        error_code,
        ..Default::default()
    };
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(row).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::offset_fetch::OffsetFetchRequestTopic;

    use super::*;

    #[test]
    fn an_old_request_becomes_a_batch_of_one_and_gets_an_old_format_response() {
        let topic =
            OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![3, 1], ..Default::default() };
        let old =
            OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
        let requested = to_batched(old, 7);
        assert_eq!(requested.groups.len(), 1);
        assert_eq!(requested.groups[0].group_id, "g");
        let error_code = ErrorCode::NOT_COORDINATOR.code();
        let failed = OffsetFetchResponseGroup { group_id: "g".into(), error_code, ..Default::default() };
        let first = single_group_response(failed.clone(), &requested.groups[0], 1);
        let rows = first.topics[0]
            .partitions
            .iter()
            .map(|row| (row.partition_index, row.committed_offset, row.error_code));
        assert_eq!(rows.collect::<Vec<_>>(), [(3, -1, error_code), (1, -1, error_code)]);
        let second = single_group_response(failed, &requested.groups[0], 2);
        assert_eq!((second.error_code, second.topics.len()), (error_code, 0));
    }

    #[test]
    fn an_error_that_triggers_a_coordinator_lookup_marks_each_partition_for_retry() {
        let topic = OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: vec![3, 1],
            ..Default::default()
        };
        let requested =
            OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
        let rows = |error, version| {
            let failed = failed_group(&requested, error, version);
            assert_eq!(failed.error_code, error.code());
            let rows = failed.topics.into_iter().flat_map(|topic| topic.partitions);
            rows.map(|row| (row.partition_index, row.committed_offset, row.error_code)).collect::<Vec<_>>()
        };
        let unstable = ErrorCode::UNSTABLE_OFFSET_COMMIT.code();
        for error in [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_NOT_AVAILABLE] {
            assert_eq!(rows(error, 9), [(3, -1000, unstable), (1, -1000, unstable)]);
            assert_eq!(rows(error, 7), [(3, -1000, unstable), (1, -1000, unstable)]);
            assert_eq!(rows(error, 6), [], "clients of version 6 do not know the error");
        }
        assert_eq!(rows(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 9), [], "clients retry this error anyway");
    }
}

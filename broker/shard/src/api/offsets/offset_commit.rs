//! OffsetCommit (key 8): stores a group's consumed offsets.
//!
//! Unknown and unauthorized partitions are rejected here individually. The rest go to the group coordinator,
//! which responds once the offsets are durable.
//!
//! Source: `KafkaApis.handleOffsetCommitRequest`, `GroupCoordinatorService.commitOffsets`.

use broker_engine::data::partitions;
use coord::group::{GroupCoordinator, GroupReply};
use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::rewind;
use super::topic_ids::{TopicNames, check_commit};
use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};
use crate::api::merge::merge_by_name;

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: OffsetCommitRequest<'_> = call.decode()?;
    if let Err(error) = call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        return call.respond(&error_response(&request, error));
    }
    let image = call.shard.image();
    let names =
        TopicNames::resolve(&image, request.topics.iter().map(|topic| (topic.topic_id, &*topic.name)));
    let request = with_names(request, &names);
    let authorize_topic = |topic: &str| check_commit(&call, FIRST_VERSION_WITH_TOPIC_IDS, topic);
    let is_valid = |topic: &OffsetCommitRequestTopic<'_>| {
        authorize_topic(&topic.name).is_ok()
            && topic.partitions.iter().all(|row| partitions::exists(&image, &topic.name, row.partition_index))
    };
    if request.topics.iter().all(is_valid) {
        let response = commit(&call, &request, CoordinatorRequest::from_call(&call), names).await?;
        return call.respond(&response);
    }
    let (valid, rejected) = split(&image, &request, authorize_topic);
    drop(image);
    let mut response = OffsetCommitResponse { topics: rejected, ..Default::default() };
    // Skip the coordinator if every partition was rejected. As in Kafka, a request that was empty to begin
    // with does reach it (above).
    if !valid.topics.is_empty() {
        let submitted = CoordinatorRequest::with_body(&call, &valid)?;
        merge(&mut response, commit(&call, &valid, submitted, names).await?);
    }
    call.respond(&response)
}

async fn commit(
    call: &Call,
    request: &OffsetCommitRequest<'_>,
    submitted: CoordinatorRequest,
    names: TopicNames,
) -> Result<OffsetCommitResponse<'static>, FatalRequestError> {
    let observer = call.rewind_observer.take();
    let commit = coordinate::submit::<GroupCoordinator, _>(
        call,
        &request.group_id,
        ReplyMode::Immediate,
        submitted,
        move |coordinator, context, request| {
            let request = with_names(request.decode(), &names);
            rewind::report!(observer, coordinator, context, request);
            coordinator.offset_commit(context, &request)
        },
    );
    match commit.await {
        Ok(GroupReply::OffsetCommit(response)) => Ok(response),
        Ok(other) => Err(coordinate::unexpected_reply(call, &other)),
        Err(error) => Ok(error_response(request, error)),
    }
}

fn with_names<'a>(mut request: OffsetCommitRequest<'a>, names: &TopicNames) -> OffsetCommitRequest<'a> {
    request.topics.iter_mut().for_each(|topic| names.fill(&mut topic.topic_id, &mut topic.name));
    request
}

/// Splits a request into its valid part and the error rows for unknown or unauthorized partitions.
fn split<'a>(
    image: &MetadataImage,
    request: &OffsetCommitRequest<'a>,
    authorize_topic: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (OffsetCommitRequest<'a>, Vec<OffsetCommitResponseTopic<'static>>) {
    let mut valid = OffsetCommitRequest { topics: Vec::new(), ..request.clone() };
    let mut rejected = Vec::new();
    for topic in &request.topics {
        if let Err(error) = authorize_topic(&topic.name) {
            rejected.push(topic_error(topic, topic.partitions.iter().map(|row| row.partition_index), error));
            continue;
        }
        let exists = |row: &OffsetCommitRequestPartition<'_>| {
            partitions::exists(image, &topic.name, row.partition_index)
        };
        let (existing, missing): (Vec<_>, Vec<_>) = topic.partitions.iter().cloned().partition(exists);
        if !existing.is_empty() {
            valid.topics.push(OffsetCommitRequestTopic { partitions: existing, ..topic.clone() });
        }
        if !missing.is_empty() {
            let indexes = missing.iter().map(|row| row.partition_index);
            rejected.push(topic_error(topic, indexes, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
    }
    (valid, rejected)
}

/// Builds a response with `error` for every partition.
fn error_response(request: &OffsetCommitRequest<'_>, error: ErrorCode) -> OffsetCommitResponse<'static> {
    let topics = request
        .topics
        .iter()
        .map(|topic| topic_error(topic, topic.partitions.iter().map(|row| row.partition_index), error));
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

fn topic_error(
    topic: &OffsetCommitRequestTopic<'_>,
    partitions: impl Iterator<Item = i32>,
    error: ErrorCode,
) -> OffsetCommitResponseTopic<'static> {
    let row = |partition_index| OffsetCommitResponsePartition {
        partition_index,
        error_code: error.code(),
        ..Default::default()
    };
    OffsetCommitResponseTopic {
        name: topic.name.to_string().into(),
        topic_id: topic.topic_id,
        partitions: partitions.map(row).collect(),
        ..Default::default()
    }
}

/// Merges the coordinator's response into the error rows, listing each topic once.
fn merge(response: &mut OffsetCommitResponse<'static>, committed: OffsetCommitResponse<'static>) {
    merge_by_name(
        &mut response.topics,
        committed.topics,
        |row| &row.name,
        |existing, row| existing.partitions.extend(row.partitions),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_partitions_are_rejected() {
        let mut image = MetadataImage::default();
        let broker = coord::types::BrokerId(1);
        let partition = coord::metadata::PartitionImage::new(broker, [broker].into(), [broker].into());
        let topic = coord::metadata::MetadataRecord::Topic {
            topic_id: uuid::Uuid::from_u128(1),
            name: "t".into(),
            configs: vec![],
            partitions: vec![partition.clone().into(), partition.into()],
        };
        image.replay(&topic).unwrap();
        let rows = |indexes: &[i32]| {
            let row =
                |&partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
            indexes.iter().map(row).collect::<Vec<_>>()
        };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            topics: vec![
                OffsetCommitRequestTopic {
                    name: "t".into(),
                    partitions: rows(&[1, 2, -1, 0]),
                    ..Default::default()
                },
                OffsetCommitRequestTopic {
                    name: "gone".into(),
                    partitions: rows(&[0]),
                    ..Default::default()
                },
            ],
            ..Default::default()
        };
        let (valid, topics) = split(&image, &request, |_| Ok(()));
        assert_eq!(valid.topics.len(), 1);
        assert_eq!(valid.topics[0].partitions, rows(&[1, 0]));
        let mut response = OffsetCommitResponse { topics, ..Default::default() };
        merge(&mut response, error_response(&valid, ErrorCode::NONE));
        let summarize = |topic: &OffsetCommitResponseTopic<'_>| {
            let rows = topic.partitions.iter().map(|row| (row.partition_index, row.error_code));
            (topic.name.to_string(), rows.collect::<Vec<_>>())
        };
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
        assert_eq!(
            response.topics.iter().map(summarize).collect::<Vec<_>>(),
            [
                ("t".to_owned(), vec![(2, unknown), (-1, unknown), (1, 0), (0, 0)]),
                ("gone".to_owned(), vec![(0, unknown)])
            ]
        );
    }
}

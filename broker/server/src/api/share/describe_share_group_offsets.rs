//! DescribeShareGroupOffsets (key 90): start offsets, and from version 1 the lag (KIP-1226).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use broker_engine::transactions::lag::ShareProgress;
use broker_engine::transactions::log_ranges::log_ranges;
use coord::group::GroupCoordinator;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestGroup,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition, DescribeShareGroupOffsetsResponseTopic as Topic,
};
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::access::{self, error_fields};
use super::session::by_topic;
use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate;

/// Describes each group once.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeShareGroupOffsetsRequest<'_> = call.decode()?;
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for group in request.groups.iter().filter(|group| seen.insert(&group.group_id)) {
        let topics = describe(&call, group).await;
        let (error_code, error_message) = error_fields(topics.as_ref().err().copied());
        groups.push(Group {
            group_id: group.group_id.clone(),
            topics: topics.unwrap_or_default(),
            error_code,
            error_message,
            ..Default::default()
        });
        broker_runtime::yield_now().await;
    }
    call.respond(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}

async fn describe<'a>(call: &Call, group: &RequestGroup<'a>) -> Result<Vec<Topic<'a>>, ErrorCode> {
    access::check_named_group(call, Operation::Describe, &group.group_id)?;
    let summarize = |coordinator: &GroupCoordinator, name: &str| {
        let epochs = coordinator.share_states().for_group(name).map(|(id, state)| (id, state.leader_epoch));
        (epochs.collect::<BTreeMap<_, _>>(), ShareProgress::new(coordinator, name))
    };
    let (leader_epochs, progress) = coordinate::read(call, &group.group_id, summarize).await?;
    let mut positions = progress.positions(&call.shard.image(), &group.group_id);
    let partitions_needing_lag = match &group.topics {
        _ if call.version == 0 => BTreeSet::new(),
        None => positions.keys().copied().collect(),
        Some(requested) => {
            let image = call.shard.image();
            let topics = requested.iter().filter_map(|requested| {
                Some((image.topic(&requested.topic_name)?.id, &requested.partitions))
            });
            let ids = topics.flat_map(|(id, indexes)| {
                indexes.iter().map(move |index| TopicIdPartition::new(id, PartitionId(*index)))
            });
            ids.filter(|id| positions.contains_key(id)).collect()
        }
    };
    let logs = log_ranges(&call.shard, partitions_needing_lag).await;
    // A partition without stored state is reported only if records are, or may be, waiting in it.
    positions.retain(|id, position| {
        position.offset.is_some() || logs.get(id).map_or(call.version > 0, |log| position.lag(*log) > 0)
    });
    let image = call.shard.image();
    let topic = |topic_name: Cow<'a, str>, indexes: &[i32]| {
        let error = call.authorize(Operation::Describe, ResourceType::Topic, &topic_name).err();
        let topic_id =
            image.topic(&topic_name).filter(|_| error.is_none()).map_or(Uuid::nil(), |topic| topic.id);
        let partitions = indexes.iter().map(|&partition_index| {
            let id = TopicIdPartition::new(topic_id, PartitionId(partition_index));
            let (position, (error_code, error_message)) = (positions.get(&id), error_fields(error));
            Partition {
                partition_index,
                start_offset: position.and_then(|position| position.offset).unwrap_or(-1),
                leader_epoch: leader_epochs.get(&id).map_or(0, |epoch| (*epoch).max(0)),
                lag: position.zip(logs.get(&id)).map_or(-1, |(position, log)| position.lag(*log)),
                error_code,
                error_message,
                ..Default::default()
            }
        });
        Topic { topic_name, topic_id, partitions: partitions.collect(), ..Default::default() }
    };
    if let Some(requested) = &group.topics {
        return Ok(requested
            .iter()
            .map(|requested| topic(requested.topic_name.clone(), &requested.partitions))
            .collect());
    }
    let visible = by_topic(positions.keys().map(|id| (*id, id.partition.0))).into_iter().filter_map(
        |(topic_id, indexes)| {
            let name = &image.topic_by_id(topic_id)?.name;
            call.is_authorized(Operation::Describe, ResourceType::Topic, name)
                .then(|| topic(name.to_string().into(), &indexes))
        },
    );
    Ok(visible.collect())
}

//! ListOffsets (key 2): looks up the start or end offset of a log, or the offset for a timestamp.
//!
//! Replica id -2 (Kafka's `DEBUGGING_REPLICA_ID`) queries this broker's replica even if it is a follower,
//! which lets tools measure follower lag.
//!
//! Source: KIP-79 (timestamps), KIP-98 (isolation), KIP-734 (maximum timestamp), KIP-405 (local log),
//! `KafkaApis.handleListOffsetRequest`.

use std::collections::HashSet;
use std::rc::Rc;

use broker_engine::data::partitions::{self, HeldPartition, TopicName, check_leader_epoch};
use broker_engine::data::read::Isolation;
use broker_runtime::join_all;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use storage::{Offset, TopicIdPartition};

use crate::api::call::{Answer, Call};
use crate::shard::Shard;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const UNKNOWN: i64 = -1;
const ANY_REPLICA: i32 = -2;
const FIRST_VERSION_WITH_EPOCHS: i16 = 4;
const FIRST_VERSION_WITH_OFFSET_NOT_AVAILABLE: i16 = 5;

/// The lookup for one partition, which is sent to its owning shard.
#[derive(Debug, Clone, Copy)]
struct Question {
    held: HeldPartition,
    timestamp: i64,
    asked: Asked,
    /// Whether to return the end offset if no record is at or after the timestamp.
    or_end: bool,
}

/// The records that a lookup considers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
    /// Records that a consumer may read from the leader.
    Leader(Isolation),
    /// All records of the local replica, whether leader or follower.
    Replica,
}

/// The result of a lookup.
#[derive(Debug, Clone, Copy)]
struct Place {
    timestamp: i64,
    offset: i64,
    leader_epoch: i32,
    log_start_offset: i64,
}

impl Place {
    const NOWHERE: Place = Place {
        timestamp: UNKNOWN,
        offset: UNKNOWN,
        leader_epoch: UNKNOWN as i32,
        log_start_offset: UNKNOWN,
    };

    /// Version 0 returns a list of starting offsets in descending order. Kafka lists segment base offsets,
    /// whereas this broker adds only the log start offset.
    fn old_style_offsets(self, max_num_offsets: i32) -> Vec<i64> {
        let offsets =
            [Some(self.offset), (self.log_start_offset < self.offset).then_some(self.log_start_offset)];
        let most = usize::try_from(max_num_offsets).unwrap_or(0);
        offsets.into_iter().flatten().filter(|offset| *offset >= 0).take(most).collect()
    }
}

pub async fn handle(call: Call) -> Answer {
    let request: ListOffsetsRequest<'_> = call.decode()?;
    let asked = match request.replica_id {
        ANY_REPLICA => Asked::Replica,
        _ => Asked::Leader(Isolation::from_wire(request.isolation_level)),
    };
    let repeated = repeated_partitions(&request);
    let timeout = std::time::Duration::from_millis(match request.timeout_ms {
        ms @ 1.. => ms as u64,
        _ => call.shard.live().config.remote_list_offsets_request_timeout_ms.into(),
    });
    let mut answers = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let is_repeated = repeated.contains(&(topic.name.as_ref(), partition.partition_index));
            let question = if is_repeated {
                Err(ErrorCode::INVALID_REQUEST)
            } else {
                question(&call, &topic.name, partition, asked)
            };
            let shard = &call.shard;
            answers.push(async move {
                let question = question?;
                shard
                    .mesh
                    .call(question.held.owner, move |shard| answer(shard.clone(), question, timeout))
                    .await
            });
        }
    }
    let mut answers = join_all(answers).await.into_iter();
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.as_ref().into(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| row(call.version, partition, answers.next().expect("one result per partition")))
            .collect(),
        ..Default::default()
    });
    call.respond(&ListOffsetsResponse { topics: topics.collect(), ..Default::default() })
}

fn repeated_partitions<'a>(request: &'a ListOffsetsRequest<'_>) -> HashSet<(&'a str, i32)> {
    let mut seen = HashSet::new();
    let mut repeated = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_ref(), partition.partition_index);
            if !seen.insert(key) {
                repeated.insert(key);
            }
        }
    }
    repeated
}

fn question(
    call: &Call,
    topic: &str,
    partition: &ListOffsetsPartition<'_>,
    asked: Asked,
) -> Result<Question, ErrorCode> {
    let image = call.shard.image();
    let topic = call.find_topic(&image, Operation::Describe, TopicName::Name(topic))?;
    let held = partitions::find_held(&call.shard, topic, partition.partition_index)?;
    check_leader_epoch(partition.current_leader_epoch, held.leader_epoch)?;
    if asked != Asked::Replica && !held.is_led {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let since = match partition.timestamp {
        0.. | LATEST | EARLIEST => 0,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    if call.version < since {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    Ok(Question { held, timestamp: partition.timestamp, asked, or_end: call.version == 0 })
}

async fn answer(
    shard: Rc<Shard>,
    question: Question,
    timeout: std::time::Duration,
) -> Result<Place, ErrorCode> {
    let log = shard.log(&question.held.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    if question.asked != Asked::Replica {
        log.check_readable().map_err(|error| error.code())?;
    }
    let offsets = log.offsets();
    let end = match question.asked {
        Asked::Leader(isolation) => isolation.end(&offsets),
        Asked::Replica => offsets.log_end_offset,
    };
    let asks_for_start = matches!(question.timestamp, EARLIEST | EARLIEST_LOCAL);
    let asks_leader = question.asked != Asked::Replica;
    if log.is_replicated() && asks_leader && !asks_for_start && !knows_latest(&shard, &question.held.id) {
        return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
    }
    let current_epoch = question.held.leader_epoch.0;
    let log_start_offset = offsets.log_start_offset.0;
    let place = |timestamp, offset: Offset, leader_epoch| Place {
        timestamp,
        offset: offset.0,
        leader_epoch,
        log_start_offset,
    };
    let at = |offset| {
        place(
            UNKNOWN,
            offset,
            log.epoch_for_offset(offset, question.held.led_in()).map_or(UNKNOWN as i32, |epoch| epoch.0),
        )
    };
    let is_tiered = log.config().tiering.is_some();
    let lookup = match question.timestamp {
        LATEST => return Ok(place(UNKNOWN, end, current_epoch)),
        EARLIEST if asks_leader => {
            return log.exact_log_start_offset().map(at).map_err(|_| ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        EARLIEST | EARLIEST_LOCAL => return Ok(at(log.local_start_offset())),
        LATEST_TIERED => {
            let manifest = log.manifest().filter(|manifest| manifest.last_epoch.is_some());
            return Ok(manifest.map_or(Place::NOWHERE, |manifest| at(Offset(manifest.end.0 - 1))));
        }
        EARLIEST_PENDING_UPLOAD => {
            let first = log.manifest().map_or(log.local_start_offset(), |manifest| manifest.end);
            return Ok(if is_tiered && first < end { at(first) } else { Place::NOWHERE });
        }
        MAX_TIMESTAMP => futures::future::Either::Left(log.max_timestamp()),
        timestamp => futures::future::Either::Right(log.offset_for_timestamp(timestamp)),
    };
    let found = if is_tiered {
        broker_runtime::timeout(timeout, lookup).await.ok_or(ErrorCode::REQUEST_TIMED_OUT)?
    } else {
        lookup.await
    };
    let found = found.map_err(|error| error.code())?;
    Ok(match found {
        Some(found) if found.offset < end => place(found.timestamp, found.offset, found.leader_epoch.0),
        _ if question.or_end => place(UNKNOWN, end, current_epoch),
        _ => Place::NOWHERE,
    })
}

/// Whether the leader has learned the current high watermark from its followers (KIP-207).
fn knows_latest(shard: &Shard, id: &TopicIdPartition) -> bool {
    shard.replication.replicas.get(id).is_some_and(|hosted| hosted.knows_latest_offset())
}

fn row(
    version: i16,
    partition: &ListOffsetsPartition<'_>,
    answer: Result<Place, ErrorCode>,
) -> ListOffsetsPartitionResponse<'static> {
    let (error, place) = match answer {
        Ok(place) => (ErrorCode::NONE, place),
        // Older clients do not know that code, and also retry on this one.
        Err(ErrorCode::OFFSET_NOT_AVAILABLE) if version < FIRST_VERSION_WITH_OFFSET_NOT_AVAILABLE => {
            (ErrorCode::LEADER_NOT_AVAILABLE, Place::NOWHERE)
        }
        Err(error) => (error, Place::NOWHERE),
    };
    let row = ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code: error.code(),
        ..Default::default()
    };
    if version == 0 {
        let old_style_offsets = place.old_style_offsets(partition.max_num_offsets);
        return ListOffsetsPartitionResponse { old_style_offsets, ..row };
    }
    ListOffsetsPartitionResponse {
        timestamp: place.timestamp,
        offset: place.offset,
        leader_epoch: if version >= FIRST_VERSION_WITH_EPOCHS { place.leader_epoch } else { UNKNOWN as i32 },
        ..row
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Message, frame::encode_response};

    #[test]
    fn an_answer_with_an_epoch_can_be_encoded_in_every_version_served() {
        for version in ListOffsetsResponse::VERSIONS {
            let place = Place { timestamp: 5, offset: 7, leader_epoch: 3, log_start_offset: 1 };
            let topic = ListOffsetsTopicResponse {
                partitions: vec![row(version, &ListOffsetsPartition::default(), Ok(place))],
                ..Default::default()
            };
            let response = ListOffsetsResponse { topics: vec![topic], ..Default::default() };
            assert!(encode_response(1, &response, version).is_ok(), "version {version}");
        }
    }
    #[test]
    fn the_first_version_tells_as_many_offsets_as_are_asked_for_and_known() {
        let place = Place { timestamp: -1, offset: 7, leader_epoch: 3, log_start_offset: 2 };
        assert_eq!(place.old_style_offsets(1), [7]);
        assert_eq!(place.old_style_offsets(i32::MAX), [7, 2]);
        assert_eq!(Place { log_start_offset: 7, ..place }.old_style_offsets(2), [7]);
        assert!(place.old_style_offsets(-1).is_empty());
        assert!(Place::NOWHERE.old_style_offsets(1).is_empty());
    }
}

//! Changes of groups and their offsets. A request has one record per group.

use std::collections::BTreeSet;

use broker_shard::api::offsets::rewind::{self, Rewind};
use coord::group::GroupCoordinator;
use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use futures::FutureExt;
use protocol::{ApiKey, messages};
use serde_json::{Value, json};
use storage::TopicIdPartition;

use super::applications::remember_on_success;
use super::{CHANGES_MAX, Described, Finding, Probe, ResponseReader, describe, with_probes};
use crate::api::call::{Call, FatalRequestError};
use crate::api::coordinate::inspect;
use crate::audit::{Change, clip};

pub(super) const GROUP: &str = "group";

type Offset<'a> = (&'a str, i32, Option<i64>);

/// The error codes of all partitions of a response's topics.
macro_rules! partition_codes {
    ($topics:expr) => {
        $topics.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code).collect()
    };
}

/// Limits the offsets or members of a request, which take much more memory as JSON than on the wire.
pub(super) fn limited<T>(rows: impl Iterator<Item = T>) -> Result<Vec<T>, FatalRequestError> {
    let rows: Vec<_> = rows.take(CHANGES_MAX + 1).collect();
    if rows.len() > CHANGES_MAX {
        return Err(FatalRequestError::new(format!(
            "the request changes more than {CHANGES_MAX} offsets or members"
        )));
    }
    Ok(rows)
}

/// An object with the keys `TOPIC-PARTITION`.
fn by_partition<'a>(offsets: impl Iterator<Item = Offset<'a>>) -> Value {
    offsets.map(|(topic, partition, offset)| (format!("{topic:.249}-{partition}"), offset)).collect()
}

fn describe_offsets(call: &Call, group: &str, offsets: &[Offset<'_>], read: ResponseReader) -> Described {
    let change = Change::new(GROUP, group, &Value::Null, &by_partition(offsets.iter().copied()));
    let offsets: Vec<_> =
        offsets.iter().map(|(topic, partition, new)| (format!("{topic:.249}"), *partition, *new)).collect();
    let probe = inspect(call, group, move |coordinator: &GroupCoordinator, group| {
        let old = by_partition(offsets.iter().map(|(topic, partition, _)| {
            (&**topic, *partition, coordinator.offsets().get(group, topic, *partition).map(|old| old.offset))
        }));
        // A deletion counts as a rewind.
        let commits =
            offsets.iter().map(|(topic, partition, new)| (&**topic, *partition, new.unwrap_or(i64::MIN)));
        Finding { old, is_disruptive: !rewind::find(coordinator, group, commits).is_empty() }
    });
    with_probes(describe([change], read), std::iter::once(probe))
}

pub(super) fn rewind(rewind: &Rewind<'_>) -> Change {
    let [old, new] = [0, 1].map(|side| {
        by_partition(
            rewind.offsets.iter().map(|((topic, partition), both)| (*topic, *partition, Some(both[side]))),
        )
    });
    Change::new(GROUP, rewind.group, &old, &new)
}

/// The reader for OffsetCommit or TxnOffsetCommit.
pub(super) fn commit_reader(key: ApiKey) -> ResponseReader {
    match key {
        ApiKey::TxnOffsetCommit => reader!(TxnOffsetCommitResponse, |response, results| {
            results.only = partition_codes!(response.topics);
            // The offsets take effect if the transaction commits.
            results.is_running = results.only.contains(&0);
        }),
        _ => reader!(OffsetCommitResponse, |response, results| {
            results.only = partition_codes!(response.topics);
        }),
    }
}

/// The stored start offsets of a share group.
fn share_offsets(coordinator: &GroupCoordinator, group: &str) -> Vec<(TopicIdPartition, i64)> {
    coordinator.share_states().for_group(group).map(|(id, state)| (id, state.records.start())).collect()
}

fn with_names(
    image: &MetadataImage,
    offsets: Vec<(TopicIdPartition, i64)>,
) -> impl Iterator<Item = Offset<'_>> {
    offsets.into_iter().filter_map(|(id, offset)| {
        Some((&*image.topic_by_id(id.topic_id)?.name, id.partition.0, Some(offset)))
    })
}

/// Passes the start offsets of a share group to `select`, which returns the old value.
fn probe_share_offsets(
    call: &Call,
    group: &str,
    select: impl FnOnce(Vec<Offset<'_>>) -> Value + 'static,
) -> impl Iterator<Item = Probe> {
    let image = call.shard.image();
    let probe = inspect(call, group, share_offsets)
        .map(move |offsets| Some(Finding::old(select(with_names(&image, offsets?).collect()))));
    std::iter::once(probe.boxed_local())
}

pub(super) fn reset_offsets(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::OffsetCommitRequest<'_> = call.decode()?;
    if request.topics.iter().all(|topic| topic.partitions.is_empty()) {
        return Ok(None);
    }
    let offsets = request.topics.iter().flat_map(|topic| {
        let name = image.topic_by_id(topic.topic_id).map_or(&*topic.name, |known| &*known.name);
        topic.partitions.iter().map(move |row| (name, row.partition_index, Some(row.committed_offset)))
    });
    let description = describe_offsets(call, &request.group_id, &limited(offsets)?, commit_reader(call.key))?;
    Ok(remember_on_success(call, [&*request.group_id].into_iter(), description))
}

pub(super) fn delete_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::OffsetDeleteRequest<'_> = call.decode()?;
    let offsets = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|row| (&*topic.name, row.partition_index, None)));
    let read = reader!(OffsetDeleteResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = partition_codes!(response.topics);
    });
    describe_offsets(call, &request.group_id, &limited(offsets)?, read)
}

pub(super) fn delete(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::DeleteGroupsRequest<'_> = call.decode()?;
    let names = BTreeSet::from_iter(&request.groups_names);
    let changes = names.iter().map(|name| Change::new(GROUP, name, &Value::Null, &Value::Null));
    let read = reader!(DeleteGroupsResponse, |response, results| {
        response.results.iter().for_each(|row| results.add(GROUP, &row.group_id, [row.error_code]));
    });
    with_probes(describe(changes, read), names.iter().map(|name| probe_group(call, name)))
}

/// The type and the offsets of a group that the client may delete.
fn probe_group(call: &Call, group: &str) -> Probe {
    if !call.is_authorized(Operation::Delete, ResourceType::Group, group) {
        return Box::pin(std::future::ready(None));
    }
    let state = inspect(call, group, |coordinator: &GroupCoordinator, group| {
        let topics = coordinator.offsets().group(group).into_iter().flatten();
        let committed = by_partition(topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, stored)| (&**topic, *partition, Some(stored.offset)))
        }));
        Some((coordinator.group(group)?.group_type().name(), committed, share_offsets(coordinator, group)))
    });
    let image = call.shard.image();
    Box::pin(async move {
        let (group_type, committed, shared) = state.await??;
        let offsets = if shared.is_empty() { committed } else { by_partition(with_names(&image, shared)) };
        Some(Finding::old(json!({ "type": group_type, "offsets": offsets })))
    })
}

pub(super) fn reset_share_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::AlterShareGroupOffsetsRequest<'_> = call.decode()?;
    let offsets = limited(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| (&*topic.topic_name, row.partition_index, Some(row.start_offset)))
    }))?;
    let new = by_partition(offsets.into_iter());
    let change = Change::new(GROUP, &request.group_id, &Value::Null, &new);
    let probe = probe_share_offsets(call, &request.group_id, move |stored| {
        let stored = by_partition(stored.into_iter());
        new.as_object().into_iter().flatten().map(|(key, _)| (key, stored[key].clone())).collect()
    });
    let read = reader!(AlterShareGroupOffsetsResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = partition_codes!(response.responses);
    });
    with_probes(describe([change], read), probe)
}

pub(super) fn delete_share_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::DeleteShareGroupOffsetsRequest<'_> = call.decode()?;
    let topics: BTreeSet<String> = request.topics.iter().map(|topic| clip(&topic.topic_name)).collect();
    let change = Change::new(GROUP, &request.group_id, &json!({ "topics": topics }), &Value::Null);
    let probe = probe_share_offsets(call, &request.group_id, move |stored| {
        let offsets = by_partition(stored.into_iter().filter(|(topic, ..)| topics.contains(*topic)));
        json!({ "topics": topics, "offsets": offsets })
    });
    let read = reader!(DeleteShareGroupOffsetsResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = response.responses.iter().map(|row| row.error_code).collect();
    });
    with_probes(describe([change], read), probe)
}

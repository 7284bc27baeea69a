//! Where a group goes on, and how that is changed: first a plan, then what somebody has seen in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::client::reset::{Known, Target, step};
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::lag::Row;
use crate::ask::{Operator, check};
use crate::console::places::{EARLIEST, LATEST, Led, Place};
use crate::http::{Query, Request, Response};

/// More are not planned at once.
const PARTITIONS_MAX: usize = 10_000;

enum To {
    Earliest,
    Latest,
    Offset(i64),
    Shift(i64),
    Time(i64),
}

impl To {
    fn of(query: &Query) -> Result<To, Response> {
        let value =
            || query.number::<i64>("value")?.ok_or_else(|| Response::error(400, "The query lacks value=…"));
        Ok(match query.needed("to")? {
            "earliest" => To::Earliest,
            "latest" => To::Latest,
            "offset" => To::Offset(value()?),
            "shift" => To::Shift(value()?),
            "time" => To::Time(value()?.max(0)),
            other => {
                let text = format!("to={other} is not known: earliest, latest, offset, shift or time.");
                return Err(Response::error(400, text));
            }
        })
    }
}

/// `GET /v1/group/offsets?id=…&to=…`: where `earliest`, `latest`, `offset`, `shift` or `time` (with `value`) would lead, for `topic` or for all that the group has
/// committed. Nothing is changed.
pub async fn plan(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let query = &request.query;
    let (id, to) = (query.needed("id")?, To::of(query)?);
    let coordinator = operator.coordinator_of_group(id).await?;
    let committed =
        operator.committed(coordinator, &[id]).await?.pop().map(|(_, found)| found).unwrap_or_default();
    let view = operator.view().await?;
    let places: BTreeSet<Place> = match query.get("topic") {
        None => committed.keys().cloned().collect(),
        Some(name) => {
            let topic = operator.topic(name).await?;
            topic.indexed_partitions().map(|(index, _)| (Arc::clone(&topic.name), index.0)).collect()
        }
    };
    if places.len() > PARTITIONS_MAX {
        let text = format!("These are {} partitions: choose a topic, or use brokerctl.", places.len());
        return Err(Response::error(400, text));
    }
    let mut led = Led::default();
    for topic in view.topics.iter() {
        let of_topic = places.range((Arc::clone(&topic.name), 0)..=(Arc::clone(&topic.name), i32::MAX));
        led.add(topic, of_topic.map(|(_, partition)| *partition));
    }
    let (start, end) = futures::join!(operator.offsets(&led, EARLIEST), operator.offsets(&led, LATEST));
    let at_time = match to {
        To::Time(at) => operator.offsets(&led, at).await.found,
        _ => BTreeMap::new(),
    };
    let rows = places.iter().map(|place| {
        let before = committed.get(place).map(|committed| committed.offset);
        let (start, end) = (start.found.get(place).copied(), end.found.get(place).copied());
        let planned = start.zip(end).map(|(start, end)| {
            let target = match to {
                To::Earliest => Target::Offset(start),
                To::Latest => Target::Offset(end),
                To::Offset(offset) => Target::Offset(offset),
                To::Shift(by) => Target::Shift(by),
                To::Time(_) => Target::Time(at_time.get(place).copied().filter(|offset| *offset >= 0)),
            };
            step(target, Known { committed: before, start, end })
        });
        let new = planned.as_ref().and_then(|step| step.new);
        let row = |committed| Row { place: place.clone(), committed, metadata: String::new(), start, end };
        json!({
            "topic": *place.0,
            "partition": place.1,
            "committed": before,
            "new": new,
            "lag": before.and_then(|offset| row(offset).lag()),
            "new_lag": new.and_then(|offset| row(offset).lag()),
            "note": planned.map_or("its leader does not answer: stays so", |step| step.note),
        })
    });
    Ok(Response::json(&json!({ "id": id, "offsets": rows.collect::<Vec<Value>>() })))
}

/// Offsets to be committed for a group.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOffsets {
    offsets: Vec<NewOffset>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

/// `POST /v1/group/offsets?id=…`: `{"offsets": [{"topic": …, "partition": …, "offset": …}]}`. The group must have no members: they would go on where they are.
pub async fn commit(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let NewOffsets { offsets } = request.json().await?;
    let id = request.query.needed("id")?;
    let coordinator = operator.coordinator_of_group(id).await?;
    if let Ok(group) = operator.describe_group(coordinator, id).await
        && !group.members.is_empty()
    {
        let text = format!(
            "The group has {} members: they would go on where they are, and commit that. Stop them first.",
            group.members.len()
        );
        return Err(Response::error(409, text));
    }
    if let Some(wrong) = offsets.iter().find(|new| new.offset < 0) {
        return Err(Response::error(400, format!("There is no offset {}.", wrong.offset)));
    }
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition<'_>>> = BTreeMap::new();
    for new in &offsets {
        topics.entry(&new.topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: new.partition,
            committed_offset: new.offset,
            committed_metadata: Some("".into()),
            ..Default::default()
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    });
    let change = OffsetCommitRequest { group_id: id.into(), topics: topics.collect(), ..Default::default() };
    let committed = operator.ask(coordinator, &change, 9, |response| {
        let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        rows.try_for_each(|row| check(row.error_code, None))
    });
    committed.await??;
    Ok(Response::json(&json!({ "id": id, "partitions": offsets.len() })))
}

//! Records: reading, searching, sending.
//!
//! - [`positions`]: where to go on, partition by partition;
//! - [`filter`]: what is looked for; [`shown`]: how a record is shown;
//! - [`fetch`]: pieces of partitions, from their leaders, decompressed and searched;
//! - [`merge`]: the records of several partitions in the order of time;
//! - [`send`](mod@send): one record into a topic.

mod fetch;
mod filter;
mod merge;
mod positions;
mod send;
mod shown;

use std::collections::BTreeMap;
use std::sync::Arc;

use coord::metadata::TopicImage;
use hyper::header;
use serde_json::json;

use super::places::{EARLIEST, LATEST, Led};
use crate::ask::Operator;
use crate::http::{Query, Request, Response};
use fetch::{Keep, Wanted};
use filter::Filter;
use merge::{Direction, Lane, Search};
use positions::Positions;
pub use send::send;
use shown::{Form, Shown};

const LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;
/// More partitions at once are not read: each costs a place in every request.
const PARTITIONS_MAX: usize = 1000;

/// `GET /v1/topics/TOPIC/records`
///
/// Where from: `newest` (the default), `oldest`, `offset=N`, `time=MS`, or `after=` and `before=` with what an answer has said. What: `partition`, `key`, `text`,
/// `limit`.
pub async fn list(operator: Operator<'_>, request: &Request, name: &str) -> Result<Response, Response> {
    let query = &request.query;
    let topic = operator.topic(name).await?;
    let partitions = partitions(query, &topic)?;
    let limit = query.number("limit")?.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    let (direction, lanes) = lanes(operator, query, &topic, &partitions).await?;
    let filter = Filter::new(query.get("key"), query.get("text"));
    let found = Search { operator, topic: &topic, filter: &filter, direction, limit }.run(lanes).await;
    let mut errors = found.errors;
    for partition in partitions {
        if found.after.get(partition).is_none() {
            errors
                .entry(partition)
                .or_insert_with(|| "Nobody leads it, or its leader does not answer.".to_owned());
        }
    }
    let errors = errors.iter().map(|(partition, error)| json!({ "partition": partition, "error": error }));
    Ok(Response::json(&json!({
        "records": found.records.iter().map(|record| &record.json).collect::<Vec<_>>(),
        "after": found.after.to_string(),
        "before": found.before.to_string(),
        "is_complete": found.is_complete,
        "searched": { "records": found.records_seen, "bytes": found.bytes_seen },
        "errors": errors.collect::<Vec<_>>(),
    })))
}

/// The partitions that are asked for: one, some, or all.
fn partitions(query: &Query, topic: &TopicImage) -> Result<Vec<i32>, Response> {
    let count = topic.partitions.len() as i32;
    let chosen: Vec<i32> = match query.get("partition") {
        None => (0..count).collect(),
        Some(text) => {
            let numbers: Option<Vec<i32>> =
                text.split(',').map(|number| number.trim().parse().ok()).collect();
            numbers.filter(|numbers| numbers.iter().all(|number| (0..count).contains(number))).ok_or_else(
                || {
                    Response::error(
                        400,
                        format!("partition={text}: this topic has the partitions 0 to {}.", count - 1),
                    )
                },
            )?
        }
    };
    if chosen.len() > PARTITIONS_MAX {
        let text =
            format!("The topic has {} partitions: choose up to {PARTITIONS_MAX} of them.", chosen.len());
        return Err(Response::error(400, text));
    }
    Ok(chosen)
}

/// Where reading begins in each partition.
async fn lanes(
    operator: Operator<'_>,
    query: &Query,
    topic: &TopicImage,
    partitions: &[i32],
) -> Result<(Direction, Vec<Lane>), Response> {
    let mut led = Led::default();
    led.add(topic, partitions.iter().copied());
    let from = |offsets: &BTreeMap<_, i64>| {
        let place = |partition: &i32| (Arc::clone(&topic.name), *partition);
        let offset = |partition: &i32| Some((*partition, *offsets.get(&place(partition))?));
        partitions.iter().filter_map(offset).collect::<Positions>()
    };
    let given = |name: &str| query.get(name).map(Positions::parse).transpose();
    let ahead = |positions: Positions| {
        let lanes = positions.iter().filter(|(partition, _)| partitions.contains(partition));
        Ok((Direction::Ahead, lanes.map(|(partition, offset)| Lane::ahead(partition, offset)).collect()))
    };
    if let Some(positions) = given("after")? {
        return ahead(positions);
    }
    if let Some(offset) = query.number::<i64>("offset")? {
        return ahead(partitions.iter().map(|partition| (*partition, offset.max(0))).collect());
    }
    if let Some(time) = query.number::<i64>("time")? {
        let (found, end) =
            futures::join!(operator.offsets(&led, time.max(0)), operator.offsets(&led, LATEST));
        // Where all records are older, those that come are of that time.
        let mut offsets = found.found;
        offsets.retain(|_, offset| *offset >= 0);
        end.found.into_iter().for_each(|(place, offset)| {
            offsets.entry(place).or_insert(offset);
        });
        return ahead(from(&offsets));
    }
    let start = operator.offsets(&led, EARLIEST).await;
    if query.flag("oldest") {
        return ahead(from(&start.found));
    }
    let ends = match given("before")? {
        Some(positions) => positions,
        None => from(&operator.offsets(&led, LATEST).await.found),
    };
    let starts = from(&start.found);
    let lane = |(partition, end)| Some(Lane::back(partition, starts.get(partition)?, end));
    Ok((Direction::Back, ends.iter().filter_map(lane).collect()))
}

/// `GET /v1/topics/TOPIC/records/PARTITION/OFFSET`: all of it as JSON, or with `part=key` or `part=value` just that, as a file
pub async fn whole(
    operator: Operator<'_>,
    request: &Request,
    name: &str,
    partition: &str,
    offset: &str,
) -> Result<Response, Response> {
    let topic = operator.topic(name).await?;
    let missing = || Response::error(404, "There is no such record (any more).");
    let partition: i32 = partition.parse().map_err(|_| missing())?;
    let offset: i64 = offset.parse().map_err(|_| missing())?;
    let leader = usize::try_from(partition)
        .ok()
        .and_then(|index| topic.partitions.get(index))
        .ok_or_else(missing)?
        .leader;
    let form = match request.query.get("part") {
        None => Form::Whole,
        Some("key") => Form::Key,
        Some("value") => Form::Value,
        Some(other) => return Err(Response::error(400, format!("part={other} is not known: key or value."))),
    };
    let wanted = Wanted { partition, from: offset, until: offset + 1 };
    let pieces =
        operator.fetch(leader, &topic.name, &[wanted], &Filter::default(), form, Keep::First(1)).await?;
    let piece = pieces.into_iter().next().ok_or_else(missing)?;
    let Shown { json, raw, .. } = piece.found.into_iter().next().ok_or_else(missing)?;
    if form == Form::Whole {
        return Ok(Response::json(&json));
    }
    let content = raw.ok_or_else(|| Response::error(404, "It is null."))?;
    let file = format!("attachment; filename=\"{}-{partition}-{offset}.bin\"", topic.name);
    Ok(Response::new(200, "application/octet-stream", content).with(header::CONTENT_DISPOSITION, &file))
}

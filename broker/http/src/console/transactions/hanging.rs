//! Transactions that hang: open in a partition, and unknown to coordinators. Nobody ends them, so consumers of committed records wait there for ever (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use broker_runtime::clock::wall_clock_ms;
use coord::metadata::names::TRANSACTION_STATE_TOPIC;
use coord::types::BrokerId;
use futures::future::join_all;
use protocol::messages::describe_producers::{DescribeProducersRequest, ProducerState, TopicRequest};
use protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{describe, transactions_of};
use crate::ask::{AskError, Operator, check};
use crate::console::list::{Listed, Window, of_all};
use crate::console::places::{LATEST, Led, Place};
use crate::console::view::View;
use crate::http::{Request, Response};

/// Kafka's default of `transaction.max.timeout.ms`: for longer no coordinator lets a transaction be.
const IDLE_SECONDS: u32 = 15 * 60;
/// A broker is asked for so many partitions at once: its shards have other things to do.
const PARTITIONS_AT_ONCE: usize = 100;

/// An open transaction in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Open {
    place: Place,
    leader: BrokerId,
    start: i64,
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
    /// Of its producer's last records there.
    last_timestamp: i64,
}

impl Open {
    /// None if the producer has no transaction open.
    fn of(place: &Place, leader: BrokerId, producer: &ProducerState<'_>) -> Option<Open> {
        (producer.current_txn_start_offset >= 0).then(|| Open {
            place: place.clone(),
            leader,
            start: producer.current_txn_start_offset,
            producer_id: producer.producer_id,
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            coordinator_epoch: producer.coordinator_epoch,
            last_timestamp: producer.last_timestamp,
        })
    }
}

/// `GET /v1/transactions/hanging`: `idle` (seconds since the producer's last records), `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let idle: u32 = request.query.number("idle")?.unwrap_or(IDLE_SECONDS);
    let before = wall_clock_ms().0 - i64::from(idle) * 1000;
    let view = operator.view().await?;
    let mut led = Led::default();
    view.topics.iter().for_each(|topic| led.add(topic, all_partitions(topic.partitions.len())));
    let (mut open, silent_brokers) = open_in(operator, &led).await;
    open.retain(|open| open.last_timestamp <= before);
    let (shown, total) = window.cut(unknown_to_coordinators(operator, &view, open).await?);
    let mut led = Led::default();
    for topic in view.topics.iter() {
        led.add(topic, shown.iter().filter(|open| open.place.0 == topic.name).map(|open| open.place.1));
    }
    let ends = operator.offsets(&led, LATEST).await.found;
    let items = shown.iter().map(|open| {
        json!({
            "topic": *open.place.0,
            "partition": open.place.1,
            "start_offset": open.start,
            "held_back": ends.get(&open.place).map(|end| (end - open.start).max(0)),
            "producer_id": open.producer_id,
            "producer_epoch": open.producer_epoch,
            "last_timestamp": open.last_timestamp,
        })
    });
    let items: Vec<Value> = items.collect();
    Ok(Response::json(&Listed { total, from: window.from, items, silent_brokers }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Which {
    topic: String,
    partition: i32,
    start_offset: i64,
}

/// `POST /v1/transactions/hanging/abort`: what it has written there is not delivered to consumers of committed records
pub async fn abort(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let which: Which = request.json().await?;
    let topic = operator.topic(&which.topic).await?;
    let mut led = Led::default();
    led.add(&topic, [which.partition]);
    let (mut open, silent) = open_in(operator, &led).await;
    if !silent.is_empty() {
        return Err(Response::error(503, "The partition's leader does not answer."));
    }
    open.retain(|open| open.start == which.start_offset);
    // One that has a coordinator ends as a whole, in all its partitions.
    let view = operator.view().await?;
    let hanging = unknown_to_coordinators(operator, &view, open).await?;
    let Some(hanging) = hanging.first() else {
        return Err(Response::error(404, "No transaction that hangs begins there."));
    };
    let topic = WritableTxnMarkerTopic {
        name: (&*which.topic).into(),
        partition_indexes: vec![which.partition],
        ..Default::default()
    };
    let marker = WritableTxnMarker {
        producer_id: hanging.producer_id,
        producer_epoch: hanging.producer_epoch,
        transaction_result: false,
        topics: vec![topic],
        // A coordinator that has written nothing here yet is not fenced by this.
        coordinator_epoch: hanging.coordinator_epoch.max(0),
        ..Default::default()
    };
    let change = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let written = operator.ask(hanging.leader, &change, 1, |response| {
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        topics.flat_map(|topic| &topic.partitions).try_for_each(|row| check(row.error_code, None))
    });
    written.await??;
    Ok(Response::json(
        &json!({ "topic": which.topic, "partition": which.partition, "start_offset": which.start_offset }),
    ))
}

fn all_partitions(count: usize) -> std::ops::Range<i32> {
    0..i32::try_from(count).unwrap_or(i32::MAX)
}

/// What is open in these partitions, by place; with the brokers that have not told all.
async fn open_in(operator: Operator<'_>, led: &Led) -> (Vec<Open>, Vec<i32>) {
    let asked = led.parts(PARTITIONS_AT_ONCE).into_iter().map(|(leader, parts)| async move {
        let (mut open, mut is_all) = (Vec::new(), true);
        for part in &parts {
            match open_on(operator, leader, part).await {
                Ok(found) => {
                    is_all &= found.len() == part.len();
                    open.extend(found.into_iter().flatten());
                }
                Err(_) => return (leader, open, false),
            }
        }
        (leader, open, is_all)
    });
    let (mut open, mut silent) = (Vec::new(), Vec::new());
    for (leader, found, is_all) in join_all(asked).await {
        open.extend(found);
        silent.extend((!is_all).then_some(leader.0));
    }
    open.sort_by(|one, other| (&one.place, one.start).cmp(&(&other.place, other.start)));
    (open, silent)
}

/// What is open in each partition that the leader tells of.
async fn open_on(
    operator: Operator<'_>,
    leader: BrokerId,
    places: &[Place],
) -> Result<Vec<Vec<Open>>, AskError> {
    let topics = places.chunk_by(|one, other| one.0 == other.0).map(|of_topic| TopicRequest {
        name: (&*of_topic[0].0).into(),
        partition_indexes: of_topic.iter().map(|place| place.1).collect(),
        ..Default::default()
    });
    let request = DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
    let described = operator.ask(leader, &request, 0, |response| {
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        // The answer has the order of the question.
        let told = places.iter().zip(rows).filter(|(_, row)| row.error_code == 0);
        let open = told.map(|(place, row)| {
            let producers = row.active_producers.iter();
            producers.filter_map(|producer| Open::of(place, leader, producer)).collect()
        });
        open.collect()
    });
    described.await
}

/// Those that no coordinator has, or not with this partition. Who does not answer may have them all, so then there is no answer either.
async fn unknown_to_coordinators(
    operator: Operator<'_>,
    view: &View,
    open: Vec<Open>,
) -> Result<Vec<Open>, Response> {
    if open.is_empty() {
        return Ok(open);
    }
    let unsure = || Response::error(503, "Not all coordinators of transactions answer. Try again later.");
    let coordinators = view.topics.iter().find(|topic| &*topic.name == TRANSACTION_STATE_TOPIC);
    if coordinators.is_some_and(|topic| topic.partitions.iter().any(|one| !one.leader.is_some())) {
        return Err(unsure());
    }
    let producers: BTreeSet<i64> = open.iter().map(|open| open.producer_id).collect();
    let producers: Vec<i64> = producers.into_iter().collect();
    let (listed, silent) =
        of_all(&view.active(), |broker| transactions_of(operator, broker, &producers)).await;
    if !silent.is_empty() {
        return Err(unsure());
    }
    let mut ids: BTreeMap<BrokerId, Vec<&str>> = BTreeMap::new();
    listed.iter().for_each(|one| ids.entry(one.coordinator).or_default().push(&one.id));
    let described = join_all(ids.iter().map(|(broker, ids)| describe(operator, *broker, ids))).await;
    let described: Vec<_> = described.into_iter().flatten().flatten().collect();
    if described.len() != listed.len() {
        return Err(unsure());
    }
    let known =
        described.into_iter().map(|(_, transaction)| (transaction.producer_id, transaction.partitions));
    let known: BTreeMap<i64, BTreeMap<String, Vec<i32>>> = known.collect();
    let is_known = |open: &Open| {
        let partitions = known.get(&open.producer_id).and_then(|topics| topics.get(&*open.place.0));
        partitions.is_some_and(|partitions| partitions.contains(&open.place.1))
    };
    Ok(open.into_iter().filter(|open| !is_known(open)).collect())
}

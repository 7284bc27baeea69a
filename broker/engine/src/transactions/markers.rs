//! Sends transaction markers from a coordinator to partition leaders (Kafka's
//! `TransactionMarkerChannelManager`).
//!
//! Each leader is retried independently, after any error, until it has written the marker or this broker is
//! no longer the coordinator. The next coordinator resends all markers. Partitions of deleted topics need no
//! marker, and partitions with a later producer epoch are reported to the coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::Now;
use coord::transaction::api::{Output, Partitions};
use coord::transaction::{Marker, Producer, TransactionCoordinator};
use coord::types::BrokerId;
use futures::FutureExt;
use protocol::ErrorCode;
use protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use storage::PartitionId;

use super::host::TransactionHost;
use super::{peers, write};
use crate::coordinators::decide;
use crate::coordinators::messages::CoordinatorId;

const LOGGER: &str = "broker::transactions::markers";

/// The WriteTxnMarkers version that carries the transaction protocol version.
const VERSION: i16 = 2;

/// The initial retry backoff, which doubles with each failure.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(20);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Sends markers to the leaders of their partitions. The transactions' outcomes must already be committed.
pub fn send<H: TransactionHost>(host: &Rc<H>, sender: CoordinatorId, markers: Vec<Marker>) {
    for marker in markers {
        send_one(host, sender, marker, RETRY_BACKOFF_MIN);
    }
}

fn send_one<H: TransactionHost>(host: &Rc<H>, sender: CoordinatorId, marker: Marker, backoff: Duration) {
    let (by_leader, deleted) = group_by_leader(&**host, &marker.partitions);
    report(host, sender, &marker, deleted, TransactionCoordinator::on_markers_written);
    for (leader, partitions) in by_leader {
        let marker = Marker { partitions, ..marker.clone() };
        host.spawn(deliver(Rc::clone(host), sender, marker, leader, backoff).boxed_local());
    }
}

/// Groups partitions by leader. Also returns the partitions of deleted topics.
fn group_by_leader<H: TransactionHost>(
    host: &H,
    partitions: &Partitions,
) -> (BTreeMap<BrokerId, Partitions>, Partitions) {
    let image = host.image();
    let (mut by_leader, mut deleted) = (BTreeMap::<BrokerId, Partitions>::new(), Partitions::new());
    for (name, indexes) in partitions {
        let topic = image.topic(name);
        for index in indexes {
            let found = topic.and_then(|topic| topic.partition(PartitionId(*index)));
            let list = match found {
                Some(partition) => by_leader.entry(partition.leader).or_default(),
                None => &mut deleted,
            };
            list.entry(name.clone()).or_default().insert(*index);
        }
    }
    (by_leader, deleted)
}

/// Sends a marker to one leader. Retries the failed partitions after `backoff`, at their current leaders.
async fn deliver<H: TransactionHost>(
    host: Rc<H>,
    sender: CoordinatorId,
    marker: Marker,
    leader: BrokerId,
    backoff: Duration,
) {
    let outcome = match leader.is_some() {
        true => send_to_leader(&host, sender, &marker, leader).await,
        false => MarkerOutcome::default(),
    };
    if let Some(code) = outcome.fenced.filter(|_| backoff == RETRY_BACKOFF_MIN) {
        broker_log::info!(
            transactional_id = marker.transactional_id, producer_id = marker.producer.id, %code,
            "transaction marker rejected; retrying while this broker is the coordinator"
        );
    }
    if !outcome.superseded.is_empty() {
        broker_log::warn!(
            transactional_id = marker.transactional_id, producer_id = marker.producer.id, partitions = ?outcome.superseded,
            "partitions have a later producer epoch than the coordinator; retiring the producer id"
        );
    }
    let unwritten = difference(&difference(&marker.partitions, &outcome.written), &outcome.superseded);
    report(&host, sender, &marker, outcome.superseded, TransactionCoordinator::on_markers_fenced);
    report(&host, sender, &marker, outcome.written, TransactionCoordinator::on_markers_written);
    if unwritten.is_empty() {
        return;
    }
    host.sleep(backoff).await;
    if !host.is_closing() && sender.partition::<_, TransactionCoordinator>(&*host).is_some() {
        let marker = Marker { partitions: unwritten, ..marker };
        send_one(&host, sender, marker, (2 * backoff).min(RETRY_BACKOFF_MAX));
    }
}

/// Returns the partitions that are not in `others`.
fn difference(partitions: &Partitions, others: &Partitions) -> Partitions {
    let rest = partitions.iter().map(|(topic, indexes)| {
        let others = others.get(topic);
        let is_remaining = |index: &&i32| others.is_none_or(|others| !others.contains(index));
        (topic.clone(), indexes.iter().filter(is_remaining).copied().collect::<BTreeSet<i32>>())
    });
    rest.filter(|(_, indexes)| !indexes.is_empty()).collect()
}

/// The outcome of sending a marker to one leader.
#[derive(Debug, Default, PartialEq)]
struct MarkerOutcome {
    /// The partitions that have written the marker.
    written: Partitions,
    /// The partitions that have seen a later producer epoch, and have no open transaction for the marker to
    /// end.
    superseded: Partitions,
    /// Set if a later coordinator has fenced this one, or if the leader rejects the marker with
    /// INVALID_PRODUCER_EPOCH, as older releases do for every stale marker.
    fenced: Option<ErrorCode>,
}

async fn send_to_leader<H: TransactionHost>(
    host: &Rc<H>,
    sender: CoordinatorId,
    marker: &Marker,
    leader: BrokerId,
) -> MarkerOutcome {
    let request = build_request(sender, marker);
    if leader == host.broker_id() {
        return parse_response(write::write_for_coordinator(host, &request).await);
    }
    peers::send_request(host, leader, &request, VERSION, parse_response).await.unwrap_or_else(|error| {
        broker_log::debug!(node = leader.0, %error, "cannot send transaction markers to the leader");
        MarkerOutcome::default()
    })
}

fn build_request(sender: CoordinatorId, marker: &Marker) -> WriteTxnMarkersRequest<'_> {
    let topics = marker.partitions.iter().map(|(name, partitions)| WritableTxnMarkerTopic {
        name: name.into(),
        partition_indexes: partitions.iter().copied().collect(),
        ..Default::default()
    });
    let marker = WritableTxnMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.is_commit,
        topics: topics.collect(),
        // Partitions reject markers from an older coordinator epoch.
        coordinator_epoch: sender.epoch.0,
        transaction_version: marker.version as i8,
        ..Default::default()
    };
    WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }
}

fn parse_response(response: WriteTxnMarkersResponse<'_>) -> MarkerOutcome {
    let mut outcome = MarkerOutcome::default();
    for topic in response.markers.into_iter().flat_map(|marker| marker.topics) {
        for result in topic.partitions {
            match ErrorCode(result.error_code) {
                ErrorCode::NONE => {
                    outcome.written.entry(topic.name.to_string()).or_default().insert(result.partition_index);
                }
                ErrorCode::PRODUCER_FENCED => {
                    outcome
                        .superseded
                        .entry(topic.name.to_string())
                        .or_default()
                        .insert(result.partition_index);
                }
                code @ (ErrorCode::TRANSACTION_COORDINATOR_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => {
                    outcome.fenced = Some(code);
                }
                code => {
                    broker_log::debug!(topic = &*topic.name, partition = result.partition_index, %code, "transaction marker not written yet")
                }
            }
        }
    }
    outcome
}

/// Notifies the coordinator, through `callback`, that `partitions` no longer need the marker.
fn report<H: TransactionHost>(
    host: &Rc<H>,
    sender: CoordinatorId,
    marker: &Marker,
    partitions: Partitions,
    callback: fn(&mut TransactionCoordinator, &str, Producer, &Partitions, Now) -> Output,
) {
    if partitions.is_empty() {
        return;
    }
    let Some(partition) = sender.partition::<_, TransactionCoordinator>(&**host) else { return };
    let (id, producer) = (marker.transactional_id.clone(), marker.producer);
    let notification = move |coordinator: &mut TransactionCoordinator, now| {
        callback(coordinator, &id, producer, &partitions, now)
    };
    decide::enqueue_event(host, partition, Box::new(notification));
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::messages::write_txn_markers::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    };

    fn partitions(topics: &[(&str, &[i32])]) -> Partitions {
        topics.iter().map(|(topic, indexes)| (topic.to_string(), indexes.iter().copied().collect())).collect()
    }

    #[test]
    fn partitions_that_have_the_marker_are_not_retried() {
        let all = partitions(&[("a", &[0, 1]), ("b", &[0])]);
        assert_eq!(difference(&all, &partitions(&[("a", &[1]), ("b", &[0])])), partitions(&[("a", &[0])]));
        assert_eq!(difference(&all, &Partitions::new()), all);
    }

    #[test]
    fn a_response_reports_written_partitions_and_coordinator_fencing() {
        let outcome = |codes: &[ErrorCode]| {
            let results = (0..).zip(codes).map(|(partition_index, code)| WritableTxnMarkerPartitionResult {
                partition_index,
                error_code: code.code(),
                ..Default::default()
            });
            let topic = WritableTxnMarkerTopicResult {
                name: "t".into(),
                partitions: results.collect(),
                ..Default::default()
            };
            let marker = WritableTxnMarkerResult { topics: vec![topic], ..Default::default() };
            parse_response(WriteTxnMarkersResponse { markers: vec![marker], ..Default::default() })
        };
        let moved = outcome(&[ErrorCode::NONE, ErrorCode::NOT_LEADER_OR_FOLLOWER]);
        assert_eq!(moved, MarkerOutcome { written: partitions(&[("t", &[0])]), ..MarkerOutcome::default() });
        assert_eq!(outcome(&[ErrorCode::PRODUCER_FENCED]).superseded, partitions(&[("t", &[0])]));
        let fenced = outcome(&[ErrorCode::TRANSACTION_COORDINATOR_FENCED]);
        assert_eq!(fenced.fenced, Some(ErrorCode::TRANSACTION_COORDINATOR_FENCED));
    }
}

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
use crate::coordinators::messages::Sender;

const LOGGER: &str = "broker::transactions::markers";

/// The WriteTxnMarkers version that carries the transaction protocol version.
const VERSION: i16 = 2;

/// The initial retry backoff, which doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Sends markers to the leaders of their partitions. The transactions' outcomes must already be committed.
pub fn send<H: TransactionHost>(host: &Rc<H>, sender: Sender, markers: Vec<Marker>) {
    for marker in markers {
        send_one(host, sender, marker, FIRST_PAUSE);
    }
}

fn send_one<H: TransactionHost>(host: &Rc<H>, sender: Sender, marker: Marker, pause: Duration) {
    let (by_leader, gone) = sort(&**host, &marker.partitions);
    report(host, sender, &marker, gone, TransactionCoordinator::marked);
    for (leader, partitions) in by_leader {
        let marker = Marker { partitions, ..marker.clone() };
        host.spawn(deliver(Rc::clone(host), sender, marker, leader, pause).boxed_local());
    }
}

/// Groups partitions by leader. Also returns the partitions of deleted topics.
fn sort<H: TransactionHost>(
    host: &H,
    partitions: &Partitions,
) -> (BTreeMap<BrokerId, Partitions>, Partitions) {
    let image = host.image();
    let (mut by_leader, mut gone) = (BTreeMap::<BrokerId, Partitions>::new(), Partitions::new());
    for (name, indexes) in partitions {
        let topic = image.topic(name);
        for index in indexes {
            let found = topic.and_then(|topic| topic.partition(PartitionId(*index)));
            let list = match found {
                Some(partition) => by_leader.entry(partition.leader).or_default(),
                None => &mut gone,
            };
            list.entry(name.clone()).or_default().insert(*index);
        }
    }
    (by_leader, gone)
}

/// Sends a marker to one leader. Retries the failed partitions after `backoff`, at their current leaders.
async fn deliver<H: TransactionHost>(
    host: Rc<H>,
    sender: Sender,
    marker: Marker,
    leader: BrokerId,
    pause: Duration,
) {
    let answer = match leader.is_some() {
        true => ask(&host, sender, &marker, leader).await,
        false => Answer::default(),
    };
    if let Some(code) = answer.fenced.filter(|_| pause == FIRST_PAUSE) {
        broker_log::info!(
            transactional_id = marker.transactional_id, producer_id = marker.producer.id, %code,
            "transaction marker rejected; retrying while this broker is the coordinator"
        );
    }
    if !answer.superseded.is_empty() {
        broker_log::warn!(
            transactional_id = marker.transactional_id, producer_id = marker.producer.id, partitions = ?answer.superseded,
            "partitions have a later producer epoch than the coordinator; retiring the producer id"
        );
    }
    let missing = without(&without(&marker.partitions, &answer.written), &answer.superseded);
    report(&host, sender, &marker, answer.superseded, TransactionCoordinator::superseded);
    report(&host, sender, &marker, answer.written, TransactionCoordinator::marked);
    if missing.is_empty() {
        return;
    }
    host.sleep(pause).await;
    if !host.is_closing() && sender.partition::<_, TransactionCoordinator>(&*host).is_some() {
        let marker = Marker { partitions: missing, ..marker };
        send_one(&host, sender, marker, (2 * pause).min(LONGEST_PAUSE));
    }
}

/// Returns the partitions that are not in `others`.
fn without(partitions: &Partitions, others: &Partitions) -> Partitions {
    let rest = partitions.iter().map(|(topic, indexes)| {
        let others = others.get(topic);
        let is_left = |index: &&i32| others.is_none_or(|others| !others.contains(index));
        (topic.clone(), indexes.iter().filter(is_left).copied().collect::<BTreeSet<i32>>())
    });
    rest.filter(|(_, indexes)| !indexes.is_empty()).collect()
}

/// The outcome of sending a marker to one leader.
#[derive(Debug, Default, PartialEq)]
struct Answer {
    /// The partitions that have written the marker.
    written: Partitions,
    /// The partitions that have seen a later producer epoch, and have no open transaction for the marker to
    /// end.
    superseded: Partitions,
    /// Set if a later coordinator has fenced this one, or if a leader on an older release rejects the
    /// marker's epoch.
    fenced: Option<ErrorCode>,
}

async fn ask<H: TransactionHost>(host: &Rc<H>, sender: Sender, marker: &Marker, leader: BrokerId) -> Answer {
    let request = request_of(sender, marker);
    if leader == host.broker_id() {
        return read(write::write_for_coordinator(host, &request).await);
    }
    peers::ask(host, leader, &request, VERSION, read).await.unwrap_or_else(|error| {
        broker_log::debug!(node = leader.0, %error, "cannot send transaction markers to the leader");
        Answer::default()
    })
}

fn request_of(sender: Sender, marker: &Marker) -> WriteTxnMarkersRequest<'_> {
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

fn read(response: WriteTxnMarkersResponse<'_>) -> Answer {
    let mut answer = Answer::default();
    for topic in response.markers.into_iter().flat_map(|marker| marker.topics) {
        for row in topic.partitions {
            match ErrorCode(row.error_code) {
                ErrorCode::NONE => {
                    answer.written.entry(topic.name.to_string()).or_default().insert(row.partition_index);
                }
                ErrorCode::PRODUCER_FENCED => {
                    answer.superseded.entry(topic.name.to_string()).or_default().insert(row.partition_index);
                }
                code @ (ErrorCode::TRANSACTION_COORDINATOR_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => {
                    answer.fenced = Some(code);
                }
                code => {
                    broker_log::debug!(topic = &*topic.name, partition = row.partition_index, %code, "transaction marker not written yet")
                }
            }
        }
    }
    answer
}

/// Reports the partitions that no longer need the marker to the coordinator, through `callback`.
fn report<H: TransactionHost>(
    host: &Rc<H>,
    sender: Sender,
    marker: &Marker,
    partitions: Partitions,
    news: fn(&mut TransactionCoordinator, &str, Producer, &Partitions, Now) -> Output,
) {
    if partitions.is_empty() {
        return;
    }
    let Some(partition) = sender.partition::<_, TransactionCoordinator>(&**host) else { return };
    let (id, producer) = (marker.transactional_id.clone(), marker.producer);
    let marked = move |coordinator: &mut TransactionCoordinator, now| {
        news(coordinator, &id, producer, &partitions, now)
    };
    decide::tell(host, partition, Box::new(marked));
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
    fn partitions_that_have_the_marker_are_not_asked_again() {
        let all = partitions(&[("a", &[0, 1]), ("b", &[0])]);
        assert_eq!(without(&all, &partitions(&[("a", &[1]), ("b", &[0])])), partitions(&[("a", &[0])]));
        assert_eq!(without(&all, &Partitions::new()), all);
    }

    #[test]
    fn an_answer_tells_who_has_the_marker_and_whether_the_coordinator_is_fenced() {
        let answer = |codes: &[ErrorCode]| {
            let rows = (0..).zip(codes).map(|(partition_index, code)| WritableTxnMarkerPartitionResult {
                partition_index,
                error_code: code.code(),
                ..Default::default()
            });
            let topic = WritableTxnMarkerTopicResult {
                name: "t".into(),
                partitions: rows.collect(),
                ..Default::default()
            };
            let marker = WritableTxnMarkerResult { topics: vec![topic], ..Default::default() };
            read(WriteTxnMarkersResponse { markers: vec![marker], ..Default::default() })
        };
        let moved = answer(&[ErrorCode::NONE, ErrorCode::NOT_LEADER_OR_FOLLOWER]);
        assert_eq!(moved, Answer { written: partitions(&[("t", &[0])]), ..Answer::default() });
        assert_eq!(answer(&[ErrorCode::PRODUCER_FENCED]).superseded, partitions(&[("t", &[0])]));
        let fenced = answer(&[ErrorCode::TRANSACTION_COORDINATOR_FENCED]);
        assert_eq!(fenced.fenced, Some(ErrorCode::TRANSACTION_COORDINATOR_FENCED));
    }
}

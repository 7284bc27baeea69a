//! WriteTxnMarkers: appends transaction markers to the partitions that this broker leads.
//!
//! Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use std::rc::Rc;
use std::time::Duration;

use broker_runtime::placement::ShardId;
use coord::coordinator::Coordinator;
use coord::group::GroupCoordinator;
use coord::planted::PlantedBug;
use coord::transaction::Producer;
use futures::future::join_all;
use protocol::ErrorCode;
use protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use protocol::records::{self, EndTxnMarker, Origin, ValidationLimits, end_txn_marker};
use storage::{AppendContext, WallClockMs};

use super::add::may_be_in_transaction;
use super::host::TransactionHost;
use super::stale_marker::{self, ProducerView};
use crate::coordinators::marker;
use crate::data::append::ack_error_code;
use crate::data::append_queue::AppendQueue;
use crate::data::leader_log::{Appended, LeaderLog, PendingAcks};
use crate::data::partitions::{
    LeaderPartition, TopicNameOrId, find_leader_partition, find_topic, group_by_owner,
};

/// How long to wait for replication before returning a retriable error to the coordinator.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// One marker for one partition.
#[derive(Debug, Clone, Copy)]
struct MarkerAppend {
    producer_id: i64,
    producer_epoch: i16,
    marker: EndTxnMarker,
    transaction_version: i16,
    partition: LeaderPartition,
}

/// The sender of a WriteTxnMarkers request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// An operator's tool. Rejections are returned to it unchanged.
    Client,
    /// A coordinator of this cluster. Its transaction must end, so stale markers get special handling.
    Coordinator,
}

/// Writes a client's markers, and responds once they are committed.
pub async fn write_for_client<H: TransactionHost>(
    host: &Rc<H>,
    request: &WriteTxnMarkersRequest<'_>,
) -> WriteTxnMarkersResponse<'static> {
    write_from(host, request, Source::Client).await
}

/// Writes a coordinator's markers, and responds once they are committed. PRODUCER_FENCED means that the
/// partition is ahead of the coordinator.
pub async fn write_for_coordinator<H: TransactionHost>(
    host: &Rc<H>,
    request: &WriteTxnMarkersRequest<'_>,
) -> WriteTxnMarkersResponse<'static> {
    write_from(host, request, Source::Coordinator).await
}

async fn write_from<H: TransactionHost>(
    host: &Rc<H>,
    request: &WriteTxnMarkersRequest<'_>,
    source: Source,
) -> WriteTxnMarkersResponse<'static> {
    let (mut codes, appends) = route(host, request, source);
    let calls = group_by_owner(appends).into_iter().map(|(owner, group)| {
        let (positions, appends): (Vec<usize>, Vec<MarkerAppend>) = group.into_iter().unzip();
        let pending = host.call(owner, move |host: &Rc<H>| append_all(host, appends, source));
        async move { (positions, pending.await) }
    });
    for (positions, results) in join_all(calls.collect::<Vec<_>>()).await {
        positions.into_iter().zip(results).for_each(|(position, code)| codes[position] = code);
    }
    build_response(request, codes)
}

/// Builds a response that fails every partition with `error`.
pub fn error_response(
    request: &WriteTxnMarkersRequest<'_>,
    error: ErrorCode,
) -> WriteTxnMarkersResponse<'static> {
    let topics = request.markers.iter().flat_map(|marker| &marker.topics);
    let partitions = topics.map(|topic| topic.partition_indexes.len()).sum();
    build_response(request, vec![error; partitions])
}

/// The owning shard, and a marker with its position in the request.
type RoutedMarker = (ShardId, (usize, MarkerAppend));

/// Returns a preliminary error code for each partition in request order, and the markers for the partitions
/// that this broker leads.
fn route<H: TransactionHost>(
    host: &Rc<H>,
    request: &WriteTxnMarkersRequest<'_>,
    source: Source,
) -> (Vec<ErrorCode>, Vec<RoutedMarker>) {
    let image = host.image();
    let (mut codes, mut appends) = (Vec::new(), Vec::new());
    for marker in &request.markers {
        for topic in &marker.topics {
            let found = match source {
                _ if may_be_in_transaction(&topic.name) => {
                    find_topic(&image, TopicNameOrId::Name(&topic.name))
                }
                Source::Client => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
                // Earlier releases let clients add these topics. They hold no batch of the transaction, so
                // there is nothing to end.
                Source::Coordinator => Err(ErrorCode::NONE),
            };
            // Only the source, or a switch of the mirror, ends a copied transaction.
            let found = found.and_then(|topic| match (source, topic.mirror_role()) {
                (Source::Client, Some(coord::config::ROLE_COPY)) => Err(ErrorCode::POLICY_VIOLATION),
                _ => Ok(topic),
            });
            for index in &topic.partition_indexes {
                let leader_partition = found.and_then(|topic| find_leader_partition(host, topic, *index));
                if let Ok(partition) = leader_partition {
                    appends.push((partition.owner, (codes.len(), MarkerAppend::new(marker, partition))));
                }
                codes.push(leader_partition.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR));
            }
        }
    }
    (codes, appends)
}

impl MarkerAppend {
    fn new(marker: &WritableTxnMarker<'_>, partition: LeaderPartition) -> Self {
        MarkerAppend {
            producer_id: marker.producer_id,
            producer_epoch: marker.producer_epoch,
            marker: EndTxnMarker {
                committed: marker.transaction_result,
                coordinator_epoch: marker.coordinator_epoch,
            },
            transaction_version: marker.transaction_version.into(),
            partition,
        }
    }
}

/// Appends markers to this shard's logs. The future completes once they are committed or have failed.
fn append_all<H: TransactionHost>(
    host: &Rc<H>,
    appends: Vec<MarkerAppend>,
    source: Source,
) -> impl Future<Output = Vec<ErrorCode>> + use<H> {
    let appended = AppendQueue::call(host, move |host| {
        let now_ms = host.wall_clock_ms();
        appends.into_iter().map(|append| (append, append_one(host, &append, now_ms))).collect::<Vec<_>>()
    });
    let host = Rc::clone(host);
    async move {
        let mut pending_acks = PendingAcks::new();
        let (mut codes, mut stale) = (Vec::new(), Vec::new());
        let mut track = |position, appended| match appended {
            Ok(appended) => {
                if !host.replicas().planted().has(PlantedBug::MarkerNotAwaited) {
                    pending_acks.add(position, appended, true);
                }
                ErrorCode::NONE
            }
            Err(code) => code,
        };
        for (position, (append, appended)) in appended.await.into_iter().enumerate() {
            codes.push(track(position, appended));
            if source == Source::Coordinator && codes[position] == ErrorCode::INVALID_PRODUCER_EPOCH {
                stale.push((position, append));
            }
        }
        for (position, append) in stale {
            codes[position] = track(position, append_stale(&host, append).await);
        }
        match pending_acks.acknowledged(&host, REPLICATION_TIMEOUT).await {
            Ok(failures) => {
                failures.into_iter().for_each(|(position, reason)| codes[position] = ack_error_code(&reason))
            }
            Err(_) => codes.fill(ErrorCode::KAFKA_STORAGE_ERROR),
        }
        codes
    }
}

/// Appends a marker that the log rejected for its epoch, if [`stale_marker`] allows it.
async fn append_stale<H: TransactionHost>(
    host: &Rc<H>,
    append: MarkerAppend,
) -> Result<Appended<H::Disk>, ErrorCode> {
    let (id, producer) =
        (append.partition.id, Producer { id: append.producer_id, epoch: append.producer_epoch });
    let view =
        stale_marker::resolve(&**host, id, producer, append.marker.committed, append.transaction_version)
            .await?;
    let appended = AppendQueue::call(host, move |host| {
        if ProducerView::load(&**host, id, producer.id) != Some(view) {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        // In transaction protocol version 0, a marker ends the transaction that has the same producer epoch.
        let append = MarkerAppend { producer_epoch: view.epoch, transaction_version: 0, ..append };
        append_one(host, &append, host.wall_clock_ms())
    });
    appended.await
}

fn append_one<H: TransactionHost>(
    host: &Rc<H>,
    append: &MarkerAppend,
    now_ms: WallClockMs,
) -> Result<Appended<H::Disk>, ErrorCode> {
    let LeaderPartition { id, leader_epoch, .. } = append.partition;
    host.transactions().admissions.revoke(id, append.producer_id);
    let batch = end_txn_marker(append.producer_id, append.producer_epoch, append.marker, now_ms.0);
    let limits = ValidationLimits { origin: Origin::Coordinator, ..ValidationLimits::default() };
    let validated = records::validate(&batch, &limits, now_ms.0).expect("a locally built marker is valid");
    let context = AppendContext {
        leader_epoch,
        now_ms,
        origin: Origin::Coordinator,
        transaction_version: append.transaction_version,
    };
    let is_offsets_topic =
        host.image().topic_by_id(id.topic_id).is_some_and(|topic| *topic.name == *GroupCoordinator::TOPIC);
    if is_offsets_topic {
        return marker::append::<_, GroupCoordinator>(host, id.partition.0, &batch, &validated, context);
    }
    let log = host.store().partition(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let log = LeaderLog::new(&**host, log).map_err(|error| error.code())?;
    log.append(host, &batch, &validated, context, true).map_err(|error| error.code())
}

fn build_response(
    request: &WriteTxnMarkersRequest<'_>,
    codes: Vec<ErrorCode>,
) -> WriteTxnMarkersResponse<'static> {
    let mut codes = codes.into_iter();
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let results = topic.partition_indexes.iter().map(|partition_index| {
                let code = codes.next().expect("each partition has an error code");
                WritableTxnMarkerPartitionResult {
                    partition_index: *partition_index,
                    error_code: code.code(),
                    ..Default::default()
                }
            });
            let partitions = results.collect();
            WritableTxnMarkerTopicResult {
                name: topic.name.to_string().into(),
                partitions,
                ..Default::default()
            }
        });
        WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics.collect(),
            ..Default::default()
        }
    });
    WriteTxnMarkersResponse { markers: markers.collect(), ..Default::default() }
}

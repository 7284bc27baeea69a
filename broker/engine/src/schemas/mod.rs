//! The log of the schema registry. Shards hold none of the registry's state: each node's HTTP layer replays
//! the log, and appends by compare-and-set on its end offset. The requests use the links of
//! [transactions](crate::transactions::peers).

mod leadership;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::metadata::{MetadataImage, TopicImage};
use coord::names::SCHEMAS_TOPIC;
use coord::planted::PlantedBug;
use protocol::frame::decode_request_header;
use protocol::messages::{OffsetForLeaderEpochRequest, SchemaLogRequest, SchemaLogResponse};
use protocol::records::iter_batches;
use protocol::{ApiKey, ErrorCode, Message};
use storage::disk::Disk;
use storage::{MonotonicMs, Offset, PartitionId, PartitionLog, TopicIdPartition};

use crate::data::append::{AppendOptions, PartitionAppend, ack_error_code, append_now};
use crate::data::append_queue::AppendQueue;
use crate::data::leader_log::LeaderLog;
use crate::data::partitions::{self, LeaderPartition, TopicNameOrId};
use crate::remote::{RemoteHost, catalog};
use crate::share::peers::{leader_of, run_detached};
use crate::transactions::peers;

const VERSION: i16 = 0;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 1 << 20;
/// How long a node that lost a compare-and-set keeps its position in the writer queue.
const WRITER_QUEUE_TIMEOUT_MS: i64 = 100;

/// The result of a request. After an error, its batch may still be committed.
pub type SchemaLogResult = Result<SchemaLogResponse<'static>, ErrorCode>;

/// A shard that can lead the registry's log.
pub trait SchemaHost: RemoteHost {
    fn schema_leader(&self) -> &SchemaLeader;
}

/// The state that the log's leader keeps between requests.
#[derive(Debug, Default)]
pub struct SchemaLeader {
    writers: WriterQueue,
    probes: leadership::Probes,
}

/// Admits nodes to append in FIFO order. Otherwise the leader's own node, which sees each commit first, would
/// always win.
#[derive(Debug, Default)]
struct WriterQueue(RefCell<VecDeque<(i32, MonotonicMs)>>);

impl WriterQueue {
    fn admit(&self, writer: i32, now_ms: MonotonicMs) -> bool {
        let mut waiting = self.0.borrow_mut();
        waiting.retain(|(_, rejected_ms)| now_ms - *rejected_ms < WRITER_QUEUE_TIMEOUT_MS);
        waiting.is_empty() || waiting.pop_front_if(|(first, _)| *first == writer).is_some()
    }

    fn on_rejected(&self, writer: i32, now_ms: MonotonicMs) {
        let mut waiting = self.0.borrow_mut();
        match waiting.iter_mut().find(|(queued, _)| *queued == writer) {
            Some((_, rejected_ms)) => *rejected_ms = now_ms,
            None => waiting.push_back((writer, now_ms)),
        }
    }
}

/// Sends a request to the log's leader.
pub async fn send_to_leader<H: SchemaHost>(
    host: &Rc<H>,
    request: SchemaLogRequest<'static>,
) -> SchemaLogResult {
    let topic_id = schemas_topic(&host.image())?.id;
    let node = leader_of(&**host, TopicIdPartition::new(topic_id, PartitionId(0)))
        .ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
    if node == host.broker_id() {
        return submit(host, request).await;
    }
    let decode = |response: SchemaLogResponse<'_>| match ErrorCode(response.error_code) {
        ErrorCode::NONE => {
            let SchemaLogResponse {
                is_appended,
                starts_over,
                is_at_end,
                topic_id,
                next_offset,
                last_epoch,
                ..
            } = response;
            let batches = response.batches.into_owned().into();
            Ok(SchemaLogResponse {
                is_appended,
                starts_over,
                batches,
                is_at_end,
                topic_id,
                next_offset,
                last_epoch,
                ..Default::default()
            })
        }
        code => Err(code),
    };
    let shard = Rc::clone(host);
    let pending =
        Box::pin(async move { peers::send_request(&shard, node, &request, VERSION, decode).await.ok() });
    run_detached(&**host, pending).await.ok_or(ErrorCode::NETWORK_EXCEPTION)?
}

/// Handles another node's registry request, and passes other requests to [`catalog::handle`].
pub async fn handle<H: SchemaHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    let version = header.request_api_version;
    match ApiKey::from_i16(header.request_api_key) {
        Some(ApiKey::SchemaLog) => {
            let Ok(request) = SchemaLogRequest::decode(&mut body, version) else { return Vec::new() };
            peers::respond(&into_response(submit(&host, to_owned_request(&request)).await), VERSION)
        }
        Some(ApiKey::OffsetForLeaderEpoch) => {
            let Ok(request) = OffsetForLeaderEpochRequest::decode(&mut body, version) else {
                return Vec::new();
            };
            peers::respond(&leadership::handle(&host, &request).await, version)
        }
        _ => catalog::handle(host, frame.clone()).await,
    }
}

/// Copies a request, so that it can outlive its frame.
pub fn to_owned_request(request: &SchemaLogRequest<'_>) -> SchemaLogRequest<'static> {
    let SchemaLogRequest { topic_id, next_offset, last_epoch, writer, .. } = *request;
    SchemaLogRequest {
        topic_id,
        next_offset,
        last_epoch,
        writer,
        batch: request.batch.to_vec().into(),
        ..Default::default()
    }
}

/// Converts a result to its wire form.
pub fn into_response(outcome: SchemaLogResult) -> SchemaLogResponse<'static> {
    outcome.unwrap_or_else(|code| SchemaLogResponse { error_code: code.0, ..Default::default() })
}

fn schemas_topic(image: &MetadataImage) -> Result<&TopicImage, ErrorCode> {
    partitions::find_topic(image, TopicNameOrId::Name(SCHEMAS_TOPIC))
}

fn leader_partition(host: &Rc<impl SchemaHost>) -> Result<LeaderPartition, ErrorCode> {
    partitions::find_leader_partition(host, schemas_topic(&host.image())?, 0)
}

async fn submit<H: SchemaHost>(host: &Rc<H>, request: SchemaLogRequest<'static>) -> SchemaLogResult {
    let submitted = host.call(leader_partition(host)?.owner, move |host| {
        let started = AppendQueue::call(host, move |host| start_request(host, request));
        async move { started.await?.await }
    });
    submitted.await
}

fn epoch_before<D: Disk>(log: &PartitionLog<D>, offset: Offset) -> i32 {
    log.epoch_of_record(Offset(offset.0 - 1)).map_or(-1, |epoch| epoch.0)
}

/// Performs the compare-and-set append without yielding. The returned future waits until all records that may
/// have been acknowledged are committed, and then reads the log.
fn start_request<H: SchemaHost>(
    host: &Rc<H>,
    request: SchemaLogRequest<'static>,
) -> Result<impl Future<Output = SchemaLogResult> + use<H>, ErrorCode> {
    let LeaderPartition { id, leader_epoch, .. } = leader_partition(host)?;
    let is_same_topic = request.topic_id == id.topic_id;
    let is_fenced = is_same_topic && request.last_epoch > leader_epoch.0;
    let log = host.store().partition(&id).filter(|_| !is_fenced).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    log.check_readable().map_err(|error| error.code())?;
    let leader_log = LeaderLog::new(&**host, log.clone()).map_err(|error| error.code())?;
    let (next, end, planted) =
        (Offset(request.next_offset), log.offsets().log_end_offset, host.replicas().planted());
    let matches_log = next == Offset::ZERO
        || is_same_topic
            && (Offset::ZERO..=end).contains(&next)
            && epoch_before(&log, next) == request.last_epoch;
    let is_current = matches_log && (next == end || planted.has(PlantedBug::SchemaAppendUnchecked));
    let writer = (!request.batch.is_empty()).then_some(request.writer);
    let appending = writer
        .filter(|writer| is_current && host.schema_leader().writers.admit(*writer, host.now_ms()))
        .map(|_| {
            let append = PartitionAppend {
                id,
                leader_epoch,
                records: request.batch.into_owned().into(),
                validation: None,
            };
            append_now(host, &[append], AppendOptions::replicated(COMMIT_TIMEOUT))
        });
    let (host, offsets) = (Rc::clone(host), log.offsets());
    let (tail, end) = match leader_log.uncommitted_tail() {
        // Only this leader could have acknowledged the records above the high watermark, and it has not. A
        // read need not wait for them, which could take long with too few in-sync replicas.
        Some(_) if writer.is_none() && log.epoch_of_record(offsets.high_watermark) == Some(leader_epoch) => {
            (None, offsets.high_watermark)
        }
        tail => (tail, offsets.log_end_offset),
    };
    let from = if matches_log { next } else { Offset::ZERO };
    let is_under_min_isr = host.replicas().get(&id).is_some_and(|replica| !replica.has_min_isr());
    Ok(async move {
        if writer.is_none() && tail.is_some() && is_under_min_isr {
            // A node appends only after it has read all earlier batches, so only the last one can be
            // uncommitted.
            let committed = batch_before(&log, end).await?;
            host.transactions().coordinators.wait_until_resumed().await;
            let read = read(&log, from, committed).await?;
            return partial_read(SchemaLogResponse { starts_over: !matches_log, ..read }, from);
        }
        let is_appended = appending.is_some();
        if let Some(appending) = appending {
            appending
                .await
                .into_iter()
                .try_for_each(|result| result.map(drop))
                .map_err(|failure| failure.code)?;
        } else if let Some(tail) = tail {
            tail.acknowledged(&host, COMMIT_TIMEOUT).await.map_err(|reason| ack_error_code(&reason))?;
        } else if log.offsets().high_watermark < end {
            host.store().all_durable().await.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
        }
        // A restore point records this log's high watermark before those of the data logs. Delay the response
        // while the coordinators are paused, so that the restore point contains the schema of every record in
        // its data logs.
        host.transactions().coordinators.wait_until_resumed().await;
        if log.offsets().high_watermark < end {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        let response =
            SchemaLogResponse { is_appended, starts_over: !matches_log, ..read(&log, from, end).await? };
        match writer {
            Some(writer) if !is_appended => host.schema_leader().writers.on_rejected(writer, host.now_ms()),
            None if response.is_at_end && !leadership::is_confirmed(&host, leader_epoch).await? => {
                return partial_read(response, from);
            }
            _ => {}
        }
        Ok(response)
    })
}

/// Marks a read as incomplete, for a leader that cannot determine the end of the committed log. Returns
/// `NOT_ENOUGH_REPLICAS` if the read made no progress.
fn partial_read(response: SchemaLogResponse<'static>, from: Offset) -> SchemaLogResult {
    match response.starts_over || response.next_offset > from.0 {
        true => Ok(SchemaLogResponse { is_at_end: false, ..response }),
        false => Err(ErrorCode::NOT_ENOUGH_REPLICAS),
    }
}

/// The base offset of the batch that ends at `end`.
async fn batch_before<D: Disk>(log: &PartitionLog<D>, end: Offset) -> Result<Offset, ErrorCode> {
    let bytes =
        log.read(Offset(end.0 - 1), end, 1, true).await.map_err(|error| error.code())?.slices.concat();
    let batch = iter_batches(&bytes).next().and_then(Result::ok).ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)?;
    Ok(Offset(batch.base_offset()))
}

async fn read<D: Disk>(log: &PartitionLog<D>, from: Offset, end: Offset) -> SchemaLogResult {
    let (mut next, mut batches) = (from.max(log.offsets().log_start_offset), Vec::new());
    if next < end {
        let read = log.read(next, end, READ_BYTES, true).await.map_err(|error| error.code())?;
        // A read without progress means that compaction has removed the remaining records.
        (next, batches) =
            (if read.next_offset > next { read.next_offset.min(end) } else { end }, read.slices.concat());
    }
    Ok(SchemaLogResponse {
        batches: batches.into(),
        is_at_end: next >= end,
        topic_id: log.id().topic_id,
        next_offset: next.0,
        last_epoch: epoch_before(log, next),
        ..Default::default()
    })
}

//! Appends the queued audit records to `__audit_log`, at least once and in order. Runs on one shard per node.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::commands::{create_topics_as_broker, submit_with_view};
use broker_engine::share::peers;
use broker_runtime::{self as runtime, clock};
use coord::metadata::decide::{NewTopic, set_audit_retention};
use coord::names::AUDIT_TOPIC;
use protocol::ErrorCode;
use protocol::records::{BatchBuilder, BatchOptions};
use storage::data_dir::FormatVersion;
use storage::{PartitionId, TopicIdPartition};

use super::sink;
use crate::shard::Shard;

const LOGGER: &str = "broker::audit";

const INITIAL_RETENTION_MS: u64 = 90 * 24 * 3_600_000;
const BATCH_BYTES: usize = 256 << 10;
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// The number of consecutive failures before a warning. A leader change causes fewer.
const SILENT_FAILURES: u32 = 8;
const RETENTION_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of checks for which responses wait for one append.
const PROGRESS_CHECKS_MAX: u32 = 8;
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a stopping node waits for the topic.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("it requires format version 3: run 'brokerctl cluster finalize'")]
    OldFormat,
    #[error("an ordinary topic has its name: copy the records of that topic elsewhere, and delete it")]
    NameTaken,
    #[error("it cannot be created: {0}")]
    Creation(String),
    #[error("the append failed with {}", .0.name())]
    Append(ErrorCode),
}

/// Runs until the shard closes.
pub(crate) async fn run(shard: Rc<Shard>) {
    sink::set_available(true);
    while !shard.is_closing.get() {
        let records = sink::peek(BATCH_BYTES);
        if records.is_empty() {
            supervise(update_retention(&shard)).await;
            runtime::timeout(RETENTION_CHECK_INTERVAL, sink::QUEUED.notified()).await;
            continue;
        }
        supervise(append_with_retries(&shard, &records)).await;
    }
    sink::set_available(false);
}

/// Runs a step of the writer. If it takes too long, responses stop waiting for the topic until an append succeeds.
async fn supervise(step: impl Future<Output = ()>) {
    let (mut step, mut checks) = (pin!(step), 0);
    while runtime::timeout(PROGRESS_CHECK_INTERVAL, &mut step).await.is_none() {
        checks += u32::from(sink::is_available());
        if checks == PROGRESS_CHECKS_MAX {
            sink::set_available(false);
            checks = 0;
        }
    }
}

async fn append_with_retries(shard: &Rc<Shard>, records: &[String]) {
    let mut failures = 0_u32;
    while !shard.is_closing.get() {
        let Err(error) = append(shard, records).await else { return sink::remove(records.len()) };
        failures = failures.saturating_add(1);
        if failures > SILENT_FAILURES {
            broker_log::warn!(topic = AUDIT_TOPIC, %error, "cannot write to the audit topic; retrying");
        }
        runtime::sleep(RETRY_BACKOFF).await;
    }
}

/// Warns if the cluster has the topic, but this node does not write to it.
pub(crate) fn warn_if_bypassed(shard: &Shard) {
    if !shard.config().audit_topic_enable
        && shard.image().topic(AUDIT_TOPIC).is_some_and(|topic| topic.is_audit_log())
    {
        broker_log::warn!("the audit topic misses this node's records: set audit_topic_enable=true");
    }
}

/// Waits for the queue to drain, for at most [`FLUSH_TIMEOUT`]. Returns the number of remaining records.
pub(crate) async fn flush() -> usize {
    sink::write_summaries();
    let drained = async {
        while sink::queued_records() > 0 {
            runtime::sleep(FLUSH_CHECK_INTERVAL).await;
        }
    };
    runtime::timeout(FLUSH_TIMEOUT, drained).await;
    sink::queued_records()
}

/// Like [`flush`], once no client can make further changes.
pub(crate) async fn close() {
    let records = flush().await;
    if records > 0 {
        broker_log::warn!(records, "stopping with audit records that are only in the log, not in the topic");
    }
}

async fn append(shard: &Rc<Shard>, records: &[String]) -> Result<(), WriteError> {
    if shard.image().topic(AUDIT_TOPIC).is_none() {
        create(shard).await?;
    }
    let topic_id = match shard.image().topic(AUDIT_TOPIC) {
        Some(topic) if topic.is_audit_log() => topic.id,
        Some(_) => return Err(WriteError::NameTaken),
        None => return Err(WriteError::Append(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
    };
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for record in records {
        builder.append(clock::wall_clock_ms().0, None, Some(record.as_bytes()), &[]);
    }
    let batch = builder.build().map_err(|_| WriteError::Append(ErrorCode::MESSAGE_TOO_LARGE))?;
    peers::append(shard, TopicIdPartition::new(topic_id, PartitionId(0)), batch)
        .await
        .map_err(WriteError::Append)
}

async fn create(shard: &Rc<Shard>) -> Result<(), WriteError> {
    // Earlier releases would let clients write to the topic.
    if shard.image().format_version() < FormatVersion::V3 {
        return Err(WriteError::OldFormat);
    }
    let replicas = shard.image().brokers().count().clamp(1, 3);
    let retention_ms = shard.config().audit_topic_retention_ms.unwrap_or(INITIAL_RETENTION_MS).to_string();
    // Every config is set whose broker default, which clients can change, could remove or reject records.
    let configs = [
        ("cleanup.policy", "delete"),
        ("retention.ms", &retention_ms),
        ("retention.bytes", "-1"),
        ("segment.bytes", "67108864"),
        ("segment.ms", "86400000"),
        ("compression.type", "producer"),
        ("max.message.bytes", "1048588"),
        ("message.timestamp.type", "LogAppendTime"),
        ("min.insync.replicas", if replicas == 3 { "2" } else { "1" }),
        ("unclean.leader.election.enable", "false"),
    ];
    let topic = NewTopic {
        name: AUDIT_TOPIC.to_owned(),
        num_partitions: 1,
        replication_factor: replicas as i16,
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        ..NewTopic::default()
    };
    let created = create_topics_as_broker(shard, vec![topic]).await;
    match created.map_err(|error| WriteError::Creation(error.to_string()))?.pop() {
        Some((_, Err((code, reason)))) if code != ErrorCode::TOPIC_ALREADY_EXISTS => {
            Err(WriteError::Creation(reason))
        }
        _ => Ok(()),
    }
}

/// Applies this node's `audit_topic_retention_ms`, if it is the active controller. A node that lacks the
/// setting changes nothing, so that forgetting it deletes no records.
async fn update_retention(shard: &Rc<Shard>) {
    let Some(retention_ms) = shard.config().audit_topic_retention_ms else { return };
    if !set_audit_retention(&shard.image(), retention_ms).records.is_empty()
        && submit_with_view(shard, move |view| Ok(set_audit_retention(view.image, retention_ms)))
            .await
            .is_ok()
    {
        broker_log::audit_change!(
            topic = AUDIT_TOPIC,
            retention_ms,
            "changed the retention of the audit topic"
        );
    }
}

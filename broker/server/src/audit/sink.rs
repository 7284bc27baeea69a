//! Writes audit records to the `audit` logger, and queues them for the topic. Like the logger, the queue
//! belongs to the process: shards and HTTP threads share it.

use std::collections::VecDeque;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use broker_config::Config;
use broker_runtime::metrics::Samples;
use coord::names::AUDIT_TOPIC;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};

use super::limits::{Limit, Limits};
use super::record::{Actor, Change, Outcome};

const LOGGER: &str = "broker::audit";

/// The limit on the records that wait for the topic.
const QUEUE_BYTES_MAX: usize = 32 << 20;
const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

static SINK: LazyLock<Mutex<Sink>> = LazyLock::new(Mutex::default);
/// Signals the topic's writer.
pub(super) static QUEUED: Notify = Notify::const_new();
static PROGRESS: LazyLock<watch::Sender<Progress>> = LazyLock::new(watch::Sender::default);

#[derive(Default)]
struct Progress {
    /// The number of records that the topic has acknowledged.
    committed: u64,
    /// Whether the topic's writer runs and makes progress. Otherwise responses do not wait for it.
    is_available: bool,
}

#[derive(Default)]
struct Sink {
    node_id: i32,
    has_topic: bool,
    /// Together with the node id and `sequence`, identifies a record.
    started_ms: u128,
    sequence: u64,
    /// Records as JSON. One is removed only when the topic has acknowledged it.
    queue: VecDeque<String>,
    queue_bytes: usize,
    /// The number of records that were ever queued.
    queued: u64,
    /// The value of `queued` after the last record that is not a rejection.
    last_change: u64,
    limits: Limits,
    dropped_changes: u64,
    dropped_rejections: u64,
}

impl Sink {
    fn count_dropped(&mut self, limit: Option<Limit>) {
        match limit {
            Some(Limit::Rejection) => self.dropped_rejections += 1,
            _ => self.dropped_changes += 1,
        }
    }

    /// Returns false if the record is dropped. Rate-limited records get only a part of the queue, so that they
    /// cannot displace the others.
    fn push(&mut self, record: String, limit: Option<Limit>) -> bool {
        let bytes_max = match limit {
            Some(Limit::Rejection) => QUEUE_BYTES_MAX / 8,
            Some(Limit::Application) => QUEUE_BYTES_MAX / 4,
            Some(Limit::Disruption) => QUEUE_BYTES_MAX / 2,
            None => QUEUE_BYTES_MAX,
        };
        if self.queue_bytes + record.len() > bytes_max {
            self.count_dropped(limit);
            return false;
        }
        if self.has_topic {
            self.queue_bytes += record.len();
            self.queue.push_back(record);
            self.queued += 1;
            if limit != Some(Limit::Rejection) {
                self.last_change = self.queued;
            }
        }
        true
    }
}

fn lock() -> MutexGuard<'static, Sink> {
    SINK.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wall_clock_ms() -> u128 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()
}

/// Configures the sink, before the node accepts clients.
pub(crate) fn start(config: &Config) {
    let mut sink = lock();
    (sink.node_id, sink.has_topic) = (config.node_id, config.audit_topic_enable);
    sink.started_ms = wall_clock_ms();
}

pub(super) fn write(
    actor: &Actor,
    operation: &'static str,
    change: &Change,
    outcome: &Outcome,
    limit: Option<Limit>,
) {
    let mut sink = lock();
    if let Some(limit) = limit.filter(|limit| !sink.limits.admits(*limit, actor)) {
        drop(sink);
        return suppress(actor, operation, limit);
    }
    // An election or a config change may have recovered the topic, and must not go unrecorded there.
    if sink.has_topic && limit.is_none() && change.resource == AUDIT_TOPIC {
        set_available(true);
    }
    sink.sequence += 1;
    let (node_id, id) = (sink.node_id, format!("{}-{}-{}", sink.node_id, sink.started_ms, sink.sequence));
    let Actor { principal, client_address, listener, client_id } = actor;
    let Change { resource_type, resource, old, new } = change;
    let (outcome, error) = outcome.fields();
    let record = format!(
        r#"{{"id":"{id}","time_ms":{},"node_id":{node_id},"principal":{},"client_address":"{client_address}","listener":{},"client_id":{},"operation":"{operation}","resource_type":"{resource_type}","resource":{},"old":{old},"new":{new},"outcome":"{outcome}","error":{}}}"#,
        wall_clock_ms(),
        json!(principal),
        json!(listener),
        json!(client_id),
        json!(resource),
        json!(error),
    );
    if let Some(limit) = limit {
        sink.limits.charge(limit, actor, record.len());
    }
    let is_queued = sink.push(record.clone(), limit);
    drop(sink);
    QUEUED.notify_one();
    broker_log::audit_change!(%record, "administrative change");
    if !is_queued {
        broker_log::warn!("the queue of the audit topic is full; further records are only logged");
    }
}

/// Counts a record for the next summary, instead of writing it.
pub(super) fn suppress(actor: &Actor, operation: &'static str, limit: Limit) {
    let mut sink = lock();
    sink.count_dropped(Some(limit));
    sink.limits.suppress(limit, actor, operation);
}

/// Writes one record for each budget that has suppressed records since the last call.
pub(super) fn write_summaries() {
    let summaries = lock().limits.take_summaries(Instant::now());
    for (limit, actor, counts) in summaries {
        let change = Change::new("audit-limit", limit.name(), &Value::Null, &json!(counts));
        write(&actor, "SuppressRecords", &change, &Outcome::Suppressed, None);
    }
}

/// Runs on one shard per node.
pub(crate) async fn write_summaries_periodically() {
    loop {
        write_summaries();
        broker_runtime::sleep(SUMMARY_INTERVAL).await;
    }
}

/// Waits until the topic has all changes that were recorded so far. Returns early if the topic is disabled or
/// unavailable. Any thread may call it.
pub async fn wait_until_committed() {
    let last_change = lock().last_change;
    let is_done = |progress: &Progress| progress.committed >= last_change || !progress.is_available;
    drop(PROGRESS.subscribe().wait_for(is_done).await);
}

pub(super) fn is_available() -> bool {
    PROGRESS.borrow().is_available
}

pub(super) fn set_available(is_available: bool) {
    PROGRESS.send_modify(|progress| progress.is_available = is_available);
}

/// The oldest queued records: at least one, if any, and about `bytes_max` at most.
pub(super) fn peek(bytes_max: usize) -> Vec<String> {
    let mut bytes = 0;
    let fits = |record: &&String| {
        let before = bytes;
        bytes += record.len();
        before < bytes_max
    };
    lock().queue.iter().take_while(fits).cloned().collect()
}

/// Removes the oldest `count` records, which the topic has acknowledged.
pub(super) fn remove(count: usize) {
    let mut sink = lock();
    let bytes: usize = sink.queue.drain(..count).map(|record| record.len()).sum();
    sink.queue_bytes -= bytes;
    PROGRESS.send_replace(Progress { committed: sink.queued - sink.queue.len() as u64, is_available: true });
}

pub(super) fn queued_records() -> usize {
    lock().queue.len()
}

/// Adds the metrics of the whole node.
pub(crate) fn collect_metrics(samples: &mut Samples) {
    let sink = lock();
    let help = "Audit records that wait to be written to the audit topic.";
    samples.gauge("broker_audit_queued_records", help, &[], sink.queue.len() as f64);
    let help =
        "Audit records that were dropped because of a rate limit, or because the topic's queue was full.";
    for (kind, count) in [("change", sink.dropped_changes), ("rejection", sink.dropped_rejections)] {
        samples.counter("broker_audit_dropped_records_total", help, &[("kind", kind)], count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limited_records_cannot_displace_others_and_the_queue_is_bounded() {
        let mut sink = Sink { has_topic: true, ..Sink::default() };
        for (limit, divisor) in [
            (Some(Limit::Rejection), 8),
            (Some(Limit::Application), 4),
            (Some(Limit::Disruption), 2),
            (None, 1),
        ] {
            while sink.push("x".repeat(64 << 10), limit) {}
            assert_eq!(sink.queue_bytes, QUEUE_BYTES_MAX / divisor);
        }
        assert_eq!((sink.dropped_rejections, sink.dropped_changes), (1, 3));
    }
}

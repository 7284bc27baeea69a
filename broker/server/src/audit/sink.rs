//! Writes audit records to the `audit` logger, and queues them for the topic. Like the logger, the queue
//! belongs to the process: shards and HTTP threads share it.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use broker_config::Config;
use broker_runtime::metrics::Samples;
use serde_json::json;
use tokio::sync::Notify;

use super::record::{Actor, Change, Outcome};

const LOGGER: &str = "broker::audit";

/// The limit on the records that wait for the topic. Rejections are queued only in its first eighth, so that
/// they cannot displace changes.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Any client can cause rejections, so only this much of them is recorded in each [`WINDOW`].
const REJECTION_BYTES_MAX: usize = 128 << 10;
const WINDOW: Duration = Duration::from_secs(60);

static SINK: Mutex<Sink> = Mutex::new(Sink::new());
/// Signals the topic's writer.
pub(super) static QUEUED: Notify = Notify::const_new();

struct Sink {
    node_id: i32,
    has_topic: bool,
    /// Together with the node id and `sequence`, identifies a record.
    started_ms: u128,
    sequence: u64,
    /// Records as JSON. One is removed only when the topic has acknowledged it.
    queue: VecDeque<String>,
    queue_bytes: usize,
    window_start: Option<Instant>,
    rejection_bytes: usize,
    dropped_changes: u64,
    dropped_rejections: u64,
}

impl Sink {
    const fn new() -> Sink {
        Sink {
            node_id: -1,
            has_topic: false,
            started_ms: 0,
            sequence: 0,
            queue: VecDeque::new(),
            queue_bytes: 0,
            window_start: None,
            rejection_bytes: 0,
            dropped_changes: 0,
            dropped_rejections: 0,
        }
    }

    fn admits_rejection(&mut self, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now.saturating_duration_since(start) >= WINDOW) {
            (self.window_start, self.rejection_bytes) = (Some(now), 0);
        }
        let is_admitted = self.rejection_bytes < REJECTION_BYTES_MAX;
        self.dropped_rejections += u64::from(!is_admitted);
        is_admitted
    }

    /// Returns false if the record is dropped.
    fn push(&mut self, record: String, is_rejection: bool) -> bool {
        let (limit, dropped) = match is_rejection {
            true => {
                self.rejection_bytes += record.len();
                (QUEUE_BYTES_MAX / 8, &mut self.dropped_rejections)
            }
            false => (QUEUE_BYTES_MAX, &mut self.dropped_changes),
        };
        if self.queue_bytes + record.len() > limit {
            *dropped += 1;
            return false;
        }
        if self.has_topic {
            self.queue_bytes += record.len();
            self.queue.push_back(record);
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

pub(super) fn write(actor: &Actor, operation: &str, change: &Change, outcome: &Outcome) {
    let is_rejection = outcome.is_rejection();
    let mut sink = lock();
    if is_rejection && !sink.admits_rejection(Instant::now()) {
        return;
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
    let is_queued = sink.push(record.clone(), is_rejection);
    drop(sink);
    QUEUED.notify_one();
    if is_rejection {
        broker_log::info!(target: "audit", %record, "administrative change");
    } else {
        broker_log::audit_change!(%record, "administrative change");
    }
    if !is_queued {
        broker_log::warn!("the queue of the audit topic is full; further records are only logged");
    }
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
}

pub(super) fn queued_records() -> usize {
    lock().queue.len()
}

/// Adds the metrics of the whole node.
pub(crate) fn collect_metrics(samples: &mut Samples) {
    let sink = lock();
    let help = "Audit records that wait to be written to the audit topic.";
    samples.gauge("broker_audit_queued_records", help, &[], sink.queue.len() as f64);
    let help = "Audit records that were dropped: changes because the topic's queue was full, and rejections also \
                because of their rate limit.";
    for (kind, count) in [("change", sink.dropped_changes), ("rejection", sink.dropped_rejections)] {
        samples.counter("broker_audit_dropped_records_total", help, &[("kind", kind)], count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_cannot_displace_changes_and_the_queue_is_bounded() {
        let (mut sink, start) = (Sink { has_topic: true, ..Sink::new() }, Instant::now());
        let record = || "x".repeat(64 << 10);
        for minute in 0..100 {
            let mut admitted = 0;
            while sink.admits_rejection(start + minute * WINDOW) {
                sink.push(record(), true);
                admitted += 1;
            }
            assert_eq!(admitted, 2);
        }
        assert_eq!(sink.queue_bytes, QUEUE_BYTES_MAX / 8);
        while sink.push(record(), false) {}
        assert_eq!((sink.queue_bytes, sink.dropped_changes), (QUEUE_BYTES_MAX, 1));
    }
}

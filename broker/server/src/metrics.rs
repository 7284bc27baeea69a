//! Collects the metrics of a shard and all its components.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use broker_engine::coordinators::leadership;
use broker_engine::data::sessions::FetchSessions;
use broker_engine::transactions::lag;
use broker_engine::{controller, replication};
use broker_runtime::clock;
use broker_runtime::metrics::{Kind, Samples, process};
use coord::group::GroupCoordinator;
use coord::metadata::stats::broker_partition_stats;
use coord::transaction::TransactionCoordinator;
use coord::znode::ZnodeCoordinator;
use futures::future::LocalBoxFuture;
use storage::TopicIdPartition;

use crate::net::Net;
use crate::shard::Shard;
use crate::shard::scrape::MetricsSnapshot;

/// The maximum number of client software versions that a shard reports. Clients choose these names.
const SOFTWARE_SERIES_MAX: usize = 50;

/// A shard's metrics, including those of topics and groups.
pub fn snapshot(shard: &Rc<Shard>) -> LocalBoxFuture<'static, MetricsSnapshot> {
    let shard = Rc::clone(shard);
    Box::pin(async move {
        let mut collected = MetricsSnapshot::default();
        collect(&shard, &mut collected.samples);
        let config = &shard.broker.config;
        collected.traffic = shard.metrics.traffic();
        if let Some(store) = shard.store.get() {
            let sizes = store.sizes().into_iter();
            let logs = sizes.filter_map(|(id, bytes)| {
                store.partition(&id).map(|log| (id, bytes, log.offsets(), log.last_known_log_start_offset()))
            });
            let (image, live) = (shard.image(), shard.live_config());
            collected.topics =
                shard.metrics.topics.stats(&image, shard.broker_id(), &live.topic_defaults, logs);
        }
        if config.group_metrics_max > 0 {
            let lag::Backlog { lags, deleted_unconsumed } = lag::shard_backlog(&shard).await;
            collected.lags = lags;
            for ((group, topic), count) in deleted_unconsumed.iter().take(config.group_metrics_max as usize) {
                let help = "Deleted offsets that the share group has neither finished nor skipped yet.";
                collected.samples.gauge(
                    "broker_share_deleted_unfinished_records",
                    help,
                    &[("consumergroup", group), ("topic", topic)],
                    *count as f64,
                );
            }
        }
        collected
    })
}

fn collect_client_software(shard: &Shard, net: &Net, samples: &mut Samples) {
    const UNKNOWN: (&str, &str) = ("unknown", "unknown");
    let (connections, listeners) = (net.connections(), &shard.broker.listeners);
    // A listener without connections reports 0.
    let mut counts: BTreeMap<_, u32> = (0..listeners.len()).map(|index| ((index, UNKNOWN), 0)).collect();
    for connection in &connections {
        let software =
            connection.software.get().map_or(UNKNOWN, |software| (&software.name, &software.version));
        *counts.entry((usize::from(connection.listener.0), software)).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    for (rank, ((listener, software), count)) in counts.into_iter().enumerate() {
        let (name, version) = if rank < SOFTWARE_SERIES_MAX { software } else { ("other", "other") };
        let labels = [
            ("client_software_name", name),
            ("client_software_version", version),
            ("listener", &*listeners[listener].name),
        ];
        let help =
            "Open client connections by listener and client software. Rare software counts as `other`.";
        samples.gauge("broker_connections", help, &labels, f64::from(count));
    }
}

fn collect_fetch_sessions(sessions: &FetchSessions, samples: &mut Samples) {
    samples.gauge("broker_fetch_sessions", "Incremental fetch sessions.", &[], sessions.len() as f64);
    let help = "Partitions in incremental fetch sessions.";
    samples.gauge("broker_fetch_session_partitions", help, &[], sessions.cached_partitions() as f64);
    let help = "Fetch sessions evicted to make room for others.";
    samples.counter("broker_fetch_session_evictions_total", help, &[], sessions.evictions());
}

fn collect(shard: &Rc<Shard>, samples: &mut Samples) {
    let shard_label = shard.id.to_string();
    let labels = [("shard", shard_label.as_str())];
    shard.metrics.collect(&shard_label, samples);
    if shard.id == controller::CONTROLLER_SHARD {
        crate::audit::collect_metrics(samples);
    }
    if let Some(net) = shard.net.get() {
        net.collect(&shard_label, samples);
        collect_client_software(shard, net, samples);
    }
    samples.number(
        "broker_shard_cpu_seconds_total",
        Kind::Counter,
        "CPU time of the shard's thread, in seconds.",
        &labels,
        process::thread_cpu_time().as_secs_f64(),
    );
    if let Some(store) = shard.store.get() {
        broker_engine::metrics::storage::collect(
            &shard_label,
            &store.stats(),
            shard.append_queue.len(),
            samples,
        );
        let (image, broker_id) = (shard.image(), shard.broker_id());
        let leader = |id: TopicIdPartition| Some(image.partition(id)?.leader);
        let unstable = store.unstable_partitions().into_iter();
        let leader_partitions = unstable.filter(|partition| leader(partition.id) == Some(broker_id));
        shard.transactions.collect_unstable(&shard_label, leader_partitions, clock::wall_clock_ms(), samples);
    }
    let missing = leadership::count_missing::<_, GroupCoordinator>(&**shard);
    shard.groups.collect(&shard_label, missing, samples);
    shard.share_partitions.collect(samples);
    shard.remote.collect(&shard_label, clock::monotonic_ms(), samples);
    shard.transactions.collect(leadership::count_missing::<_, TransactionCoordinator>(&**shard), samples);
    shard.znodes.collect(&shard_label, leadership::count_missing::<_, ZnodeCoordinator>(&**shard), samples);
    if shard.id == controller::CONTROLLER_SHARD {
        samples.gauge(
            "broker_share_sessions",
            "Share consumers that fetch from this broker.",
            &[],
            shard.broker.share_sessions.count() as f64,
        );
        samples.gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Data directories that are offline or have failed.",
            &[],
            shard.broker.data_dirs.offline.len() as f64,
        );
        shard.broker.clock.collect(samples);
        shard.oauth_keys.collect(samples);
        let partition_stats =
            broker_partition_stats(&shard.image(), shard.broker_id(), &shard.live_config().topic_defaults);
        replication::metrics::collect_partition_stats(&partition_stats, samples);
    }
    broker_engine::controller::metrics::collect(shard, samples);
    let topics_max = shard.broker.config.topic_metrics_max as usize;
    broker_engine::mirror::metrics::collect(&**shard, &shard_label, topics_max, samples);
    shard.replication.replicas.counters.collect(samples);
    if shard.broker.cluster.is_some() {
        replication::metrics::collect_lags(&shard_label, &**shard, samples);
        shard.cluster.collect(&shard_label, samples);
    }
    collect_fetch_sessions(&shard.fetch_sessions.borrow(), samples);
    let mesh = shard.mesh.stats();
    samples.counter("broker_mesh_calls_total", "Calls made to other shards.", &labels, mesh.calls);
    samples.counter(
        "broker_mesh_local_calls_total",
        "Calls made to the same shard.",
        &labels,
        mesh.local_calls,
    );
    samples.counter(
        "broker_mesh_messages_received_total",
        "Calls and responses received from other shards.",
        &labels,
        mesh.received,
    );
    samples.counter(
        "broker_mesh_wakes_total",
        "Times the shard checked for messages from other shards.",
        &labels,
        mesh.wakes,
    );
    samples.counter(
        "broker_mesh_wakes_sent_total",
        "Calls and responses that had to wake a sleeping shard, by the shard that was woken.",
        &labels,
        shard.progress_signal.inbox().wakes(),
    );
    samples.gauge(
        "broker_mesh_calls_in_flight",
        "Calls to other shards awaiting a response.",
        &labels,
        mesh.in_flight as f64,
    );
    samples.gauge(
        "broker_memory_budget_bytes",
        "Memory limit for in-flight requests and responses, in bytes.",
        &labels,
        shard.budget.total_bytes() as f64,
    );
    samples.gauge(
        "broker_memory_used_bytes",
        "Memory used by in-flight requests and responses, in bytes.",
        &labels,
        shard.budget.used_bytes() as f64,
    );
    samples.counter(
        "broker_memory_waits_total",
        "Reads that waited for memory.",
        &labels,
        shard.budget.waits(),
    );
    samples.gauge(
        "broker_requests_in_flight",
        "Requests, cross-shard calls and disk operations in progress.",
        &labels,
        shard.progress_signal.in_flight() as f64,
    );
    let backend = [
        ("event_loop", broker_runtime::EventLoopKind::current().name()),
        ("file_io", shard.broker.file_access.name()),
    ];
    samples.gauge(
        "broker_io_backend_info",
        "Always 1, with the shard's event loop and file access as labels.",
        &[&labels[..], &backend].concat(),
        1.0,
    );
    samples.counter(
        "broker_turns_total",
        "Units of work on the shard: connection task runs, accepts, mesh wakeups and disk operations.",
        &labels,
        shard.progress_signal.progress(),
    );
    samples.counter(
        "broker_guard_wakes_total",
        "Wakeups by the shard watchdog.",
        &labels,
        shard.progress_signal.watchdog_wakes(),
    );
    samples.counter(
        "broker_guard_rescues_total",
        "Wakeups by the shard watchdog after which stalled work resumed.",
        &labels,
        shard.progress_signal.watchdog_rescues(),
    );
}

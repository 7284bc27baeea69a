//! What a shard adds to the metrics: its own figures, and those of all that it has.

use std::rc::Rc;

use broker_engine::coordinators::follow;
use broker_engine::transactions::lag;
use broker_engine::{controller, replication};
use broker_runtime::clock;
use broker_runtime::metrics::Samples;
use coord::group::GroupCoordinator;
use coord::metadata::census::broker_census;
use coord::transaction::TransactionCoordinator;
use coord::znode::ZnodeCoordinator;
use storage::TopicIdPartition;

use crate::shard::Shard;
use crate::shard::figures::ShardFigures;

impl Shard {
    /// All that this shard has to say, also of topics and groups.
    pub fn figures(self: &Rc<Self>) -> impl Future<Output = ShardFigures> + use<> {
        let shard = Rc::clone(self);
        async move {
            let mut figures = ShardFigures::default();
            shard.collect(&mut figures.samples);
            let config = &shard.broker.config;
            if config.topic_metrics_max > 0
                && let Some(store) = shard.store.get()
            {
                figures.topics = shard.metrics.topics.figures(&shard.image(), store.sizes().into_iter());
            }
            if config.group_metrics_max > 0 {
                let (lags, deleted) =
                    futures::future::join(lag::of_shard(&shard), lag::deleted_unfinished(&shard)).await;
                figures.lags = lags;
                for ((group, topic), count) in deleted.iter().take(config.group_metrics_max as usize) {
                    let help = "Deleted offsets that the share group has neither finished nor skipped yet.";
                    figures.samples.gauge(
                        "broker_share_deleted_unfinished_records",
                        help,
                        &[("consumergroup", group), ("topic", topic)],
                        *count as f64,
                    );
                }
            }
            figures
        }
    }

    /// Adds this shard's metrics.
    pub fn collect(self: &Rc<Self>, samples: &mut Samples) {
        let shard = self.id.to_string();
        let labels = [("shard", shard.as_str())];
        self.metrics.collect(&shard, samples);
        if let Some(net) = self.net.get() {
            net.collect(&shard, samples);
        }
        if let Some(store) = self.store.get() {
            broker_engine::metrics::storage::collect(
                &shard,
                &store.stats(),
                self.append_queue.len(),
                samples,
            );
            let (image, me) = (self.image(), self.broker_id());
            let leader =
                |id: TopicIdPartition| Some(image.topic_by_id(id.topic_id)?.partition(id.partition)?.leader);
            let unstable = store.unstable_partitions().into_iter();
            let led = unstable.filter(|partition| leader(partition.id) == Some(me));
            self.transactions.collect_unstable(&shard, led, clock::wall_clock_ms(), samples);
        }
        let missing = follow::missing::<_, GroupCoordinator>(&**self);
        self.groups.collect(&shard, missing, samples);
        self.queues.collect(samples);
        self.remote.collect(&shard, clock::monotonic_ms(), samples);
        self.transactions.collect(follow::missing::<_, TransactionCoordinator>(&**self), samples);
        self.znodes.collect(&shard, follow::missing::<_, ZnodeCoordinator>(&**self), samples);
        if self.id == controller::CONTROLLER_SHARD {
            samples.gauge(
                "broker_share_sessions",
                "Share consumers that fetch from this broker.",
                &[],
                self.broker.share_sessions.count() as f64,
            );
            self.broker.clock.collect(samples);
            self.token_keys.collect(samples);
            let census = broker_census(&self.image(), self.broker_id(), &self.live().topic_defaults);
            replication::metrics::collect_census(&census, samples);
        }
        broker_engine::controller::metrics::collect(self, samples);
        self.replication.replicas.counters.collect(samples);
        if self.broker.cluster.is_some() {
            replication::metrics::collect_lags(&shard, &**self, samples);
            self.cluster.collect(&shard, samples);
        }
        let mesh = self.mesh.stats();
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
            self.pulse.inbox().wakes(),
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
            self.budget.total_bytes() as f64,
        );
        samples.gauge(
            "broker_memory_used_bytes",
            "Memory used by in-flight requests and responses, in bytes.",
            &labels,
            self.budget.used_bytes() as f64,
        );
        samples.counter(
            "broker_memory_waits_total",
            "Reads that waited for memory.",
            &labels,
            self.budget.waits(),
        );
        samples.gauge(
            "broker_requests_in_flight",
            "Requests, cross-shard calls and disk operations in progress.",
            &labels,
            self.pulse.in_flight() as f64,
        );
        let backend = [
            ("event_loop", broker_runtime::EventLoop::current().name()),
            ("file_io", self.broker.file_access.name()),
        ];
        samples.gauge(
            "broker_io_backend_info",
            "Always 1, with the shard's event loop and file access as labels.",
            &[&labels[..], &backend].concat(),
            1.0,
        );
        samples.counter("broker_turns_total", "Times a connection's task ran.", &labels, self.pulse.turns());
        samples.counter(
            "broker_guard_wakes_total",
            "Wakeups by the shard watchdog.",
            &labels,
            self.pulse.guard_wakes(),
        );
        samples.counter(
            "broker_guard_rescues_total",
            "Wakeups by the shard watchdog after which stalled work resumed.",
            &labels,
            self.pulse.guard_rescues(),
        );
    }
}

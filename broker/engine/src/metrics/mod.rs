//! The metrics of a shard.
//!
//! - `commits`: journal commit latency;
//! - `requests`: counts and latencies by request type;
//! - `storage`: the statistics of a shard's store;
//! - `traffic`: bytes, records and requests, by topic and in total;
//! - `partitions`: per-partition gauges;
//! - `topics`: per-topic counters, and the selection of the topics and partitions to export;
//! - `history`: recent throughput and latency, for the console.

mod commits;
pub mod history;
mod partitions;
pub mod requests;
pub mod storage;
pub mod topics;
mod traffic;

pub use commits::CommitMetrics;
pub use requests::RequestMetrics;
pub use topics::TopicCounters;
pub use traffic::{TopicSeries, Traffic};

use broker_runtime::metrics::{Counter, Samples};

/// One shard's counters. Subsystems with their own state (mesh, budget, storage) are queried directly.
#[derive(Debug, Default)]
pub struct ShardMetrics {
    pub requests: RequestMetrics,
    /// Journal commits.
    pub commits: CommitMetrics,
    /// Record bytes appended by producers.
    pub bytes_in: Counter,
    /// Record bytes sent to consumers.
    pub bytes_out: Counter,
    /// Records appended by producers.
    pub messages_in: Counter,
    /// Batches appended by producers.
    pub appends: Counter,
    /// Reads of a partition that returned records.
    pub reads: Counter,
    /// The traffic by topic.
    pub topics: TopicCounters,
    /// Failed produce requests, counted per partition.
    pub failed_produce_requests: Counter,
    /// Failed fetch requests, counted per partition.
    pub failed_fetch_requests: Counter,
    /// Records that were converted for producers before Kafka 0.11.
    pub produce_conversions: Counter,
    /// Records that were converted for consumers before Kafka 0.11.
    pub fetch_conversions: Counter,
    /// Record bytes sent to consumers from follower replicas.
    pub follower_bytes_out: Counter,
    /// Redirects of consumers to a follower.
    pub preferred_read_replicas: Counter,
    pub successful_authentications: Counter,
    pub failed_authentications: Counter,
    pub failed_certificate_reloads: Counter,
}

impl ShardMetrics {
    /// The traffic of all topics.
    pub fn traffic(&self) -> Traffic {
        Traffic {
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
            messages_in: self.messages_in.get(),
            appends: self.appends.get(),
            reads: self.reads.get(),
            failed_produce_requests: self.failed_produce_requests.get(),
            failed_fetch_requests: self.failed_fetch_requests.get(),
        }
    }

    /// Adds the counters of this shard, except for the traffic.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        self.requests.collect(samples);
        self.commits.collect(shard, samples);
        let counters = [
            (
                "producemessageconversions",
                "Records converted from the message formats of producers older than Kafka 0.11.",
                &self.produce_conversions,
            ),
            (
                "fetchmessageconversions",
                "Records converted for consumers older than Kafka 0.11.",
                &self.fetch_conversions,
            ),
        ];
        let follower_counters = [
            (
                "follower_fetch_bytes",
                "Record bytes sent to consumers from follower replicas.",
                &self.follower_bytes_out,
            ),
            (
                "preferred_read_replicas",
                "Times a consumer was redirected to a follower in its rack.",
                &self.preferred_read_replicas,
            ),
        ];
        let authentications = [
            ("successful_authentication", "Successful authentications.", &self.successful_authentications),
            ("failed_authentication", "Failed authentications.", &self.failed_authentications),
        ];
        for (name, help, counter) in authentications {
            let name = format!("kafka_server_socket_server_metrics_{name}_total");
            samples.counter(&name, help, &[("shard", shard)], counter.get());
        }
        samples.counter(
            "broker_certificates_refused_total",
            "Certificate reloads that failed.",
            &[],
            self.failed_certificate_reloads.get(),
        );
        for (name, help, counter) in follower_counters {
            samples.counter(&format!("broker_{name}_total"), help, &[], counter.get());
        }
        for (name, help, counter) in counters {
            samples.counter(
                &format!("kafka_server_brokertopicmetrics_{name}_total"),
                help,
                &[],
                counter.get(),
            );
        }
    }
}

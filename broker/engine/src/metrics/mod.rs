//! What a shard counts.
//!
//! - `commits`: journal commit latency;
//! - `requests`: counts and latencies by request type;
//! - `storage`: the statistics of a shard's store;
//! - `topics`: per-topic counters;
//! - `history`: recent throughput and latency, for the console.

mod commits;
pub mod history;
pub mod requests;
pub mod storage;
pub mod topics;

pub use commits::CommitMetrics;
pub use requests::RequestMetrics;
pub use topics::TopicCounters;

use broker_runtime::metrics::{Counter, Samples};

/// One shard's own counters; subsystems with state of their own (mesh, budget, storage) are asked directly.
#[derive(Debug, Default)]
pub struct ShardMetrics {
    /// By request type.
    pub requests: RequestMetrics,
    /// Of the journal.
    pub commits: CommitMetrics,
    /// Record bytes appended by producers.
    pub bytes_in: Counter,
    /// Record bytes handed to consumers.
    pub bytes_out: Counter,
    /// Records appended by producers.
    pub messages_in: Counter,
    /// The same by topic.
    pub topics: TopicCounters,
    /// Partitions of produce requests that were refused.
    pub failed_produce_requests: Counter,
    /// Partitions of fetch requests that were refused.
    pub failed_fetch_requests: Counter,
    /// Records of producers before Kafka 0.11, which had to be converted.
    pub produce_conversions: Counter,
    /// Records that were converted for consumers before Kafka 0.11.
    pub fetch_conversions: Counter,
    /// Record bytes handed to consumers by partitions that this broker follows.
    pub follower_bytes_out: Counter,
    /// How often a consumer was sent to a follower.
    pub preferred_read_replicas: Counter,
    /// Clients that have said who they are.
    pub logins: Counter,
    /// Clients that were not let in.
    pub failed_logins: Counter,
    /// Changed certificates that could not be used.
    pub failed_certificates: Counter,
}

impl ShardMetrics {
    /// Adds the counters of this shard.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        self.requests.collect(samples);
        self.commits.collect(shard, samples);
        let counters = [
            ("bytesin", "Record bytes appended by producers.", &self.bytes_in),
            ("bytesout", "Record bytes sent to consumers.", &self.bytes_out),
            ("messagesin", "Records appended by producers.", &self.messages_in),
            (
                "failedproducerequests",
                "Failed produce requests, counted per partition.",
                &self.failed_produce_requests,
            ),
            (
                "failedfetchrequests",
                "Failed fetch requests, counted per partition.",
                &self.failed_fetch_requests,
            ),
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
        let of_followers = [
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
        let logins = [
            ("successful_authentication", "Successful authentications.", &self.logins),
            ("failed_authentication", "Failed authentications.", &self.failed_logins),
        ];
        for (name, help, counter) in logins {
            let name = format!("kafka_server_socket_server_metrics_{name}_total");
            samples.counter(&name, help, &[("shard", shard)], counter.get());
        }
        samples.counter(
            "broker_certificates_refused_total",
            "Certificate reloads that failed.",
            &[],
            self.failed_certificates.get(),
        );
        for (name, help, counter) in of_followers {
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

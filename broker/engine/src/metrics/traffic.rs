//! The traffic of topics, under the names of Kafka's `BrokerTopicMetrics`.
//!
//! Each meter has two families, `NAME_total` and `NAMEpersec`. As in Kafka, the series without a topic is the
//! broker's traffic.

use broker_runtime::metrics::Samples;

const PREFIX: &str = "kafka_server_brokertopicmetrics";

/// The names and descriptions of the meters, in the order of [`Traffic::counts`].
const METERS: [(&str, &str); 7] = [
    ("bytesin", "Record bytes appended by producers."),
    ("bytesout", "Record bytes sent to consumers."),
    ("messagesin", "Records appended by producers."),
    ("totalproducerequests", "Produce requests, counted per partition."),
    ("failedproducerequests", "Failed produce requests, counted per partition."),
    ("totalfetchrequests", "Fetch requests that returned records or failed, counted per partition."),
    ("failedfetchrequests", "Failed fetch requests, counted per partition."),
];

/// The traffic of a topic, a shard or the broker since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Record bytes appended by producers.
    pub bytes_in: u64,
    /// Record bytes sent to consumers.
    pub bytes_out: u64,
    /// Records appended by producers.
    pub messages_in: u64,
    /// Batches appended by producers.
    pub appends: u64,
    /// Reads of a partition that returned records.
    pub reads: u64,
    /// Failed produce requests, counted per partition.
    pub failed_produce_requests: u64,
    /// Failed fetch requests, counted per partition.
    pub failed_fetch_requests: u64,
}

impl Traffic {
    pub fn merge(&mut self, other: &Traffic) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.messages_in += other.messages_in;
        self.appends += other.appends;
        self.reads += other.reads;
        self.failed_produce_requests += other.failed_produce_requests;
        self.failed_fetch_requests += other.failed_fetch_requests;
    }

    fn counts(&self) -> [u64; METERS.len()] {
        [
            self.bytes_in,
            self.bytes_out,
            self.messages_in,
            self.appends + self.failed_produce_requests,
            self.failed_produce_requests,
            self.reads + self.failed_fetch_requests,
            self.failed_fetch_requests,
        ]
    }

    /// Adds the series of one topic, or without a `topic` those of the broker.
    pub(super) fn collect(&self, topic: Option<&str>, series: TopicSeries, samples: &mut Samples) {
        let label = topic.map(|topic| ("topic", topic));
        let has_total = topic.is_none() || series == TopicSeries::AllMeters;
        for suffix in has_total.then_some("_total").into_iter().chain(["persec"]) {
            for ((name, help), count) in METERS.into_iter().zip(self.counts()) {
                samples.counter(&format!("{PREFIX}_{name}{suffix}"), help, label.as_slice(), count);
            }
        }
    }
}

/// The families that have a series per topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicSeries {
    /// Only `NAMEpersec`. Queries written for earlier releases expect one series in `NAME_total`.
    PerSecondMeters,
    /// Also `NAME_total`, as under Strimzi's rules.
    AllMeters,
}

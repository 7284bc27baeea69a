//! The traffic of topics, under the names of Kafka's `BrokerTopicMetrics`.
//!
//! Each meter has two families. In `NAME_total`, the series without a topic counts only what no other series
//! does, so the family's sum is the broker's traffic. In `NAMEpersec`, it is the broker's traffic, as in
//! Kafka.

use std::collections::HashMap;

use broker_runtime::metrics::Samples;
use uuid::Uuid;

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

type Counts = [u64; METERS.len()];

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

    fn counts(&self) -> Counts {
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

    /// Adds the series of one topic.
    pub(super) fn collect_topic(&self, topic: &str, samples: &mut Samples) {
        for suffix in ["_total", "persec"] {
            collect_counts(suffix, &[("topic", topic)], self.counts(), samples);
        }
    }
}

fn collect_counts(suffix: &str, labels: &[(&str, &str)], counts: Counts, samples: &mut Samples) {
    for ((name, help), count) in METERS.into_iter().zip(counts) {
        samples.counter(&format!("{PREFIX}_{name}{suffix}"), help, labels, count);
    }
}

/// The traffic that no topic's series has counted.
///
/// It accumulates from scrape to scrape. The plain difference between the total and the exported topics would
/// jump whenever a topic is deleted or changes its rank, and `rate` would count that topic's history again.
#[derive(Debug, Default)]
pub struct UnattributedTraffic {
    /// The counts of all topics at the previous scrape.
    previous: HashMap<Uuid, Counts, ahash::RandomState>,
    /// What the topics' series have counted.
    attributed: Counts,
    reported: Counts,
}

impl UnattributedTraffic {
    /// Adds the series without a topic. Only the first `exported` of the `topics` have their own.
    pub(super) fn collect(
        &mut self,
        total: &Traffic,
        topics: &[(Uuid, Traffic)],
        exported: usize,
        samples: &mut Samples,
    ) {
        let previous = std::mem::take(&mut self.previous);
        for (rank, (id, traffic)) in topics.iter().enumerate() {
            let mut counts = previous.get(id).copied().unwrap_or_default();
            for (meter, current) in traffic.counts().into_iter().enumerate() {
                // Concurrent scrapes may finish out of order.
                let increase = current.saturating_sub(counts[meter]);
                counts[meter] += increase;
                if rank < exported {
                    self.attributed[meter] += increase;
                }
            }
            self.previous.insert(*id, counts);
        }
        for (meter, count) in total.counts().into_iter().enumerate() {
            self.reported[meter] = self.reported[meter].max(count.saturating_sub(self.attributed[meter]));
        }
        collect_counts("_total", &[], self.reported, samples);
        collect_counts("persec", &[], total.counts(), samples);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_is_deleted_or_changes_its_rank_is_not_counted_again() {
        let mut unattributed = UnattributedTraffic::default();
        let traffic = |bytes_in| Traffic { bytes_in, ..Traffic::default() };
        let mut scrape = |total, topics: &[(u128, u64)]| {
            let topics: Vec<_> =
                topics.iter().map(|(id, bytes)| (Uuid::from_u128(*id), traffic(*bytes))).collect();
            let mut samples = Samples::default();
            unattributed.collect(&traffic(total), &topics, 1, &mut samples);
            samples.sum(&format!("{PREFIX}_bytesin_total"))
        };
        assert_eq!(scrape(110, &[(1, 100), (2, 10)]), Some(10.0));
        assert_eq!(scrape(305, &[(2, 200), (1, 105)]), Some(15.0), "topic 2 replaces topic 1");
        assert_eq!(scrape(300, &[(2, 195), (1, 105)]), Some(15.0), "an older scrape finishes late");
        assert_eq!(scrape(305, &[(1, 105)]), Some(15.0), "topic 2 is deleted");
    }
}

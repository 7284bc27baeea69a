//! Replication metrics, under the Prometheus names of Kafka's metrics where Kafka has an equivalent.
//!
//! There is no per-partition state: lags are computed on each scrape, and only the maximum is reported.

use std::cell::RefCell;
use std::collections::BTreeMap;

use broker_runtime::metrics::{Counter, Histogram, Samples};
use coord::metadata::stats::BrokerPartitionStats;
use coord::types::BrokerId;
use storage::Offset;

use super::Host;

/// The counters of one shard.
#[derive(Debug, Default)]
pub struct ReplicationCounters {
    /// Bytes of record batches sent to followers.
    pub bytes_out: Counter,
    /// Bytes of record batches received from leaders and stored.
    pub bytes_in: Counter,
    /// ISR proposals that the controller rejected, or whose outcome is unknown.
    pub failed_isr_updates: Counter,
    /// The time from an `acks=all` append until all in-sync replicas have it, or the wait fails.
    pub replication_time_us: RefCell<Histogram>,
    isr_shrinks: Counter,
    isr_expands: Counter,
}

/// The effect of an ISR proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IsrChange {
    /// Whether a replica leaves the ISR.
    pub shrinks: bool,
    /// Whether a replica joins the ISR.
    pub expands: bool,
}

impl ReplicationCounters {
    /// Counts the outcome of an ISR proposal.
    pub fn record_proposal(&self, is_accepted: bool, change: IsrChange) {
        if !is_accepted {
            return self.failed_isr_updates.increment();
        }
        self.isr_shrinks.add(change.shrinks.into());
        self.isr_expands.add(change.expands.into());
    }

    /// Adds the counters to `samples`.
    pub fn collect(&self, samples: &mut Samples) {
        let counters = [
            (
                "replicamanager_isr_shrinks",
                "ISR shrinks: times a lagging replica was removed from the ISR.",
                &self.isr_shrinks,
            ),
            (
                "replicamanager_isr_expands",
                "ISR expansions: times a replica joined the ISR.",
                &self.isr_expands,
            ),
            (
                "replicamanager_failed_isr_updates",
                "ISR changes that the active controller rejected or did not respond to.",
                &self.failed_isr_updates,
            ),
            ("brokertopicmetrics_replicationbytesout", "Record bytes sent to followers.", &self.bytes_out),
            ("brokertopicmetrics_replicationbytesin", "Record bytes received from leaders.", &self.bytes_in),
        ];
        for (name, help, counter) in counters {
            samples.counter(&format!("kafka_server_{name}_total"), help, &[], counter.get());
        }
        samples.summary(
            "broker_replication_time_ms",
            "Time from an acks=all append until all in-sync replicas have it, in ms.",
            &[],
            &self.replication_time_us.borrow(),
            1e-3,
        );
    }
}

/// A follower's maximum lag over the partitions that the shard leads.
#[derive(Debug, Clone, Copy, Default)]
struct Lag {
    records: i64,
    behind_ms: i64,
}

/// Adds the broker-wide replica counts, which are derived from the metadata.
pub fn collect_partition_stats(stats: &BrokerPartitionStats, samples: &mut Samples) {
    let gauges = [
        ("partition_count", "Replicas on this broker.", stats.replicas),
        ("leader_count", "Partitions that this broker leads.", stats.leaders),
        (
            "under_replicated_partitions",
            "Under-replicated partitions that this broker leads.",
            stats.under_replicated,
        ),
        (
            "under_min_isr_partition_count",
            "Partitions led by this broker with fewer in-sync replicas than min.insync.replicas; acks=all writes are rejected.",
            stats.under_min_isr,
        ),
        (
            "at_min_isr_partition_count",
            "Partitions led by this broker with exactly min.insync.replicas in-sync replicas.",
            stats.at_min_isr,
        ),
        (
            "reassigning_partitions",
            "Partitions led by this broker that are being reassigned.",
            stats.reassigning,
        ),
    ];
    for (name, help, count) in gauges {
        samples.gauge(&format!("kafka_server_replicamanager_{name}"), help, &[], count as f64);
    }
}

/// Adds the lags of a shard's replicas and of their followers.
pub fn collect_lags(shard: &str, host: &impl Host, samples: &mut Samples) {
    let now_ms = host.now_ms();
    let mut follower_lags: BTreeMap<BrokerId, Lag> = BTreeMap::new();
    let mut own_lag = 0;
    for hosted in host.replicas().all() {
        let (replica, end) = (hosted.replica.borrow(), hosted.log.offsets().log_end_offset);
        for status in replica.followers(now_ms) {
            let lag = follower_lags.entry(status.id).or_default();
            // A follower that has not replied in this epoch may be caught up.
            let records = status.durable_end.map_or(0, |durable_end| end.0 - durable_end.0);
            lag.records = lag.records.max(records);
            lag.behind_ms = lag.behind_ms.max(status.lag_ms);
        }
        own_lag = own_lag
            .max(replica.leader_positions().map_or(0, |leader| offset_lag(leader.log_end_offset, end)));
    }
    for (id, lag) in follower_lags {
        let follower = id.0.to_string();
        let labels = [("follower", follower.as_str()), ("shard", shard)];
        samples.gauge(
            "broker_replication_follower_max_lag",
            "Maximum lag of the follower over the partitions that the shard leads, in records.",
            &labels,
            lag.records as f64,
        );
        samples.gauge(
            "broker_replication_follower_max_behind_ms",
            "Maximum time since the follower was last caught up, over the partitions that the shard leads, in ms.",
            &labels,
            lag.behind_ms as f64,
        );
    }
    samples.gauge(
        "kafka_server_replicafetchermanager_max_lag",
        "Maximum lag over the partitions that the shard follows, in records, as last reported by their leaders.",
        &[("shard", shard)],
        own_lag as f64,
    );
}

/// Returns how many offsets `end` is behind `leader_end`.
pub fn offset_lag(leader_end: Offset, end: Offset) -> i64 {
    (leader_end.0 - end.0).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_proposals_count_as_shrinks_or_expansions_and_rejected_ones_as_failures() {
        let counters = ReplicationCounters::default();
        counters.record_proposal(true, IsrChange { shrinks: true, expands: false });
        counters.record_proposal(true, IsrChange { shrinks: true, expands: true });
        counters.record_proposal(false, IsrChange { shrinks: true, expands: true });
        let counted = [&counters.isr_shrinks, &counters.isr_expands, &counters.failed_isr_updates];
        assert_eq!(counted.map(Counter::get), [2, 1, 1]);
    }
}

//! Metrics for open and hanging transactions in the partitions that this broker leads.

use broker_runtime::metrics::Samples;
use storage::WallClockMs;
use storage::store::UnstablePartition;

use super::Transactions;
use crate::replication::Host;

/// The grace period after the maximum transaction timeout before a transaction counts as late
/// (`ProducerStateManager.LATE_TRANSACTION_BUFFER_MS`).
const LATE_BUFFER_MS: i64 = 5 * 60_000;

/// The open transaction statistics of one shard.
#[derive(Debug, Default, PartialEq, Eq)]
struct UnstableStats {
    late_partitions: u32,
    max_age_ms: i64,
    max_lso_lag: i64,
}

impl UnstableStats {
    fn compute(
        partitions: impl Iterator<Item = UnstablePartition>,
        now: WallClockMs,
        max_timeout_ms: i32,
    ) -> UnstableStats {
        let mut stats = UnstableStats::default();
        for partition in partitions {
            let age_ms = partition.open_since_ms.map_or(0, |since_ms| now.0 - since_ms);
            stats.late_partitions += u32::from(age_ms > i64::from(max_timeout_ms) + LATE_BUFFER_MS);
            stats.max_age_ms = stats.max_age_ms.max(age_ms);
            stats.max_lso_lag = stats.max_lso_lag.max(partition.last_stable_offset_lag);
        }
        stats
    }
}

impl<H: Host> Transactions<H> {
    /// Adds metrics for the transactions that hold back the last stable offset of `partitions`, which this
    /// shard leads.
    pub fn collect_unstable(
        &self,
        shard: &str,
        partitions: impl Iterator<Item = UnstablePartition>,
        now: WallClockMs,
        samples: &mut Samples,
    ) {
        let UnstableStats { late_partitions, max_age_ms, max_lso_lag } =
            UnstableStats::compute(partitions, now, self.config.transaction_max_timeout_ms);
        samples.gauge(
            "kafka_server_replicamanager_partitions_with_late_transactions_count",
            "Partitions led by this broker with a hanging transaction: one open for five minutes longer than transaction.max.timeout.ms.",
            &[],
            f64::from(late_partitions),
        );
        let labels = [("shard", shard)];
        samples.gauge(
            "broker_open_transaction_max_age_ms",
            "Age of the oldest open transaction in the partitions that the shard leads, in ms.",
            &labels,
            max_age_ms as f64,
        );
        samples.gauge(
            "broker_last_stable_offset_max_lag",
            "Largest gap between the last stable offset and the high watermark in the partitions that the shard leads.",
            &labels,
            max_lso_lag as f64,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{PartitionId, TopicIdPartition};
    use uuid::Uuid;

    #[test]
    fn a_transaction_is_late_five_minutes_after_the_maximum_timeout() {
        let minutes = |minutes: i64| minutes * 60_000;
        let now = WallClockMs(minutes(1000));
        let partition = |age_minutes: Option<i64>, lso_lag| UnstablePartition {
            id: TopicIdPartition::new(Uuid::nil(), PartitionId(0)),
            open_since_ms: age_minutes.map(|age| now.0 - minutes(age)),
            last_stable_offset_lag: lso_lag,
        };
        let stats = |partitions: &[UnstablePartition]| {
            UnstableStats::compute(partitions.iter().copied(), now, minutes(15) as i32)
        };
        assert_eq!(stats(&[]), UnstableStats::default());
        let on_time = [partition(Some(20), 7), partition(None, 30)];
        assert_eq!(
            stats(&on_time),
            UnstableStats { late_partitions: 0, max_age_ms: minutes(20), max_lso_lag: 30 }
        );
        assert_eq!(stats(&[partition(Some(21), 0), on_time[0], partition(Some(99), 0)]).late_partitions, 2);
    }
}

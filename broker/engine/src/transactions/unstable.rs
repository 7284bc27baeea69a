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
struct Unstable {
    late: u32,
    max_age_ms: i64,
    max_held_back: i64,
}

impl Unstable {
    fn of(led: impl Iterator<Item = UnstablePartition>, now: WallClockMs, max_timeout_ms: i32) -> Unstable {
        let mut all = Unstable::default();
        for partition in led {
            let age_ms = partition.open_since_ms.map_or(0, |since_ms| now.0 - since_ms);
            all.late += u32::from(age_ms > i64::from(max_timeout_ms) + LATE_BUFFER_MS);
            all.max_age_ms = all.max_age_ms.max(age_ms);
            all.max_held_back = all.max_held_back.max(partition.held_back);
        }
        all
    }
}

impl<H: Host> Transactions<H> {
    /// Adds metrics for the transactions that hold back the last stable offset of `partitions`, which this
    /// shard leads.
    pub fn collect_unstable(
        &self,
        shard: &str,
        led: impl Iterator<Item = UnstablePartition>,
        now: WallClockMs,
        samples: &mut Samples,
    ) {
        let Unstable { late, max_age_ms, max_held_back } =
            Unstable::of(led, now, self.config.transaction_max_timeout_ms);
        samples.gauge(
            "kafka_server_replicamanager_partitions_with_late_transactions_count",
            "Partitions led by this broker with a hanging transaction: one open for five minutes longer than transaction.max.timeout.ms.",
            &[],
            f64::from(late),
        );
        let labels = [("shard", shard)];
        samples.gauge(
            "broker_open_transaction_max_age_ms",
            "Age of the oldest open transaction in the partitions that this broker leads, in ms.",
            &labels,
            max_age_ms as f64,
        );
        samples.gauge(
            "broker_last_stable_offset_max_lag",
            "Largest gap between the last stable offset and the high watermark in the partitions that this broker leads.",
            &labels,
            max_held_back as f64,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{PartitionId, TopicIdPartition};
    use uuid::Uuid;

    #[test]
    fn a_transaction_is_late_five_minutes_after_the_longest_time_out() {
        let minutes = |minutes: i64| minutes * 60_000;
        let now = WallClockMs(minutes(1000));
        let partition = |age_minutes: Option<i64>, held_back| UnstablePartition {
            id: TopicIdPartition::new(Uuid::nil(), PartitionId(0)),
            open_since_ms: age_minutes.map(|age| now.0 - minutes(age)),
            held_back,
        };
        let of = |led: &[UnstablePartition]| Unstable::of(led.iter().copied(), now, minutes(15) as i32);
        assert_eq!(of(&[]), Unstable::default());
        let usual = [partition(Some(20), 7), partition(None, 30)];
        assert_eq!(of(&usual), Unstable { late: 0, max_age_ms: minutes(20), max_held_back: 30 });
        assert_eq!(of(&[partition(Some(21), 0), usual[0], partition(Some(99), 0)]).late, 2);
    }
}

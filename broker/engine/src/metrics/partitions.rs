//! Per-partition metrics, under the names of Kafka's `Log` and `Partition` gauges.

use broker_runtime::metrics::Samples;
use coord::health::ReplicaCounts;
use coord::types::PartitionId;
use storage::{LogOffsets, Offset};

/// A replica on this broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionStats {
    pub(super) index: PartitionId,
    pub(super) size_bytes: u64,
    pub(super) offsets: LogOffsets,
    /// `None` until the replica of a tiered partition has loaded a manifest.
    pub(super) log_start: Option<Offset>,
    /// `None` on a follower.
    pub(super) replicas: Option<ReplicaCounts>,
}

impl PartitionStats {
    /// Adds all gauges of the partition.
    pub(super) fn collect(&self, topic: &str, samples: &mut Samples) {
        let labels = [("topic", topic), ("partition", &self.index.0.to_string())];
        PartitionTotals::of([self]).collect(&labels, samples);
        let LogOffsets { log_end_offset, high_watermark, last_stable_offset, .. } = self.offsets;
        if let Some(start) = self.log_start {
            samples.gauge(
                "kafka_log_log_logstartoffset",
                "Log start offset of the replica.",
                &labels,
                start.0 as f64,
            );
        }
        // As in Kafka, followers report 0, so that a sum over all brokers counts a partition once.
        let (replicas, in_sync, unstable) = self.replicas.map_or((0, 0, 0), |counts| {
            (counts.replicas as i64, counts.in_sync as i64, high_watermark.0 - last_stable_offset.0)
        });
        for (name, help, value) in [
            ("kafka_log_log_logendoffset", "Log end offset of the replica.", log_end_offset.0),
            ("kafka_cluster_partition_replicascount", "Replicas of the partition; 0 on followers.", replicas),
            ("kafka_cluster_partition_insyncreplicascount", "In-sync replicas; 0 on followers.", in_sync),
            (
                "kafka_cluster_partition_laststableoffsetlag",
                "Offsets between the last stable offset and the high watermark; 0 on followers.",
                unstable,
            ),
        ] {
            samples.gauge(name, help, &labels, value as f64);
        }
    }
}

/// The gauges that can be summed over partitions.
#[derive(Debug, Default)]
pub(super) struct PartitionTotals {
    size_bytes: u64,
    under_replicated: usize,
    under_min_isr: usize,
    at_min_isr: usize,
}

impl PartitionTotals {
    pub(super) fn of<'a>(partitions: impl IntoIterator<Item = &'a PartitionStats>) -> Self {
        let mut totals = PartitionTotals::default();
        for partition in partitions {
            totals.size_bytes += partition.size_bytes;
            let Some(counts) = partition.replicas else { continue };
            let problems = counts.problems();
            totals.under_replicated += problems.under_replicated;
            totals.under_min_isr += problems.under_min_isr;
            totals.at_min_isr += usize::from(counts.in_sync == counts.effective_min_insync_replicas());
        }
        totals
    }

    pub(super) fn collect(&self, labels: &[(&str, &str)], samples: &mut Samples) {
        samples.gauge("kafka_log_log_size", "Size of the replica, in bytes.", labels, self.size_bytes as f64);
        for (name, help, count) in [
            (
                "kafka_cluster_partition_underreplicated",
                "1 on the leader of an under-replicated partition.",
                self.under_replicated,
            ),
            (
                "kafka_cluster_partition_underminisr",
                "1 on the leader of a partition with fewer in-sync replicas than min.insync.replicas.",
                self.under_min_isr,
            ),
            (
                "kafka_cluster_partition_atminisr",
                "1 on the leader of a partition with exactly min.insync.replicas in-sync replicas.",
                self.at_min_isr,
            ),
        ] {
            samples.gauge(name, help, labels, count as f64);
        }
    }
}

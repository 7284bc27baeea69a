//! Metrics of a shard's group coordinators, under Kafka's Prometheus names where it has an equivalent.

use std::collections::BTreeMap;

use broker_runtime::metrics::{Counter, Samples};
use coord::group::GroupRecord;
use coord::group::memory::Pool;

use super::Groups;
use crate::replication::Host;

/// The pairs of group type and group state that an existing group can have.
const GROUP_STATES: [(&str, &str); 15] = [
    ("classic", "empty"),
    ("classic", "preparingrebalance"),
    ("classic", "completingrebalance"),
    ("classic", "stable"),
    ("consumer", "empty"),
    ("consumer", "assigning"),
    ("consumer", "reconciling"),
    ("consumer", "stable"),
    ("share", "empty"),
    ("share", "stable"),
    ("streams", "empty"),
    ("streams", "notready"),
    ("streams", "assigning"),
    ("streams", "reconciling"),
    ("streams", "stable"),
];

/// The counters of one shard.
#[derive(Debug, Default)]
pub struct GroupMetrics {
    /// Offsets committed: one for each partition of each commit.
    pub offset_commits: Counter,
    /// Offsets that expired or were deleted, including with their group or topic.
    pub offsets_removed: Counter,
    /// Generations of classic groups, and epochs of other groups, that were written.
    pub generations: Counter,
}

impl GroupMetrics {
    /// Updates the counters for appended records.
    pub fn count_records(&self, records: &[GroupRecord<'_>]) {
        for record in records {
            match record {
                GroupRecord::OffsetCommit(_, Some(_)) => self.offset_commits.increment(),
                GroupRecord::OffsetCommit(_, None) => self.offsets_removed.increment(),
                GroupRecord::GroupMetadata(_, Some(_))
                | GroupRecord::ConsumerGroupMetadata(_, Some(_))
                | GroupRecord::ShareGroupMetadata(_, Some(_))
                | GroupRecord::StreamsGroupMetadata(_, Some(_)) => {
                    self.generations.increment();
                }
                _ => {}
            }
        }
    }
}

impl<H: Host> Groups<H> {
    /// Adds this shard's samples. `missing` is the number of `__consumer_offsets` partitions that it leads
    /// but that have no coordinator.
    pub fn collect(&self, shard: &str, missing: usize, samples: &mut Samples) {
        const PREFIX: &str = "kafka_server_group_coordinator_metrics";
        let mut offsets = 0;
        // Export every state, so that graphs show zero instead of a gap.
        let zeros = GROUP_STATES.iter().map(|(kind, state)| ((kind.to_string(), state.to_string()), 0));
        let mut groups: BTreeMap<(String, String), u64> = zeros.collect();
        let states = self.coordinators.visit_and_count(|coordinator| {
            offsets += coordinator.offset_count();
            for group in coordinator.list_groups(&[], &[]) {
                let state = (group.group_type.to_lowercase(), group.group_state.to_lowercase());
                *groups.entry(state).or_default() += 1;
            }
        });
        for (state, count) in states.into_iter().chain([("missing", missing)]) {
            samples.gauge(
                &format!("{PREFIX}_num_partitions"),
                "Partitions of __consumer_offsets by coordinator state.",
                &[("state", state)],
                count as f64,
            );
        }
        for ((protocol, state), count) in &groups {
            samples.gauge(
                &format!("{PREFIX}_group_count"),
                "Groups by protocol and state.",
                &[("protocol", protocol), ("state", state)],
                *count as f64,
            );
        }
        samples.gauge(
            &format!("{PREFIX}_num_offsets"),
            "Committed offsets currently stored.",
            &[],
            offsets as f64,
        );
        let (metrics, common) = (&self.metrics, &self.coordinators.metrics);
        let counters = [
            ("offset_commit_total", "Offsets committed.", &metrics.offset_commits),
            (
                "offset_removal_total",
                "Offsets that expired or were deleted, including with their group or topic.",
                &metrics.offsets_removed,
            ),
            (
                "group_generation_total",
                "Classic group generations and epochs of other groups written.",
                &metrics.generations,
            ),
            (
                "append_refused_total",
                "Group state changes that could not be appended.",
                &common.rejected_appends,
            ),
            ("partition_load_total", "Attempts to load a partition, including failed ones.", &common.loads),
            (
                "partition_load_time_ms_total",
                "Total time spent loading partitions, in ms.",
                &common.load_ms_sum,
            ),
        ];
        for (name, help, counter) in counters {
            samples.counter(&format!("{PREFIX}_{name}"), help, &[], counter.get());
        }
        let labels = [("shard", shard)];
        samples.gauge(
            &format!("{PREFIX}_partition_load_time_max"),
            "Longest time taken to load a partition, in ms.",
            &labels,
            common.load_ms_max.get() as f64,
        );
        samples.gauge(
            "broker_group_requests_waiting",
            "JoinGroup and SyncGroup requests waiting for their group.",
            &labels,
            self.coordinators.delayed.len() as f64,
        );
        self.collect_memory(shard, samples);
    }

    fn collect_memory(&self, shard: &str, samples: &mut Samples) {
        for pool in Pool::ALL {
            let labels = [("shard", shard), ("pool", pool.name())];
            samples.gauge(
                "broker_group_memory_bytes",
                "Estimated memory used by group coordinators, in bytes.",
                &labels,
                self.memory.used_bytes(pool) as f64,
            );
            samples.gauge(
                "broker_group_memory_limit_bytes",
                "Limit at which a group coordinator memory pool rejects new entries, in bytes.",
                &labels,
                self.memory.limit_bytes(pool) as f64,
            );
            samples.counter(
                "broker_group_memory_rejections_total",
                "Joins, assignments and offsets rejected because a pool was full.",
                &labels,
                self.memory.rejections(pool),
            );
        }
    }
}

//! Metrics of the metadata quorum and the cluster, under Kafka's Prometheus names where it has an equivalent.
//! Collected on shard 0.

use std::cell::Cell;
use std::rc::Rc;

use broker_runtime::metrics::{Counter, Samples};
use coord::health::ProblemKind;
use coord::metadata::stats::cluster_stats;
use coord::metadata::{MetadataImage, MetadataRecord};
use coord::types::BrokerId;
use storage::{MonotonicMs, TopicIdPartition};

use super::apply::Stage;
use super::host::ControllerHost;
use super::{Quorum, connectivity, health};

/// The counters of this node's quorum member and controller.
#[derive(Debug, Default)]
pub(super) struct QuorumCounters {
    pub appended_entries: Counter,
    pub received_entries: Counter,
    pub commits: Counter,
    pub commit_time_ms: Counter,
    pub sent_bytes: Counter,
    pub received_bytes: Counter,
    pub requests: Counter,
    pub responses: Counter,
    unclean_elections: Counter,
    leaderless_since_ms: Cell<Option<MonotonicMs>>,
    election_ms_max: Cell<i64>,
}

impl QuorumCounters {
    /// Counts the unclean elections among `records`, which `image` does not include yet.
    pub(super) fn count_unclean_elections(&self, image: &MetadataImage, records: &[MetadataRecord]) {
        for record in records {
            if let MetadataRecord::PartitionChange { topic_id, partition, state } = record
                && let Some(before) = image.partition(TopicIdPartition::new(*topic_id, *partition))
                && state.last_unclean_epoch > before.last_unclean_epoch
                && state.leader != before.leader
            {
                self.unclean_elections.increment();
            }
        }
    }

    /// Called when the leader or the term has changed.
    pub(super) fn time_election(&self, leader: BrokerId, now_ms: MonotonicMs) {
        let since_ms = self.leaderless_since_ms.take().unwrap_or(now_ms);
        match leader.is_some() {
            true => self.election_ms_max.set(self.election_ms_max.get().max(now_ms - since_ms)),
            false => self.leaderless_since_ms.set(Some(since_ms)),
        }
    }

    fn collect(&self, samples: &mut Samples) {
        samples.gauge(
            "kafka_server_raft_metrics_election_latency_max",
            "Longest election of a quorum leader that this node has seen since it started, in ms.",
            &[],
            self.election_ms_max.get() as f64,
        );
        let counters = [
            (
                "broker_quorum_appended_entries_total",
                "Metadata log entries appended as the leader.",
                &self.appended_entries,
            ),
            (
                "broker_quorum_received_entries_total",
                "Metadata log entries received from the leader.",
                &self.received_entries,
            ),
            ("broker_quorum_commits_total", "Controller commands that waited for a commit.", &self.commits),
            (
                "broker_quorum_commit_time_ms_total",
                "Total time that controller commands waited for a commit, in ms.",
                &self.commit_time_ms,
            ),
            (
                "kafka_server_raftchannelmetrics_outgoing_byte_total",
                "Bytes sent to quorum members.",
                &self.sent_bytes,
            ),
            (
                "kafka_server_raftchannelmetrics_incoming_byte_total",
                "Bytes received from quorum members.",
                &self.received_bytes,
            ),
            (
                "kafka_server_raftchannelmetrics_request_total",
                "Requests sent to quorum members.",
                &self.requests,
            ),
            (
                "kafka_server_raftchannelmetrics_response_total",
                "Responses received from quorum members.",
                &self.responses,
            ),
            (
                "kafka_controller_controllerstats_uncleanleaderelections_total",
                "Unclean leader elections by this node as the active controller.",
                &self.unclean_elections,
            ),
        ];
        for (name, help, counter) in counters {
            samples.counter(name, help, &[], counter.get());
        }
    }
}

/// Adds the metrics, if this is shard 0 and it has joined the quorum.
pub fn collect<H: ControllerHost>(shard: &Rc<H>, samples: &mut Samples) {
    let Some(quorum) = shard.metadata().quorum() else { return };
    collect_quorum(shard, &quorum, samples);
    quorum.counters.collect(samples);
    collect_health(shard, samples);
    let is_broker = f64::from(shard.controller_config().is_broker);
    samples.gauge("broker_node_is_broker", "1 unless this node is only a controller.", &[], is_broker);
    if shard.controller_config().is_broker {
        let help = "Kafka's broker state: 1 starting, 2 recovering or fenced, 3 running, 7 shutting down.";
        samples.gauge("kafka_server_kafkaserver_brokerstate", help, &[], broker_state(&**shard).into());
    }
    // Only controllers export cluster metrics, so that a sum over all nodes does not count broker-only nodes.
    if shard.controller_config().is_controller {
        collect_cluster(shard, samples);
    }
}

fn broker_state(shard: &impl ControllerHost) -> u8 {
    let is_unfenced = shard.image().broker(shard.broker_id()).is_some_and(|broker| !broker.fenced);
    match shard.metadata().applied.stage() {
        Stage::Loading => 1,
        Stage::Open if is_unfenced => 3,
        Stage::Opening | Stage::Open => 2,
        Stage::Closing => 7,
    }
}

fn collect_health<H: ControllerHost>(shard: &Rc<H>, samples: &mut Samples) {
    let is_excluded = connectivity::exclusion(shard).is_some_and(|reason| !reason.stays_ready());
    let help = "1 if this node is isolated or its cluster rejects it, so that it does not report ready.";
    samples.gauge("broker_node_excluded", help, &[], f64::from(is_excluded));
    let problems = health::problems(&**shard).unwrap_or_default();
    for kind in ProblemKind::VISIBLE_TO_CONTROLLER {
        samples.gauge(
            "broker_cluster_problems",
            "Problems that `brokerctl cluster --check` reports, by kind. Always 0 on a node that follows an active controller.",
            &[("kind", kind.name())],
            problems.iter().filter(|problem| problem.kind == kind).count() as f64,
        );
    }
}

fn collect_quorum<H: ControllerHost>(shard: &Rc<H>, quorum: &Quorum<H>, samples: &mut Samples) {
    let (status, members) = (quorum.status(), quorum.members());
    let me = shard.broker_id();
    let gauges = [
        (
            "kafka_server_raft_metrics_current_leader",
            "Node id of the metadata quorum leader, or -1 if unknown.",
            f64::from(status.leader.0),
        ),
        (
            "kafka_server_raft_metrics_current_epoch",
            "Current epoch of the metadata quorum.",
            status.term as f64,
        ),
        (
            "kafka_server_raft_metrics_current_vote",
            "Node id that this node has voted for in the current epoch, or -1.",
            f64::from(quorum.voted_for.get().0),
        ),
        (
            "kafka_server_raft_metrics_high_watermark",
            "Index of the last metadata log entry known to be committed.",
            status.commit_index as f64,
        ),
        (
            "kafka_server_raft_metrics_log_end_offset",
            "Index of the last entry in this node's metadata log.",
            status.last_index as f64,
        ),
        (
            "kafka_server_raft_metrics_number_of_voters",
            "Number of voters in the metadata quorum.",
            members.voters.len() as f64,
        ),
        (
            "kafka_server_raft_metrics_number_of_observers",
            "Number of observers of the metadata quorum.",
            members.learners.len() as f64,
        ),
        (
            "kafka_server_raft_metrics_is_voter",
            "1 if this node is a voter.",
            f64::from(members.voters.contains(&me)),
        ),
        (
            "broker_quorum_applied_index",
            "Index of the last metadata log entry applied by all shards.",
            shard.metadata().applied.index() as f64,
        ),
        (
            "broker_quorum_links",
            "Number of quorum members this node has a link to.",
            quorum.connected_members().len() as f64,
        ),
    ];
    for (name, help, value) in gauges {
        samples.gauge(name, help, &[], value);
    }
}

fn collect_cluster<H: ControllerHost>(shard: &Rc<H>, samples: &mut Samples) {
    let counts = cluster_stats(&shard.image());
    let gauges = [
        (
            "active_controller_count",
            "1 on the active controller, otherwise 0. The sum over all nodes should be 1.",
            usize::from(shard.metadata().is_active()),
        ),
        ("active_broker_count", "Number of unfenced brokers.", counts.active_brokers),
        ("fenced_broker_count", "Number of registered brokers that are fenced.", counts.fenced_brokers),
        ("global_topic_count", "Number of topics in the cluster.", counts.topics),
        ("global_partition_count", "Number of partitions in the cluster.", counts.partitions),
        ("offline_partitions_count", "Number of partitions without a leader.", counts.offline),
        (
            "preferred_replica_imbalance_count",
            "Number of partitions whose leader is not the preferred replica.",
            counts.preferred_replica_imbalance,
        ),
    ];
    for (name, help, count) in gauges {
        samples.gauge(&format!("kafka_controller_{name}"), help, &[], count as f64);
    }
}

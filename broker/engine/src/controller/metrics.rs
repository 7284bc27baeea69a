//! Metrics of the metadata quorum and the cluster, under Kafka's Prometheus names where it has an equivalent.
//! Collected on shard 0.

use std::rc::Rc;

use broker_runtime::metrics::Samples;
use coord::health::ProblemKind;
use coord::metadata::stats::cluster_stats;

use super::host::ControllerHost;
use super::{Quorum, connectivity, health};

/// Adds the metrics, if this is shard 0 and it has joined the quorum.
pub fn collect<H: ControllerHost>(shard: &Rc<H>, samples: &mut Samples) {
    let Some(quorum) = shard.metadata().quorum() else { return };
    collect_quorum(shard, &quorum, samples);
    collect_health(shard, samples);
    // Only controllers export cluster metrics, so that a sum over all nodes does not count broker-only nodes.
    if shard.controller_config().is_controller {
        collect_cluster(shard, samples);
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

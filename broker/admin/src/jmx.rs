//! Derives the names that the JMX exporter gives Kafka's metrics from this broker's own, on each scrape.
//!
//! The usual exporter rules, Strimzi's and Confluent's, agree on most gauges. A meter is `NAME_total` in the
//! former and `NAMEpersec` in the latter, and is a counter in both.

use std::collections::BTreeMap;

use broker_runtime::metrics::{Kind, Samples};

/// The minimum period that rates and averages cover, which is Kafka's sample window.
const WINDOW_SECONDS: f64 = 30.0;

const GROUPS: &str = "kafka_server_group_coordinator_metrics_group_count";
const SOFTWARE: &str = "broker_connections";

/// How a metric follows from its source.
#[derive(Clone, Copy)]
enum Rule {
    /// The sum over all series.
    Sum,
    /// The maximum over all series, with these labels and values.
    Max(&'static [(&'static str, &'static str)]),
    /// The sums by the given labels, each with its name in the source and in the result.
    SumBy(&'static [(&'static str, &'static str)]),
    /// The sum over the series with these label values.
    SumWhere(&'static [(&'static str, &'static str)]),
    /// The increase per second within the window.
    Rate,
    /// The increase within the window, divided by that of another counter.
    Average(&'static str),
    /// The fraction of the window that the shards did not use. The source is their CPU time in seconds.
    Idle,
}

use Rule::{Average, Idle, Max, Rate, Sum, SumBy, SumWhere};

/// The metrics of one of Kafka's MBean types.
struct Aliases {
    prefix: &'static str,
    /// A gauge that must be 1 for the node to report them.
    condition: Option<&'static str>,
    /// The names after the prefix, the rule, and the source.
    metrics: &'static [(&'static [&'static str], Rule, &'static str)],
}

const IF_BROKER: Option<&str> = Some("broker_node_is_broker");
/// The usual queries sum the cluster-wide counts over all nodes.
const IF_ACTIVE_CONTROLLER: Option<&str> = Some("kafka_controller_active_controller_count");

#[rustfmt::skip]
const ALIASES: &[Aliases] = &[
    Aliases { prefix: "kafka_server_replicamanager", condition: IF_BROKER, metrics: &[
        (&["leadercount"], Sum, "kafka_server_replicamanager_leader_count"),
        (&["partitioncount"], Sum, "kafka_server_replicamanager_partition_count"),
        (&["underreplicatedpartitions"], Sum, "kafka_server_replicamanager_under_replicated_partitions"),
        (&["underminisrpartitioncount"], Sum, "kafka_server_replicamanager_under_min_isr_partition_count"),
        (&["atminisrpartitioncount"], Sum, "kafka_server_replicamanager_at_min_isr_partition_count"),
        (&["offlinereplicacount"], Sum, "kafka_server_replicamanager_offline_replica_count"),
        (&["reassigningpartitions"], Sum, "kafka_server_replicamanager_reassigning_partitions"),
        (&["partitionswithlatetransactionscount"], Sum,
            "kafka_server_replicamanager_partitions_with_late_transactions_count"),
        (&["straypartitionscount"], Sum, "broker_log_stray_partitions"),
        (&["isrshrinks_total", "isrshrinkspersec"], Sum, "kafka_server_replicamanager_isr_shrinks_total"),
        (&["isrexpands_total", "isrexpandspersec"], Sum, "kafka_server_replicamanager_isr_expands_total"),
        (&["failedisrupdates_total", "failedisrupdatespersec"], Sum,
            "kafka_server_replicamanager_failed_isr_updates_total"),
    ] },
    Aliases { prefix: "kafka_server_replicafetchermanager", condition: IF_BROKER, metrics: &[
        // Only Confluent's rules lowercase the names of labels.
        (&["maxlag"], Max(&[("clientId", "Replica"), ("clientid", "Replica")]),
            "kafka_server_replicafetchermanager_max_lag"),
    ] },
    Aliases { prefix: "kafka_server_brokertopicmetrics", condition: IF_BROKER, metrics: &[
        (&["replicationbytesinpersec"], Sum, "kafka_server_brokertopicmetrics_replicationbytesin_total"),
        (&["replicationbytesoutpersec"], Sum, "kafka_server_brokertopicmetrics_replicationbytesout_total"),
        (&["producemessageconversionspersec"], Sum,
            "kafka_server_brokertopicmetrics_producemessageconversions_total"),
        (&["fetchmessageconversionspersec"], Sum,
            "kafka_server_brokertopicmetrics_fetchmessageconversions_total"),
    ] },
    Aliases { prefix: "kafka_controller", condition: None, metrics: &[
        (&["kafkacontroller_activecontrollercount"], Sum, "kafka_controller_active_controller_count"),
        (&["controllerstats_uncleanleaderelectionspersec"], Sum,
            "kafka_controller_controllerstats_uncleanleaderelections_total"),
    ] },
    Aliases { prefix: "kafka_controller_kafkacontroller", condition: IF_ACTIVE_CONTROLLER, metrics: &[
        (&["activebrokercount"], Sum, "kafka_controller_active_broker_count"),
        (&["fencedbrokercount"], Sum, "kafka_controller_fenced_broker_count"),
        (&["globaltopiccount"], Sum, "kafka_controller_global_topic_count"),
        (&["globalpartitioncount"], Sum, "kafka_controller_global_partition_count"),
        (&["offlinepartitionscount"], Sum, "kafka_controller_offline_partitions_count"),
        (&["preferredreplicaimbalancecount"], Sum, "kafka_controller_preferred_replica_imbalance_count"),
    ] },
    Aliases { prefix: "kafka_server_raftmetrics", condition: None, metrics: &[
        (&["current_leader"], Sum, "kafka_server_raft_metrics_current_leader"),
        (&["current_epoch"], Sum, "kafka_server_raft_metrics_current_epoch"),
        (&["current_vote"], Sum, "kafka_server_raft_metrics_current_vote"),
        (&["high_watermark"], Sum, "kafka_server_raft_metrics_high_watermark"),
        (&["log_end_offset"], Sum, "kafka_server_raft_metrics_log_end_offset"),
        (&["number_of_voters"], Sum, "kafka_server_raft_metrics_number_of_voters"),
        (&["number_of_observers"], Sum, "kafka_server_raft_metrics_number_of_observers"),
    ] },
    Aliases { prefix: "kafka_server", condition: None, metrics: &[
        (&["raftmetrics_election_latency_max"], Sum, "kafka_server_raft_metrics_election_latency_max"),
        (&["raftmetrics_append_records_rate", "raft_metrics_append_records_rate"], Rate,
            "broker_quorum_appended_entries_total"),
        (&["raftmetrics_fetch_records_rate", "raft_metrics_fetch_records_rate"], Rate,
            "broker_quorum_received_entries_total"),
        (&["raftmetrics_commit_latency_avg", "raft_metrics_commit_latency_avg"],
            Average("broker_quorum_commits_total"), "broker_quorum_commit_time_ms_total"),
    ] },
    Aliases { prefix: "kafka_coordinator_group_groupmetadatamanager", condition: IF_BROKER, metrics: &[
        (&["numoffsets"], Sum, "kafka_server_group_coordinator_metrics_num_offsets"),
        (&["numgroups"], SumWhere(&[("protocol", "classic")]), GROUPS),
        (&["numgroupsempty"], SumWhere(&[("protocol", "classic"), ("state", "empty")]), GROUPS),
        (&["numgroupsstable"], SumWhere(&[("protocol", "classic"), ("state", "stable")]), GROUPS),
        (&["numgroupspreparingrebalance"], SumWhere(&[("state", "preparingrebalance")]), GROUPS),
        (&["numgroupscompletingrebalance"], SumWhere(&[("state", "completingrebalance")]), GROUPS),
    ] },
    Aliases { prefix: "kafka_server_socketservermetrics", condition: None, metrics: &[
        (&["connection_count"], SumBy(&[("listener", "listener")]), SOFTWARE),
        (&["connections"], SumBy(&[
            ("client_software_name", "client_software_name"),
            ("client_software_version", "client_software_version"),
            ("listener", "listener"),
        ]), SOFTWARE),
        (&["connection_creation_total"], Sum, "kafka_server_socket_server_metrics_connection_creation_total"),
        (&["connection_creation_rate"], Rate, "kafka_server_socket_server_metrics_connection_creation_total"),
        (&["connection_close_total"], Sum, "kafka_server_socket_server_metrics_connection_close_total"),
        (&["connection_close_rate"], Rate, "kafka_server_socket_server_metrics_connection_close_total"),
        (&["incoming_byte_total"], Sum, "kafka_server_socket_server_metrics_incoming_byte_total"),
        (&["outgoing_byte_total"], Sum, "kafka_server_socket_server_metrics_outgoing_byte_total"),
        (&["successful_authentication_total"], Sum,
            "kafka_server_socket_server_metrics_successful_authentication_total"),
        (&["failed_authentication_total"], Sum,
            "kafka_server_socket_server_metrics_failed_authentication_total"),
    ] },
    Aliases { prefix: "kafka_server_socket_server_metrics", condition: None, metrics: &[
        (&["connections_software"], SumBy(&[
            ("client_software_name", "clientSoftwareName"),
            ("client_software_version", "clientSoftwareVersion"),
            ("listener", "listener"),
        ]), SOFTWARE),
        (&["connection_creation_rate"], Rate, "kafka_server_socket_server_metrics_connection_creation_total"),
        (&["connection_close_rate"], Rate, "kafka_server_socket_server_metrics_connection_close_total"),
    ] },
    Aliases { prefix: "kafka_network", condition: None, metrics: &[
        (&["requestmetrics_requestspersec"], SumBy(&[("request", "request")]),
            "kafka_network_requestmetrics_requests_total"),
        (&["socketserver_networkprocessoravgidle_percent", "socketserver_networkprocessoravgidlepercent"],
            Idle, "broker_shard_cpu_seconds_total"),
    ] },
    Aliases { prefix: "kafka_server_kafkarequesthandlerpool", condition: None, metrics: &[
        (&["requesthandleravgidle_percent", "requesthandleravgidlepercent_total"], Idle,
            "broker_shard_cpu_seconds_total"),
        (&["requesthandleravgidlepercent_oneminuterate"], Idle, "broker_shard_cpu_seconds_total"),
    ] },
    Aliases { prefix: "kafka_server_fetchsessioncache", condition: IF_BROKER, metrics: &[
        (&["numincrementalfetchsessions"], Sum, "broker_fetch_sessions"),
        (&["numincrementalfetchpartitionscached"], Sum, "broker_fetch_session_partitions"),
        (&["incrementalfetchsessionevictions_total", "incrementalfetchsessionevictionspersec"], Sum,
            "broker_fetch_session_evictions_total"),
    ] },
    Aliases { prefix: "kafka", condition: IF_BROKER, metrics: &[
        (&["log_log_tiersize"], Sum, "broker_remote_log_bytes"),
        (&["tier_tasks_archive_tierarchiver_bytespersec"], Sum, "broker_remote_uploaded_bytes_total"),
        (&["tier_tasks_archive_tierarchiver_totallag"], Sum, "broker_remote_upload_lag_bytes"),
    ] },
];

/// The sums of the counters behind rates and averages, at one scrape. All are 0 at startup.
#[derive(Default)]
struct Checkpoint {
    uptime_seconds: f64,
    sums: BTreeMap<&'static str, f64>,
}

/// Adds the derived metrics to each scrape. The window does not depend on how many scrapers there are.
#[derive(Default)]
pub(crate) struct JmxNames {
    window_start: Checkpoint,
    next_window_start: Checkpoint,
}

impl JmxNames {
    /// Adds each metric whose source is in `samples`.
    pub(crate) fn derive(&mut self, uptime_seconds: f64, samples: &mut Samples) {
        self.advance_window(uptime_seconds, samples);
        for aliases in ALIASES {
            if aliases.condition.is_some_and(|gauge| samples.sum(gauge) != Some(1.0)) {
                continue;
            }
            for &(names, rule, source) in aliases.metrics {
                let Some(source_kind) = samples.kind(source) else { continue };
                let kind = if matches!(rule, Rate | Average(_) | Idle) { Kind::Gauge } else { source_kind };
                let help = format!("Derived from `{source}`{}.", rule.describe());
                for (labels, value) in self.evaluate(rule, source, uptime_seconds, samples) {
                    let labels: Vec<_> = labels.iter().map(|(label, text)| (*label, text.as_str())).collect();
                    for name in names {
                        samples.number(&format!("{}_{name}", aliases.prefix), kind, &help, &labels, value);
                    }
                }
            }
        }
    }

    fn advance_window(&mut self, uptime_seconds: f64, samples: &Samples) {
        if uptime_seconds - self.next_window_start.uptime_seconds < WINDOW_SECONDS {
            return;
        }
        let metrics = ALIASES.iter().flat_map(|aliases| aliases.metrics);
        let counters = metrics.flat_map(|&(_, rule, source)| match rule {
            Rate | Idle => vec![source],
            Average(divisor) => vec![source, divisor],
            _ => Vec::new(),
        });
        let sums = counters.filter_map(|name| Some((name, samples.sum(name)?))).collect();
        self.window_start =
            std::mem::replace(&mut self.next_window_start, Checkpoint { uptime_seconds, sums });
    }

    /// Returns the labels and values of the result. Values with equal labels are to be summed.
    fn evaluate(
        &self,
        rule: Rule,
        source: &str,
        uptime_seconds: f64,
        samples: &Samples,
    ) -> Vec<(Vec<(&'static str, String)>, f64)> {
        let seconds = uptime_seconds - self.window_start.uptime_seconds;
        let increase = |name: &str| {
            let before = self.window_start.sums.get(name).copied().unwrap_or(0.0);
            (samples.sum(name).unwrap_or(0.0) - before).max(0.0)
        };
        let series = samples.series(source);
        let value = match rule {
            SumBy(kept) => {
                let by_labels = series.map(|series| {
                    let labels = kept.iter().map(|(from, to)| (*to, series.label(from).to_owned()));
                    (labels.collect(), series.value)
                });
                return by_labels.collect();
            }
            Sum => samples.sum(source).unwrap_or(0.0),
            Max(labels) => {
                let labels = labels.iter().map(|&(label, text)| (label, text.to_owned())).collect();
                return vec![(labels, series.map(|series| series.value).fold(0.0, f64::max))];
            }
            SumWhere(wanted) => series
                .filter(|series| wanted.iter().all(|(label, text)| series.label(label) == *text))
                .fold(0.0, |sum, series| sum + series.value),
            Rate => increase(source) / seconds,
            // NaN without events, as in Kafka.
            Average(divisor) => increase(source) / increase(divisor),
            Idle => (1.0 - increase(source) / seconds / series.count() as f64).max(0.0),
        };
        vec![(Vec::new(), value)]
    }
}

impl Rule {
    fn describe(self) -> String {
        match self {
            Sum | SumBy(_) => String::new(),
            Max(_) => ": the maximum".to_owned(),
            SumWhere(wanted) => {
                let values: Vec<_> = wanted.iter().map(|(_, text)| *text).collect();
                format!(": only {}", values.join(" and "))
            }
            Rate => ": the recent rate per second".to_owned(),
            Average(_) => ": the recent average".to_owned(),
            Idle => ": the recent idle fraction, from 0 to 1".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_fraction_covers_a_recent_window_however_often_it_is_scraped() {
        let mut names = JmxNames::default();
        let mut idle = |uptime_seconds, cpu_seconds| {
            let mut samples = Samples::default();
            for shard in ["0", "1"] {
                let labels = [("shard", shard)];
                samples.number("broker_shard_cpu_seconds_total", Kind::Counter, "", &labels, cpu_seconds);
            }
            names.derive(uptime_seconds, &mut samples);
            samples.sum("kafka_network_socketserver_networkprocessoravgidle_percent")
        };
        assert_eq!(idle(40.0, 10.0), Some(0.75));
        assert_eq!(idle(80.0, 50.0), Some(0.0));
        assert_eq!(idle(80.0, 50.0), Some(0.0));
        assert_eq!(idle(120.0, 50.0), Some(1.0));
    }

    #[test]
    fn nothing_is_derived_without_a_source() {
        let mut samples = Samples::default();
        JmxNames::default().derive(1.0, &mut samples);
        assert_eq!(samples.to_text(), "");
    }
}

# kafka-cluster, kafka-broker-api-versions, kafka-metadata-quorum describe, kafka-features, kafka-replica-verification. Sourced by run.

cluster() {
  kafka_cluster cluster-id | grep -E '^Cluster ID: [A-Za-z0-9_-]{22}$'
  prints "unfenced" kafka_cluster list-endpoints --include-fenced-brokers
  prints "ListOffsets(2): 0 to 11" kafka_cluster api-versions
  prints "Fetch(1): 0 to 18" tool BrokerApiVersionsCommand
  prints "HighWatermark:" quorum describe --status
  prints "Leader" quorum describe --replication --human-readable
}

features() { tool FeatureCommand "$@"; }
level_is() { equals "$(features describe | awk -v name="$1" '$2 == name { print $8 }')" "$2" "level of $1"; }
feature_levels() {
  level_is metadata.version 4.4-IV2
  prints "kraft.version" features describe --node-id "$(first_broker)"
  prints "can be downgraded to 1" features downgrade --feature transaction.version=1 --dry-run
  level_is transaction.version 2
  prints "was disabled" features disable --feature group.version
  eventually 30 level_is group.version 0
  prints "share.version was upgraded to 2" features upgrade --release-version 4.4
  eventually 30 level_is group.version 1
  prints "was upgraded to 2" features upgrade --feature transaction.version=2
  refused "only supports versions 33-33" FeatureCommand downgrade --release-version 4.3
}

replicas_agree() {
  during_case org.apache.kafka.tools.ReplicaVerificationTool --broker-list "$BOOTSTRAP" --topics-include "$topic-keyed" --time -2 --report-interval-ms 100 --max-wait-ms 100
  eventually 60 has "$scratch/running" "max lag is 0 for partition $topic-keyed-0 at offset 4"
  lacks "$scratch/running" "unmatched"
}

inspection_cases() {
  test_case "kafka-cluster, kafka-broker-api-versions and kafka-metadata-quorum describe the cluster" cluster
  test_case "kafka-features describes, downgrades, disables, and upgrades to release 4.4" feature_levels
  # The tool has no security options.
  [ -n "${CLIENT_PROPERTIES:-}" ] || test_case "kafka-replica-verification finds equal replicas" replicas_agree
}

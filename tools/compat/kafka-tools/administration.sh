# kafka-configs, kafka-topics --alter, kafka-delete-records, kafka-log-dirs. Sourced by run.

alter_partitions() {
  topics --alter --topic "$topic" --partitions 5
  topics --describe --topic "$topic" >"$scratch/o"
  has "$scratch/o" "PartitionCount: 5"
  refused "InvalidPartitionsException" TopicCommand --alter --topic "$topic" --partitions 2
}
topic_config() {
  configs --alter --entity-type topics --entity-name "$topic" --add-config retention.ms=3600000,cleanup.policy=[compact,delete] >"$scratch/o"
  has "$scratch/o" "Completed updating config for topic $topic."
  configs --describe --entity-type topics --entity-name "$topic" >"$scratch/o"
  has "$scratch/o" "retention.ms=3600000 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=3600000"
  has "$scratch/o" "cleanup.policy=compact,delete"
  configs --alter --entity-type topics --entity-name "$topic" --delete-config cleanup.policy --add-config retention.ms=-1 >/dev/null
  configs --describe --entity-type topics --entity-name "$topic" >"$scratch/o"
  has "$scratch/o" "retention.ms=-1"
  lacks "$scratch/o" "cleanup.policy"
  configs --describe --all --entity-type topics --entity-name "$topic" >"$scratch/o"
  has "$scratch/o" "cleanup.policy=delete sensitive=false synonyms={DEFAULT_CONFIG:log.cleanup.policy=delete}"
}
topic_config_wrong() {
  local status=0
  configs --alter --entity-type topics --entity-name "$topic" --add-config no.such.config=1 >"$scratch/o" 2>&1 || status=$?
  [ $status != 0 ]
  has "$scratch/o" "no.such.config"
  status=0
  configs --alter --entity-type topics --entity-name "$topic" --add-config retention.ms=soon >"$scratch/o" 2>&1 || status=$?
  [ $status != 0 ]
  has "$scratch/o" "InvalidConfigurationException"
  configs --describe --entity-type topics --entity-name "$topic" >"$scratch/o"
  has "$scratch/o" "retention.ms=-1"
}
broker_config() {
  configs --alter --entity-type brokers --entity-default --add-config log.retention.bytes=70000000000 >/dev/null
  configs --describe --entity-type brokers --entity-default >"$scratch/o"
  has "$scratch/o" "log.retention.bytes=70000000000"
  configs --alter --entity-type brokers --entity-default --delete-config log.retention.bytes >/dev/null
  configs --describe --entity-type brokers --entity-default >"$scratch/o"
  lacks "$scratch/o" "log.retention.bytes"
}
delete_records() {
  local end
  end=$(tool GetOffsetShell --topic-partitions "$topic:0" --time latest | cut -d: -f3)
  printf '{"partitions":[{"topic":"%s","partition":0,"offset":%d},{"topic":"%s","partition":2,"offset":-1}],"version":1}' "$topic" 10 "$topic" >"$scratch/delete.json"
  tool DeleteRecordsCommand --offset-json-file "$scratch/delete.json" >"$scratch/o"
  has "$scratch/o" "low_watermark: 10"
  equals "$(tool GetOffsetShell --topic-partitions "$topic:0" --time earliest)" "$topic:0:10" "earliest of partition 0"
  equals "$(tool GetOffsetShell --topic-partitions "$topic:0" --time latest)" "$topic:0:$end" "latest of partition 0"
  equals "$(tool GetOffsetShell --topic-partitions "$topic:2" --time earliest | cut -d: -f3)" "$(tool GetOffsetShell --topic-partitions "$topic:2" --time latest | cut -d: -f3)" "partition 2"
}
log_dirs() {
  tool LogDirsCommand --describe --topic-list "$topic" >"$scratch/o"
  python3 - "$scratch/o" "$topic" "$REPLICATION_FACTOR" <<'P'
import json, sys
told = json.loads(next(line for line in open(sys.argv[1]) if line.startswith("{")))
partitions = [p for broker in told["brokers"] for directory in broker["logDirs"] for p in directory["partitions"]]
assert sorted(p["partition"] for p in partitions) == [f"{sys.argv[2]}-{n}" for n in range(5) for _ in range(int(sys.argv[3]))], partitions
assert sum(p["size"] for p in partitions) > 5000, partitions
assert all(p["offsetLag"] == 0 and not p["isFuture"] for p in partitions), partitions
assert all(directory["error"] is None for broker in told["brokers"] for directory in broker["logDirs"]), told
P
}
# round_trip NAME=VALUE ENTITY...: sets, describes and deletes a config.
round_trip() {
  local config=$1; shift
  prints "Completed updating" configs --alter "$@" --add-config "$config"
  eventually 30 prints "$config" configs --describe "$@"
  prints "Completed updating" configs --alter "$@" --delete-config "${config%%=*}"
}
other_entities() {
  local broker type
  broker=$(first_broker)
  round_trip log.cleaner.threads=2 --broker "$broker"
  round_trip max.decompressed.message.bytes=100000 --topic "$topic"
  round_trip consumer.session.timeout.ms=50000 --group "$group"
  round_trip interval.ms=60000 --client-metrics "$topic"
  round_trip connection_creation_rate=100 --ip 192.0.2.1
  round_trip request_percentage=9000 --client-defaults
  prints "log.dirs=" configs --describe --all --broker "$broker"
  prints "consumer.heartbeat.interval.ms=" configs --describe --all --group "$group"
  prints "Completed updating" configs --alter --broker-logger "$broker" --add-config root=INFO
  prints "root=INFO" configs --describe --broker-logger "$broker"
  echo "segment.ms=7200000" >"$scratch/configs.properties"
  configs --alter --topic "$topic" --add-config-file "$scratch/configs.properties"
  eventually 30 prints "segment.ms=7200000" configs --describe --entity-type topics
  for type in brokers groups client-metrics users clients ips; do configs --describe --entity-type $type; done
}
cordon() {
  broker=$(first_broker)
  configs --alter --broker "$broker" --add-config 'cordoned.log.dirs=*'
  trap 'configs --alter --broker "$broker" --delete-config cordoned.log.dirs' EXIT
  refused "cordoned" TopicCommand --create --topic "$topic-cordoned" --replica-assignment "$broker"
}

administration_cases() {
  test_case "kafka-topics adds partitions, and does not take them away" alter_partitions
  test_case "kafka-configs changes a topic's configs and describes them" topic_config
  test_case "kafka-configs tells what is wrong, and changes nothing" topic_config_wrong
  test_case "kafka-configs changes the brokers' defaults" broker_config
  test_case "kafka-delete-records deletes up to an offset, and everything" delete_records
  test_case "kafka-log-dirs tells sizes" log_dirs
  test_case "kafka-configs handles every other entity type" other_entities
  test_case "kafka-configs cordons a broker" cordon
}

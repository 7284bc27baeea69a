# connect-standalone, connect-internal-topics, connect-distributed and connect-mirror-maker, without security. Sourced by run.

has_records() { [ "$(tool GetOffsetShell --topic "$1" | cut -d: -f3)" -ge "$2" ]; }

# worker_config REST_ADDRESS
worker_config() { printf '%s\n' "bootstrap.servers=$BOOTSTRAP" "listeners=$1" {key,value}.converter=org.apache.kafka.connect.storage.StringConverter; }

standalone() {
  { worker_config "http://127.0.0.1:$(free_port)"; echo "offset.storage.file.filename=$scratch/offsets"; } >"$scratch/worker.properties"
  printf '%s\n' "name=$topic-standalone" connector.class=NumberSource >"$scratch/connector.properties"
  during_case org.apache.kafka.connect.cli.ConnectStandalone "$scratch"/{worker,connector}.properties
  eventually 180 has_records "$topic-standalone" 100
}

distributed() {
  local rest store
  rest=http://127.0.0.1:$(free_port)
  {
    worker_config "$rest"
    echo "group.id=$group"
    for store in config offset status; do printf '%s\n' "$store.storage.topic=$topic-$store" "$store.storage.replication.factor=$REPLICATION_FACTOR"; done
  } >"$scratch/worker.properties"
  prints "Created internal topic: $topic-offset" main org.apache.kafka.tools.ConnectInternalTopics create --worker-config "$scratch/worker.properties"
  during_case org.apache.kafka.connect.cli.ConnectDistributed "$scratch/worker.properties"
  eventually 180 curl --silent --show-error --fail -X PUT -H 'Content-Type: application/json' --data '{"connector.class": "NumberSource"}' \
    "$rest/connectors/$topic-distributed/config"
  eventually 120 has_records "$topic-distributed" 100
}

# Both aliases name the same cluster.
mirrored() {
  topics --create --topic "$topic" --partitions 1
  lines 1 100 | console_producer
  printf '%s\n' clusters=a,b {a,b}".bootstrap.servers=$BOOTSTRAP" {a,b}.plugin.discovery=service_load 'a->b.enabled=true' "a->b.topics=$topic" \
    emit.heartbeats.enabled=false {,{checkpoints,offset-syncs}.topic.,{config,offset,status}.storage.}"replication.factor=$REPLICATION_FACTOR" >"$scratch/mirror.properties"
  need_java "$COMPAT/kafka-tools/mirror-maker"
  during_case -cp "$CLASSPATH_DIR/*" org.apache.kafka.connect.mirror.MirrorMaker "$scratch/mirror.properties"
  eventually 180 has_records "a.$topic" 100
  topic=a.$topic console_consumer --from-beginning --max-messages 100 | cmp - <(lines 1 100)
}

connect_cases() {
  need curl
  test_case "connect-standalone runs a connector" standalone
  test_case "connect-distributed runs a connector on the topics that connect-internal-topics created" distributed
  test_case "connect-mirror-maker copies a topic" mirrored
}

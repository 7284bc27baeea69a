# kafka-client-metrics, and a Java producer that pushes its metrics. Sourced by run.

client_metrics() { tool ClientMetricsCommand "$@"; }
is_unsubscribed() { client_metrics --list >"$scratch/o" && lacks "$scratch/o" "$1"; }

subscriptions() {
  local name
  prints "Altered client metrics config" client_metrics --alter --generate-name --metrics a.,b. --interval 60000 --match "client_id=$topic,client_source_port=1.*"
  name=$(sed -n 's/^Altered client metrics config for \(.*\)\.$/\1/p' "$scratch/o")
  eventually 30 prints "$name" client_metrics --list
  eventually 30 prints "metrics=a.,b." client_metrics --describe --name "$name"
  eventually 30 prints "interval.ms=60000" client_metrics --describe
  refused "between 100 and 3600000" ClientMetricsCommand --alter --name "$name" --interval 1
  prints "Deleted client metrics config" client_metrics --delete --name "$name"
  eventually 30 is_unsubscribed "$name"
}

metrics_pages() {
  python3 - "$BROKER_DIR"/ready-* <<'P'
import json, sys, urllib.request
for ready in sys.argv[1:]:
    print(urllib.request.urlopen(f"http://{json.load(open(ready))['admin']}/metrics/clients").read().decode())
P
}
pushed() {
  client_metrics --alter --name "$topic" --metrics org.apache.kafka.producer. --interval 1000 --match client_id=pusher,client_software_name=apache-kafka-java
  topics --create --topic "$topic-pushed"
  connecting
  during_case org.apache.kafka.tools.ProducerPerformance "${CONNECTING[@]}" --bootstrap-server "$BOOTSTRAP" --topic "$topic-pushed" --num-records 2000 \
    --record-size 10 --throughput 10 --command-property client.id=pusher
  eventually 90 prints "topic=\"$topic-pushed\"" metrics_pages
  has "$scratch/o" "# TYPE kafka_client_producer_record_send_total counter"
  has "$scratch/o" 'kafka_client_producer_request_latency_avg{client_id="pusher"'
  client_metrics --delete --name "$topic"
}

client_metrics_cases() {
  test_case "kafka-client-metrics creates, lists, describes and deletes a subscription" subscriptions
  # It needs the brokers' admin ports.
  [ "${#BROKER_PIDS[@]}" = 0 ] || test_case "the metrics of a Java producer reach /metrics/clients" pushed
}

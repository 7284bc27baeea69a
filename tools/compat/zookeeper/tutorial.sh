# "Setting up a multi-broker cluster", as tutorials of Kafka teach it, with the tools of Kafka 2.8. Sourced by run.
# The ids of the brokers begin at 0, so broker ID is node ID + 1 to lib/broker.sh.

# tutorial_start ID: from a file with the lines that are taught.
tutorial_start() {
  local node=$(($1 + 1)) file=$BROKER_DIR/server-$1.properties port bin
  port=$(free_port)
  bin=$(broker_binary)
  cat >"$file" <<P
broker.id=$1
listeners=PLAINTEXT://127.0.0.1:$port
log.dirs=$BROKER_DIR/kafka-logs-$1
log.retention.hours=168
zookeeper.connect=$ZOOKEEPER
P
  env -i TMPDIR="$BROKER_DIR" "$bin" --config "$file" --ready-file "$BROKER_DIR/ready-$node" \
    >>"$BROKER_DIR/log-$node" 2>&1 </dev/null &
  BROKER_PIDS[$1]=$!
  BOOTSTRAP=${BOOTSTRAP:+$BOOTSTRAP,}localhost:$port
  broker_wait "$node"
}

# column_of NAME: the ids, sorted, that the last description has under this name.
column_of() { sed -nE "s/.*Partition: 0.*[[:space:]]$1: ([0-9,]+).*/\1/p" "$scratch/described" | tr , '\n' | sort | paste -sd ,; }
# described_with IDS: three replicas, of which these are in sync, and one of these leads.
described_with() {
  topics --describe --topic "$topic" | tee "$scratch/described" &&
    equals "$(column_of Replicas)" 0,1,2 Replicas && equals "$(column_of Isr)" "$1" Isr && [[ ,$1, == *",$(column_of Leader),"* ]]
}
messages() { seq -f 'my test message %.0f' "$@"; }
type_in() { messages "$1" "$2" | old kafka.tools.ConsoleProducer --broker-list "$BOOTSTRAP" --topic "$topic"; }
read_from_beginning() {
  old kafka.tools.ConsoleConsumer --bootstrap-server "$BOOTSTRAP" --topic "$topic" --from-beginning --max-messages "$1" --timeout-ms 60000 | diff - <(messages "$1")
}

tutorial_create() {
  topics --create --replication-factor 3 --partitions 1 --topic "$topic" >"$scratch/o"
  has "$scratch/o" "Created topic $topic."
  list
}
tutorial_describe() { described_with 0,1,2; has "$scratch/described" "ReplicationFactor: 3"; }
tutorial_records() { type_in 1 2; read_from_beginning 2; }
# Each console consumer makes up a group. With fewer replicas it would be a matter of luck whether that has a coordinator after the kill.
tutorial_offsets() {
  topics --describe --topic __consumer_offsets | sed -n 1p >"$scratch/o"
  has "$scratch/o" "ReplicationFactor: 3"
}
tutorial_new_leader() { eventually 60 described_with "$(seq 0 2 | grep -vx "$leader" | paste -sd ,)"; }
tutorial_still_read() { read_from_beginning 2; }
tutorial_more() { type_in 3 4; read_from_beginning 4; }

tutorial() {
  version=2.8
  need_java "$here/kafka-$version"
  own_servers
  jars=$CLASSPATH_DIR topic=my-replicated-topic ZOOKEEPER=localhost:$(free_port)
  BROKER_DIR=$(mktemp -d "${BROKER_TMP:-$WORK}/broker.XXXXXX")
  at_exit 'broker_stop; rm -rf "$BROKER_DIR"'
  local id leader
  for id in 0 1 2; do tutorial_start "$id"; done
  class_archive
  test_case "tutorial: three brokers from three files take a topic with three replicas" tutorial_create
  test_case "tutorial: describe shows Leader, Replicas and Isr" tutorial_describe
  test_case "tutorial: the console consumer reads what the console producer wrote" tutorial_records
  test_case "tutorial: groups are kept by all three, as with Kafka's default" tutorial_offsets
  leader=$(column_of Leader)
  broker_kill $((leader + 1))
  test_case "tutorial: the leader is killed; another one leads, and two are in sync" tutorial_new_leader
  test_case "tutorial: the records are still read" tutorial_still_read
  test_case "tutorial: more are written and read" tutorial_more
}

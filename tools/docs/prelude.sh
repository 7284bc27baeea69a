# The functions of the shell that runs a page's commands; see walk.toml. It has a network namespace of its own.
set -o pipefail
export BROKER_MEMORY=256M BROKER_SHARDS=1 BROKER_JOURNAL_FILE_BYTES=4M BROKER_OFFSETS_TOPIC_NUM_PARTITIONS=1
export BROKER_GROUP_INITIAL_REBALANCE_DELAY_MS=0 BROKER_RESTORE_POINT_INTERVAL_MS=1000
declare -A pids hosts launchers
ip link set lo up

# eventually COMMAND...: repeats the command until it succeeds, for at most a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >eventually.out 2>&1; do
    ((SECONDS < deadline)) || { cat eventually.out; return 1; }
    sleep 0.1
  done
}

# serve NAME [FLAG...]: starts a broker, on the host NAME if that exists. Without flags, it uses its last ones.
serve() {
  local name=$1; shift
  [ $# = 0 ] || launchers[$name]=${*@Q}
  rm -f "$name.ready"
  eval "${hosts[$name]:+nsenter -n -t ${hosts[$name]}} $(type -P broker) ${launchers[$name]:-} --ready-file $name.ready >>$name.log 2>&1 &"
  pids[$name]=$!
}
has_started() { [ -s "$1.ready" ] || ! kill -0 "${pids[$1]}"; }
ready() { for name; do eventually has_started "$name" && [ -s "$name.ready" ] || { tail "$name.log"; return 1; }; done; }
stop() { for name; do [ -z "${pids[$name]:-}" ] || { kill "${pids[$name]}"; wait "${pids[$name]}"; unset "pids[$name]"; }; done; }
restart() { stop "$1"; serve "$@"; ready "$1"; }

# The default for a page: a broker on the default ports, with a bucket.
single_node() {
  mkdir -p store
  restart main --data-dir node --schema-registry --http-proxy --set "remote_url=file://$PWD/store" "$@"
}
# second_node ADDRESS [FLAG...]: an unrelated broker.
second_node() { restart second --data-dir second --listen "$1:9092" --admin "$1:9644" --set "zookeeper_listen=$1:2181" "${@:2}"; }

has_own_network() { [ "$(readlink "/proc/$1/ns/net")" != "$(readlink /proc/$$/ns/net)" ]; }
# add_hosts N...: creates the hosts 10.0.0.N, as network namespaces on a bridge.
add_hosts() {
  ip link add hosts up type bridge && ip address add 10.0.0.100/24 dev hosts || return
  for host; do
    unshare --net sleep infinity &
    hosts[$host]=$!
    eventually has_own_network $! && ip link add "host$host" up master hosts type veth peer name eth0 netns $! &&
      nsenter -n -t $! sh -c "ip link set lo up && ip link set eth0 up && ip address add 10.0.0.$host/24 dev eth0" || return
  done
}
# node N [FLAG...]: starts node N with the page's broker.toml.
node() {
  sed "s/^node_id = 1/node_id = $1/; s/^listen = \"10.0.0.1:/listen = \"10.0.0.$1:/" broker.toml >"$1.toml"
  serve "$1" --config "$1.toml" --data-dir "data-$1" "${@:2}"
}
wipe_nodes() { stop "${!pids[@]}"; rm -rf data-*; }

# The commands of the manual.

# A broker in the foreground replaces the previous one, and keeps running while the next commands execute.
broker() {
  if [[ $* =~ --(check|print-config) ]]; then command broker "$@"
  elif [ $BASHPID != $$ ]; then exec broker "$@"
  else launchers[main]=; restart main "$@"
  fi
}
# Acts on the broker that $unit names.
systemctl() { [[ $* =~ ^(restart|stop)\ broker$ ]] && "$1" "${unit:-main}"; }
# endless PATTERN COMMAND...: leaves a command running once its output matches.
endless() { "${@:2}" >endless.out 2>&1 & eventually grep -E "$1" endless.out && kill -0 $! || { cat endless.out; return 1; }; }
bench() {
  case $1 in
    limits) command bench "$@" --limits-seconds 50ms ;;
    produce) if [[ $* =~ --duration ]]; then command bench "$@"; else command bench "$@" --duration 1s --warmup 0s; fi ;;
    *) command bench "$@" ;;
  esac
}
curl() { command curl -fsS "$@"; }
kafka_tool() { java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$KAFKA_JARS/*" "org.apache.kafka.tools.$1" "${@:2}"; }
kafka-configs() { kafka_tool ConfigCommand "$@"; }
kafka-features() { kafka_tool FeatureCommand "$@"; }
kafka-reassign-partitions.sh() { kafka_tool reassign.ReassignPartitionsCommand "$@"; }

# end_step STATUS: reports the status of a statement, or that of a command in it which failed before a `;`.
end_step() { printf '\n@@walk %s\n' $(($1 ? $1 : failure)); failure=0; }
failure=0
trap 'failure=$?' ERR

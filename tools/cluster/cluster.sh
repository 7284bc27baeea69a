#!/usr/bin/env bash
# Run a local three-node cluster for testing. Topics have replication factor 3 and min.insync.replicas=2, so the
# cluster stays available and loses no acknowledged records when one node is killed.
#
#   tools/cluster/cluster.sh start [DIR]   start the nodes that are not running and wait until they are ready
#   tools/cluster/cluster.sh stop  [DIR]   shut down all nodes gracefully
#   tools/cluster/cluster.sh kill N [DIR]  kill node N with SIGKILL to simulate a crash
#   tools/cluster/cluster.sh status [DIR]  show which nodes are running
#
# DIR holds the data and logs (default: ./cluster).
# Ports on 127.0.0.1: 9092-9094 for clients, 19092-19094 between nodes, 9644-9646 for HTTP.
# Environment: BASE_PORT (default: 9092), NODES (3), MEMORY (512M), BROKER (path of the broker binary).
set -euo pipefail

nodes=${NODES:-3}
base=${BASE_PORT:-9092}
memory=${MEMORY:-512M}
# With two nodes both would have to be up for two replicas: one is enough then.
replicas=$((nodes < 3 ? nodes : 3))
in_sync=$((replicas > 2 ? 2 : 1))
target=$(dirname "$0")/../../target
built=$target/release/broker
[[ $built -nt $target/debug/broker ]] || built=$target/debug/broker
broker=${BROKER:-$(command -v broker || echo "$built")}

usage() {
    sed -n '2,12s/^# \{0,1\}//p' "$0"
    exit 2
}

is_running() { # NODE
    local state
    # One that has ended may still have a number.
    [[ -f $dir/$1/pid ]] && state=$(ps -o stat= -p "$(<"$dir/$1/pid")") && [[ $state != Z* ]]
}

voters() {
    local list=()
    for ((n = 1; n <= nodes; n++)); do list+=("$n@127.0.0.1:$((base + 10000 + n - 1))"); done
    (IFS=,; echo "${list[*]}")
}

start_node() { # NODE
    local home=$dir/$1
    mkdir -p "$home"
    rm -f "$home/ready.json"
    "$broker" --node-id "$1" --data-dir "$home/data" --ready-file "$home/ready.json" --memory "$memory" \
        --listen "127.0.0.1:$((base + $1 - 1))" --admin "127.0.0.1:$((9644 + base - 9092 + $1 - 1))" \
        --set "controller_quorum_voters=$(voters)" --set "cluster_secret_file=$dir/secret" \
        --set "default_replication_factor=$replicas" --set "offsets_topic_replication_factor=$replicas" \
        --set "min.insync.replicas=$in_sync" \
        >"$home/out" 2>>"$home/log" &
    echo $! >"$home/pid"
}

start() {
    [[ -x $broker ]] || { echo "broker binary not found at $broker: run 'cargo build --bin broker' or set BROKER" >&2; exit 1; }
    # Wherever it is, it is no part of a repository.
    [[ -d $dir ]] || { mkdir -p "$dir" && echo '*' >"$dir/.gitignore"; }
    if [[ ! -f $dir/secret ]]; then
        (umask 077; head -c 32 /dev/urandom | base64 >"$dir/secret")
    fi
    local started=()
    for ((n = 1; n <= nodes; n++)); do
        is_running "$n" || { start_node "$n"; started+=("$n"); }
    done
    [[ $broker != */debug/broker ]] || echo "using the development build $broker; for benchmarks, set BROKER to a release build" >&2
    for n in "${started[@]}"; do
        until [[ -f $dir/$n/ready.json ]]; do
            is_running "$n" || { echo "node $n exited during startup:" >&2; tail -n 5 "$dir/$n/log" >&2; status >&2; exit 1; }
            sleep 0.1
        done
    done
    status
}

status() {
    for ((n = 1; n <= nodes; n++)); do
        if is_running "$n"; then
            echo "node $n is running (pid $(<"$dir/$n/pid")), listening on 127.0.0.1:$((base + n - 1)), log: $dir/$n/log"
        else
            echo "node $n is not running"
        fi
    done
}

stop() {
    local pids=()
    # One after the other, so that each can hand over what it leads.
    for ((n = 1; n <= nodes; n++)); do
        is_running "$n" || continue
        pids+=("$(<"$dir/$n/pid")")
        kill "${pids[-1]}"
        while is_running "$n"; do sleep 0.1; done
    done
    echo "stopped ${#pids[@]} nodes"
}

command=${1:-}
case $command in
    start | stop | status)
        dir=$(realpath -m "${2:-cluster}")
        "$command"
        ;;
    kill)
        [[ ${2:-} =~ ^[0-9]+$ ]] || usage
        dir=$(realpath -m "${3:-cluster}")
        is_running "$2" || { echo "node $2 is not running" >&2; exit 1; }
        kill -9 "$(<"$dir/$2/pid")"
        while is_running "$2"; do sleep 0.1; done
        echo "killed node $2"
        ;;
    *) usage ;;
esac

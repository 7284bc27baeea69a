# Two servers of ClickHouse with a replicated table, which they coordinate in the tree of one broker. Sourced by run.

# need_clickhouse: sets CLICKHOUSE to the command. Debian's package would start a service, so it is only unpacked, with the libraries that the system lacks.
need_clickhouse() {
  local root=$WORK/clickhouse packages package
  CLICKHOUSE=("$(PATH=$PATH:/usr/sbin command -v clickhouse-server)") && return 0
  if [ ! -d "$root" ]; then
    [ -z "${CI:-}" ] || apt-cache show clickhouse-server >/dev/null 2>&1 || online apt-get update -qq
    packages=$(apt-get --simulate --no-install-recommends install clickhouse-server 2>/dev/null | awk '/^Inst / { print $2 }') ||
      missing "clickhouse-server (a package of Debian; apt-get update)"
    (
      flock 9
      [ ! -d "$root" ] || exit 0
      mkdir "$scratch/packages"
      cd "$scratch/packages"
      online xargs apt-get download -qq <<<"$packages" 2>log || { cat log; exit 1; }
      for package in *.deb; do dpkg-deb --extract "$package" root; done
      mv root "$root"
    ) 9>"$root.lock"
  fi
  CLICKHOUSE=(env "LD_LIBRARY_PATH=$(printf '%s:' "$root"/{,usr/}lib/*-linux-*)$root/usr/lib" "$root/usr/sbin/clickhouse-server")
}

# replica_prepare REPLICA
replica_prepare() {
  local folder=$scratch/replica-$1
  replica_ports[$1]=$(free_port)
  mkdir "$folder"
  cat >"$folder/config.xml" <<P
<yandex>
  <logger><level>information</level><console>1</console></logger>
  <listen_host>127.0.0.1</listen_host>
  <http_port>${replica_ports[$1]}</http_port>
  <tcp_port>$(free_port)</tcp_port>
  <interserver_http_host>127.0.0.1</interserver_http_host>
  <interserver_http_port>$(free_port)</interserver_http_port>
  <path>$folder/data/</path>
  <timezone>UTC</timezone>
  <mark_cache_size>67108864</mark_cache_size>
  <zookeeper><node><host>127.0.0.1</host><port>$tree_port</port></node><session_timeout_ms>10000</session_timeout_ms></zookeeper>
  <merge_tree><zookeeper_session_expiration_check_period>1</zookeeper_session_expiration_check_period></merge_tree>
  <profiles><default/></profiles>
  <quotas><default/></quotas>
  <users><default><password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users>
</yandex>
P
}
replica_start() {
  (cd "$scratch/replica-$1" && exec "${CLICKHOUSE[@]}" --config-file="$PWD/config.xml" >>log 2>&1 </dev/null) &
  replica_pids[$1]=$!
}
# replica_stop REPLICA SIGNAL
replica_stop() { kill "-$2" "${replica_pids[$1]}" || true; wait "${replica_pids[$1]}" || true; unset "replica_pids[$1]"; } 2>/dev/null

# sql REPLICA QUERY
sql() { curl --silent --show-error --fail-with-body --noproxy 127.0.0.1 --max-time 60 --data-binary "$2" "http://127.0.0.1:${replica_ports[$1]}/"; }
# answers REPLICA QUERY WANTED: sooner or later.
answers() {
  answers_now() { equals "$(sql "$1" "$2")" "$3" "$2, on replica $1"; }
  eventually 60 answers_now "$@" || { grep -F '<Error>' "$scratch/replica-$1/log" | tail -n 10; return 1; }
}
# insert REPLICA FROM TO: one block with these numbers.
insert() { sql "$1" "INSERT INTO counted VALUES $(seq -s , -f '(%.0f)' "$2" "$3")"; }
# holds REPLICA LAST: the numbers from 1 on, each once.
holds() { answers "$1" 'SELECT arraySort(groupArray(number)) FROM counted' "[$(seq -s , "$2")]"; }
both_hold() { holds 1 "$1"; holds 2 "$1"; }
# sees_active REPLICA COUNT: it takes inserts, and finds so many replicas alive in the tree.
sees_active() { answers "$1" 'SELECT active_replicas FROM system.replicas WHERE NOT is_readonly AND NOT is_session_expired' "$2"; }

clickhouse_table() {
  local replica
  for replica in 1 2; do
    eventually 60 sql "$replica" 'SELECT 1' || { tail -n 20 "$scratch/replica-$replica/log"; return 1; }
    sql "$replica" "CREATE TABLE counted (number UInt64) ENGINE = ReplicatedMergeTree('/clickhouse/counted', 'replica-$replica') ORDER BY number"
  done
  sees_active 1 2
  sees_active 2 2
  brokerctl znodes ls /clickhouse/counted/replicas --zookeeper "127.0.0.1:$tree_port" >"$scratch/o"
  has "$scratch/o" replica-1
  has "$scratch/o" replica-2
}
clickhouse_inserts() {
  insert 1 1 10
  holds 2 10
  insert 2 11 20
  both_hold 20
}
clickhouse_repeated() {
  insert 1 1 10
  insert 2 1 10
  insert 1 21 30
  both_hold 30
}
clickhouse_alone() {
  sees_active 1 1
  insert 1 31 40
  insert 1 41 50
  holds 1 50
}
clickhouse_catches_up() { holds 2 50; sees_active 1 2; }
# An insert may meet a session that is lost. Trying it again is safe, if repeated blocks are known.
clickhouse_goes_on() {
  eventually 60 insert 1 51 60
  eventually 60 insert 2 61 70
  insert 2 41 50
  both_hold 70
  sees_active 1 2
  sees_active 2 2
}

clickhouse() {
  need curl
  need_clickhouse
  own_servers
  NODES=1 tree_port=$(free_port)
  local replica settings=(--set "zookeeper_listen=127.0.0.1:$tree_port")
  broker_up "${settings[@]}"
  for replica in 1 2; do
    replica_prepare "$replica"
    replica_start "$replica"
    at_exit "[ -z \"\${replica_pids[$replica]:-}\" ] || replica_stop $replica KILL"
  done
  test_case "ClickHouse: two replicas of a table find each other in the tree" clickhouse_table
  test_case "ClickHouse: inserts on either replica arrive on the other" clickhouse_inserts
  test_case "ClickHouse: a block that is repeated, on either replica, is there once" clickhouse_repeated
  replica_stop 2 TERM
  test_case "ClickHouse: one replica goes on while the other is stopped" clickhouse_alone
  replica_start 2
  test_case "ClickHouse: the replica that was stopped catches up" clickhouse_catches_up
  broker_kill 1
  broker_start 1 "${settings[@]}"
  broker_wait 1
  test_case "ClickHouse: after a kill -9 of the broker both go on, and know the blocks from before" clickhouse_goes_on
}

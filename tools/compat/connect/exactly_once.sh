# Connect distributed with exactly-once support for sources (KIP-618): two workers read a file into a topic, and the one at work is killed. Sourced by run.

once=$topic-once

# distributed NUMBER: starts a worker; its process id is in a file, because test cases start some too.
distributed() {
  local place=$scratch/worker-$1
  [ -f "$place.port" ] || free_port >"$place.port"
  cat >"$place.properties" <<P
$(connection)
group.id=$once-workers
listeners=http://127.0.0.1:$(cat "$place.port")
exactly.once.source.support=enabled
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=$once-configs
config.storage.replication.factor=$REPLICATION_FACTOR
offset.storage.topic=$once-offsets
offset.storage.partitions=3
offset.storage.replication.factor=$REPLICATION_FACTOR
status.storage.topic=$once-status
status.storage.partitions=1
status.storage.replication.factor=$REPLICATION_FACTOR
session.timeout.ms=6000
heartbeat.interval.ms=1000
scheduled.rebalance.max.delay.ms=0
plugin.discovery=service_load
plugin.path=$scratch
P
  java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel="${COMPAT_LOG:-error}" -cp "$CLASSPATH_DIR/*" \
    org.apache.kafka.connect.cli.ConnectDistributed "$place.properties" >>"$place.log" 2>&1 </dev/null 9>&- &
  echo $! >"$place.pid"
  # Nobody has to be told that it was killed.
  disown
}
end_distributed() { local file; for file in "$scratch"/worker-*.pid; do [ ! -f "$file" ] || kill -9 "$(cat "$file")" 2>/dev/null || true; done; }

# rest METHOD PATH [BODY]: of a worker that answers.
rest() {
  python3 - "$@" "$scratch"/worker-*.port <<'P'
import sys, urllib.error, urllib.request
method, path, body, *files = sys.argv[1:]
for file in files:
    request = urllib.request.Request(f"http://127.0.0.1:{open(file).read().strip()}{path}", body.encode() or None, {"Content-Type": "application/json"}, method=method)
    try:
        print(urllib.request.urlopen(request, timeout=30).read().decode())
        break
    except urllib.error.HTTPError as error:
        sys.exit(f"{file}: {error} {error.read().decode()}")
    except OSError as error:
        print(f"{file}: {error}", file=sys.stderr)
else:
    sys.exit("no worker answers")
P
}
# at_work: the number of the worker that has the task.
at_work() {
  local told number
  told=$(rest GET "/connectors/$once/status" "")
  for number in 1 2; do
    # The port, with the task's state before it.
    if grep -qE "\"tasks\":\[\{\"id\":0,\"state\":\"RUNNING\",\"worker_id\":\"127.0.0.1:$(cat "$scratch/worker-$number.port")\"" <<<"$told"; then echo "$number"; return 0; fi
  done
  echo "no worker runs the task: $told" >&2
  return 1
}
find_victim() { at_work >"$scratch/victim"; }
copied() { "$PYTHON" "$COMPAT/lib/python/isolated.py" "$once" >"$scratch/copied"; }
# copied_to COUNT: so many lines at least are in the topic and committed, and so far they are those of the file.
copied_to() {
  copied
  head -n "$(wc -l <"$scratch/copied")" "$scratch/once.txt" | diff - "$scratch/copied" | head -n 10 >"$scratch/diff"
  [ ! -s "$scratch/diff" ] || { echo "the topic is not what the file is:"; cat "$scratch/diff"; return 1; }
  [ "$(wc -l <"$scratch/copied")" -ge "$1" ] || { wc -l "$scratch/copied"; tail -n 5 "$scratch"/worker-?.log; return 1; }
}

created() {
  lines 1 500 >"$scratch/once.txt"
  eventually 90 rest POST /connectors "{\"name\":\"$once\",\"config\":{\"connector.class\":\"FileStreamSource\",\"tasks.max\":\"1\",\"file\":\"$scratch/once.txt\",
    \"topic\":\"$once\",\"exactly.once.support\":\"required\",\"transaction.boundary\":\"poll\",\"topic.creation.default.partitions\":\"1\",
    \"topic.creation.default.replication.factor\":\"$REPLICATION_FACTOR\"}}"
  eventually 90 copied_to 500
}
# goes_on: more lines are in the topic than when it was called.
goes_on() { copied; eventually 120 copied_to $(($(wc -l <"$scratch/copied") + 1)); }
# keep_writing: 100 lines at a time, until there is a file named enough.
keep_writing() {
  local first
  for ((first = 501; first < 1000000; first += 100)); do
    [ ! -f "$scratch/enough" ] || return 0
    lines "$first" $((first + 99)) >>"$scratch/once.txt"
    sleep 0.05
  done
}
killed() {
  local kill victim writer
  keep_writing & writer=$!
  for kill in 1 2 3; do
    goes_on
    eventually 60 find_victim
    victim=$(cat "$scratch/victim")
    kill -9 "$(cat "$scratch/worker-$victim.pid")"
    distributed "$victim"
  done
  goes_on
  touch "$scratch/enough"
  wait "$writer"
  eventually 120 copied_to "$(wc -l <"$scratch/once.txt")"
  equals "$(wc -l <"$scratch/copied")" "$(wc -l <"$scratch/once.txt")" "lines in the topic"
}

exactly_once_cases() {
  at_exit end_distributed
  distributed 1
  distributed 2
  test_case "exactly-once source: a file goes into a topic in transactions" created
  test_case "exactly-once source: the worker at work is killed three times, and the topic has every line once" killed
  end_distributed
}

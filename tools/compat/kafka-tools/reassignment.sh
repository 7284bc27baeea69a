# kafka-reassign-partitions and kafka-leader-election, on any number of brokers. Sourced by run.

reassignments() { tool reassign.ReassignPartitionsCommand "$@"; }
# is_verified PLAN PARTITIONS
is_verified() {
  reassignments --verify --reassignment-json-file "$1" >"$scratch/o" && equals "$(grep -c "is completed" "$scratch/o")" "$2" "completed partitions" &&
    lacks "$scratch/o" "in progress" && has "$scratch/o" "Clearing broker-level throttles"
}
replicas_are() { equals "$(topics --describe --topic "$topic" | grep -cP "Replicas: $1\t")" 2 "partitions on broker $1"; }

rolled_back() {
  local first last
  topic=$topic-reassigned first=$(first_broker) last=$(broker_ids | tail -n 1)
  topics --create --topic "$topic" --replica-assignment "$first,$first"
  prints "100 records sent" tool ProducerPerformance --topic "$topic" --num-records 100 --record-size 100 --throughput -1
  printf '{"version":1,"topics":[{"topic":"%s"}]}' "$topic" >"$scratch/topics.json"
  reassignments --generate --topics-to-move-json-file "$scratch/topics.json" --broker-list "$last" | grep '^{' | tail -n 1 >"$scratch/plan.json"
  prints "during rollback" reassignments --execute --reassignment-json-file "$scratch/plan.json" --disallow-replication-factor-change
  grep '^{' "$scratch/o" >"$scratch/rollback.json"
  has "$scratch/rollback.json" '"log_dirs":["/'
  eventually 60 is_verified "$scratch/plan.json" 2
  eventually 30 replicas_are "$last"

  prints "Successfully started moving log directory" reassignments --execute --reassignment-json-file "$scratch/rollback.json" --additional \
    --throttle 20000000 --replica-alter-log-dirs-throttle 20000000 --timeout 60000
  eventually 60 is_verified "$scratch/rollback.json" 2
  eventually 30 replicas_are "$first"
  equals "$(offsets_of | awk -F: '{ sum += $3 } END { print sum }')" 100 "records"
  reassignments --list >"$scratch/o"
  lacks "$scratch/o" "$topic"
  prints "None of the specified partition reassignments are active" reassignments --cancel --reassignment-json-file "$scratch/plan.json"
}

elections() {
  local elected="Valid replica already elected for partitions $topic-0"
  prints "$elected" tool LeaderElectionCommand --election-type preferred --topic "$topic" --partition 0
  printf '{"partitions":[{"topic":"%s","partition":0}]}' "$topic" >"$scratch/elect.json"
  prints "$elected" tool LeaderElectionCommand --election-type unclean --path-to-json-file "$scratch/elect.json"
  tool LeaderElectionCommand --election-type preferred --all-topic-partitions
}

reassignment_cases() {
  test_case "kafka-reassign-partitions generates a plan, executes it, and executes its rollback plan" rolled_back
  test_case "kafka-leader-election elects for one partition, a file of them, and all" elections
}

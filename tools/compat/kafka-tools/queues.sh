# The tools for share groups. Sourced by run. The cases use one group, and each continues where the previous one ended.

share_groups() { tool consumer.group.ShareGroupCommand "$@"; }
group_configs() { configs --entity-type groups --entity-name "$group" "$@"; }
share_consumer() { tool consumer.ConsoleShareConsumer --topic "$topic" --group "$group" --timeout-ms 60000 "$@"; }
reset_share_offsets() { share_groups --reset-offsets --group "$group" "$@"; }
# share_progress_is "START_OFFSET LAG"
share_progress_is() {
  share_groups --describe --group "$group" >"$scratch/progress" &&
    equals "$(awk -v topic="$topic" '$2 == topic { print $4, $5 }' "$scratch/progress")" "$1" "start offset and lag"
}
await_empty_share_group() { eventually 90 prints Empty share_groups --describe --group "$group" --state; }
lacks_group_config() { group_configs --describe >"$scratch/o" && lacks "$scratch/o" "$1"; }
rewind_share_group() {
  await_empty_share_group
  reset_share_offsets --topic "$topic" --to-earliest --execute
  share_progress_is "0 100"
}

share_configs() {
  prints "Completed updating config" group_configs --alter --add-config share.auto.offset.reset=earliest,share.delivery.count.limit=2,share.retry.backoff.ms=7
  eventually 60 prints share.retry.backoff.ms=7 group_configs --describe
  eventually 60 prints share.auto.offset.reset=earliest configs --describe --entity-type groups
  prints share.isolation.level=read_uncommitted configs --describe --group "$group" --all
  group_configs --alter --delete-config share.retry.backoff.ms
  eventually 60 lacks_group_config share.retry.backoff.ms
  refused group.share.max.delivery.count.limit ConfigCommand --alter --group "$group" --add-config share.delivery.count.limit=99
  refused "Invalid value" ConfigCommand --alter --group "$group" --add-config share.auto.offset.reset=none
}

share_console() {
  topics --create --topic "$topic" --partitions 1
  lines 1 100 | console_producer
  share_consumer --max-messages 100 >"$scratch/o"
  diff <(lines 1 100) "$scratch/o"
  eventually 60 share_progress_is "100 0"
}

share_active_group() {
  connecting
  during_case org.apache.kafka.tools.consumer.ConsoleShareConsumer "${CONNECTING[@]}" --bootstrap-server "$BOOTSTRAP" --topic "$topic" --group "$group" \
    --command-property client.id=worker
  local consumer=$!
  eventually 90 prints worker share_groups --describe --group "$group" --members
  eventually 60 prints "$topic:0" share_groups --describe --group "$group" --members --verbose
  prints Stable share_groups --describe --group "$group" --state --verbose
  prints "$group" share_groups --list --state stable
  prints LEADER-EPOCH share_groups --describe --all-groups --offsets --verbose
  refused "not empty" consumer.group.ShareGroupCommand --reset-offsets --group "$group" --topic "$topic" --to-earliest --execute
  refused "not empty" consumer.group.ShareGroupCommand --delete-offsets --group "$group" --topic "$topic"
  refused "not EMPTY" consumer.group.ShareGroupCommand --delete --group "$group"
  kill "$consumer"
  await_empty_share_group
  share_progress_is "100 0"
}

share_listings() {
  prints "$group" share_groups --list
  prints "$group" tool GroupsCommand --list --share
  prints "$group" tool GroupsCommand --list --group-type share --protocol share
  { tool GroupsCommand --list --consumer; groups --list; share_groups --list --state stable; } >"$scratch/o"
  lacks "$scratch/o" "$group"
}

share_resets() {
  prints "$topic" reset_share_offsets --topic "$topic" --to-earliest --dry-run
  share_progress_is "100 0"
  reset_share_offsets --topic "$topic:0" --to-offset 40 --execute
  share_progress_is "40 60"
  reset_share_offsets --all-topics --to-current --dry-run --export >"$scratch/offsets.csv"
  reset_share_offsets --all-topics --to-latest --execute
  share_progress_is "100 0"
  reset_share_offsets --topic "$topic" --to-datetime 2020-01-01T00:00:00.000 --execute
  share_progress_is "0 100"
  reset_share_offsets --from-file "$scratch/offsets.csv" --execute
  share_progress_is "40 60"
}

share_release_and_reject() {
  share_consumer --release --max-messages 120 --formatter-property print.delivery=true >"$scratch/o"
  diff <(for count in 1 2; do lines 41 100 | sed "s/^/Delivery:$count\t/"; done | sort) <(sort "$scratch/o")
  eventually 60 share_progress_is "100 0"
  rewind_share_group
  share_consumer --reject --max-messages 100 >"$scratch/o"
  diff <(lines 1 100) "$scratch/o"
  eventually 60 share_progress_is "100 0"
}

share_perf() {
  rewind_share_group
  tool ShareConsumerPerformance --topic "$topic" --group "$group" --num-records 100 --threads 2 --timeout 60000 --show-consumer-stats --print-metrics >"$scratch/o"
  equals "$(awk -F', *' '/^[0-9]/ { print $6 }' "$scratch/o" | tail -n 1)" 100 "records consumed"
  eventually 60 share_progress_is "100 0"
}

share_verifiable() {
  group=$topic-verified
  tool VerifiableShareConsumer --topic "$topic" --group-id "$group" --max-messages 100 --offset-reset-strategy earliest --acknowledgement-mode sync \
    --ack-pattern accept,reject --verbose >"$scratch/o"
  equals "$(grep -c '"name":"record_data"' "$scratch/o")" 100 "records consumed"
  has "$scratch/o" '"success":true'
  lacks "$scratch/o" '"success":false'
  share_progress_is "100 0"
}

share_deletion() {
  await_empty_share_group
  prints Successful share_groups --delete-offsets --group "$group" --topic "$topic"
  share_progress_is ""
  prints "was successful" share_groups --delete --group "$group"
  share_groups --list >"$scratch/o"
  lacks "$scratch/o" "$group"
  refused "not found" consumer.group.ShareGroupCommand --describe --group "$group"
}

queue_cases() {
  test_case "kafka-configs sets, describes, deletes and validates group configs" share_configs
  test_case "kafka-console-share-consumer accepts records" share_console
  test_case "kafka-share-groups describes a group with a member, and cannot change it" share_active_group
  test_case "kafka-groups and kafka-share-groups list the group, and kafka-consumer-groups does not" share_listings
  test_case "kafka-share-groups resets, exports and imports offsets" share_resets
  test_case "kafka-console-share-consumer releases and rejects records" share_release_and_reject
  test_case "kafka-share-consumer-perf-test consumes with two threads" share_perf
  test_case "kafka-verifiable-share-consumer has its acknowledgements confirmed" share_verifiable
  test_case "kafka-share-groups deletes offsets and the group" share_deletion
}

# kafka-transactions: list, describe, describe-producers, find-hanging, abort, forceTerminateTransaction. Sourced by run.

transactions() { tool TransactionsCommand "$@"; }
# column_of NAME: that column of the last row that a tool has written to $scratch/o; columns are separated by tabs.
column_of() { awk -F'\t' -v name="$1" 'NR == 1 { for (i = 1; i <= NF; i++) { gsub(/ +$/, "", $i); if ($i == name) n = i } next } { value = $n } END { gsub(/ +$/, "", value); print value }' "$scratch/o"; }

# A producer that opens a transaction in $topic-txn and does not end it.
hold_transaction() {
  topics --create --topic "$topic-txn" >/dev/null
  connecting
  "${JAVA[@]}" org.apache.kafka.tools.ProducerPerformance "${CONNECTING[@]}" --topic "$topic-txn" --num-records 6000 --record-size 10 --throughput 20 \
    --transactional-id "$topic-id" --transaction-duration-ms 600000 --command-property "bootstrap.servers=$BOOTSTRAP" transaction.timeout.ms=600000 >/dev/null 2>&1 &
  holder=$!
  disown "$holder"
  at_exit 'kill -9 "$holder" 2>/dev/null'
}
is_open() { transactions describe-producers --topic "$topic-txn" --partition 0 >"$scratch/o"; equals "$(column_of CurrentTransactionStartOffset)" "$1" "start of the open transaction"; }

transaction_told() {
  eventually 60 is_open 0
  local producer
  producer=$(column_of ProducerId)
  transactions describe --transactional-id "$topic-id" >"$scratch/o"
  equals "$(column_of TransactionState)" Ongoing "state"
  equals "$(column_of ProducerId)" "$producer" "producer id"
  equals "$(column_of TransactionTimeoutMs)" 600000 "time-out"
  equals "$(column_of TopicPartitions)" "$topic-txn-0" "partitions"
  transactions list --transactional-id-pattern "kafka-tools-.*-id" >"$scratch/o"
  equals "$(grep -F "$topic-id" "$scratch/o" | grep -cF Ongoing)" 1 "open transactions listed"
  transactions list --duration-filter 600000 >"$scratch/o"
  lacks "$scratch/o" "$topic-id"
  refused "TransactionalIdNotFoundException" TransactionsCommand describe --transactional-id "$topic-no" || has "$scratch/refused" "could not be found"
}
# A transaction that its coordinator knows does not hang, however old it is.
nothing_hangs() {
  transactions find-hanging --topic "$topic-txn" --max-transaction-timeout 0 >"$scratch/o"
  has "$scratch/o" "ProducerId"
  lacks "$scratch/o" "$topic-txn"
}
transaction_aborted() {
  kill -9 "$holder"
  transactions abort --topic "$topic-txn" --partition 0 --start-offset 0
  is_open None
  echo "after it" | tool ConsoleProducer --topic "$topic-txn"
  tool consumer.ConsoleConsumer --topic "$topic-txn" --from-beginning --isolation-level read_committed --max-messages 1 --timeout-ms 60000 >"$scratch/o"
  equals "$(cat "$scratch/o")" "after it" "what read_committed reads"
  refused "Could not find any open transactions starting at offset 0" TransactionsCommand abort --topic "$topic-txn" --partition 0 --start-offset 0
}
transaction_terminated() {
  transactions describe --transactional-id "$topic-id" >"$scratch/o"
  equals "$(column_of TransactionState)" Ongoing "state at first"
  transactions forceTerminateTransaction --transactionalId "$topic-id"
  is_ended() { transactions describe --transactional-id "$topic-id" >"$scratch/o" && equals "$(column_of TransactionState)" Empty "state"; }
  eventually 30 is_ended
}

transaction_cases() {
  hold_transaction
  test_case "kafka-transactions lists and describes an open transaction, its partitions and its producer" transaction_told
  test_case "kafka-transactions finds that no transaction hangs" nothing_hangs
  test_case "kafka-transactions aborts a transaction in a partition" transaction_aborted
  test_case "kafka-transactions terminates the transaction of an id" transaction_terminated
}

# kafka-acls, kafka-delegation-tokens, and kafka-configs for users and clients: passwords, quotas, and who may do what. Sourced by run.

acls() { tool AclCommand "$@"; }
of_user() { configs --entity-type users --entity-name "$topic-user" "$@"; }

passwords() {
  of_user --alter --add-config 'SCRAM-SHA-256=[iterations=8192,password=first-secret],SCRAM-SHA-512=[password=first-secret]' >"$scratch/o"
  has "$scratch/o" "Completed updating config for user $topic-user"
  of_user --describe >"$scratch/o"
  has "$scratch/o" "SCRAM-SHA-256=iterations=8192"
  has "$scratch/o" "SCRAM-SHA-512=iterations=4096"
  lacks "$scratch/o" "secret"
  of_user --alter --delete-config SCRAM-SHA-256 >/dev/null
  of_user --describe >"$scratch/o"
  lacks "$scratch/o" "SCRAM-SHA-256"
  has "$scratch/o" "SCRAM-SHA-512"
}
quotas() {
  of_user --alter --add-config producer_byte_rate=1000000,request_percentage=50 >/dev/null
  configs --alter --entity-type users --entity-name "$topic-user" --entity-type clients --entity-name "$topic-client" --add-config consumer_byte_rate=2000000 >/dev/null
  of_user --describe >"$scratch/o"
  has "$scratch/o" "producer_byte_rate=1000000"
  has "$scratch/o" "request_percentage=50"
  configs --describe --entity-type users --entity-name "$topic-user" --entity-type clients --entity-name "$topic-client" >"$scratch/o"
  has "$scratch/o" "consumer_byte_rate=2000000"
  configs --alter --entity-type users --entity-name "$topic-user" --entity-type clients --entity-name "$topic-client" --delete-config consumer_byte_rate >/dev/null
  of_user --alter --delete-config producer_byte_rate,request_percentage >/dev/null
  of_user --describe >"$scratch/o"
  lacks "$scratch/o" "_rate"
}
entries() {
  acls --add --allow-principal "User:$topic-user" --producer --topic "$topic-acl" --transactional-id "$topic-" --resource-pattern-type prefixed >"$scratch/o"
  acls --add --deny-principal "User:$topic-user" --deny-host 192.0.2.0/24 --operation Read --group "$topic-group" >"$scratch/o"
  acls --list --principal "User:$topic-user" >"$scratch/o"
  has "$scratch/o" "resourceType=TOPIC, name=$topic-acl, patternType=PREFIXED"
  has "$scratch/o" "(principal=User:$topic-user, host=*, operation=WRITE, permissionType=ALLOW)"
  has "$scratch/o" "resourceType=TRANSACTIONAL_ID, name=$topic-, patternType=PREFIXED"
  has "$scratch/o" "(principal=User:$topic-user, host=192.0.2.0/24, operation=READ, permissionType=DENY)"
  acls --remove --force --allow-principal "User:$topic-user" --producer --topic "$topic-acl" --transactional-id "$topic-" --resource-pattern-type prefixed >"$scratch/o"
  acls --list --principal "User:$topic-user" >"$scratch/o"
  lacks "$scratch/o" "ALLOW"
  acls --remove --force --group "$topic-group" >"$scratch/o"
  acls --list --group "$topic-group" >"$scratch/o"
  lacks "$scratch/o" "User:$topic-user"
}
# The user of `passwords` logs in and may write, until the entry is taken away.
rights() {
  sed "s/username=\"[^\"]*\"/username=\"$topic-user\"/; s/password=\"[^\"]*\"/password=\"first-secret\"/" "$CLIENT_PROPERTIES" >"$scratch/user.properties"
  writes() { echo "$1" | CLIENT_PROPERTIES=$scratch/user.properties console_producer --command-property max.block.ms=20000 >"$scratch/written" 2>&1 || true; }
  topic=$topic-acl
  topics --create --topic "$topic" --partitions 1
  writes refused
  has "$scratch/written" "TopicAuthorizationException"
  acls --add --allow-principal "User:${topic%-acl}-user" --producer --topic "$topic" >/dev/null
  writes taken
  lacks "$scratch/written" "Exception"
  acls --remove --force --allow-principal "User:${topic%-acl}-user" --producer --topic "$topic" >/dev/null
  writes refused
  has "$scratch/written" "TopicAuthorizationException"
  console_consumer --from-beginning --max-messages 1 >"$scratch/o"
  equals "$(cat "$scratch/o")" taken "what was written"
  equals "$(offsets_of)" "$topic:0:1" "end of the topic"
}
delegation_tokens() {
  local hmac
  prints "Created delegation token" tool DelegationTokenCommand --create --max-life-time-period -1 --renewer-principal User:renewer
  hmac=$(awk '$3 ~ /^User:/ { print $2 }' "$scratch/o")
  eventually 30 prints "$hmac" tool DelegationTokenCommand --describe --owner-principal User:suite
  prints "Completed renew operation" tool DelegationTokenCommand --renew --renew-time-period -1 --hmac "$hmac"
  prints "Completed expire operation" tool DelegationTokenCommand --expire --expiry-time-period -1 --hmac "$hmac"
  eventually 30 prints "Total number of tokens : 0" tool DelegationTokenCommand --describe --owner-principal User:suite
}
nobody_asked() {
  acls --list >"$scratch/o" 2>&1 || true
  has "$scratch/o" "SecurityDisabledException"
}

security_cases() {
  test_case "kafka-configs sets passwords of users, tells which there are, and removes them" passwords
  test_case "kafka-configs sets quotas of users and of their clients" quotas
  if [ -z "${CLIENT_PROPERTIES:-}" ]; then
    test_case "kafka-acls is told that there are no access control lists" nobody_asked
    return
  fi
  test_case "kafka-acls adds, lists and removes entries" entries
  [ -z "${SECURITY:-}" ] || test_case "kafka-delegation-tokens creates, describes, renews and expires a token" delegation_tokens
  [ "${SECURITY:-}" != scram ] || test_case "a user that kafka-configs has made may do what kafka-acls allows, and no more" rights
}

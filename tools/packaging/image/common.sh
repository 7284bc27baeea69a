# Shared by the stand-ins for Kafka's tools.
# shellcheck shell=bash
set -euo pipefail

tool=${0##*/}
connection=()
# The console tools' --command-config, and the connection settings among their properties.
config_file='' connection_properties=''
# Init containers rely on Kafka's tools waiting for the broker, for default.api.timeout.ms.
timeout_seconds=60
# Users for the next start. The directory is in memory, and writable even if the root file system is not.
pending_directory=/dev/shm/broker-users.$HOSTNAME

fail() { echo "$tool: $*" >&2; exit 1; }
unsupported() { fail "$1 is not supported in this image; ${2:-use brokerctl}. See /usr/share/doc/broker/docs/containers.md"; }

# parse ARGUMENT...: calls the tool's `option NAME` for each option, which calls `take` if the option has a value.
parse() {
  arguments=("$@")
  while ((${#arguments[@]})); do
    name=${arguments[0]}
    arguments=("${arguments[@]:1}")
    if [[ $name == --*=* ]]; then
      arguments=("${name#*=}" "${arguments[@]}")
      name=${name%%=*}
    fi
    case $name in
      --version) exec broker --version ;;
      --help | -h) exec sed -n '2,/^[^#]/s/^# //p' "$0" ;;
      # Health checks in exec form pass `|| exit 1` as arguments. Kafka's tools skip them, and a failure exits with 1 anyway.
      '||') [[ ${arguments[*]} == 'exit 1' ]] || fail "|| needs a shell; in a health check, use CMD-SHELL"; return ;;
      *) option "$name" ;;
    esac
  done
}

# Moves the next argument to `value`.
take() {
  ((${#arguments[@]})) || fail "$name requires a value"
  value=${arguments[0]}
  arguments=("${arguments[@]:1}")
}

take_number() { take; [[ $value =~ ^(-1|0|[1-9][0-9]{0,18})$ ]] || fail "$name requires a number"; }

connection_option() {
  case $1 in
    --bootstrap-server | -b) take; connection+=(--bootstrap "$(sed -E 's|[[:alnum:]_-]+://||g' <<<"$value")") ;;
    --command-config | --config | -c) take; connection+=(--command-config "$value") ;;
    --zookeeper | -z) unsupported "$1" "use --bootstrap-server" ;;
    *) unsupported "$1" ;;
  esac
}

# Splits the next argument into `key` and `value`.
take_property() {
  take
  [[ $value == ?*=* ]] || fail "$name requires NAME=VALUE"
  key=${value%%=*} value=${value#*=}
}

# Prints `true` if the property is true, and nothing if it is false.
boolean() {
  [[ ${value,,} =~ ^(true|false)$ ]] || fail "$key must be true or false"
  [[ ${value,,} == false ]] || echo true
}

# Stores one of the tool's `client_settings` in its `client` map, or a connection setting. Ignores tuning.
take_client_property() {
  take_property
  case $key in
    bootstrap.servers | security.protocol | sasl.* | ssl.*) connection_properties+="$key=${value//\\/\\\\}"$'\n' ;;
    batch.size | linger.ms | buffer.memory | max.request.size | max.in.flight.requests.per.connection | retries | compression.*.level) ;;
    fetch.* | max.partition.fetch.bytes | max.poll.* | auto.commit.interval.ms | heartbeat.interval.ms | client.rack | group.protocol) ;;
    request.timeout.ms | delivery.timeout.ms | session.timeout.ms | default.api.timeout.ms | max.block.ms | *.backoff.ms | *.backoff.max.ms) ;;
    metadata.max.* | connections.max.idle.ms | socket.connection.setup.* | send.buffer.bytes | receive.buffer.bytes | client.dns.lookup) ;;
    *)
      [[ " ${client_settings[*]} " == *" $key "* ]] || unsupported "the client property $key" "see --help"
      client[$key]=$value ;;
  esac
}

# brokerctl reads only the connection settings of a file, so the `client_settings` are read here. Properties take precedence.
take_client_config() {
  take
  config_file=$value
  [[ -f $value && -r $value ]] || fail "$value is not a readable regular file"
  for key in "${client_settings[@]}"; do
    [[ -n ${client[$key]:-} ]] ||
      client[$key]=$(sed -nE "s/^\s*${key//./\\.}(\s*[=:]|\s)\s*(.*\S)?\s*$/\2/p" <"$value" | tail -n 1)
  done
}

exec_ctl() {
  [[ -n $connection_properties ]] || exec brokerctl "${connection[@]}" ${config_file:+"--command-config=$config_file"} "$@"
  exec brokerctl "${connection[@]}" --command-config <(cat -- "${config_file:-/dev/null}"; printf '\n\n%s' "$connection_properties") "$@"
}

# Runs brokerctl, and retries while no broker is reachable (exit code 3).
ctl() {
  local status errors
  while :; do
    status=0
    { errors=$(exec_ctl --timeout $((timeout_seconds > SECONDS ? timeout_seconds - SECONDS : 1)) "$@" 2>&1 >&3) || status=$?; } 3>&1
    ((status == 3 && SECONDS < timeout_seconds)) || break
    sleep 0.5
  done
  [[ -z $errors ]] || echo "$errors" >&2
  ((status == 0))
}

# parse_credential MECHANISM=[KEY=VALUE,...]: sets `mechanism`, `password`, `iterations`, and `user` if there is a name. Errors do not show the text.
parse_credential() {
  local fields field content
  [[ $1 =~ ^[[:space:]]*(SCRAM-SHA-(256|512))[[:space:]]*=[[:space:]]*\[([^[:cntrl:]]*)\][[:space:]]*$ ]] ||
    fail "expected SCRAM-SHA-256=[...] or SCRAM-SHA-512=[...]"
  mechanism=${BASH_REMATCH[1]} password='' iterations=4096
  IFS=, read -ra fields <<<"${BASH_REMATCH[3]}"
  for field in "${fields[@]}"; do
    [[ $field =~ ^\ *([a-z]+)=(.*)$ ]] || fail "$mechanism: expected a list of KEY=VALUE"
    field=${BASH_REMATCH[1]} content=${BASH_REMATCH[2]}
    if [[ $tool == kafka-storage* && $content == \"*\" ]]; then content=${content:1:-1}; fi
    case $field in
      name) user=$content ;;
      password) password=$content ;;
      iterations) iterations=$content ;;
      salt) ;;
      saltedpassword) unsupported saltedpassword "give the password" ;;
      *) fail "$mechanism: the keys are name, password and iterations" ;;
    esac
  done
  [[ -n $user && $user != *[[:cntrl:]]* ]] || fail "$mechanism: a user name is required"
  [[ -n $password ]] || fail "$mechanism: a password is required"
  if [[ ! $iterations =~ ^[1-9][0-9]{3,4}$ ]] || ((iterations < 4096 || iterations > 16384)); then
    fail "$mechanism: iterations must be from 4096 to 16384"
  fi
}

# Other users can write to /dev/shm, and must not add credentials.
check_pending_directory() {
  [[ -O $pending_directory && ! -L $pending_directory ]] ||
    fail "$pending_directory belongs to another user; run kafka-configs and kafka-storage as the broker's user"
}

# Whether the container's command only runs tools. An unknown command may start the broker, and so may another container of
# a Kubernetes pod, which shares /dev/shm and the host name.
starts_no_broker() {
  local words commands
  [[ -z ${KUBERNETES_SERVICE_HOST:-} ]] || return 1
  (($$ != 1)) || return 0
  mapfile -d '' words </proc/1/cmdline
  if ((PPID == 1)) && [[ ${words[0]##*/} =~ ^(tini|catatonit|docker-init|podman-init)$ ]]; then return 0; fi
  [[ ${words[0]} == *sh && ${words[1]:-} == -*c && ${words[2]:-} == *"$tool"* ]] || return 1
  commands=${words[2]//$'\\\n'/}
  ! grep -qvE '^\s*((\S*/)?(kafka-(configs|storage|topics)|cub|echo|set|sleep)(\.sh)?(\s|$)|$)' <<<"${commands//[;&|]/$'\n'}"
}

# record_credential initial|set: leaves the parsed credential for the next start, in the format of pending_users_file.
record_credential() {
  ! starts_no_broker ||
    fail "no broker starts in this container, so $user would not be created; use kafka-configs --bootstrap-server, or run this in the broker's container before it starts"
  [[ -e $pending_directory ]] || mkdir -m 700 "$pending_directory"
  check_pending_directory
  printf '%s\t%s\t%s\t%s\t%s\n' "$1" "$mechanism" "$iterations" "$user" "$password" >>"$pending_directory/users"
  echo "$tool: the $mechanism credential of $user takes effect when the broker starts in this container"
}

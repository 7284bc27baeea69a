# Shared by the stand-ins for Kafka's tools.
# shellcheck shell=bash
set -euo pipefail

tool=${0##*/}
connection=()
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

connection_option() {
  case $1 in
    --bootstrap-server | -b) take; connection+=(--bootstrap "$(sed -E 's|[[:alnum:]_-]+://||g' <<<"$value")") ;;
    --command-config | --config | -c) take; connection+=(--command-config "$value") ;;
    --zookeeper | -z) unsupported "$1" "use --bootstrap-server" ;;
    *) unsupported "$1" ;;
  esac
}

# Runs brokerctl, and retries while no broker is reachable (exit code 3).
ctl() {
  local status errors
  while :; do
    status=0
    { errors=$(brokerctl "${connection[@]}" --timeout $((timeout_seconds > SECONDS ? timeout_seconds - SECONDS : 1)) "$@" 2>&1 >&3) || status=$?; } 3>&1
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

# record_credential initial|set: leaves the parsed credential for the next start, in the format of pending_users_file.
record_credential() {
  [[ -e $pending_directory ]] || mkdir -m 700 "$pending_directory"
  check_pending_directory
  printf '%s\t%s\t%s\t%s\t%s\n' "$1" "$mechanism" "$iterations" "$user" "$password" >>"$pending_directory/users"
  echo "$tool: the $mechanism credential of $user takes effect when the broker starts in this container"
}

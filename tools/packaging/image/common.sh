# Shared by the stand-ins for Kafka's tools.
# shellcheck shell=bash
set -euo pipefail

tool=${0##*/}
connection=()
# Init containers rely on Kafka's tools waiting for the broker, for default.api.timeout.ms.
timeout_seconds=60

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

# Derives the settings that differ between pods, and starts the broker with the given arguments.
set -euo pipefail
. /etc/broker/scripts/client.sh

id=${POD_NAME##*-}
any=0.0.0.0
[[ $POD_IP != *:* ]] || any='[::]'

export BROKER_NODE_ID=$id
export BROKER_ADMIN=$any:9644
export BROKER_CLUSTER_LISTEN=$any:9093
export BROKER_LISTENERS=INTERNAL://$any:9092
export BROKER_ADVERTISED_LISTENERS=INTERNAL://$POD_FQDN:9092
export BROKER_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:$SECURITY_PROTOCOL,EXTERNAL:$SECURITY_PROTOCOL

# A majority of controllers with empty volumes would found a second cluster. So none starts without the first pod,
# and the first pod does not start with another number of controllers than it was installed with.
if ((id == 0)); then
  # The broker accepts a new data directory that has files with this extension.
  record=$BROKER_DATA_DIR/helm.properties
  if [[ ! -s $record ]]; then
    echo "controllers=$CONTROLLERS" >"$record"
    sync "$record" "$BROKER_DATA_DIR"
  fi
  installed=$(sed -n 's/^controllers=//p' "$record")
  if [[ $installed != "$CONTROLLERS" ]]; then
    echo "controllers cannot change from $installed to $CONTROLLERS: restore the value, or delete all volumes to start a new cluster" >&2
    exit 1
  fi
elif ((id < CONTROLLERS)) && ! grep -qs '^cluster\.id=' "$BROKER_DATA_DIR/meta.properties"; then
  first=${POD_NAME%-*}-0.${POD_FQDN#*.}
  echo "this controller has no cluster yet: waiting for $first:9093; if that takes long, check the log of that pod" >&2
  # Process 1 has no default signal handlers.
  trap 'exit 0' TERM
  until timeout 5 bash -c ': <"/dev/tcp/$0/9093"' "$first" 2>/dev/null; do sleep 1; done
fi

if ((id >= CONTROLLERS)); then
  export BROKER_PROCESS_ROLES=broker BROKER_CLUSTER_ADVERTISE=$POD_FQDN:9093
fi

if [[ -n ${EXTERNAL_TYPE:-} ]]; then
  host=${EXTERNAL_HOST//'{id}'/$id}
  [[ $host != *:* ]] || host="[$host]"
  port=$EXTERNAL_PORT
  [[ $EXTERNAL_TYPE != NodePort ]] || port=$((port + id))
  BROKER_LISTENERS+=,EXTERNAL://$any:9094
  BROKER_ADVERTISED_LISTENERS+=,EXTERNAL://$host:$port
fi

if [[ $SECURITY_PROTOCOL == SASL* ]]; then
  export BROKER_BOOTSTRAP_USERS_FILE=/tmp/users
  (umask 077 && brokerctl user hash admin --password-file /etc/broker/users/admin >"$BROKER_BOOTSTRAP_USERS_FILE")
fi

exec broker "$@"

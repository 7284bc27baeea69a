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

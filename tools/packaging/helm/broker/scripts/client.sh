# Writes the configuration with which brokerctl connects from this container, as admin. Sourced by the other scripts.
(
  umask 077
  exec >"$BROKERCTL_COMMAND_CONFIG"
  echo "security.protocol=$SECURITY_PROTOCOL"
  if [[ $SECURITY_PROTOCOL == *SSL ]]; then
    trusted=/etc/broker/tls/ca.crt
    [[ -s $trusted ]] || trusted=/etc/broker/tls/tls.crt
    echo "ssl.truststore.type=PEM"
    echo "ssl.truststore.location=$trusted"
  fi
  if [[ $SECURITY_PROTOCOL == SASL* ]]; then
    # Escaped twice: for JAAS, and for the properties file.
    password=$(sed 's/\r$//; s/[\\"]/\\&/g; s/\\/\\\\/g; q' /etc/broker/users/admin)
    echo "sasl.mechanism=SCRAM-SHA-512"
    echo "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"$password\";"
  fi
)

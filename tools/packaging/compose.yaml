# A three-broker cluster on one machine. Build the image first: tools/packaging/package image
#
#   docker compose -f tools/packaging/compose.yaml up -d
#   brokerctl --bootstrap localhost:19091 cluster
#
# Other containers connect to broker-1:9092. The host connects to localhost:19091, 19092 and 19093.
# The console is at http://localhost:9644. Print its token with:
#
#   docker compose -f tools/packaging/compose.yaml exec broker-1 cat /secret/admin-token
#
# For full speed, add compose.io-uring.yaml.
name: broker

x-broker: &broker
  image: broker
  restart: unless-stopped
  depends_on:
    secret:
      condition: service_completed_successfully

x-settings: &settings
  BROKER_CONTROLLER_QUORUM_VOTERS: 1@broker-1:9093,2@broker-2:9093,3@broker-3:9093
  BROKER_CLUSTER_SECRET_FILE: /secret/cluster
  BROKER_ADMIN_TOKEN_FILE: /secret/admin-token
  BROKER_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  BROKER_DEFAULT_REPLICATION_FACTOR: 3
  BROKER_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  BROKER_MIN_INSYNC_REPLICAS: 2

services:
  # On the first run, generates the console's token, and the secret with which the brokers authenticate each other.
  secret:
    image: broker
    user: root
    entrypoint: ["sh", "-ec"]
    command:
      - |
        umask 077
        for file in /secret/cluster /secret/admin-token; do
          [ -s $$file ] || head -c 32 /dev/urandom | base64 > $$file
          chown broker $$file
        done
    healthcheck: { disable: true }
    volumes: ["secret:/secret"]

  broker-1:
    <<: *broker
    hostname: broker-1
    environment:
      <<: *settings
      BROKER_NODE_ID: 1
      BROKER_LISTENERS: INSIDE://:9092,OUTSIDE://:19091
      BROKER_ADVERTISED_LISTENERS: INSIDE://broker-1:9092,OUTSIDE://localhost:19091
    ports: ["127.0.0.1:19091:19091", "127.0.0.1:9644:9644"]
    volumes: ["data-1:/var/lib/broker", "secret:/secret:ro"]

  broker-2:
    <<: *broker
    hostname: broker-2
    environment:
      <<: *settings
      BROKER_NODE_ID: 2
      BROKER_LISTENERS: INSIDE://:9092,OUTSIDE://:19092
      BROKER_ADVERTISED_LISTENERS: INSIDE://broker-2:9092,OUTSIDE://localhost:19092
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["data-2:/var/lib/broker", "secret:/secret:ro"]

  broker-3:
    <<: *broker
    hostname: broker-3
    environment:
      <<: *settings
      BROKER_NODE_ID: 3
      BROKER_LISTENERS: INSIDE://:9092,OUTSIDE://:19093
      BROKER_ADVERTISED_LISTENERS: INSIDE://broker-3:9092,OUTSIDE://localhost:19093
    ports: ["127.0.0.1:19093:19093"]
    volumes: ["data-3:/var/lib/broker", "secret:/secret:ro"]

volumes:
  secret:
  data-1:
  data-2:
  data-3:

apiVersion: v2
name: broker
description: A streaming broker that implements the Apache Kafka wire protocol
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.25.0-0"

//! Quotas are enforced and reported as in Kafka.

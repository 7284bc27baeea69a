//! Group coordinators bound their state and accept the commits that Kafka accepts.

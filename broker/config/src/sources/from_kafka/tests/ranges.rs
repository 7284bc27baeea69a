//! Tests of values at the limits of Kafka's ranges. Kafka 3.9 or 4.4 accepts the replaced values.

use super::*;

#[test]
fn a_value_that_only_kafka_accepts_is_replaced_with_a_warning() {
    for (name, value, used) in [
        ("broker.heartbeat.interval.ms", "0", "500"),
        ("broker.heartbeat.interval.ms", "5000", "750"),
        ("broker.session.timeout.ms", "-1", "3000"),
        ("compression.gzip.level", "9", "-1"),
        ("compression.lz4.level", "17", "9"),
        ("compression.zstd.level", "-131072", "3"),
        ("connections.max.idle.ms", "-1", "315360000000"),
        ("connections.max.reauth.ms", "-1", "0"),
        ("controller.quorum.election.timeout.ms", "0", "100"),
        ("group.consumer.assignors", "com.example.Sticky", "uniform,range"),
        (
            "group.consumer.assignors",
            "com.example.Sticky, org.apache.kafka.coordinator.group.assignor.RangeAssignor",
            "range",
        ),
        ("group.initial.rebalance.delay.ms", "-1", "0"),
        ("group.max.session.timeout.ms", "0", "6000"),
        ("group.min.session.timeout.ms", "0", "1"),
        ("leader.imbalance.check.interval.seconds", "9223372036854775807", "4294967295"),
        ("log.cleaner.dedupe.buffer.size", "524288", "1048576"),
        ("log.cleaner.io.buffer.size", "0", "4096"),
        ("log.cleaner.io.max.bytes.per.second", "0.5", "1"),
        ("log.flush.interval.ms", "-1", "0"),
        ("log.flush.scheduler.interval.ms", "-1", "0"),
        ("log.retention.ms", "-2", "-1"),
        ("log.segment.bytes", "1024", "1048576"),
        ("offset.metadata.max.bytes", "-1", "0"),
        ("offsets.topic.segment.bytes", "1", "1048576"),
        ("remote.list.offsets.request.timeout.ms", "9223372036854775807", "2147483647"),
        ("remote.log.storage.system.enable", "true", "false"),
        ("replica.selector.class", "com.example.Nearest", "org.apache.kafka.common.replica.LeaderSelector"),
        ("sasl.enabled.mechanisms", "AWS_MSK_IAM,SCRAM-SHA-512", "SCRAM-SHA-512"),
        ("sasl.oauthbearer.clock.skew.seconds", "-1", "0"),
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "0", "60000"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "0", "100"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "0", "100"),
        ("sasl.server.max.receive.size", "-1", "524288"),
        ("socket.request.max.bytes", "1", "1024"),
        ("transaction.state.log.segment.bytes", "1", "1048576"),
    ] {
        let replaced = from_file(&format!("{name}={value}")).expect(name);
        let expected = from_file(&format!("{name}={used}")).expect(name);
        assert_eq!(replaced.merged.config, expected.merged.config, "{name}");
        let warning = notes(&replaced);
        assert!(warning.contains(name) && warning.ends_with(&format!("using {used}")), "{warning}");
        assert_eq!(notes(&expected), "", "{name}");
    }
}

#[test]
fn no_cleaner_threads_disable_compaction() {
    let loaded = from_file("log.cleaner.threads=0").unwrap();
    assert!(!loaded.merged.config.log_cleaner_enable);
    assert!(notes(&loaded).ends_with("using log.cleaner.enable = false"));
}

#[test]
fn built_in_assignors_can_be_named_by_their_classes() {
    let package = "org.apache.kafka.coordinator.group.assignor";
    let file = format!("group.consumer.assignors={package}.RangeAssignor, {package}.UniformAssignor");
    assert_eq!(from_file(&file).unwrap().merged.config.group_consumer_assignors.0, ["range", "uniform"]);
}

#[test]
fn type_suffixes_and_mixed_case_are_accepted() {
    for (name, value, plain) in [
        ("log.cleaner.io.max.bytes.per.second", "2.5e6d", "2500000"),
        ("log.cleaner.min.cleanable.ratio", "0.25F", "0.25"),
        ("group.coordinator.rebalance.protocols", "Classic,CONSUMER", "classic,consumer"),
    ] {
        let config = |value| from_file(&format!("{name}={value}")).expect(name).merged.config;
        assert_eq!(config(value), config(plain), "{name}");
    }
}

#[test]
fn a_value_that_kafka_rejects_is_an_error() {
    for line in [
        "socket.request.max.bytes=0",
        "offsets.topic.segment.bytes=0",
        "connections.max.idle.ms=never",
        "group.consumer.assignors=unifrom",
    ] {
        assert!(from_file(line).is_err(), "{line}");
    }
}

#[test]
fn a_plugin_whose_absence_would_weaken_security_is_an_error() {
    for name in [
        "sasl.enabled.mechanisms",
        "authorizer.class.name",
        "principal.builder.class",
        "create.topic.policy.class.name",
    ] {
        assert!(from_file(&format!("{name}=com.example.Custom")).is_err(), "{name}");
    }
}

#[test]
fn a_value_with_a_listener_prefix_is_also_replaced() {
    let file =
        "listeners=SASL_PLAINTEXT://127.0.0.1:1\nlistener.name.sasl_plaintext.connections.max.reauth.ms=-1";
    assert!(notes(&from_file(file).unwrap()).contains("reauth.ms = -1 is not supported; using 0"));
}

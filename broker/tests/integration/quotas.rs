//! Tests of `controller_mutation_rate` and `request_percentage`, on a standalone broker and on one that
//! forwards to a controller.

use protocol::messages::create_partitions::CreatePartitionsTopic;
use protocol::messages::create_topics::CreatableTopic;
use protocol::messages::*;
use protocol::{ErrorCode, Message, Request};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};

const OK: ErrorCode = ErrorCode::NONE;
const THROTTLED: ErrorCode = ErrorCode::THROTTLING_QUOTA_EXCEEDED;

/// A burst of 0.11 partitions: the first mutation overdraws it for minutes.
const MUTATION_QUOTA: &str = "quota set --client-id test controller_mutation_rate=0.01";

/// Runs the test once on each kind of broker.
fn on_each_broker(test: impl Fn(&RunningBroker)) {
    test(&RunningBroker::start(&[]));
    let cluster = RunningCluster::start_controllers(1, &["journal_file_bytes=4MiB"]);
    let broker = cluster.join(2, &[]);
    wait_until(|| json(&broker, "cluster")["brokers"].as_array().is_some_and(|all| all.len() == 1));
    test(&broker);
}

/// Creates topics, and returns the errors sorted by topic name and the throttle time. Uses a new connection,
/// because a throttled one is paused.
fn create(broker: &RunningBroker, version: i16, topics: &[(&str, i32)]) -> (Vec<ErrorCode>, i32) {
    let topics = topics.iter().map(|(name, partitions)| CreatableTopic {
        name: (*name).into(),
        num_partitions: *partitions,
        replication_factor: 1,
        ..Default::default()
    });
    let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
    Client::new(broker).call(&request, version, |mut response| {
        response.topics.sort_by(|a, b| a.name.cmp(&b.name));
        (response.topics.iter().map(|row| ErrorCode(row.error_code)).collect(), response.throttle_time_ms)
    })
}

fn topic_count(broker: &RunningBroker) -> usize {
    json(broker, "topic list").as_array().expect("a list").len()
}

#[test]
fn the_mutation_quota_is_checked_for_each_topic_that_is_created() {
    on_each_broker(|broker| {
        brokerctl(broker, MUTATION_QUOTA, "");
        let invalid = ErrorCode::INVALID_TOPIC_EXCEPTION;
        assert_eq!(create(broker, 7, &[("!", 5)]), (vec![invalid], 0), "an invalid topic is not charged");
        let (errors, throttle_time_ms) = create(broker, 7, &[("a", 5), ("b", 5), ("c", 5)]);
        assert_eq!(errors, [OK, THROTTLED, THROTTLED]);
        assert!((489_000..=489_001).contains(&throttle_time_ms), "{throttle_time_ms}");
        assert_eq!(create(broker, 7, &[("a", 1), ("b", 1)]).0, [ErrorCode::TOPIC_ALREADY_EXISTS, THROTTLED]);
        assert_eq!(topic_count(broker), 1);
        // Older versions lack the error code, so their requests succeed and are only throttled.
        let (errors, throttle_time_ms) = create(broker, 5, &[("b", 1), ("c", 1)]);
        assert!(errors == [OK, OK] && throttle_time_ms > 0, "{errors:?} {throttle_time_ms}");
    });
}

#[test]
fn the_mutation_quota_is_checked_for_each_topic_that_grows() {
    on_each_broker(|broker| {
        create(broker, 7, &[("a", 1), ("b", 1)]);
        brokerctl(broker, MUTATION_QUOTA, "");
        let grown = |name: &'static str| CreatePartitionsTopic {
            name: name.into(),
            count: 6,
            assignments: None,
            ..Default::default()
        };
        let request = CreatePartitionsRequest { topics: ["a", "b"].map(grown).into(), ..Default::default() };
        Client::new(broker).call(&request, 3, |response| {
            let rows: Vec<_> =
                response.results.iter().map(|row| (&*row.name, ErrorCode(row.error_code))).collect();
            assert_eq!(rows, [("a", OK), ("b", THROTTLED)]);
            assert!(response.throttle_time_ms > 0);
        });
    });
}

#[test]
fn the_mutation_quota_is_checked_for_each_topic_that_is_deleted() {
    on_each_broker(|broker| {
        create(broker, 7, &[("a", 5), ("b", 5)]);
        brokerctl(broker, MUTATION_QUOTA, "");
        let request = DeleteTopicsRequest { topic_names: vec!["a".into(), "b".into()], ..Default::default() };
        Client::new(broker).call(&request, 5, |response| {
            let rows: Vec<_> = response
                .responses
                .iter()
                .map(|row| (row.name.as_deref(), ErrorCode(row.error_code)))
                .collect();
            assert_eq!(rows, [(Some("b"), THROTTLED), (Some("a"), OK)]);
            assert!(response.throttle_time_ms > 0);
        });
        assert_eq!(topic_count(broker), 1);
    });
}

#[test]
fn the_mutation_quota_limits_topics_that_are_created_automatically() {
    on_each_broker(|broker| {
        brokerctl(broker, MUTATION_QUOTA, "");
        let topic = |name: &'static str| metadata::MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        };
        let topics = Some(["a", "b", "c"].map(topic).into());
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        let errors: Vec<_> = Client::new(broker).call(&request, 12, |response| {
            response.topics.iter().map(|topic| ErrorCode(topic.error_code)).collect()
        });
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        assert_eq!(errors, [OK, unknown, unknown]);
        assert_eq!(topic_count(broker), 1);
    });
}

/// Repeats the request on a new connection until its response reports a throttle time.
fn expect_throttle<'a, Q: Request<'a>>(broker: &RunningBroker, request: &Q, version: i16) {
    let mut client = Client::new(broker);
    // A request's processing time is charged when the next request arrives.
    let mut throttle_times =
        (0..10).map(|_| client.call(request, version, |response| response.throttle_time_ms()));
    assert_eq!(throttle_times.find(|ms| *ms > 0), Some(1_000), "{}", Q::NAME);
}

#[test]
fn a_client_over_its_request_quota_receives_a_throttle_time() {
    on_each_broker(|broker| {
        brokerctl(broker, "quota set --client-id test request_percentage=0.0000001", "");
        expect_throttle(broker, &ApiVersionsRequest::default(), 2);
        expect_throttle(broker, &MetadataRequest::default(), 12);
        expect_throttle(broker, &ProduceRequest { acks: 1, ..Default::default() }, 9);
        expect_throttle(broker, &FetchRequest::default(), 12);
        expect_throttle(broker, &HeartbeatRequest::default(), 4);
        expect_throttle(broker, &CreateTopicsRequest::default(), 7);
        expect_throttle(broker, &ListPartitionReassignmentsRequest::default(), 0);
        // A version without the throttle time field still gets a response.
        Client::new(broker)
            .call(&MetadataRequest::default(), 1, |response| assert_eq!(response.brokers.len(), 1));
    });
}

//! Tests that the console, `brokerctl` and the metric report the same lag, and that a consumer then receives
//! that many records.

use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::share_fetch::{FetchPartition, FetchTopic};
use protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, ShareFetchRequest};
use serde_json::json;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::get;
use crate::harness::{RunningBroker, wait_until};

const SETTINGS: [&str; 2] = ["offsets_topic_num_partitions=1", "group.consumer.assignment.interval.ms=0"];

/// A topic and a group with the same name.
struct Case<'a> {
    nodes: Vec<&'a RunningBroker>,
    name: &'static str,
}

impl<'a> Case<'a> {
    /// Creates the topic, with 10 records in each of 3 partitions. They have one replica, so that in a
    /// cluster the coordinator has to ask other brokers.
    fn new(nodes: &[&'a RunningBroker], name: &'static str) -> Self {
        let case = Case { nodes: nodes.to_vec(), name };
        case.create_topic();
        case
    }

    fn create_topic(&self) {
        self.run("topic create NAME --partitions 3 --replication-factor 1");
        (0..3).for_each(|partition| self.produce(partition));
    }

    fn run(&self, line: &str) -> String {
        brokerctl(self.nodes[0], &line.replace("NAME", self.name), "")
    }

    fn produce(&self, partition: i32) {
        brokerctl(self.nodes[0], &format!("produce {} --partition {partition}", self.name), &numbers(1..=10));
    }

    fn add_partition(&self) {
        self.run("topic alter NAME --partitions 4");
        self.produce(3);
    }

    fn recreate_topic(&self) {
        self.run("topic delete NAME");
        self.assert_lag(0);
        self.create_topic();
    }

    /// Joins (epoch 0) or leaves (epoch -1) with a member that reads nothing.
    fn heartbeat(&self, member_epoch: i32) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.name.into(),
            member_id: "stuck".into(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![self.name.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        self.on_coordinator(|client| client.call(&request, 1, |response| response.error_code));
    }

    /// Commits without the range check of `brokerctl group reset`.
    fn commit(&self, partition_index: i32, committed_offset: i64) {
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: self.name.into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: self.name.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.on_coordinator(|client| {
            client.call(&request, 8, |response| response.topics[0].partitions[0].error_code)
        });
    }

    fn on_coordinator(&self, send: impl Fn(&mut Client) -> i16) {
        wait_until(|| self.nodes.iter().any(|node| send(&mut Client::new(node)) == 0));
    }

    /// The lag according to `brokerctl`, the console's group page and list, and the metric.
    fn lags(&self) -> [Option<i64>; 4] {
        let (node, name) = (self.nodes[0], self.name);
        let series = format!("kafka_consumergroup_lag_sum{{consumergroup=\"{name}\",topic=\"{name}\"}} ");
        let metric = self.nodes.iter().filter_map(|node| {
            node.http_get("/metrics")
                .1
                .lines()
                .find_map(|line| line.strip_prefix(&series)?.parse::<i64>().ok())
        });
        [
            json(node, &format!("group describe {name}"))["lag"].as_i64(),
            get(node, &format!("/v1/group?id={name}"))["lag"].as_i64(),
            get(node, &format!("/v1/groups?search={name}"))["items"][0]["lag"].as_i64(),
            Some(metric.sum()),
        ]
    }

    /// Waits, because metadata reaches the nodes at different times.
    #[track_caller]
    fn assert_lag(&self, expected: i64) {
        wait_until(|| {
            let lags = self.lags();
            println!("{}: {lags:?}, expecting {expected}", self.name);
            lags == [Some(expected); 4]
        });
    }

    /// Asserts the lag, and that `consume` with `options` receives as many records.
    #[track_caller]
    fn assert_receives(&self, options: &str, expected: i64) {
        self.assert_lag(expected);
        assert_eq!(
            self.run(&format!("consume NAME {options}")).lines().count() as i64,
            expected,
            "{}",
            self.name
        );
        self.assert_lag(0);
    }
}

fn start() -> RunningBroker {
    RunningBroker::start(&["--set", SETTINGS[0], "--set", SETTINGS[1], "--set", "log_cleaner_backoff_ms=50"])
}

fn check_consumer_groups(nodes: &[&RunningBroker]) {
    const GROUP: &str = "--group NAME";
    let consumed = |name| {
        let case = Case::new(nodes, name);
        case.run("consume NAME --group NAME");
        case
    };

    let case = Case::new(nodes, "uncommitted");
    case.run("group reset NAME --topic NAME:0 --to-offset 4 --execute");
    case.assert_lag(6);
    case.heartbeat(0);
    case.assert_lag(26);
    case.heartbeat(-1);
    case.assert_receives(GROUP, 26);

    let case = consumed("negative");
    case.commit(0, -1);
    case.commit(1, i64::MIN);
    case.assert_receives(GROUP, 20);

    let case = consumed("truncated");
    case.commit(0, 2);
    case.commit(1, 8);
    case.run("records delete NAME --before 7 --execute");
    case.assert_receives(GROUP, 5);

    let case = consumed("ahead");
    case.commit(0, i64::MAX);
    case.commit(1, 9);
    case.assert_receives("--group NAME --from latest", 1);

    let case = consumed("added");
    case.add_partition();
    case.assert_receives(GROUP, 10);

    let case = consumed("recreated");
    case.heartbeat(0);
    case.recreate_topic();
    case.assert_lag(30);
    case.heartbeat(-1);
    assert_eq!(case.run("consume NAME --group NAME").lines().count(), 30);
}

fn check_share_groups(nodes: &[&RunningBroker]) {
    const SHARE: &str = "--share NAME";
    let reset = |name, partitions: &str| {
        let case = Case::new(nodes, name);
        case.run(&format!("group reset NAME --share --topic NAME{partitions} --to-offset 2 --execute"));
        case
    };
    reset("omitted", ":0").assert_receives(SHARE, 28);

    let case = reset("deleted", "");
    case.run("records delete NAME --before 7 --execute");
    case.assert_receives(SHARE, 9);

    let case = Case::new(nodes, "grown");
    assert_eq!(case.run("consume NAME --share NAME"), "", "a new group starts at the end");
    case.add_partition();
    case.assert_receives(SHARE, 10);

    let case = reset("replaced", "");
    case.recreate_topic();
    case.assert_receives(SHARE, 0);
}

#[test]
fn the_lag_of_a_consumer_group_is_what_it_then_receives() {
    check_consumer_groups(&[&start()]);
}

#[test]
fn the_lag_of_a_share_group_is_what_it_then_receives() {
    check_share_groups(&[&start()]);
}

#[test]
fn the_lag_is_the_same_when_other_brokers_lead_the_partitions() {
    let cluster = RunningCluster::start(3, &SETTINGS);
    let nodes = [1, 2, 3].map(|id| cluster.node(id));
    check_consumer_groups(&nodes);
    check_share_groups(&nodes);
}

#[test]
fn deleted_records_of_a_tiered_topic_are_no_lag_on_a_follower() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("remote_url=file://{}", bucket.path().display());
    let cluster = RunningCluster::start(3, &[SETTINGS[0], SETTINGS[1], &url]);
    for (name, share, options) in [("consumer", "", "--group NAME"), ("queue", " --share", "--share NAME")] {
        let case = Case { nodes: [1, 2, 3].map(|id| cluster.node(id)).into(), name };
        case.run(
            "topic create NAME --partitions 3 --replication-factor 3 --config remote.storage.enable=true",
        );
        (0..3).for_each(|partition| case.produce(partition));
        case.run(&format!("group reset NAME{share} --topic NAME --to-earliest --execute"));
        case.run("records delete NAME --before 7 --execute");
        case.assert_receives(options, 9);
    }
}

#[test]
fn records_that_retention_has_removed_are_no_lag() {
    let broker = RunningBroker::start(&["--set", SETTINGS[0], "--set", "log.retention.check.interval.ms=50"]);
    let cases = [("consumer", ""), ("queue", " --share")].map(|(name, share)| {
        let case = Case::new(&[&broker], name);
        case.run(&format!("group reset NAME{share} --topic NAME --to-earliest --execute"));
        case.assert_lag(30);
        case.run("config set topic NAME retention.ms=1");
        case.assert_lag(0);
        case.run("config set topic NAME retention.ms=-1");
        case.produce(0);
        case
    });
    cases[0].assert_receives("--group NAME", 10);
    cases[1].assert_receives("--share NAME", 10);
}

#[test]
fn compacted_offsets_count_until_a_share_consumer_has_passed_them() {
    let broker = start();
    let run = |line: &str, input: &str| brokerctl(&broker, line, input);
    run("topic create t --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1", "");
    run("produce t -K :", &format!("first:1\n{}last:1\n", "middle:1\n".repeat(5_000)));
    wait_until(|| run("consume t", "").lines().count() == 3);
    run("group reset t --share --topic t --to-earliest --execute", "");
    let case = Case { nodes: vec![&broker], name: "t" };
    case.assert_lag(5_002);
    assert_eq!(run("consume t --share t --release", "").lines().count(), 3);
    case.assert_lag(3);
    case.assert_receives("--share t", 3);
}

#[test]
fn a_group_has_a_history_on_the_first_visit() {
    let broker = start();
    let case = Case::new(&[&broker], "unvisited");
    // A visit takes a sample of its own, so each attempt looks at another group.
    let groups: Vec<String> = (0..20).map(|index| format!("g{index}")).collect();
    for group in &groups {
        case.run(&format!("group reset {group} --topic NAME:0 --to-earliest --execute"));
    }
    let mut last_attempt = None;
    wait_until(|| {
        // The throughput chart gains a point every few seconds, which spreads the attempts.
        let attempt = get(&broker, "/v1/history")["points"].as_array().unwrap().len();
        if last_attempt.replace(attempt) == Some(attempt) {
            return false;
        }
        let now = broker_runtime::clock::wall_clock_ms().0;
        let point = get(&broker, &format!("/v1/group?id={}", groups[attempt]))["history"][0].clone();
        point["lag"] == 10 && point["at"].as_i64().unwrap() < now
    });
}

#[test]
fn a_queue_that_cannot_write_its_dead_letters_is_reported_as_blocked() {
    let broker = start();
    let case = Case::new(&[&broker], "jobs");
    let error = try_brokerctl(&broker, "config set group jobs errors.deadletterqueue.topic.name=failed", "")
        .unwrap_err();
    assert!(error.1.contains("does not start with \"dlq.\""), "{error:?}");

    case.run("config set group NAME errors.deadletterqueue.topic.name=dlq.jobs");
    case.run("group reset NAME --share --topic NAME --to-earliest --execute");
    case.run("group reset other --share --topic NAME --to-earliest --execute");
    case.run("consume NAME --share NAME --reject --count 1");
    wait_until(|| {
        case.run("group describe NAME")
            .contains("blocked: group 'jobs' cannot write the dead letters of jobs-")
    });
    let error = try_brokerctl(&broker, "cluster --check", "").unwrap_err();
    assert!(error.1.contains("topic dlq.jobs does not exist"), "{error:?}");
    assert!(case.run("cluster --wait 5").contains("topic dlq.jobs does not exist"));
    assert_eq!(get(&broker, "/v1/cluster")["problems"][0]["kind"], "queue_blocked");
    assert_eq!(get(&broker, "/v1/group?id=jobs")["blocked"], json(&broker, "group describe jobs")["blocked"]);
    assert_eq!(get(&broker, "/v1/group?id=other")["blocked"], json!([]));

    case.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true");
    wait_until(|| try_brokerctl(&broker, "cluster --check", "").is_ok());
    case.assert_receives("--share NAME", 29);
}

#[test]
fn a_blocked_queue_is_reported_while_share_partitions_are_at_their_memory_limit() {
    let broker = RunningBroker::start(&[
        "--set",
        SETTINGS[0],
        "--set=shards=1",
        "--set=memory=128MiB",
        "--set=socket_request_max_bytes=4194304",
    ]);
    let case = Case::new(&[&broker], "jobs");
    case.run("config set group NAME errors.deadletterqueue.topic.name=dlq.jobs");
    case.run("group reset NAME --share --topic NAME --to-earliest --execute");
    case.run("consume NAME --share NAME --reject --count 1");
    wait_until(|| case.run("group describe NAME").contains("topic dlq.jobs does not exist"));

    // The memory suffices for about 1,000 share partitions.
    case.run("topic create wide --partitions 100");
    let topic_id =
        protocol::parse_uuid_text(json(&broker, "topic describe wide")["id"].as_str().unwrap()).unwrap();
    let sessions = Vec::from_iter((0..11).map(|index| {
        let group = format!("g{index}");
        case.run(&format!("group reset {group} --share --topic wide --to-earliest --execute"));
        let partitions =
            (0..100).map(|partition_index| FetchPartition { partition_index, ..Default::default() });
        let request = ShareFetchRequest {
            group_id: Some(group.into()),
            member_id: Some("member".into()),
            max_records: 1,
            topics: vec![FetchTopic { topic_id, partitions: partitions.collect(), ..Default::default() }],
            ..Default::default()
        };
        let mut client = Client::new(&broker);
        assert_eq!(client.call(&request, 2, |response| response.error_code), 0);
        client
    }));
    wait_until(|| case.run("group describe NAME").contains("memory limit"));
    let error = try_brokerctl(&broker, "cluster --check", "").unwrap_err();
    assert!(error.1.contains("group 'jobs' cannot write the dead letters"), "{error:?}");

    drop(sessions);
    case.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true");
    wait_until(|| try_brokerctl(&broker, "cluster --check", "").is_ok());
    wait_until(|| case.run("consume dlq.jobs").lines().count() == 1);
}

#[test]
fn a_new_leader_reports_and_resumes_blocked_dead_letters_without_a_fetch() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    let case = Case::new(&[cluster.node(1)], "jobs");
    case.run("config set group NAME errors.deadletterqueue.topic.name=dlq.jobs");
    case.run("group reset NAME --share --topic NAME --to-earliest --execute");
    case.run("consume NAME --share NAME --reject --count 30");
    // Each node leads one partition, and one of them is also the coordinator.
    for id in 1..=3 {
        cluster.kill(id);
        cluster.restart(id);
    }
    wait_until(|| {
        let error = try_brokerctl(cluster.node(1), "cluster --check", "").err();
        error.is_some_and(|(_, error)| error.matches("topic dlq.jobs does not exist").count() == 3)
    });
    brokerctl(cluster.node(1), "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true", "");
    wait_until(|| try_brokerctl(cluster.node(1), "cluster --check", "").is_ok());
    wait_until(|| brokerctl(cluster.node(1), "consume dlq.jobs", "").lines().count() == 30);
}

#[test]
fn the_cause_of_a_blocked_queue_needs_access_to_the_configs_of_its_group() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [SETTINGS[0], authorizer, "allow.everyone.if.no.acl.found=true"];
    let broker = RunningBroker::start(&settings.map(|setting| ["--set", setting]).concat());
    let case = Case::new(&[&broker], "jobs");
    case.run("config set group NAME errors.deadletterqueue.topic.name=dlq.secret");
    case.run("group reset NAME --share --topic NAME --to-earliest --execute");
    case.run("consume NAME --share NAME --reject --count 1");
    let problem = || try_brokerctl(&broker, "cluster --check", "").err().map(|error| error.1);
    wait_until(|| problem().is_some_and(|problem| problem.contains("dlq.secret")));

    case.run("acl add User:ANONYMOUS --group NAME --operation read");
    let problem = problem().unwrap();
    assert!(problem.contains("group 'jobs' cannot write") && !problem.contains("dlq.secret"), "{problem}");
}

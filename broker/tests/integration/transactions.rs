//! Tests of transactions: atomic writes to several partitions and group offsets, aborts, fencing, and
//! recovery after kill -9.

mod lagging_coordinator;
pub(crate) mod producer;

use protocol::ErrorCode;
use protocol::messages::list_transactions::ListTransactionsRequest;
use serde_json::{Value, json};

use self::producer::{
    GROUP, Producer, Protocol, TOPIC, TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID, committed_values, create_topic,
    end_offsets, find_coordinator, stable_offset, state,
};
use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{get, post};
use crate::harness::{RunningBroker, brokerctl, wait_until};

fn start(cores: &str) -> RunningBroker {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    start_in(dir, cores)
}

fn start_in(dir: tempfile::TempDir, cores: &str) -> RunningBroker {
    RunningBroker::start_in(dir, &["--cores", cores, "--set", "unstable_api_versions_enable=true"])
}

#[test]
fn records_and_offsets_of_a_transaction_are_committed_atomically() {
    for protocol in [Protocol::Old, Protocol::New] {
        let broker = start("0,1");
        let client = &mut Client::new(&broker);
        create_topic(client, 4, 1);
        let mut producer = Producer::init(client, protocol);
        for partition in 0..4 {
            assert_eq!(producer.write(client, partition, "committed"), ErrorCode::NONE);
        }
        assert_eq!(producer.commit_offset(client, 5), ErrorCode::NONE);
        assert_eq!(state(client), "Ongoing");
        assert_eq!(end_offsets(client, 3), (0, 1));
        assert_eq!(stable_offset(client), (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1));
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| state(client) == "CompleteCommit");
        // A marker occupies an offset.
        (0..4).for_each(|partition| assert_eq!(end_offsets(client, partition), (2, 2)));
        assert_eq!(stable_offset(client), (ErrorCode::NONE, 5));

        assert_eq!(producer.write(client, 0, "aborted"), ErrorCode::NONE);
        assert_eq!(producer.commit_offset(client, 6), ErrorCode::NONE);
        assert_eq!(producer.end(client, false), ErrorCode::NONE);
        wait_until(|| state(client) == "CompleteAbort");
        assert_eq!(end_offsets(client, 0), (4, 4));
        assert_eq!(stable_offset(client), (ErrorCode::NONE, 5));
        assert_eq!(producer.write(client, 0, "committed, too"), ErrorCode::NONE);
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| end_offsets(client, 0) == (6, 6));
        assert_eq!(committed_values(client, 0), ["committed", "committed, too"]);
    }
}

#[test]
fn a_new_producer_fences_its_predecessor_and_aborts_its_transaction() {
    let broker = start("0");
    let client = &mut Client::new(&broker);
    create_topic(client, 1, 1);
    let mut zombie = Producer::init(client, Protocol::New);
    assert_eq!(zombie.write(client, 0, "aborted"), ErrorCode::NONE);
    let mut producer = Producer::init(client, Protocol::New);
    assert_eq!((producer.id, producer.epoch), (zombie.id, zombie.epoch + 2));
    assert_eq!(end_offsets(client, 0), (2, 2));
    assert_eq!(zombie.write(client, 0, "late"), ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(zombie.end(client, true), ErrorCode::PRODUCER_FENCED);
    assert_eq!(producer.write(client, 0, "good"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| end_offsets(client, 0) == (4, 4));
}

#[test]
fn a_batch_for_a_partition_outside_the_transaction_is_rejected() {
    let broker = start("0");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::init(client, Protocol::Old);
    assert_eq!(producer.write_without_adding(client, 0, "unasked"), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(producer.write(client, 0, "asked"), ErrorCode::NONE);
    assert_eq!(producer.write_without_adding(client, 1, "unasked"), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| end_offsets(client, 0) == (2, 2));
    assert_eq!(end_offsets(client, 1), (0, 0));
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let broker = start("0,1");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::init(client, Protocol::New);
    assert_eq!(producer.write(client, 1, "held back"), ErrorCode::NONE);
    let hanging = || get(&broker, "/v1/transactions/hanging?idle=0");
    let transaction = json!({ "topic": TOPIC, "partition": 1, "start_offset": 0 });
    let abort = |transaction: &Value| post(&broker, "/v1/transactions/hanging/abort", transaction).0;
    assert_eq!(hanging()["total"], 0, "its coordinator tracks it");
    assert_eq!(abort(&transaction), 404);
    brokerctl::brokerctl(&broker, "topic delete __transaction_state", "");
    wait_until(|| hanging()["total"] == 1);
    assert_eq!(get(&broker, "/v1/transactions/hanging")["total"], 1, "its records are old");
    let item = &hanging()["items"][0];
    assert_eq!(
        (&item["topic"], &item["partition"], &item["start_offset"], &item["held_back"]),
        (&json!(TOPIC), &json!(1), &json!(0), &json!(1))
    );
    assert_eq!(item["producer_id"], producer.id);
    let output = brokerctl::json(&broker, "txn hanging --idle 0");
    assert_eq!((&output[0]["partition"], &output[0]["producer_id"]), (&json!(1), &item["producer_id"]));
    assert_eq!(end_offsets(client, 1), (0, 1));
    assert_eq!(abort(&json!({ "topic": TOPIC, "partition": 1, "start_offset": 1 })), 404);
    assert_eq!(abort(&transaction), 200);
    assert_eq!(end_offsets(client, 1), (2, 2));
    assert_eq!(hanging()["total"], 0);
    assert_eq!(committed_values(client, 1), Vec::<String>::new());
}

#[test]
fn transactions_survive_a_crash() {
    let broker = start("0,1");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::init(client, Protocol::New);
    assert_eq!(producer.write(client, 0, "committed"), ErrorCode::NONE);
    assert_eq!(producer.commit_offset(client, 5), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    // The markers may still be in flight.
    let broker = start_in(broker.kill(), "0,1");
    let client = &mut Client::new(&broker);
    wait_until(|| state(client) == "CompleteCommit");
    assert_eq!(end_offsets(client, 0), (2, 2));
    wait_until(|| stable_offset(client) == (ErrorCode::NONE, 5));
    // An open transaction also continues after a crash.
    assert_eq!(producer.write(client, 1, "committed"), ErrorCode::NONE);
    let broker = start_in(broker.kill(), "0,1");
    let client = &mut Client::new(&broker);
    wait_until(|| state(client) == "Ongoing");
    assert_eq!(end_offsets(client, 1), (0, 1));
    assert_eq!(producer.write(client, 1, "committed"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| end_offsets(client, 1) == (3, 3));
}

#[test]
fn coordinators_reach_partitions_and_groups_on_other_brokers() {
    let cluster = RunningCluster::start(
        3,
        &[
            "unstable_api_versions_enable=true",
            "transaction_state_log_num_partitions=3",
            "offsets_topic_num_partitions=3",
        ],
    );
    let mut clients: Vec<Client> = (1..=3).map(|id| Client::new(cluster.node(id))).collect();
    create_topic(&mut clients[0], 3, 1);
    let transaction_count = |client: &mut Client| {
        client.call(&ListTransactionsRequest::default(), 1, |response| response.transaction_states.len())
    };
    let find =
        |client: &mut Client, key_type, key: &str| find_coordinator(client, key_type, key) as usize - 1;
    let coordinator = find(&mut clients[0], TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
    let group_coordinator = find(&mut clients[0], 0, GROUP);
    let mut producer = Producer::init(&mut clients[coordinator], Protocol::New);
    let leaders: Vec<usize> = (0..3)
        .map(|partition| {
            let mut leader = None;
            wait_until(|| {
                leader = (0..3).find(|broker| {
                    producer.write(&mut clients[*broker], partition, "committed") == ErrorCode::NONE
                });
                leader.is_some()
            });
            leader.expect("found")
        })
        .collect();
    wait_until(|| producer.commit_offset(&mut clients[group_coordinator], 7) == ErrorCode::NONE);
    assert_eq!(producer.end(&mut clients[coordinator], true), ErrorCode::NONE);
    for (partition, leader) in (0..).zip(leaders) {
        wait_until(|| end_offsets(&mut clients[leader], partition) == (2, 2));
    }
    wait_until(|| stable_offset(&mut clients[group_coordinator]) == (ErrorCode::NONE, 7));
    assert_eq!(transaction_count(&mut clients[coordinator]), 1);
}

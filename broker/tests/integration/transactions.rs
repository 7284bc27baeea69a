//! Transactions as their producers see them: begun, written to several partitions, committed with the offsets of a group, aborted, fenced, and still there after
//! kill -9.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{get, post};
use crate::harness::{RunningBroker, brokerctl, wait_until};
use protocol::ErrorCode;
use protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use protocol::messages::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::describe_transactions::DescribeTransactionsRequest;
use protocol::messages::end_txn::EndTxnRequest;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::list_transactions::ListTransactionsRequest;
use protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::records::{self, BatchBuilder, BatchOptions, RecordIter};
use protocol::wire::{Few, Records};
use serde_json::{Value, json};

const TOPIC: &str = "t";
const ID: &str = "application";
const GROUP: &str = "g";
const TRANSACTION: i8 = 1;
const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;

fn start(cores: &str) -> RunningBroker {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary folder on a disk");
    start_in(dir, cores)
}

fn start_in(dir: tempfile::TempDir, cores: &str) -> RunningBroker {
    RunningBroker::start_in(dir, &["--cores", cores, "--set", "unstable_api_versions_enable=true"])
}

/// Versions of requests: of clients whose transactions have an epoch each (KIP-890), and of those before.
#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Old,
    New,
}

impl Protocol {
    /// The one of the two versions that belongs to it.
    fn of(self, old: i16, new: i16) -> i16 {
        if self == Protocol::New { new } else { old }
    }
}

/// A transactional producer.
struct Producer {
    protocol: Protocol,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
}

impl Producer {
    fn begin(client: &mut Client, protocol: Protocol) -> Producer {
        // Whoever asks first has the coordinators' topics created.
        for (key_type, key) in [(0, GROUP), (TRANSACTION, ID)] {
            let request =
                FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() };
            wait_until(|| client.call(&request, 4, |response| response.coordinators[0].error_code) == 0);
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let mut begun = (0, 0);
        wait_until(|| {
            let (error, id, epoch) = client.call(&request, protocol.of(1, 5), |response| {
                (ErrorCode(response.error_code), response.producer_id, response.producer_epoch)
            });
            begun = (id, epoch);
            assert!(error.is_none() || error.is_retriable(), "{error}");
            error.is_none()
        });
        Producer { protocol, id: begun.0, epoch: begun.1, sequences: BTreeMap::new() }
    }

    /// Clients before KIP-890 say themselves which partitions the transaction has.
    fn add(&self, client: &mut Client, partition: i32) -> ErrorCode {
        let topic =
            AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![partition], ..Default::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        client.call(&request, 3, |response| {
            let topic = &response.results_by_topic_v3_and_below[0];
            ErrorCode(topic.results_by_partition[0].partition_error_code)
        })
    }

    /// Writes one record.
    fn write(&mut self, client: &mut Client, partition: i32, value: &str) -> ErrorCode {
        if self.protocol == Protocol::Old {
            let added = self.add(client, partition);
            if !added.is_none() {
                return added;
            }
        }
        self.write_unasked(client, partition, value)
    }

    fn write_unasked(&mut self, client: &mut Client, partition: i32, value: &str) -> ErrorCode {
        let sequence = self.sequences.entry(partition).or_default();
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: *sequence,
            is_transactional: true,
            ..BatchOptions::default()
        });
        batch.append(1_700_000_000_000, None, Some(value.as_bytes()), &[]);
        let batch = batch.build().expect("not compressed");
        let data = PartitionProduceData {
            index: partition,
            records: Some(Records::Borrowed(&batch)),
            ..Default::default()
        };
        let topic =
            TopicProduceData { name: TOPIC.into(), partition_data: Few::one(data), ..Default::default() };
        let request = ProduceRequest {
            transactional_id: Some(ID.into()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: Few::one(topic),
            ..Default::default()
        };
        let error = client.call(&request, self.protocol.of(9, 12), |response| {
            ErrorCode(response.responses[0].partition_responses[0].error_code)
        });
        if error.is_none() {
            *sequence += 1;
        }
        error
    }

    /// Ends the transaction, and goes on with the epoch that the answer has.
    fn end(&mut self, client: &mut Client, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        };
        let (error, id, epoch) = client.call(&request, self.protocol.of(3, 5), |response| {
            (ErrorCode(response.error_code), response.producer_id, response.producer_epoch)
        });
        if error.is_none() && self.protocol == Protocol::New {
            assert_eq!((id, epoch), (self.id, self.epoch + 1));
            (self.id, self.epoch) = (id, epoch);
            self.sequences.clear();
        }
        error
    }

    /// Commits an offset of the group with the transaction.
    fn commit_offset(&self, client: &mut Client, offset: i64) -> ErrorCode {
        if self.protocol == Protocol::Old {
            let request = AddOffsetsToTxnRequest {
                transactional_id: ID.into(),
                producer_id: self.id,
                producer_epoch: self.epoch,
                group_id: GROUP.into(),
                ..Default::default()
            };
            let error = client.call(&request, 3, |response| ErrorCode(response.error_code));
            assert_eq!(error, ErrorCode::NONE);
        }
        let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.into(),
            group_id: GROUP.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        client.call(&request, self.protocol.of(3, 5), |response| {
            ErrorCode(response.topics[0].partitions[0].error_code)
        })
    }
}

fn create_topic(client: &mut Client, partitions: i32, replication_factor: i16) {
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: partitions,
        replication_factor,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let error = client.call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// Where a reader who wants committed records only comes to the end, and where any other does.
fn ends(client: &mut Client, partition: i32) -> (i64, i64) {
    let mut end = |isolation_level| {
        let row =
            ListOffsetsPartition { partition_index: partition, timestamp: LATEST, ..Default::default() };
        let topic = ListOffsetsTopic { name: TOPIC.into(), partitions: vec![row], ..Default::default() };
        let request =
            ListOffsetsRequest { replica_id: -1, isolation_level, topics: vec![topic], ..Default::default() };
        client.call(&request, 7, |response| {
            let row = &response.topics[0].partitions[0];
            assert_eq!(ErrorCode(row.error_code), ErrorCode::NONE);
            row.offset
        })
    };
    (end(READ_COMMITTED), end(0))
}

/// What a consumer delivers that wants committed records only: it leaves out the batches of aborted transactions, as all clients do.
fn committed(client: &mut Client, partition: i32) -> Vec<String> {
    let row =
        FetchPartition { partition, fetch_offset: 0, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: TOPIC.into(), partitions: vec![row].into(), ..Default::default() };
    let request = FetchRequest {
        max_bytes: 1 << 20,
        isolation_level: READ_COMMITTED,
        session_epoch: -1,
        topics: vec![topic].into(),
        ..Default::default()
    };
    client.call(&request, 11, |response| {
        let row = &response.responses[0].partitions[0];
        assert_eq!(ErrorCode(row.error_code), ErrorCode::NONE);
        let Some(Records::Borrowed(bytes)) = &row.records else { panic!("records in one piece") };
        let mut aborted: Vec<(i64, i64)> = row
            .aborted_transactions
            .as_ref()
            .map_or(vec![], |rows| rows.iter().map(|row| (row.producer_id, row.first_offset)).collect());
        let mut delivered = Vec::new();
        for batch in records::iter_batches(bytes) {
            let batch = batch.expect("whole batches");
            let is_aborted = |(producer_id, first_offset): &(i64, i64)| {
                *producer_id == batch.producer_id() && *first_offset <= batch.base_offset()
            };
            if batch.is_control() {
                aborted.retain(|transaction| !is_aborted(transaction));
            } else if !aborted.iter().any(is_aborted) {
                let values = RecordIter::new(&batch, batch.payload()).map(|record| {
                    String::from_utf8(record.expect("a record").value.expect("a value").to_vec())
                });
                delivered.extend(values.map(|value| value.expect("text")));
            }
        }
        delivered
    })
}

/// The group's offset, for who wants a stable one.
fn stable_offset(client: &mut Client) -> (ErrorCode, i64) {
    let topic =
        OffsetFetchRequestTopics { name: TOPIC.into(), partition_indexes: vec![0], ..Default::default() };
    let group =
        OffsetFetchRequestGroup { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
    client.call(&request, 8, |response| {
        let row = &response.groups[0].topics[0].partitions[0];
        (ErrorCode(row.error_code), row.committed_offset)
    })
}

/// The state of the transactional id.
fn state(client: &mut Client) -> String {
    let request = DescribeTransactionsRequest { transactional_ids: vec![ID.into()], ..Default::default() };
    client.call(&request, 0, |response| {
        let row = &response.transaction_states[0];
        match ErrorCode(row.error_code) {
            ErrorCode::NONE => row.transaction_state.to_string(),
            error => error.to_string(),
        }
    })
}

#[test]
fn records_and_offsets_of_a_transaction_count_together_or_not_at_all() {
    for protocol in [Protocol::Old, Protocol::New] {
        let broker = start("0,1");
        let client = &mut Client::new(&broker);
        create_topic(client, 4, 1);
        let mut producer = Producer::begin(client, protocol);
        for partition in 0..4 {
            assert_eq!(producer.write(client, partition, "committed"), ErrorCode::NONE);
        }
        assert_eq!(producer.commit_offset(client, 5), ErrorCode::NONE);
        assert_eq!(state(client), "Ongoing");
        assert_eq!(ends(client, 3), (0, 1));
        assert_eq!(stable_offset(client), (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1));
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| state(client) == "CompleteCommit");
        // A marker takes an offset.
        (0..4).for_each(|partition| assert_eq!(ends(client, partition), (2, 2)));
        assert_eq!(stable_offset(client), (ErrorCode::NONE, 5));

        assert_eq!(producer.write(client, 0, "aborted"), ErrorCode::NONE);
        assert_eq!(producer.commit_offset(client, 6), ErrorCode::NONE);
        assert_eq!(producer.end(client, false), ErrorCode::NONE);
        wait_until(|| state(client) == "CompleteAbort");
        assert_eq!(ends(client, 0), (4, 4));
        assert_eq!(stable_offset(client), (ErrorCode::NONE, 5));
        assert_eq!(producer.write(client, 0, "committed, too"), ErrorCode::NONE);
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| ends(client, 0) == (6, 6));
        assert_eq!(committed(client, 0), ["committed", "committed, too"]);
    }
}

#[test]
fn whoever_begins_again_fences_the_one_before_and_aborts_its_transaction() {
    let broker = start("0");
    let client = &mut Client::new(&broker);
    create_topic(client, 1, 1);
    let mut zombie = Producer::begin(client, Protocol::New);
    assert_eq!(zombie.write(client, 0, "aborted"), ErrorCode::NONE);
    let mut producer = Producer::begin(client, Protocol::New);
    assert_eq!((producer.id, producer.epoch), (zombie.id, zombie.epoch + 2));
    assert_eq!(ends(client, 0), (2, 2));
    assert_eq!(zombie.write(client, 0, "late"), ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(zombie.end(client, true), ErrorCode::PRODUCER_FENCED);
    assert_eq!(producer.write(client, 0, "good"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| ends(client, 0) == (4, 4));
}

#[test]
fn a_batch_of_a_partition_that_is_in_no_transaction_is_refused() {
    let broker = start("0");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::begin(client, Protocol::Old);
    assert_eq!(producer.write_unasked(client, 0, "unasked"), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(producer.write(client, 0, "asked"), ErrorCode::NONE);
    assert_eq!(producer.write_unasked(client, 1, "unasked"), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| ends(client, 0) == (2, 2));
    assert_eq!(ends(client, 1), (0, 0));
}

#[test]
fn what_no_coordinator_has_is_found_and_aborted() {
    let broker = start("0,1");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::begin(client, Protocol::New);
    assert_eq!(producer.write(client, 1, "held back"), ErrorCode::NONE);
    let hanging = || get(&broker, "/v1/transactions/hanging?idle=0");
    let which = json!({ "topic": TOPIC, "partition": 1, "start_offset": 0 });
    let abort = |which: &Value| post(&broker, "/v1/transactions/hanging/abort", which).0;
    assert_eq!(hanging()["total"], 0, "its coordinator has it");
    assert_eq!(abort(&which), 404);
    brokerctl::brokerctl(&broker, "topic delete __transaction_state", "");
    wait_until(|| hanging()["total"] == 1);
    assert_eq!(get(&broker, "/v1/transactions/hanging")["total"], 1, "its records are old");
    let found = &hanging()["items"][0];
    assert_eq!(
        (&found["topic"], &found["partition"], &found["start_offset"], &found["held_back"]),
        (&json!(TOPIC), &json!(1), &json!(0), &json!(1))
    );
    assert_eq!(found["producer_id"], producer.id);
    let shown = brokerctl::json(&broker, "txn hanging --idle 0");
    assert_eq!((&shown[0]["partition"], &shown[0]["producer_id"]), (&json!(1), &found["producer_id"]));
    assert_eq!(ends(client, 1), (0, 1));
    assert_eq!(abort(&json!({ "topic": TOPIC, "partition": 1, "start_offset": 1 })), 404);
    assert_eq!(abort(&which), 200);
    assert_eq!(ends(client, 1), (2, 2));
    assert_eq!(hanging()["total"], 0);
    assert_eq!(committed(client, 1), Vec::<String>::new());
}

#[test]
fn transactions_survive_a_crash() {
    let broker = start("0,1");
    let client = &mut Client::new(&broker);
    create_topic(client, 2, 1);
    let mut producer = Producer::begin(client, Protocol::New);
    assert_eq!(producer.write(client, 0, "committed"), ErrorCode::NONE);
    assert_eq!(producer.commit_offset(client, 5), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    // Its markers may be under way.
    let broker = start_in(broker.kill(), "0,1");
    let client = &mut Client::new(&broker);
    wait_until(|| state(client) == "CompleteCommit");
    assert_eq!(ends(client, 0), (2, 2));
    wait_until(|| stable_offset(client) == (ErrorCode::NONE, 5));
    // And an open transaction goes on.
    assert_eq!(producer.write(client, 1, "committed"), ErrorCode::NONE);
    let broker = start_in(broker.kill(), "0,1");
    let client = &mut Client::new(&broker);
    wait_until(|| state(client) == "Ongoing");
    assert_eq!(ends(client, 1), (0, 1));
    assert_eq!(producer.write(client, 1, "committed"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| ends(client, 1) == (3, 3));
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
    let listed = |client: &mut Client| {
        client.call(&ListTransactionsRequest::default(), 1, |response| response.transaction_states.len())
    };
    let find = |client: &mut Client, key_type, key: &str| {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.to_owned().into()],
            ..Default::default()
        };
        let mut found = -1;
        wait_until(|| {
            found = client.call(&request, 4, |response| response.coordinators[0].node_id);
            found > 0
        });
        found as usize - 1
    };
    let coordinator = find(&mut clients[0], TRANSACTION, ID);
    let of_group = find(&mut clients[0], 0, GROUP);
    let mut producer = Producer::begin(&mut clients[coordinator], Protocol::New);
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
    wait_until(|| producer.commit_offset(&mut clients[of_group], 7) == ErrorCode::NONE);
    assert_eq!(producer.end(&mut clients[coordinator], true), ErrorCode::NONE);
    for (partition, leader) in (0..).zip(leaders) {
        wait_until(|| ends(&mut clients[leader], partition) == (2, 2));
    }
    wait_until(|| stable_offset(&mut clients[of_group]) == (ErrorCode::NONE, 7));
    assert_eq!(listed(&mut clients[coordinator]), 1);
}

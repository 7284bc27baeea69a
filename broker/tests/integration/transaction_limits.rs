//! Tests that every transaction completes, even at the limits of epochs, message size and memory.

use protocol::ErrorCode;
use protocol::frame::encode_request;
use protocol::messages::MetadataRequest;

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use crate::transactions::producer::{
    Producer, Protocol, TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID, committed_values, create_topic, end_offsets,
    find_coordinator, init, init_request, state, state_of, write_pipelined,
};

const LAST_EPOCH: i16 = i16::MAX - 1;
const NEW_PRODUCER: (i64, i16) = (-1, -1);
const TIMEOUT_MS: i32 = 60_000;

fn start(flags: &[&str]) -> (RunningBroker, Client) {
    let broker = RunningBroker::start(&[&["--cores", "0"], flags].concat());
    let mut client = Client::new(&broker);
    create_topic(&mut client, 2, 1);
    (broker, client)
}

/// Sends a pipelined InitProducerId request for each id.
fn init_all(client: &mut Client, ids: impl Iterator<Item = String>) {
    let frame = |id: String| {
        encode_request(0, None, &init_request(&id, TIMEOUT_MS, NEW_PRODUCER), 5).expect("encodable").concat()
    };
    for frames in ids.map(frame).collect::<Vec<_>>().chunks(200) {
        client.send_raw(&frames.concat());
        frames.iter().for_each(|_| drop(client.receive_raw().expect("a response")));
    }
}

/// A producer whose first transaction has timed out.
fn timed_out(client: &mut Client, protocol: Protocol) -> Producer {
    let producer = Producer::init_with_id(client, protocol, TRANSACTIONAL_ID, 1);
    assert_eq!(producer.add_partition(client, 0), ErrorCode::NONE);
    wait_until(|| state(client) == "CompleteAbort");
    producer
}

#[test]
fn a_timeout_at_the_last_epoch_leads_to_a_new_producer_id_whose_commit_completes() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    Producer::init(client, Protocol::New);
    init_all(client, (1..LAST_EPOCH).map(|_| TRANSACTIONAL_ID.to_owned()));
    let mut producer = timed_out(client, Protocol::New);
    assert_eq!(producer.epoch, LAST_EPOCH);
    let exhausted = producer.id;
    assert_eq!(producer.end(client, false), ErrorCode::NONE);
    assert_eq!((producer.id == exhausted, producer.epoch), (false, 0));
    (producer.id, producer.epoch) =
        init(client, &init_request(TRANSACTIONAL_ID, TIMEOUT_MS, (producer.id, producer.epoch)), 5)
            .expect("a longer timeout");
    assert_eq!(producer.write(client, 0, "committed"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| state(client) == "CompleteCommit");
    assert_eq!(committed_values(client, 0), ["committed"]);
}

#[test]
fn an_unassigned_epoch_is_rejected_when_pipelined_after_a_valid_batch() {
    for protocol in [Protocol::Old, Protocol::New] {
        let (_broker, mut client) = start(&[]);
        let client = &mut client;
        let mut producer = Producer::init(client, protocol);
        assert_eq!(producer.add_partition(client, 0), ErrorCode::NONE);
        let forged = Producer { epoch: producer.epoch + 7, ..producer.clone() };
        let results = write_pipelined(client, &[(&producer, 0, "a"), (&forged, 0, "x"), (&producer, 1, "b")]);
        assert_eq!(results, [ErrorCode::NONE, ErrorCode::INVALID_PRODUCER_EPOCH, ErrorCode::NONE]);
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| state(client) == "CompleteCommit");
        assert_eq!(committed_values(client, 0), ["a", "b"]);
    }
}

#[test]
fn a_successor_is_admitted_when_pipelined_after_a_zombie() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    let zombie = Producer::init(client, Protocol::New);
    let successor = Producer::init(client, Protocol::New);
    let results = write_pipelined(client, &[(&zombie, 0, "late"), (&successor, 0, "good")]);
    assert_eq!(results, [ErrorCode::INVALID_PRODUCER_EPOCH, ErrorCode::NONE]);
}

#[test]
fn a_transaction_ends_although_a_partition_has_a_later_epoch() {
    for is_commit in [true, false] {
        let (_broker, mut client) = start(&[]);
        let client = &mut client;
        let mut producer = Producer::init(client, Protocol::Old);
        // A non-transactional batch is not verified with the coordinator.
        let ahead = Producer { epoch: producer.epoch + 7, ..producer.clone() };
        client.send_raw(&ahead.frame(0, 0, "plain", false));
        assert_eq!(ahead.produce_result(client), ErrorCode::NONE);
        assert_eq!(producer.write(client, 0, "refused"), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(producer.write(client, 1, "written"), ErrorCode::NONE);
        assert_eq!(producer.end(client, is_commit), ErrorCode::NONE);
        wait_until(|| state(client) == if is_commit { "CompleteCommit" } else { "CompleteAbort" });
        assert_eq!(committed_values(client, 1).len(), usize::from(is_commit));
        if !is_commit {
            let mut next = Producer::init(client, Protocol::Old);
            assert_ne!(next.id, producer.id);
            assert_eq!(next.write(client, 0, "written"), ErrorCode::NONE);
        }
    }
}

/// For each commit in the broker's journal that mentions `text`, whether it was synced before it was
/// acknowledged (see `storage::journal::format`).
fn commits_synced(broker: &RunningBroker, text: &str) -> Vec<bool> {
    let files =
        std::fs::read_dir(broker.ready_file.with_file_name("data/shards/0/0/journal")).expect("a journal");
    let mut synced = Vec::new();
    for file in files {
        // A journal file that was being prepared may have been renamed since the listing.
        let bytes = std::fs::read(file.expect("an entry").path()).unwrap_or_default();
        let commits = bytes.chunks(4096).filter(|block| block.starts_with(b"JRNLCMIT"));
        let commits =
            commits.filter(|block| block.windows(text.len()).any(|window| window == text.as_bytes()));
        synced.extend(commits.map(|block| block[10] & 1 == 1));
    }
    synced
}

#[test]
fn internal_topics_are_synced_on_leaders_and_followers_with_write_durability() {
    let settings =
        ["durability=write", "cores=0", "journal_file_bytes=1M", "transaction_state_log_num_partitions=1"];
    let cluster = RunningCluster::start(2, &settings);
    // The topic gets as many replicas as there are brokers.
    cluster.wait_on_all_nodes(|node| {
        let request = MetadataRequest { topics: Some(Default::default()), ..Default::default() };
        Client::new(node).call(&request, 9, |response| response.brokers.len()) == 2
    });
    let coordinator =
        find_coordinator(&mut Client::new(cluster.node(1)), TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
    let client = &mut Client::new(cluster.node(coordinator as usize));
    init(client, &init_request(TRANSACTIONAL_ID, TIMEOUT_MS, NEW_PRODUCER), 5).expect("a producer id");
    for node in [1, 2] {
        let synced = commits_synced(cluster.node(node), TRANSACTIONAL_ID);
        assert!(!synced.is_empty() && !synced.contains(&false), "node {node}: {synced:?}");
    }
}

#[test]
fn init_producer_id_resumes_after_a_timeout_and_can_be_retried_after_a_restart() {
    let (broker, mut client) = start(&[]);
    let producer = timed_out(&mut client, Protocol::Old);
    let resume = init_request(TRANSACTIONAL_ID, TIMEOUT_MS, (producer.id, producer.epoch));
    let resumed = init(&mut client, &resume, 4);
    assert!(resumed.is_ok_and(|(id, epoch)| id == producer.id && epoch > producer.epoch), "{resumed:?}");
    let broker = RunningBroker::start_in(broker.kill(), &["--cores", "0"]);
    let client = &mut Client::new(&broker);
    assert_eq!(init(client, &resume, 4), resumed);
    Producer::init(client, Protocol::Old);
    assert_eq!(init(client, &resume, 4), Err(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn init_producer_id_that_aborts_its_own_transaction_can_be_retried() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    let mut producer = Producer::init(client, Protocol::New);
    assert_eq!(producer.write(client, 0, "aborted"), ErrorCode::NONE);
    let resume = init_request(TRANSACTIONAL_ID, TIMEOUT_MS, (producer.id, producer.epoch));
    let resumed = init(client, &resume, 5).expect("the next epoch");
    assert_eq!(init(client, &resume, 5), Ok(resumed));
    assert_eq!(end_offsets(client, 0), (2, 2));
}

#[test]
fn a_batch_does_not_overtake_one_that_failed_transaction_verification() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    let producer = Producer::init(client, Protocol::Old);
    assert_eq!(write_pipelined(client, &[(&producer, 0, "a")]), [ErrorCode::INVALID_TXN_STATE]);
    assert_eq!(producer.add_partition(client, 0), ErrorCode::NONE);
    assert_eq!(write_pipelined(client, &[(&producer, 1, "b")]), [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER]);
    assert_eq!(write_pipelined(client, &[(&producer, 0, "a"), (&producer, 1, "b")]), [ErrorCode::NONE; 2]);
}

#[test]
fn internal_topics_cannot_be_added_to_a_transaction() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    let producer = Producer::init(client, Protocol::Old);
    for topic in ["__transaction_state", "__consumer_offsets", "__znodes"] {
        assert_eq!(
            producer.add_topic_partition(client, topic, 0),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            "{topic}"
        );
    }
    assert_eq!(state(client), "Empty");
}

#[test]
fn a_small_message_max_bytes_does_not_keep_a_transaction_from_ending() {
    let broker = RunningBroker::start(&["--cores", "0", "--set=message.max.bytes=200"]);
    let client = &mut Client::new(&broker);
    create_topic(client, 30, 1);
    let mut producer = Producer::init(client, Protocol::New);
    let written = (0..30).take_while(|partition| producer.write(client, *partition, "x").is_none()).count();
    assert_eq!(producer.end(client, false), ErrorCode::NONE);
    wait_until(|| state(client) == "CompleteAbort");
    assert_eq!(written, 30);
}

#[test]
fn new_transactional_ids_are_rejected_at_the_memory_limit_while_known_ones_continue() {
    let (_broker, mut client) = start(&[]);
    let client = &mut client;
    let mut producer = Producer::init(client, Protocol::New);
    // Together, the ids exceed an eighth of the broker's 512 MiB.
    let long_id = |number: usize| format!("{number:032000}");
    init_all(client, (0..2_200).map(long_id));
    let one_more = long_id(2_200);
    assert_eq!(
        init(client, &init_request(&one_more, TIMEOUT_MS, NEW_PRODUCER), 5),
        Err(ErrorCode::POLICY_VIOLATION)
    );
    assert_eq!(producer.write(client, 0, "committed"), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
}

#[test]
fn idle_transactional_ids_expire_at_the_configured_interval() {
    let (_broker, mut client) = start(&[
        "--set=transactional.id.expiration.ms=1",
        "--set=transaction.remove.expired.transaction.cleanup.interval.ms=50",
    ]);
    Producer::init(&mut client, Protocol::New);
    wait_until(|| {
        state_of(&mut client, TRANSACTIONAL_ID) == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.to_string()
    });
}

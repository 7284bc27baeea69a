//! Tests that no client can crash or stall a shard.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use brokerctl::zookeeper::Zookeeper;
use protocol::ErrorCode;
use protocol::frame::encode_request;
use protocol::messages::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::describe_transactions::DescribeTransactionsRequest;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::client::Client;
use crate::harness::brokerctl::try_brokerctl;
use crate::harness::cluster::RunningCluster;
use crate::harness::{DEADLINE, RunningBroker, broker_command, wait_until};

const TOPIC: &str = "t";
/// A threshold above the size of any disk.
const LOW_SPACE: &str = "low_space_bytes=36028797018963968";

fn batch(options: BatchOptions, timestamp: i64, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    builder.append(timestamp, None, Some(&vec![7; value_bytes]), &[]);
    builder.build().expect("not compressed").to_vec()
}

fn idempotent_batch(producer_id: i64, base_sequence: i32) -> Vec<u8> {
    batch(BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() }, 1_000, 1)
}

fn produce_request<'a>(topic: &'a str, partitions: i32, batch: &'a [u8]) -> ProduceRequest<'a> {
    let data = (0..partitions).map(|index| PartitionProduceData {
        index,
        records: Some(Records::Borrowed(batch)),
        ..Default::default()
    });
    let topic = TopicProduceData { name: topic.into(), partition_data: data.collect(), ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() }
}

/// Sends the batch to the first `partitions` partitions, and returns the error and base offset of each.
pub(crate) fn produce(
    client: &mut Client,
    topic: &str,
    partitions: i32,
    batch: &[u8],
) -> Vec<(ErrorCode, i64)> {
    client.call(&produce_request(topic, partitions, batch), 9, |response| {
        let rows = response.responses[0].partition_responses.iter();
        rows.map(|row| (ErrorCode(row.error_code), row.base_offset)).collect()
    })
}

fn fetch_request(topic: &str, session_epoch: i32) -> FetchRequest<'_> {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: topic.into(), partitions: Few::one(partition), ..Default::default() };
    FetchRequest { max_bytes: 1 << 20, session_epoch, topics: Few::one(topic), ..Default::default() }
}

fn list_offset(client: &mut Client, topic: &str, timestamp: i64) -> (ErrorCode, i64) {
    let partition = ListOffsetsPartition { timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    client.call(&request, 7, |response| {
        let row = &response.topics[0].partitions[0];
        (ErrorCode(row.error_code), row.offset)
    })
}

#[test]
fn a_topic_that_is_deleted_during_a_lookup_over_cold_segments_is_reported_as_unknown() {
    const SEGMENTS: i64 = 60;
    let topics: Vec<String> = (0..8).map(|number| format!("cold-{number}")).collect();
    let broker = RunningBroker::start(&[]);
    let mut client = Client::new(&broker);
    for topic in &topics {
        client.create_topic(7, topic, 1, &[("segment.ms", "1000"), ("retention.ms", "-1")]);
        for segment in 1..=SEGMENTS {
            let batch = batch(BatchOptions::default(), segment * 10_000, 10);
            assert_eq!(produce(&mut client, topic, 1, &batch)[0].0, ErrorCode::NONE);
        }
    }
    let (_, dir) = broker.terminate_keeping_data();
    let files = std::fs::read_dir(dir.path().join("data/topics/cold-0-0")).expect("its directory");
    assert!(files.count() as i64 > SEGMENTS, "each batch has its own segment");

    let broker = RunningBroker::start_in(dir, &[]);
    let mut client = Client::new(&broker);
    for topic in &topics {
        std::thread::scope(|scope| {
            for _ in 0..8 {
                let mut reader = Client::new(&broker);
                scope.spawn(move || {
                    let deleted_errors =
                        [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NOT_LEADER_OR_FOLLOWER];
                    match list_offset(&mut reader, topic, SEGMENTS * 10_000) {
                        (ErrorCode::NONE, offset) => assert_eq!(offset, SEGMENTS - 1),
                        (error, _) => assert!(deleted_errors.contains(&error), "{error}"),
                    }
                });
            }
            let deletion = DeleteTopicState { name: Some(topic.as_str().into()), ..Default::default() };
            let request =
                DeleteTopicsRequest { topics: vec![deletion], timeout_ms: 60_000, ..Default::default() };
            assert_eq!(client.call(&request, 6, |response| response.responses[0].error_code), 0);
        });
    }
}

fn read_frame(stream: &mut impl Read) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("a response");
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).expect("a complete frame");
    frame
}

/// Requests far more data than the socket buffers hold, half-closes the socket, and stops reading after some
/// responses. Asserts that the broker does not spin on sends.
fn half_close_and_stop_reading(broker: &RunningBroker, socket: &TcpStream, mut stream: impl Read + Write) {
    const VALUE_BYTES: usize = 200_000;
    socket.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
    let batch = batch(BatchOptions::default(), 1_000, VALUE_BYTES);
    let produce = encode_request(1, None, &produce_request(TOPIC, 1, &batch), 9).expect("encodable");
    stream.write_all(&produce.concat()).expect("sent");
    read_frame(&mut stream);

    let fetch = encode_request(2, None, &fetch_request(TOPIC, -1), 12).expect("encodable");
    stream.write_all(&fetch.concat().repeat(800)).and_then(|()| stream.flush()).expect("sent");
    socket.shutdown(Shutdown::Write).expect("half-closed");
    for _ in 0..100 {
        assert!(read_frame(&mut stream).len() > VALUE_BYTES);
    }
    wait_until(|| broker.metric("kafka_server_socket_server_metrics_connection_stalled_total") > 0.0);
    let sends = broker.metric("kafka_server_socket_server_metrics_send_calls_total");
    assert!((1.0..5_000.0).contains(&sends), "{sends} attempts to send");
}

#[test]
fn a_half_closed_client_that_does_not_read_causes_no_busy_loop() {
    let broker = RunningBroker::start(&["--set=connection_stall_timeout_ms=3000"]);
    Client::new(&broker).create_topic(7, TOPIC, 1, &[]);
    let socket = TcpStream::connect(broker.kafka).expect("connected");
    half_close_and_stop_reading(&broker, &socket, &socket);
}

#[test]
fn a_half_closed_tls_client_that_does_not_read_causes_no_busy_loop() {
    let broker = RunningBroker::start(&[]);
    Client::new(&broker).create_topic(7, TOPIC, 1, &[]);
    let (_, dir) = broker.terminate_keeping_data();
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let certificate = params.self_signed(&key).expect("signed");
    let keystore = dir.path().join("broker.pem");
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&keystore);
    let pem = certificate.pem() + &key.serialize_pem();
    file.and_then(|mut file| file.write_all(pem.as_bytes())).expect("written");
    let keystore = format!("--set=ssl.keystore.location={}", keystore.display());
    let flags = ["--set=connection_stall_timeout_ms=3000", "--set=listeners=SSL://127.0.0.1:0", &keystore];
    let broker = RunningBroker::start_in(dir, &flags);

    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).expect("a certificate");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("supported").with_root_certificates(roots).with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a name"));
    let socket = TcpStream::connect(broker.kafka).expect("connected");
    half_close_and_stop_reading(&broker, &socket, StreamOwned::new(session.expect("a session"), &socket));
}

#[test]
fn a_zookeeper_client_gets_a_session_below_low_space_bytes() {
    let broker = RunningBroker::start(&["--set", LOW_SPACE, "--set=zookeeper_listen=127.0.0.1:0"]);
    wait_until(|| broker.metric("broker_disk_low_space") > 0.0);
    let ready = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&ready).expect("JSON");
    let address = ready["zookeeper"].as_str().expect("it listens");
    Zookeeper::connect(address, Duration::from_secs(40)).expect("a session");
}

/// Opens a transaction on partition 0 and waits until its timeout has aborted it and the marker is committed.
fn transaction_times_out(brokers: &[&RunningBroker]) {
    const ID: &str = "application";
    let mut clients: Vec<Client> = brokers.iter().map(|broker| Client::new(broker)).collect();
    let find =
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![ID.into()], ..Default::default() };
    wait_until(|| clients[0].call(&find, 4, |response| response.coordinators[0].error_code) == 0);

    let init = InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 1_000,
        ..Default::default()
    };
    let mut producer = None;
    wait_until(|| {
        producer = clients.iter_mut().find_map(|client| {
            client.call(&init, 1, |r| (r.error_code == 0).then_some((r.producer_id, r.producer_epoch)))
        });
        producer.is_some()
    });
    let (producer_id, producer_epoch) = producer.expect("set by the wait");
    let topic = AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![0], ..Default::default() };
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    let mut wait_for_any =
        |condition: &dyn Fn(&mut Client) -> bool| wait_until(|| clients.iter_mut().any(condition));
    wait_for_any(&|client| {
        client.call(&add, 3, |r| {
            r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0
        })
    });
    let describe = DescribeTransactionsRequest { transactional_ids: vec![ID.into()], ..Default::default() };
    wait_for_any(&|client| {
        client.call(&describe, 0, |r| r.transaction_states[0].transaction_state == "CompleteAbort")
    });
    wait_for_any(&|client| matches!(list_offset(client, TOPIC, -1), (ErrorCode::NONE, 1..)));
}

#[test]
fn a_transaction_times_out_below_low_space_bytes_while_produce_is_rejected() {
    let broker = RunningBroker::start(&["--set", LOW_SPACE]);
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 1, &[]);
    assert_eq!(produce(&mut client, TOPIC, 1, &idempotent_batch(1, 0))[0].0, ErrorCode::KAFKA_STORAGE_ERROR);
    transaction_times_out(&[&broker]);
}

#[test]
fn markers_are_replicated_while_all_brokers_are_below_low_space_bytes() {
    let settings = [
        LOW_SPACE,
        "journal_file_bytes=4MiB",
        "min.insync.replicas=3",
        "transaction.state.log.num.partitions=2",
    ];
    let cluster = RunningCluster::start(3, &settings);
    wait_until(|| try_brokerctl(cluster.node(1), "topic create t --replication-factor 3", "").is_ok());
    transaction_times_out(&[cluster.node(1), cluster.node(2), cluster.node(3)]);
}

#[test]
fn coordinators_keep_working_while_a_follower_below_low_space_bytes_rejects_records() {
    let settings =
        ["journal_file_bytes=4MiB", "min.insync.replicas=2", "transaction.state.log.num.partitions=2"];
    let cluster = RunningCluster::start(1, &settings);
    let follower = cluster.join(2, &[LOW_SPACE]);
    for topic in [TOPIC, "busy"] {
        let create = format!("topic create {topic} --replication-factor 2");
        wait_until(|| try_brokerctl(cluster.node(1), &create, "").is_ok());
    }
    let mut client = Client::new(cluster.node(1));
    let batch = batch(BatchOptions::default(), 1_000, 10);
    let request = ProduceRequest { acks: 1, ..produce_request("busy", 1, &batch) };
    wait_until(|| client.call(&request, 9, |r| r.responses[0].partition_responses[0].error_code) == 0);
    transaction_times_out(&[cluster.node(1), &follower]);
}

#[test]
fn a_flood_of_producer_ids_is_rejected_at_the_limit_and_an_active_producer_stays_idempotent() {
    const PARTITIONS: i32 = 64;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let template = broker_command(dir.path());
    let mut command = Command::new(template.get_program());
    command.args(template.get_args().map(|arg| if arg == "512M" { "64M".as_ref() } else { arg }));
    let core = broker_runtime::cores::allowed().expect("the affinity mask is readable")[0].to_string();
    command.args(["--set=socket_request_max_bytes=1048576", "--cores", &core]).stdout(Stdio::null());
    command.stderr(Stdio::piped());
    let mut broker = RunningBroker::launch(&mut command, dir.path());
    broker.wait_until_ready();
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, PARTITIONS, &[]);
    assert_eq!(produce(&mut client, TOPIC, 1, &idempotent_batch(0, 0)), [(ErrorCode::NONE, 0)]);
    // One entry for each 4 KiB of memory.
    let limit = (64 << 20) / 4096;
    for producer_id in 1..2 * limit / i64::from(PARTITIONS) {
        produce(&mut client, TOPIC, PARTITIONS, &idempotent_batch(producer_id, 0));
    }
    let rejected = produce(&mut client, TOPIC, 1, &idempotent_batch(1 << 40, 0));
    assert_eq!(rejected[0].0, ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(broker.metric("broker_log_producers"), limit as f64);
    assert_eq!(
        produce(&mut client, TOPIC, 1, &idempotent_batch(0, 0)),
        [(ErrorCode::NONE, 0)],
        "a duplicate"
    );
    assert_eq!(produce(&mut client, TOPIC, 1, &idempotent_batch(0, 1))[0].0, ErrorCode::NONE);
}

#[test]
fn idle_producers_expire_by_their_own_check_interval() {
    let flags =
        ["--set=producer.id.expiration.ms=1000", "--set=producer.id.expiration.check.interval.ms=1000"];
    let broker = RunningBroker::start(&flags);
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 1, &[]);
    assert_eq!(produce(&mut client, TOPIC, 1, &idempotent_batch(1, 0))[0].0, ErrorCode::NONE);
    // A sequence gap is accepted only from an unknown producer.
    wait_until(|| produce(&mut client, TOPIC, 1, &idempotent_batch(1, 5))[0].0 == ErrorCode::NONE);
}

#[test]
fn a_fetch_session_does_not_cache_overlong_topic_names() {
    let broker = RunningBroker::start(&[]);
    let mut client = Client::new(&broker);
    let mut session_id =
        |length| client.call(&fetch_request(&"x".repeat(length), 0), 12, |response| response.session_id);
    assert_ne!(session_id(249), 0);
    assert_eq!(session_id(30_000), 0);
}

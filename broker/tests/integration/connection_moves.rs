//! Tests that moving a connection to the shard that owns its partitions is invisible to the client.

use crate::client::Client;
use crate::harness::{RunningBroker, metric_sum};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::wire::Few;

const FETCH_VERSION: i16 = 12;
const TOPIC: &str = "t";
/// More than two of the sampling windows that decide whether a connection moves.
const FETCHES: i32 = 200;
/// Each connection has a 50% chance of starting on the right shard.
const CONNECTIONS: usize = 24;

fn moved_connections(broker: &RunningBroker) -> f64 {
    let (status, metrics) = broker.http_get("/metrics");
    assert_eq!(status, 200);
    let sum = |name: &str| metric_sum(&metrics, &format!("kafka_server_socket_server_metrics_{name}"));
    assert_eq!(sum("connection_moved_away_total"), sum("connection_moved_here_total"));
    sum("connection_moved_here_total")
}

/// Creates `TOPIC` with one partition.
fn create_topic(broker: &RunningBroker) {
    let name = TOPIC.into();
    let topic = CreatableTopic { name, num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let error = Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// Sends a fetch, and returns the error and the session id.
fn fetch(client: &mut Client, session_id: i32, session_epoch: i32) -> (ErrorCode, i32) {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: TOPIC.into(), partitions: Few::one(partition), ..Default::default() };
    let topics = if session_epoch == 0 { Few::one(topic) } else { Few::new() };
    let request = FetchRequest { session_id, session_epoch, topics, ..Default::default() };
    client.call(&request, FETCH_VERSION, |response| (ErrorCode(response.error_code), response.session_id))
}

#[test]
fn fetch_sessions_survive_connection_moves() {
    let broker = RunningBroker::start(&["--cores", "0-1"]);
    create_topic(&broker);
    let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| Client::new(&broker)).collect();
    for client in &mut clients {
        let (error, session) = fetch(client, 0, 0);
        assert!(error == ErrorCode::NONE && session != 0);
        for epoch in 1..FETCHES {
            assert_eq!(fetch(client, session, epoch), (ErrorCode::NONE, session));
        }
    }
    assert!(moved_connections(&broker) > 0.0, "none of {CONNECTIONS} connections was on the wrong core");
    assert_eq!(broker.terminate(), Some(0));
}

#[test]
fn no_connection_moves_when_moves_are_disabled() {
    let broker = RunningBroker::start(&["--cores", "0-1", "--set", "connection_moves=false"]);
    create_topic(&broker);
    for mut client in (0..4).map(|_| Client::new(&broker)) {
        let (_, session) = fetch(&mut client, 0, 0);
        for epoch in 1..FETCHES {
            assert_eq!(fetch(&mut client, session, epoch).0, ErrorCode::NONE);
        }
    }
    assert_eq!(moved_connections(&broker), 0.0);
}

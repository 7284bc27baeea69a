//! A share consumer whose leaders, sessions and membership fail.

use protocol::messages::share_group_heartbeat::{Assignment, TopicPartitions};
use protocol::messages::*;
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::{ApiKey, ErrorCode};

use super::mock::{Call, Cluster, MockStream, Reply, TIMEOUT, run};
use crate::{Acknowledgement, Client, ConsumeError, ShareConsumer, ShareFetchOptions, Transport};

/// The coordinator assigns partition 0, and fences every heartbeat except a join.
fn start() -> (Cluster, Client<Cluster>, ShareConsumer<MockStream>) {
    let cluster = Cluster::new(&[2]);
    cluster.on(ApiKey::ShareGroupHeartbeat, |_, call| {
        let is_join = call.request::<ShareGroupHeartbeatRequest<'_>>().member_epoch == 0;
        let topic_partitions = vec![TopicPartitions { partitions: vec![0], ..Default::default() }];
        call.reply(&ShareGroupHeartbeatResponse {
            error_code: if is_join { 0 } else { ErrorCode::FENCED_MEMBER_EPOCH.0 },
            member_epoch: 1,
            assignment: Some(Assignment { topic_partitions, ..Default::default() }),
            ..Default::default()
        })
    });
    (cluster.clone(), cluster.client(), ShareConsumer::new("g", vec!["t".to_owned()]))
}

/// Responds with the error `code`, or with the record at offset 0 if it is NONE.
fn share_fetch_response(call: &Call, code: ErrorCode) -> Reply {
    let mut data = share_fetch::PartitionData { error_code: code.0, ..Default::default() };
    if code.is_none() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(b"v"), &[]);
        (data.records, data.acquired_records) = (builder.build().unwrap().into(), vec![Default::default()]);
    }
    let topic = share_fetch::ShareFetchableTopicResponse { partitions: vec![data], ..Default::default() };
    call.reply(&ShareFetchResponse { responses: vec![topic], ..Default::default() })
}

fn poll(
    client: &Client<Cluster>,
    consumer: &mut ShareConsumer<MockStream>,
) -> Result<usize, ConsumeError<()>> {
    let mut count = 0;
    run(consumer.poll(client, ShareFetchOptions::default(), |_| {
        count += 1;
        Ok(Acknowledgement::Accept)
    }))?;
    Ok(count)
}

#[test]
fn a_consumer_follows_its_leader_and_reports_acknowledgements_that_were_lost_with_a_session() {
    let (cluster, client, mut consumer) = start();
    cluster.on(ApiKey::ShareFetch, |cluster, call| {
        cluster.leaders.borrow_mut().insert("t", vec![3]);
        match cluster.calls(ApiKey::ShareFetch).len() {
            1 => share_fetch_response(call, ErrorCode::NOT_LEADER_OR_FOLLOWER),
            3 => Reply::Disconnect,
            _ => share_fetch_response(call, ErrorCode::NONE),
        }
    });
    assert_eq!([(); 3].map(|()| poll(&client, &mut consumer).unwrap()), [0, 1, 0]);
    assert_eq!(run(consumer.acknowledge()).unwrap_err().code(), Some(ErrorCode::SHARE_SESSION_NOT_FOUND));
    assert_eq!(poll(&client, &mut consumer).unwrap(), 1);
    let calls = cluster.calls(ApiKey::ShareFetch);
    let epochs =
        calls.iter().map(|call| (call.broker, call.request::<ShareFetchRequest<'_>>().share_session_epoch));
    assert_eq!(epochs.collect::<Vec<_>>(), [(2, 0), (3, 0), (3, 1), (3, 0)]);
}

#[test]
fn a_failing_partition_is_not_mistaken_for_an_empty_one() {
    let (cluster, client, mut consumer) = start();
    cluster
        .on(ApiKey::ShareFetch, |_, call| share_fetch_response(call, ErrorCode::COORDINATOR_NOT_AVAILABLE));
    while poll(&client, &mut consumer).is_ok() {
        assert!(!consumer.is_idle() && cluster.now() <= TIMEOUT);
    }
    assert!(cluster.calls(ApiKey::ShareFetch).len() > 1);
}

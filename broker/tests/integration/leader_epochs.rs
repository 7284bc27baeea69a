//! Tests of truncation detection for consumers (KIP-320), especially when nothing has been appended since a
//! leader change.

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions, iter_batches};
use protocol::wire::{Few, Records};

const TOPIC: &str = "quiet";
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// Kafka's undefined leader epoch and end offset.
const UNDEFINED: (i32, i64) = (-1, -1);

/// Transient errors that occur until all shards of a broker have applied a leader change and the followers
/// have reported to the new leader.
const TRANSIENT_ERRORS: [ErrorCode; 4] = [
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::OFFSET_NOT_AVAILABLE,
];

fn create_topic(broker: &RunningBroker, replication_factor: i16) {
    let topic =
        CreatableTopic { name: TOPIC.into(), num_partitions: 1, replication_factor, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error = Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// Returns the (leader, leader epoch, ISR size) of the topic's only partition.
fn partition(broker: &RunningBroker) -> Option<(i32, i32, usize)> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC))?;
        let row = topic.partitions.first()?;
        Some((row.leader_id, row.leader_epoch, row.isr_nodes.len()))
    })
}

/// The leader of the topic's only partition, and the epoch in which it leads.
struct Leader<'a> {
    broker: &'a RunningBroker,
    id: usize,
    epoch: i32,
}

impl<'a> Leader<'a> {
    /// Waits until all running nodes are in the ISR and agree on the leader.
    fn wait_for(cluster: &'a RunningCluster) -> Leader<'a> {
        let running = cluster.running();
        let mut agreed = None;
        wait_until(|| {
            let states: Vec<_> = running.iter().map(|id| partition(cluster.node(*id))).collect();
            agreed = states[0]
                .filter(|(leader, _, isr_size)| {
                    *isr_size == running.len() && running.contains(&(*leader as usize))
                })
                .filter(|first| states.iter().all(|other| *other == Some(*first)));
            agreed.is_some()
        });
        let (id, epoch, _) = agreed.expect("set by the wait");
        Leader { broker: cluster.node(id as usize), id: id as usize, epoch }
    }

    /// Retries `send` until its error is not one of `TRANSIENT_ERRORS`.
    fn call_with_retries<T>(&self, send: impl Fn(&mut Client) -> (ErrorCode, T)) -> (ErrorCode, T) {
        let mut outcome = None;
        wait_until(|| {
            let attempt = send(&mut Client::new(self.broker));
            outcome = Some(attempt).filter(|(error, _)| !TRANSIENT_ERRORS.contains(error));
            outcome.is_some()
        });
        outcome.expect("set by the wait")
    }

    fn produce(&self, records: usize) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        (0..records).for_each(|_| builder.append(1_000, None, Some(b"value"), &[]));
        let batch = builder.build().expect("small").to_vec();
        let (error, ()) = self.call_with_retries(|client| {
            let data = PartitionProduceData {
                index: 0,
                records: Some(Records::Borrowed(&batch)),
                ..Default::default()
            };
            let topic =
                TopicProduceData { name: TOPIC.into(), partition_data: Few::one(data), ..Default::default() };
            let request = ProduceRequest {
                acks: -1,
                timeout_ms: 30_000,
                topic_data: Few::one(topic),
                ..Default::default()
            };
            client.call(&request, 9, |response| {
                (ErrorCode(response.responses[0].partition_responses[0].error_code), ())
            })
        });
        assert_eq!(error, ErrorCode::NONE);
    }

    /// Sends ListOffsets, and returns the offset and its leader epoch.
    fn offset(&self, timestamp: i64) -> (i64, i32) {
        let (error, result) = self.call_with_retries(|client| {
            let row =
                ListOffsetsPartition { timestamp, current_leader_epoch: self.epoch, ..Default::default() };
            let topic = ListOffsetsTopic { name: TOPIC.into(), partitions: vec![row], ..Default::default() };
            let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
            client.call(&request, 7, |response| {
                let row = &response.topics[0].partitions[0];
                (ErrorCode(row.error_code), (row.offset, row.leader_epoch))
            })
        });
        assert_eq!(error, ErrorCode::NONE);
        result
    }

    /// Sends OffsetForLeaderEpoch, and returns the largest known epoch up to `leader_epoch` and its end
    /// offset.
    fn end_of_epoch(&self, leader_epoch: i32) -> (i32, i64) {
        let (error, result) = self.call_with_retries(|client| {
            let row = OffsetForLeaderPartition {
                partition: 0,
                current_leader_epoch: self.epoch,
                leader_epoch,
                ..Default::default()
            };
            let topic =
                OffsetForLeaderTopic { topic: TOPIC.into(), partitions: vec![row], ..Default::default() };
            let request =
                OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
            client.call(&request, 4, |response| {
                let row = &response.topics[0].partitions[0];
                (ErrorCode(row.error_code), (row.leader_epoch, row.end_offset))
            })
        });
        assert_eq!(error, ErrorCode::NONE);
        result
    }

    /// Sends Fetch, and returns the error, the diverging epoch with its end offset, and the base offsets of
    /// the batches.
    fn fetch(&self, fetch_offset: i64, last_fetched_epoch: i32) -> (ErrorCode, (i32, i64), Vec<i64>) {
        let (error, (diverging, batches)) = self.call_with_retries(|client| {
            let row = FetchPartition {
                partition: 0,
                current_leader_epoch: self.epoch,
                fetch_offset,
                last_fetched_epoch,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            };
            let topic = FetchTopic { topic: TOPIC.into(), partitions: Few::one(row), ..Default::default() };
            let request = FetchRequest { topics: Few::one(topic), ..Default::default() };
            client.call(&request, 12, |response| {
                let row = &response.responses[0].partitions[0];
                let batches = match &row.records {
                    Some(Records::Borrowed(bytes)) => {
                        iter_batches(bytes).map(|batch| batch.expect("a batch").base_offset()).collect()
                    }
                    _ => Vec::new(),
                };
                let diverging = (row.diverging_epoch.epoch, row.diverging_epoch.end_offset);
                (ErrorCode(row.error_code), (diverging, batches))
            })
        });
        (error, diverging, batches)
    }
}

#[test]
fn an_empty_partition_reports_its_leader_epoch_after_a_restart_and_after_delete_records() {
    let flags = ["--cores", "0"];
    let broker = RunningBroker::start(&flags);
    create_topic(&broker, 1);
    let check = |broker: &RunningBroker, end: i64| {
        let (_, epoch, _) = partition(broker).expect("it was created");
        let leader = Leader { broker, id: 1, epoch };
        assert_eq!((leader.offset(EARLIEST), leader.offset(LATEST)), ((end, epoch), (end, epoch)));
        assert_eq!((leader.end_of_epoch(epoch), leader.end_of_epoch(epoch + 1)), ((epoch, end), UNDEFINED));
        assert_eq!(leader.fetch(end, epoch), (ErrorCode::NONE, UNDEFINED, vec![]));
        assert_eq!(leader.fetch(end, epoch + 1).0, ErrorCode::OFFSET_OUT_OF_RANGE);
    };
    assert_eq!(partition(&broker), Some((1, 0, 1)));
    check(&broker, 0);
    let broker = RunningBroker::start_in(broker.kill(), &flags);
    check(&broker, 0);

    Leader { broker: &broker, id: 1, epoch: 0 }.produce(2);
    let row = DeleteRecordsPartition { partition_index: 0, offset: 2, ..Default::default() };
    let topic = DeleteRecordsTopic { name: TOPIC.into(), partitions: vec![row], ..Default::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let deleted =
        Client::new(&broker).call(&request, 2, |response| response.topics[0].partitions[0].error_code);
    assert_eq!(deleted, 0);
    check(&broker, 2);
    check(&RunningBroker::start_in(broker.kill(), &flags), 2);
}

#[test]
fn consumers_keep_their_positions_at_the_end_of_an_idle_partition_when_its_leader_changes() {
    let settings = ["controller_quorum_election_timeout_ms=1000", "journal_file_bytes=4MiB"];
    let mut cluster = RunningCluster::start(3, &settings);
    create_topic(cluster.node(1), 3);
    let first = Leader::wait_for(&cluster);
    first.produce(3);
    let (preferred, written_epoch) = (first.id, first.epoch);
    assert_eq!((first.offset(EARLIEST), first.offset(LATEST)), ((0, written_epoch), (3, written_epoch)));

    assert_eq!(cluster.terminate(preferred), Some(0));
    let second = Leader::wait_for(&cluster);
    let idle_epoch = second.epoch;
    assert!(idle_epoch > written_epoch);
    assert_eq!((second.offset(EARLIEST), second.offset(LATEST)), ((0, written_epoch), (3, idle_epoch)));
    assert_eq!(second.end_of_epoch(written_epoch), (written_epoch, 3));
    assert_eq!(
        (second.end_of_epoch(idle_epoch), second.end_of_epoch(idle_epoch + 1)),
        ((idle_epoch, 3), UNDEFINED)
    );

    // The third leader appends nothing either, and the second leader's epoch has left no trace in the log.
    cluster.restart(preferred);
    let second = Leader::wait_for(&cluster);
    let topic = TopicPartitions { topic: TOPIC.into(), partitions: vec![0], ..Default::default() };
    let request =
        ElectLeadersRequest { topic_partitions: Some(vec![topic]), timeout_ms: 30_000, ..Default::default() };
    Client::new(second.broker).call(&request, 2, |response| assert_eq!(response.error_code, 0));
    wait_until(|| Leader::wait_for(&cluster).id == preferred);
    let third = Leader::wait_for(&cluster);
    let current_epoch = third.epoch;
    assert!(current_epoch > idle_epoch);
    assert_eq!((third.offset(EARLIEST), third.offset(LATEST)), ((0, written_epoch), (3, current_epoch)));
    let ends =
        [written_epoch, idle_epoch, current_epoch, current_epoch + 1].map(|epoch| third.end_of_epoch(epoch));
    assert_eq!(ends, [(written_epoch, 3), (written_epoch, 3), (current_epoch, 3), UNDEFINED]);

    // A position within the log is valid. One beyond its epoch's end, or in a past epoch without records,
    // gets a diverging epoch.
    assert_eq!(third.fetch(3, written_epoch), (ErrorCode::NONE, UNDEFINED, vec![]));
    assert_eq!(third.fetch(3, current_epoch), (ErrorCode::NONE, UNDEFINED, vec![]));
    assert_eq!(third.fetch(0, written_epoch), (ErrorCode::NONE, UNDEFINED, vec![0]));
    assert_eq!(third.fetch(4, written_epoch), (ErrorCode::NONE, (written_epoch, 3), vec![]));
    assert_eq!(third.fetch(3, idle_epoch), (ErrorCode::NONE, (written_epoch, 3), vec![]));
    assert_eq!(third.fetch(3, current_epoch + 1).0, ErrorCode::OFFSET_OUT_OF_RANGE);

    third.produce(1);
    assert_eq!(
        (third.end_of_epoch(idle_epoch), third.end_of_epoch(current_epoch)),
        ((written_epoch, 3), (current_epoch, 4))
    );
    assert_eq!(third.fetch(3, written_epoch), (ErrorCode::NONE, UNDEFINED, vec![3]));
}

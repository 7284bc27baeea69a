//! A request-level transactional producer for tests, and helpers that read the results of its transactions.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::harness::wait_until;
use protocol::ErrorCode;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use protocol::messages::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::describe_transactions::DescribeTransactionsRequest;
use protocol::messages::end_txn::EndTxnRequest;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::records::{self, BatchBuilder, BatchOptions, RecordIter};
use protocol::wire::{Few, Records};

pub(crate) const TOPIC: &str = "t";
pub(crate) const TRANSACTIONAL_ID: &str = "application";
pub(crate) const GROUP: &str = "g";
pub(crate) const TRANSACTION_KEY_TYPE: i8 = 1;
const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;

/// The transaction protocol: `New` bumps the epoch after every transaction (KIP-890), and `Old` predates
/// that.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    Old,
    New,
}

impl Protocol {
    /// Selects the request version for this protocol.
    pub(crate) fn version(self, old: i16, new: i16) -> i16 {
        if self == Protocol::New { new } else { old }
    }
}

#[derive(Clone)]
pub(crate) struct Producer {
    pub transactional_id: String,
    pub protocol: Protocol,
    pub id: i64,
    pub epoch: i16,
    pub sequences: BTreeMap<i32, i32>,
}

/// Waits until the key has a coordinator, and returns its node id. The first request creates the
/// coordinators' internal topic.
pub(crate) fn find_coordinator(client: &mut Client, key_type: i8, key: &str) -> i32 {
    let request =
        FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() };
    let mut node_id = -1;
    wait_until(|| {
        client.call(&request, 4, |response| {
            node_id = response.coordinators[0].node_id;
            response.coordinators[0].error_code == 0
        })
    });
    node_id
}

/// Builds an InitProducerId request with the current producer id and epoch, which are -1 for a new producer.
pub(crate) fn init_request(
    id: &str,
    timeout_ms: i32,
    (producer_id, producer_epoch): (i64, i16),
) -> InitProducerIdRequest<'_> {
    InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: timeout_ms,
        producer_id,
        producer_epoch,
        ..Default::default()
    }
}

/// Sends the request, and retries on retriable errors.
pub(crate) fn init(
    client: &mut Client,
    request: &InitProducerIdRequest<'_>,
    version: i16,
) -> Result<(i64, i16), ErrorCode> {
    let mut result = Ok((0, 0));
    wait_until(|| {
        result = client.call(request, version, |response| match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok((response.producer_id, response.producer_epoch)),
            error => Err(error),
        });
        !result.is_err_and(|error| error.is_retriable())
    });
    result
}

/// Sends Produce requests in one write, so that all are in flight together. Each is a producer's batch for
/// partition 0, with its sequence number and value.
pub(crate) fn write_pipelined(client: &mut Client, batches: &[(&Producer, i32, &str)]) -> Vec<ErrorCode> {
    let frames = batches.iter().map(|(producer, sequence, value)| producer.frame(0, *sequence, value, true));
    client.send_raw(&frames.collect::<Vec<_>>().concat());
    batches.iter().map(|(producer, ..)| producer.produce_result(client)).collect()
}

impl Producer {
    pub(crate) fn init(client: &mut Client, protocol: Protocol) -> Producer {
        Producer::init_with_id(client, protocol, TRANSACTIONAL_ID, 60_000)
    }

    pub(crate) fn init_with_id(
        client: &mut Client,
        protocol: Protocol,
        transactional_id: &str,
        timeout_ms: i32,
    ) -> Producer {
        find_coordinator(client, 0, GROUP);
        find_coordinator(client, TRANSACTION_KEY_TYPE, transactional_id);
        let request = init_request(transactional_id, timeout_ms, (-1, -1));
        let (id, epoch) = init(client, &request, protocol.version(1, 5)).expect("a producer id");
        Producer {
            transactional_id: transactional_id.to_owned(),
            protocol,
            id,
            epoch,
            sequences: BTreeMap::new(),
        }
    }

    /// Sends AddPartitionsToTxn for a partition of `TOPIC`, as clients before KIP-890 must.
    pub(crate) fn add_partition(&self, client: &mut Client, partition: i32) -> ErrorCode {
        self.add_topic_partition(client, TOPIC, partition)
    }

    pub(crate) fn add_topic_partition(&self, client: &mut Client, topic: &str, partition: i32) -> ErrorCode {
        let topic =
            AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.as_str().into(),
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

    /// Produces one record. With the old protocol, first adds the partition to the transaction.
    pub(crate) fn write(&mut self, client: &mut Client, partition: i32, value: &str) -> ErrorCode {
        if self.protocol == Protocol::Old {
            let added = self.add_partition(client, partition);
            if !added.is_none() {
                return added;
            }
        }
        self.write_without_adding(client, partition, value)
    }

    pub(crate) fn write_without_adding(
        &mut self,
        client: &mut Client,
        partition: i32,
        value: &str,
    ) -> ErrorCode {
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        client.send_raw(&self.frame(partition, sequence, value, true));
        let error = self.produce_result(client);
        if error.is_none() {
            self.sequences.insert(partition, sequence + 1);
        }
        error
    }

    /// A Produce request with one record.
    pub(crate) fn frame(
        &self,
        partition: i32,
        sequence: i32,
        value: &str,
        is_transactional: bool,
    ) -> Vec<u8> {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: sequence,
            is_transactional,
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
            transactional_id: Some(self.transactional_id.as_str().into()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: Few::one(topic),
            ..Default::default()
        };
        encode_request(0, None, &request, self.protocol.version(9, 12)).expect("encodable").concat()
    }

    /// Reads the response to a [`Producer::frame`].
    pub(crate) fn produce_result(&self, client: &mut Client) -> ErrorCode {
        let frame = client.receive_raw().expect("a response");
        let (_, response) =
            decode_response::<ProduceResponse<'_>>(&frame, self.protocol.version(9, 12)).expect("decodable");
        ErrorCode(response.responses[0].partition_responses[0].error_code)
    }

    /// Commits or aborts the transaction. With the new protocol, adopts the producer id and epoch of the
    /// response.
    pub(crate) fn end(&mut self, client: &mut Client, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.as_str().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        };
        let (error, id, epoch) = client.call(&request, self.protocol.version(3, 5), |response| {
            (ErrorCode(response.error_code), response.producer_id, response.producer_epoch)
        });
        if error.is_none() && self.protocol == Protocol::New {
            let is_exhausted = self.epoch >= i16::MAX - 1;
            assert_eq!(
                (id == self.id, epoch),
                if is_exhausted { (false, 0) } else { (true, self.epoch + 1) }
            );
            (self.id, self.epoch) = (id, epoch);
            self.sequences.clear();
        }
        error
    }

    /// Commits an offset of the group with the transaction.
    pub(crate) fn commit_offset(&self, client: &mut Client, offset: i64) -> ErrorCode {
        if self.protocol == Protocol::Old {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.transactional_id.as_str().into(),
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
            transactional_id: self.transactional_id.as_str().into(),
            group_id: GROUP.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        client.call(&request, self.protocol.version(3, 5), |response| {
            ErrorCode(response.topics[0].partitions[0].error_code)
        })
    }
}

pub(crate) fn create_topic(client: &mut Client, partitions: i32, replication_factor: i16) {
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

/// Returns the last stable offset and the high watermark.
pub(crate) fn end_offsets(client: &mut Client, partition: i32) -> (i64, i64) {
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

/// Returns the values that a `read_committed` consumer delivers. Aborted batches are filtered on the client
/// side.
pub(crate) fn committed_values(client: &mut Client, partition: i32) -> Vec<String> {
    let (mut delivered, mut next) = (Vec::new(), 0);
    // A response never spans segments.
    while next < end_offsets(client, partition).0 {
        next = fetch_committed(client, partition, next, &mut delivered);
    }
    delivered
}

/// Appends the committed values of one fetch to `delivered`, and returns the offset after its last batch.
fn fetch_committed(
    client: &mut Client,
    partition: i32,
    fetch_offset: i64,
    delivered: &mut Vec<String>,
) -> i64 {
    let row = FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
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
        let Some(Records::Borrowed(bytes)) = &row.records else { panic!("expected contiguous records") };
        let mut aborted: Vec<(i64, i64)> = row
            .aborted_transactions
            .as_ref()
            .map_or(vec![], |rows| rows.iter().map(|row| (row.producer_id, row.first_offset)).collect());
        let mut next = None;
        for batch in records::iter_batches(bytes) {
            let batch = batch.expect("whole batches");
            next = Some(batch.last_offset() + 1);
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
        next.expect("a batch below the last stable offset")
    })
}

/// Fetches the group's committed offset with `require_stable`.
pub(crate) fn stable_offset(client: &mut Client) -> (ErrorCode, i64) {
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

/// Returns the transaction state of `TRANSACTIONAL_ID`, or the error as text.
pub(crate) fn state(client: &mut Client) -> String {
    state_of(client, TRANSACTIONAL_ID)
}

pub(crate) fn state_of(client: &mut Client, id: &str) -> String {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()], ..Default::default() };
    client.call(&request, 0, |response| {
        let row = &response.transaction_states[0];
        match ErrorCode(row.error_code) {
            ErrorCode::NONE => row.transaction_state.to_string(),
            error => error.to_string(),
        }
    })
}

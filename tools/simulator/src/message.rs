//! The messages of the simulated network.

use broker_transport::cluster::Purpose;
use bytes::Bytes;
use coord::metadata::decide::NewTopic;
use coord::names::ZNODES_TOPIC;
use coord::transaction::Producer;
use coord::types::{BrokerId, LeaderEpoch};
use coord::znode::Delivery;
use protocol::ErrorCode;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use storage::{AbortedTransaction, Offset, TopicIdPartition};

use super::shard::StoredBatch;
use crate::queues;

/// The sender or recipient of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Broker(BrokerId),
    /// A client, by its index.
    Client(usize),
}

#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// A connection to the sender was established.
    Opened {
        connection: u64,
        /// The largest replication frame that the sender accepts.
        max_frame_bytes: usize,
        /// The sender's cluster id, or nil.
        cluster_id: uuid::Uuid,
    },
    /// The connection with this id was closed.
    Closed(u64),
    /// A connection attempt was refused (`true`) or timed out (`false`).
    Unreachable(bool),
    /// Traffic on a link: replication, the metadata quorum, or requests to the active controller.
    Link(LinkMessage),
    /// An encoded request between brokers, such as one for a transaction coordinator.
    RpcRequest {
        /// The id of the connection that carries the request.
        connection: u64,
        /// Unique among the requests of the sending broker.
        correlation_id: u64,
        frame: Bytes,
    },
    /// The response to an `RpcRequest`.
    RpcResponse { correlation_id: u64, frame: Bytes },
    /// A client request and its correlation id.
    Request(u64, Request),
    /// A response to a client and its correlation id.
    Response(u64, Response),
}

/// Traffic on a link. One connection carries all links between two brokers.
#[derive(Debug, Clone)]
pub(crate) struct LinkMessage {
    /// The broker that opened the link.
    pub dialer: BrokerId,
    /// Identifies the link among those of the dialer.
    pub number: u64,
    /// The id of the connection that carries the link.
    pub connection: u64,
    pub payload: LinkPayload,
}

#[derive(Debug, Clone)]
pub(crate) enum LinkPayload {
    /// The sender opened the link.
    Opened {
        purpose: Purpose,
        /// The largest replication frame that the dialer accepts.
        max_frame_bytes: usize,
    },
    /// A frame encoded by the engine.
    Frame(Bytes),
    /// The sender closed the link.
    Closed,
}

/// An administrative command, from the admin client or a share group member.
#[derive(Debug, Clone)]
pub(crate) enum AdminCommand {
    CreateTopics(Vec<NewTopic>),
    /// Sets `min.insync.replicas` of a topic.
    SetMinInsync(String, usize),
    /// Sets `remote.storage.enable` of a topic.
    EnableTiering(String),
    /// Reassigns a partition. `None` cancels the reassignment.
    Reassign(TopicIdPartition, Option<Vec<BrokerId>>),
    /// Elects the preferred leader.
    ElectPreferred(TopicIdPartition),
    /// Sets the configs of the share group.
    ConfigureShareGroup,
    /// Deletes the named topic if it exists, and otherwise creates it as a clone of `t0`.
    ToggleClone(String),
    /// Restores the cluster to the given time, in ms.
    Restore(i64),
}

/// A client request.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// Reads the schema registry's log, or appends to it.
    SchemaLog(protocol::messages::SchemaLogRequest<'static>),
    Metadata,
    /// A batch for a partition, acks=all.
    Produce(TopicIdPartition, Bytes),
    /// Fetches from an offset. The epoch is the client's current leader epoch.
    Fetch(TopicIdPartition, Offset, LeaderEpoch),
    /// ListOffsets, with the client's current leader epoch.
    ListOffset(TopicIdPartition, OffsetSpec, LeaderEpoch),
    /// OffsetForLeaderEpoch, with the epoch to look up and the client's current leader epoch.
    OffsetForLeaderEpoch(TopicIdPartition, LeaderEpoch, LeaderEpoch),
    /// Deletes the records below the offset.
    DeleteRecords(TopicIdPartition, Offset),
    /// OffsetCommit, with the member id and epoch if the group has members.
    CommitOffset(OffsetKey, i64, Option<(String, i32)>),
    /// ConsumerGroupHeartbeat.
    GroupHeartbeat(GroupHeartbeat),
    /// StreamsGroupHeartbeat, with the group's partition of `__consumer_offsets`.
    StreamsHeartbeat(TopicIdPartition, Box<StreamsGroupHeartbeatRequest<'static>>),
    /// A request of the classic group protocol.
    Classic(ClassicRequest),
    /// OffsetFetch.
    FetchOffset(OffsetKey),
    /// OffsetFetch that fails while an open transaction may change the offset (KIP-447).
    FetchStableOffset(OffsetKey),
    /// Like [`Request::Fetch`], with `read_committed`.
    FetchCommitted(TopicIdPartition, Offset, LeaderEpoch),
    Transaction(TransactionRequest),
    /// A command for the active controller.
    Admin(AdminCommand),
    /// A share group request, with the member's index.
    ShareGroup(usize, queues::Request),
    /// Traffic from a ZooKeeper client. The correlation id identifies its connection.
    Znodes(ZnodeTraffic),
}

/// Traffic on the connection of a ZooKeeper client.
#[derive(Debug, Clone)]
pub(crate) enum ZnodeTraffic {
    /// The first frames of a new connection.
    First(Bytes),
    /// Further frames.
    More(Bytes),
    /// The client closed the connection.
    Closed,
}

impl Request {
    /// Whether this is an EndTxn.
    pub(crate) fn ends_transaction(&self) -> bool {
        let Request::Transaction(TransactionRequest::Coordinator { request, .. }) = self else {
            return false;
        };
        matches!(request, coord::transaction::Request::End { .. })
    }
}

/// A request of a transactional producer.
#[derive(Debug, Clone)]
pub(crate) enum TransactionRequest {
    /// A request to the transaction coordinator: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn or
    /// EndTxn.
    Coordinator { transactional_id: String, request: coord::transaction::Request },
    /// A batch for a partition, acks=all.
    Produce {
        transactional_id: String,
        /// The version of the transaction protocol (KIP-890).
        version: i16,
        partition: TopicIdPartition,
        batch: Bytes,
    },
    /// TxnOffsetCommit.
    CommitOffset {
        transactional_id: String,
        /// The version of the transaction protocol (KIP-890).
        version: i16,
        producer: Producer,
        key: OffsetKey,
        offset: i64,
        metadata: String,
    },
}

/// The offset that a ListOffsets request looks up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
}

/// The group, topic and partition of a committed offset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OffsetKey {
    /// The group's partition of `__consumer_offsets`.
    pub coordinator_partition: TopicIdPartition,
    pub group: String,
    pub topic: String,
    pub partition: i32,
}

/// A ConsumerGroupHeartbeat request.
#[derive(Debug, Clone)]
pub(crate) struct GroupHeartbeat {
    /// The group's partition of `__consumer_offsets`.
    pub coordinator_partition: TopicIdPartition,
    pub group: String,
    pub member_id: String,
    /// 0 to join, -1 to leave.
    pub member_epoch: i32,
    /// The owned partitions, if the member reports them.
    pub owned: Option<Vec<TopicIdPartition>>,
    /// Whether the request includes the subscription and the rebalance timeout.
    pub is_full: bool,
}

/// A request of a classic group member to its coordinator.
#[derive(Debug, Clone)]
pub(crate) struct ClassicRequest {
    /// The group's partition of `__consumer_offsets`.
    pub coordinator_partition: TopicIdPartition,
    pub group: String,
    /// Empty until the coordinator assigns an id.
    pub member_id: String,
    /// The member's generation id, or -1.
    pub generation: i32,
    pub operation: ClassicOperation,
}

#[derive(Debug, Clone)]
pub(crate) enum ClassicOperation {
    Join,
    /// Carries the assignment of each member if the sender is the group leader.
    Sync(Vec<(String, Bytes)>),
    Heartbeat,
    Leave,
}

/// A successful response to a `ClassicRequest`.
#[derive(Debug, Clone)]
pub(crate) enum ClassicResponse {
    /// The member must rejoin with this id.
    MemberIdRequired(String),
    /// The response to JoinGroup.
    Joined(Generation),
    /// The response to SyncGroup.
    Assignment(Bytes),
    /// The response to Heartbeat or LeaveGroup.
    Ack,
}

/// A generation of a classic group as a member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Generation {
    pub id: i32,
    pub member_id: String,
    /// The member id of the group leader.
    pub leader: String,
    /// All member ids in the leader's response, and empty otherwise.
    pub members: Vec<String>,
}

/// A response to a client.
#[derive(Debug, Clone)]
pub(crate) enum Response {
    SchemaLog(protocol::messages::SchemaLogResponse<'static>),
    /// The offsets that a share fetch has acquired.
    Acquired(Vec<i64>),
    /// For each partition of the share group, the start offset plus the number of accepted or archived
    /// records above it.
    Finished(Vec<(TopicIdPartition, i64)>),
    Metadata(ClusterMetadata),
    /// The base offset of the committed batch.
    Produced(Result<Offset, ErrorCode>),
    /// Committed batches.
    Fetched(Result<Vec<StoredBatch>, ErrorCode>),
    /// Batches below the last stable offset, and the aborted transactions among them.
    FetchedCommitted(Vec<StoredBatch>, Vec<AbortedTransaction>),
    /// The transactional producer's id and epoch after the request.
    Producer(Result<Producer, ErrorCode>),
    /// An open transaction may change the offset.
    UnstableOffsetCommit,
    /// The fetch offset is out of range. Carries the log start offset.
    OutOfRange(Offset),
    /// The requested offset and its leader epoch, which may be unknown.
    OffsetListed(Result<(Offset, LeaderEpoch), ErrorCode>),
    /// The largest epoch up to the requested one and its end offset, or `None` if the leader does not know
    /// the requested epoch.
    EpochEndOffset(Result<Option<(LeaderEpoch, Offset)>, ErrorCode>),
    OffsetCommitted(ErrorCode),
    /// The member epoch, the new assignment if any, and the coordinator's leader epoch.
    GroupHeartbeat(Result<(i32, Option<Vec<TopicIdPartition>>), ErrorCode>, LeaderEpoch),
    /// The response to a classic group member, and the coordinator's leader epoch.
    Classic(Result<ClassicResponse, ErrorCode>, LeaderEpoch),
    /// The response to a streams heartbeat, and the leader epoch of its coordinator.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse<'static>>, LeaderEpoch),
    /// The broker is not, or no longer, the coordinator.
    NotCoordinator,
    /// The committed offset or -1, and the coordinator's leader epoch.
    OffsetFetched(i64, LeaderEpoch),
    /// Responses and watch events for a ZooKeeper connection.
    Znodes(Delivery),
    /// The request succeeded, or there was nothing to do.
    Done,
    Failed,
}

/// A client's view of the cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterMetadata {
    /// The active controller.
    pub controller: BrokerId,
    /// All partitions except those of cloned topics, ordered by topic.
    pub partitions: Vec<PartitionMetadata>,
}

/// A client's view of a partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionMetadata {
    pub topic: String,
    pub id: TopicIdPartition,
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<BrokerId>,
}

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const COMPACT: &str = "compact";

pub(crate) fn is_internal(topic: &str) -> bool {
    [
        OFFSETS_TOPIC,
        TRANSACTIONS_TOPIC,
        ZNODES_TOPIC,
        coord::names::REMOTE_LOGS_TOPIC,
        coord::names::SCHEMAS_TOPIC,
    ]
    .contains(&topic)
}

impl ClusterMetadata {
    pub(crate) fn partition(&self, id: TopicIdPartition) -> Option<&PartitionMetadata> {
        self.partitions.iter().find(|partition| partition.id == id)
    }

    /// Whether a topic that clients need is missing, because the broker had not applied its creation. Clients
    /// then request metadata again.
    pub(crate) fn lacks_topics(&self) -> bool {
        let has = |topic: &str| self.partitions.iter().any(|partition| partition.topic == topic);
        ![OFFSETS_TOPIC, "t0", "t1"].into_iter().all(has)
    }

    /// Merges a metadata response unless it lacks a cached partition. Ignores partitions with an older leader
    /// epoch than the cached one (KIP-320).
    pub(crate) fn update(&mut self, response: &ClusterMetadata) {
        // Partitions visible to clients are never deleted, so a response that lacks one is stale. Applying it
        // would lose the cached leader epochs.
        if self.partitions.iter().any(|cached| response.partition(cached.id).is_none()) {
            return;
        }
        let mut partitions = response.partitions.clone();
        for partition in &mut partitions {
            if let Some(cached) = self.partition(partition.id)
                && cached.leader_epoch > partition.leader_epoch
            {
                *partition = cached.clone();
            }
        }
        *self = ClusterMetadata { controller: response.controller, partitions };
    }

    /// All partitions except those of internal topics and of the dead-letter topic.
    pub(crate) fn data_partitions(&self) -> impl Iterator<Item = &PartitionMetadata> {
        self.partitions.iter().filter(|partition| {
            !is_internal(&partition.topic) && partition.topic != queues::DEAD_LETTER_TOPIC
        })
    }
}

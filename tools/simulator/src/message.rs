//! What goes over the simulated network.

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

/// Who sends and receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A broker's process.
    Broker(BrokerId),
    /// A client, by its number.
    Client(usize),
}

/// One message.
#[derive(Debug, Clone)]
pub enum Message {
    /// A connection to that broker has been set up.
    Opened {
        /// Its number.
        connection: u64,
        /// The longest frame of replication that the broker takes. Bytes.
        takes: usize,
        /// The broker's cluster, or nil.
        cluster_id: uuid::Uuid,
    },
    /// It is gone.
    Closed(u64),
    /// Nobody listens where that broker was (`true`), or there is no telling.
    Unreachable(bool),
    /// Traffic on a link: replication, the metadata quorum, or requests to the active controller.
    Link(LinkMessage),
    /// Somebody asks something about transactions; the number comes back with the answer.
    Asked {
        /// The connection that it goes over.
        connection: u64,
        /// Counts the questions of the broker that asks.
        number: u64,
        /// A request of the broker's own making.
        frame: Bytes,
    },
    /// The answer.
    Answered {
        /// That of the question.
        number: u64,
        /// The response.
        frame: Bytes,
    },
    /// From a client; the number comes back with the answer.
    Request(u64, Request),
    /// To a client.
    Response(u64, Response),
}

/// Traffic on a link. One connection carries all links between two brokers.
#[derive(Debug, Clone)]
pub struct LinkMessage {
    /// The broker that opened the link.
    pub dialer: BrokerId,
    /// Counts the links of that one.
    pub number: u64,
    /// The connection that the link goes over.
    pub connection: u64,
    /// What is said.
    pub part: LinkPart,
}

/// What is said on a link.
#[derive(Debug, Clone)]
pub enum LinkPart {
    /// It begins.
    Opened {
        /// What the link is for.
        purpose: Purpose,
        /// The longest frame that the dialer accepts, in bytes.
        takes: usize,
    },
    /// A frame of the broker's own making.
    Frame(Bytes),
    /// It has ended at the other side.
    Closed,
}

/// What administrators do.
#[derive(Debug, Clone)]
pub enum AdminCommand {
    /// Creates topics.
    CreateTopics(Vec<NewTopic>),
    /// Sets `min.insync.replicas` of a topic.
    SetMinInsync(String, usize),
    /// Moves a partition; `None` calls a reassignment off.
    Reassign(TopicIdPartition, Option<Vec<BrokerId>>),
    /// Lets the first replica lead.
    ElectPreferred(TopicIdPartition),
    /// Sets the configs of the share group.
    ConfigureQueue,
    /// Deletes the topic of this name, or creates it as a clone of `t0`.
    ToggleClone(String),
    /// Restores the cluster to this time.
    Restore(i64),
}

/// What a client asks.
#[derive(Debug, Clone)]
pub enum Request {
    /// Reads the schema registry's log, or appends to it.
    SchemaLog(protocol::messages::SchemaLogRequest<'static>),
    /// Who leads what.
    Metadata,
    /// A batch for a partition, acks=all.
    Produce(TopicIdPartition, Bytes),
    /// Records of a partition from an offset on, from a replica in the leader epoch that the client knows.
    Fetch(TopicIdPartition, Offset, LeaderEpoch),
    /// Where a partition's log begins or ends, from its leader in that epoch.
    ListOffset(TopicIdPartition, OffsetSpec, LeaderEpoch),
    /// Where an epoch ended, from the leader in the other one.
    EndOfEpoch(TopicIdPartition, LeaderEpoch, LeaderEpoch),
    /// Everything below the offset may go.
    DeleteRecords(TopicIdPartition, Offset),
    /// A group commits an offset, if it has members in the name of one with its epoch.
    CommitOffset(OffsetOf, i64, Option<(String, i32)>),
    /// A member of a group is there.
    GroupHeartbeat(GroupHeartbeat),
    /// A heartbeat to the streams group in this partition of `__consumer_offsets`.
    StreamsHeartbeat(TopicIdPartition, Box<StreamsGroupHeartbeatRequest<'static>>),
    /// A member of a classic group wants something.
    Classic(ClassicRequest),
    /// The offset that a group has committed.
    FetchOffset(OffsetOf),
    /// The same, as soon as no open transaction may change it (KIP-447).
    FetchStableOffset(OffsetOf),
    /// Records of ended transactions, and others, as [`Request::Fetch`] asks for them.
    FetchCommitted(TopicIdPartition, Offset, LeaderEpoch),
    /// Something that belongs to a transaction.
    Transaction(TransactionRequest),
    /// An administrator's wish, for the active controller.
    Admin(AdminCommand),
    /// Of the share group's member with this number.
    Queue(usize, queues::Request),
    /// Something of a client of ZooKeeper; the request's number is that of its connection.
    Znodes(ZnodeTraffic),
}

/// What goes over the connection of a client of ZooKeeper.
#[derive(Debug, Clone)]
pub enum ZnodeTraffic {
    /// It is new, and begins with these frames.
    First(Bytes),
    /// Further frames.
    More(Bytes),
    /// The client has closed it.
    Closed,
}

impl Request {
    /// Whether this is an EndTxn.
    pub fn ends_transaction(&self) -> bool {
        let Request::Transaction(TransactionRequest::Coordinate { request, .. }) = self else { return false };
        matches!(request, coord::transaction::Request::End { .. })
    }
}

/// What a producer asks that writes in transactions.
#[derive(Debug, Clone)]
pub enum TransactionRequest {
    /// Of the transaction's coordinator: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn or EndTxn.
    Coordinate {
        /// Which id.
        transactional_id: String,
        /// What.
        request: coord::transaction::Request,
    },
    /// A batch for a partition, acks=all.
    Produce {
        /// Which id.
        transactional_id: String,
        /// The protocol's version that it speaks (KIP-890).
        version: i16,
        /// Where to.
        partition: TopicIdPartition,
        /// The batch.
        batch: Bytes,
    },
    /// A group's offset (TxnOffsetCommit).
    CommitOffset {
        /// Which id.
        transactional_id: String,
        /// The protocol's version that it speaks (KIP-890).
        version: i16,
        /// The producer.
        producer: Producer,
        /// What it is the offset of.
        of: OffsetOf,
        /// The offset.
        offset: i64,
        /// What is kept with it.
        metadata: String,
    },
}

/// What ListOffsets is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first offset that consumers may read.
    Earliest,
    /// The end of what is committed.
    Latest,
}

/// What a committed offset belongs to: a group, and a partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetOf {
    /// The partition of `__consumer_offsets` in which the group lives.
    pub home: TopicIdPartition,
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
}

/// What a member says to its group's coordinator.
#[derive(Debug, Clone)]
pub struct GroupHeartbeat {
    /// The partition of `__consumer_offsets` in which the group lives.
    pub home: TopicIdPartition,
    /// The group.
    pub group: String,
    /// The member.
    pub member_id: String,
    /// 0 to join, -1 to leave.
    pub member_epoch: i32,
    /// What it owns, if it says so.
    pub owned: Option<Vec<TopicIdPartition>>,
    /// Whether it says what it wants.
    pub says_all: bool,
}

/// What a member of a classic group says to its coordinator.
#[derive(Debug, Clone)]
pub struct ClassicRequest {
    /// The partition of `__consumer_offsets` in which the group lives.
    pub home: TopicIdPartition,
    /// The group.
    pub group: String,
    /// The member; empty if it has no id yet.
    pub member_id: String,
    /// The generation that it belongs to, as far as it knows.
    pub generation: i32,
    /// What it wants.
    pub wish: ClassicWish,
}

/// What a member of a classic group wants.
#[derive(Debug, Clone)]
pub enum ClassicWish {
    /// To belong to the next generation.
    Join,
    /// Its assignment; the leader says what each member gets.
    Sync(Vec<(String, Bytes)>),
    /// To be known to live.
    Heartbeat,
    /// To be let go.
    Leave,
}

/// What a member of a classic group hears if nothing is wrong.
#[derive(Debug, Clone)]
pub enum ClassicAnswer {
    /// It is to come back with this id.
    MemberId(String),
    /// It belongs to a generation.
    Joined(Generation),
    /// What it gets.
    Assignment(Bytes),
    /// Nothing has changed, or it may go.
    Fine,
}

/// A generation of a classic group as a member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    /// Its number.
    pub id: i32,
    /// The member itself.
    pub member_id: String,
    /// Who assigns.
    pub leader: String,
    /// All members, if this one leads.
    pub members: Vec<String>,
}

/// What a client hears.
#[derive(Debug, Clone)]
pub enum Response {
    /// What the schema registry's log has.
    SchemaLog(protocol::messages::SchemaLogResponse<'static>),
    /// The offsets that a share fetch has acquired.
    Acquired(Vec<i64>),
    /// The number of finished records in each partition of the share group.
    Finished(Vec<(TopicIdPartition, i64)>),
    /// Who leads what.
    Metadata(ClusterMetadata),
    /// Where the batch lies, once it is committed.
    Produced(Result<Offset, ErrorCode>),
    /// Committed batches.
    Fetched(Result<Vec<StoredBatch>, ErrorCode>),
    /// Batches below the last stable offset, and whose are aborted: producer and first offset.
    FetchedCommitted(Vec<StoredBatch>, Vec<AbortedTransaction>),
    /// What a transactional producer is from now on.
    Producer(Result<Producer, ErrorCode>),
    /// An open transaction may change the offset.
    Unstable,
    /// The position is not in the log, which begins here.
    OutOfRange(Offset),
    /// An end of the log, and its leader epoch, which may be unknown.
    OffsetListed(Result<(Offset, LeaderEpoch), ErrorCode>),
    /// The largest epoch that is not larger than the one asked for, and where it ended; `None` if that one has yet to begin.
    EpochEnded(Result<Option<(LeaderEpoch, Offset)>, ErrorCode>),
    /// An offset was committed, or not.
    OffsetCommitted(ErrorCode),
    /// The member's epoch and what it is to own, if that is news, and the leader epoch of the coordinator that says so.
    GroupHeartbeat(Result<(i32, Option<Vec<TopicIdPartition>>), ErrorCode>, LeaderEpoch),
    /// What a member of a classic group is told, and the leader epoch of the coordinator that says so.
    Classic(Result<ClassicAnswer, ErrorCode>, LeaderEpoch),
    /// The response to a streams heartbeat, and the leader epoch of its coordinator.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse<'static>>, LeaderEpoch),
    /// Whoever was asked does not coordinate the group, or does so no more.
    NotCoordinator,
    /// The committed offset, -1 for none, and the leader epoch of the coordinator that says so.
    Offset(i64, LeaderEpoch),
    /// What the tree of znodes tells a connection.
    Znodes(Delivery),
    /// The controller has done it, or there was nothing to do.
    Done,
    /// The controller did not do it.
    Failed,
}

/// What clients know of the cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterMetadata {
    /// The active controller.
    pub controller: BrokerId,
    /// All partitions in the order of topics.
    pub partitions: Vec<PartitionMetadata>,
}

/// What clients know of a partition.
#[derive(Debug, Clone)]
pub struct PartitionMetadata {
    /// The topic's name.
    pub topic: String,
    /// The topic's id, and the index.
    pub id: TopicIdPartition,
    /// Who leads.
    pub leader: BrokerId,
    /// In which epoch.
    pub leader_epoch: LeaderEpoch,
    /// Who has it.
    pub replicas: Vec<BrokerId>,
}

/// The topic of groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic of transactional ids.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The config by which topics are compacted.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// Its value then.
pub const COMPACT: &str = "compact";

/// Whether a topic is the cluster's own.
pub fn is_internal(topic: &str) -> bool {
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
    /// What is known of a partition.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&PartitionMetadata> {
        self.partitions.iter().find(|partition| partition.id == id)
    }

    /// Whether topics are missing that clients work with: a broker may have heard of some of them only. They ask again then.
    pub fn lacks_topics(&self) -> bool {
        let has = |topic: &str| self.partitions.iter().any(|partition| partition.topic == topic);
        ![OFFSETS_TOPIC, "t0", "t1"].into_iter().all(has)
    }

    /// Takes newer metadata, but of no partition what is of an earlier epoch than what is known (KIP-320).
    pub fn update(&mut self, newer: &ClusterMetadata) {
        // Partitions are never deleted here, so it is older. Taking it would forget their epochs.
        if self.partitions.iter().any(|known| newer.partition(known.id).is_none()) {
            return;
        }
        let mut partitions = newer.partitions.clone();
        for partition in &mut partitions {
            if let Some(known) = self.partition(partition.id)
                && known.leader_epoch > partition.leader_epoch
            {
                *partition = known.clone();
            }
        }
        *self = ClusterMetadata { controller: newer.controller, partitions };
    }

    /// Partitions of topics that are not the cluster's own.
    pub fn data_partitions(&self) -> impl Iterator<Item = &PartitionMetadata> {
        self.partitions.iter().filter(|partition| {
            !is_internal(&partition.topic) && partition.topic != queues::DEAD_LETTER_TOPIC
        })
    }
}

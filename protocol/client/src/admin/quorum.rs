//! The metadata quorum.

use protocol::messages::describe_quorum::{PartitionQuery, ReplicaState, TopicQuery};
use protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest, UnregisterControllerRequest,
    add_raft_voter,
};
use uuid::Uuid;

use crate::{Client, ClientError, Transport, check};

/// The conventional name of the controller listener.
const CONTROLLER_LISTENER: &str = "CONTROLLER";

/// The topic name of the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A voter is unresponsive if its last fetch is this much older than the newest one. Kafka's followers fetch
/// twice a second.
const UNRESPONSIVE_AFTER_MS: i64 = 5000;

/// The metadata quorum as its leader reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// The node id of the active controller, or -1.
    pub leader: i32,
    /// The leader epoch.
    pub epoch: i32,
    /// The high watermark of the metadata log.
    pub high_watermark: i64,
    /// Voters, then observers, each sorted by id.
    pub members: Vec<QuorumMember>,
}

impl Quorum {
    /// Whether `member` is the leader or has fetched from it recently.
    pub fn is_responding(&self, member: &QuorumMember) -> bool {
        let latest_ms =
            self.members.iter().filter_map(|member| member.last_fetch_ms).max().unwrap_or_default();
        member.id == self.leader
            || member.last_fetch_ms.is_some_and(|ms| latest_ms - ms <= UNRESPONSIVE_AFTER_MS)
    }

    /// The voters that have not fetched from the leader recently.
    pub fn unresponsive_voters(&self) -> impl Iterator<Item = i32> {
        let is_unresponsive = |member: &&QuorumMember| member.is_voter && !self.is_responding(member);
        self.members.iter().filter(is_unresponsive).map(|member| member.id)
    }

    /// How many entries a member is behind the leader.
    pub fn lag(&self, member: &QuorumMember) -> i64 {
        let leader = self.members.iter().find(|member| member.id == self.leader);
        leader.map_or(0, |leader| (leader.log_end_offset - member.log_end_offset).max(0))
    }
}

/// A voter or an observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumMember {
    pub id: i32,
    /// The directory id (KIP-853), or nil if the broker does not report it.
    pub directory: Uuid,
    pub is_voter: bool,
    /// The log end offset of its metadata log.
    pub log_end_offset: i64,
    /// When it last caught up with the leader, in ms since the epoch.
    pub caught_up_ms: Option<i64>,
    /// When it last fetched from the leader, in ms since the epoch.
    pub last_fetch_ms: Option<i64>,
    /// Whether it has committed entries that the leader lacks. Apache Kafka never reports that.
    pub has_diverged: bool,
}

impl<T: Transport> Client<T> {
    /// Describes the metadata quorum. `None` if the broker does not support DescribeQuorum.
    pub async fn quorum(&self) -> Result<Option<Quorum>, ClientError> {
        let mut connection = self.controller().await?;
        if connection.version::<DescribeQuorumRequest<'_>>().is_none() {
            return Ok(None);
        }
        let topic = TopicQuery {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![PartitionQuery::default()],
            ..Default::default()
        };
        let response =
            connection.call(&DescribeQuorumRequest { topics: vec![topic], ..Default::default() }).await?;
        let action = || "describing the metadata quorum".to_owned();
        check(action, response.error_code, response.error_message.as_deref())?;
        let Some(partition) = response.topics.iter().flat_map(|topic| &topic.partitions).next() else {
            return Ok(None);
        };
        check(action, partition.error_code, partition.error_message.as_deref())?;
        let member = |is_voter: bool| {
            move |state: &ReplicaState| QuorumMember {
                id: state.replica_id,
                has_diverged: state.has_diverged,
                directory: state.replica_directory_id,
                is_voter,
                log_end_offset: state.log_end_offset,
                caught_up_ms: Some(state.last_caught_up_timestamp).filter(|ms| *ms >= 0),
                last_fetch_ms: Some(state.last_fetch_timestamp).filter(|ms| *ms >= 0),
            }
        };
        let mut members: Vec<QuorumMember> = partition.current_voters.iter().map(member(true)).collect();
        members.sort_by_key(|member| member.id);
        let voters = members.len();
        members.extend(partition.observers.iter().map(member(false)));
        members[voters..].sort_by_key(|member| member.id);
        Ok(Some(Quorum {
            leader: partition.leader_id,
            epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            members,
        }))
    }

    /// Promotes an observer to a voter. `address` is its `host:port`.
    pub async fn add_voter(&self, id: i32, directory: Uuid, address: &str) -> Result<(), ClientError> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let listener = add_raft_voter::Listener {
            name: CONTROLLER_LISTENER.into(),
            host: host.trim_matches(['[', ']']).to_owned().into(),
            port: port.parse().unwrap_or_default(),
            ..Default::default()
        };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id: id,
            voter_directory_id: directory,
            listeners: vec![listener],
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(|| format!("adding voter {id}"), response.error_code, response.error_message.as_deref())
    }

    /// Removes the registration of a controller that is no longer a voter.
    pub async fn unregister_controller(&self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterControllerRequest { controller_id: id, ..Default::default() };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(
            || format!("unregistering controller {id}"),
            response.error_code,
            response.error_message.as_deref(),
        )
    }

    /// Removes a voter from the quorum.
    pub async fn remove_voter(&self, id: i32, directory: Uuid) -> Result<(), ClientError> {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory,
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(|| format!("removing voter {id}"), response.error_code, response.error_message.as_deref())
    }
}

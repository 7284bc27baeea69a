//! Membership in a consumer group with server-side assignment (KIP-848).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::error::ErrorCode;
use protocol::messages::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat::TopicPartitions;
use uuid::Uuid;

use crate::fan_out::by_topic;
use crate::{Client, ClientError, CoordinatorType, TopicPartition, Transport, check};

pub(crate) const JOIN_EPOCH: i32 = 0;
pub(crate) const LEAVE_EPOCH: i32 = -1;

/// The result of a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Heartbeat {
    /// The assignment has not changed.
    Unchanged,
    /// A new assignment. Stop consuming all other partitions, commit them, then call [`Member::set_owned`].
    /// It omits topics that are not in the metadata yet, and every heartbeat repeats it until they are.
    Assigned(BTreeSet<TopicPartition>),
    /// The member was fenced and lost its partitions. The next heartbeat rejoins the group.
    Lost,
}

/// This process as a member of a group.
#[derive(Debug)]
pub struct Member {
    group: String,
    topics: Vec<String>,
    rebalance_timeout_ms: i32,
    id: String,
    epoch: i32,
    owned: BTreeSet<TopicPartition>,
    /// Whether `owned` has changed since the last heartbeat.
    owned_changed: bool,
    topic_ids: BTreeMap<String, Uuid>,
    /// The coordinator sends an assignment only once, so it is kept until all its topic ids are known.
    unresolved_assignment: Option<Vec<(Uuid, Vec<i32>)>>,
    /// On the transport's clock.
    next_heartbeat: Duration,
}

impl Member {
    /// A member that has not joined yet. It must release revoked partitions within `rebalance_timeout`.
    pub fn new(group: &str, topics: Vec<String>, rebalance_timeout: Duration) -> Member {
        Member {
            group: group.to_owned(),
            topics,
            rebalance_timeout_ms: i32::try_from(rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            id: Uuid::new_v4().to_string(),
            epoch: JOIN_EPOCH,
            owned: BTreeSet::new(),
            owned_changed: false,
            topic_ids: BTreeMap::new(),
            unresolved_assignment: None,
            next_heartbeat: Duration::ZERO,
        }
    }

    /// The member id and epoch, for commits.
    pub fn identity(&self) -> (&str, i32) {
        (&self.id, self.epoch)
    }

    /// Whether it is time to call [`Member::heartbeat`].
    pub fn is_due(&self, client: &Client<impl Transport>) -> bool {
        self.owned_changed || client.transport().now() >= self.next_heartbeat
    }

    /// Records the partitions that the member now owns. A change makes a heartbeat due.
    pub fn set_owned(&mut self, partitions: BTreeSet<TopicPartition>) {
        self.owned_changed |= self.owned != partitions;
        self.owned = partitions;
    }

    /// Joins the group, or renews the session and reports the owned partitions.
    pub async fn heartbeat(&mut self, client: &Client<impl Transport>) -> Result<Heartbeat, ClientError> {
        let is_joining = self.epoch == JOIN_EPOCH;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if is_joining { self.rebalance_timeout_ms } else { -1 },
            subscribed_topic_names: is_joining
                .then(|| self.topics.iter().map(|topic| topic.as_str().into()).collect()),
            topic_partitions: (is_joining || self.owned_changed).then(|| self.owned_by_topic_id()),
            ..Default::default()
        };
        let result = client.with_coordinator(CoordinatorType::Group, &self.group, async |connection| {
            let response = connection.call(&request).await?;
            let verb = if is_joining { "joining" } else { "sending a heartbeat to" };
            let action = || format!("{verb} group '{}'", self.group);
            check(action, response.error_code, response.error_message.as_deref())?;
            let assignment = response.assignment.as_ref().map(|assignment| {
                let topics = assignment.topic_partitions.iter();
                topics.map(|topic| (topic.topic_id, topic.partitions.clone())).collect::<Vec<_>>()
            });
            let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or_default();
            let id = response.member_id.as_deref().map(str::to_owned);
            Ok((id, response.member_epoch, Duration::from_millis(interval), assignment))
        });
        let (id, epoch, interval, assignment) = match result.await {
            Err(error) if !is_joining && is_fenced(&error) => {
                self.epoch = JOIN_EPOCH;
                self.owned.clear();
                self.next_heartbeat = Duration::ZERO;
                return Ok(Heartbeat::Lost);
            }
            result => result?,
        };
        if let Some(id) = id {
            self.id = id;
        }
        self.epoch = epoch;
        self.owned_changed = false;
        self.next_heartbeat = client.transport().now() + interval;
        if is_joining || assignment.is_some() {
            self.unresolved_assignment = assignment;
        }
        let Some(assignment) = self.unresolved_assignment.clone() else { return Ok(Heartbeat::Unchanged) };
        let partitions = self.resolve_topic_ids(client, &assignment).await?;
        if self.knows_topic_ids(&assignment) {
            self.unresolved_assignment = None;
        }
        Ok(Heartbeat::Assigned(partitions))
    }

    /// Leaves the group, so that the other members need not wait for the session timeout.
    pub async fn leave(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        if self.epoch <= JOIN_EPOCH {
            return Ok(());
        }
        self.epoch = JOIN_EPOCH;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        let result = client.with_coordinator(CoordinatorType::Group, &self.group, async |connection| {
            let response = connection.call(&request).await?;
            let action = || format!("leaving group '{}'", self.group);
            check(action, response.error_code, response.error_message.as_deref())
        });
        match result.await {
            Err(error) if is_fenced(&error) => Ok(()),
            result => result,
        }
    }

    fn owned_by_topic_id<'a>(&self) -> Vec<TopicPartitions<'a>> {
        let topics = by_topic(&self.owned).into_iter().filter_map(|(name, partitions)| {
            Some(TopicPartitions { topic_id: *self.topic_ids.get(name)?, partitions, ..Default::default() })
        });
        topics.collect()
    }

    fn knows_topic_ids(&self, assignment: &[(Uuid, Vec<i32>)]) -> bool {
        assignment.iter().all(|(id, _)| self.topic_ids.values().any(|known| known == id))
    }

    /// Omits topic ids that are still unknown after a metadata refresh. Their topics were deleted, or the
    /// broker's metadata is behind the coordinator's.
    async fn resolve_topic_ids(
        &mut self,
        client: &Client<impl Transport>,
        assignment: &[(Uuid, Vec<i32>)],
    ) -> Result<BTreeSet<TopicPartition>, ClientError> {
        if !self.knows_topic_ids(assignment) {
            let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
            let topics = client.topics_named(&names).await?;
            self.topic_ids = topics.into_iter().map(|(name, topic)| (name, topic.id)).collect();
        }
        let mut partitions = BTreeSet::new();
        for (id, indexes) in assignment {
            if let Some((name, _)) = self.topic_ids.iter().find(|(_, known)| *known == id) {
                partitions.extend(indexes.iter().map(|index| TopicPartition::new(name, *index)));
            }
        }
        Ok(partitions)
    }
}

pub(crate) fn is_fenced(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND)
    )
}

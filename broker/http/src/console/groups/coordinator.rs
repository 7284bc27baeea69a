//! What the coordinators of groups know.

use std::collections::BTreeMap;
use std::sync::Arc;

use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::frame::decode_versioned;
use protocol::messages::consumer_group_describe::{Assignment, ConsumerGroupDescribeRequest};
use protocol::messages::consumer_protocol::ConsumerProtocolAssignment;
use protocol::messages::describe_groups::DescribeGroupsRequest;
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::list_groups::ListGroupsRequest;
use protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use serde_json::{Value, json};

use crate::ask::{AskError, Operator, check, refusal};
use crate::console::list::Coordinated;
use crate::console::places::Place;
use crate::http::Response;

/// The kinds of coordinators, by Kafka's numbers.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// Who is in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupType {
    /// `classic` or `consumer`
    pub kind: String,
    /// `consumer` for consumers, `connect` for workers of Kafka Connect …
    pub protocol_type: String,
}

/// A group with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// `Stable`, `Empty` …
    pub state: String,
    /// `classic` or `consumer`
    pub kind: &'static str,
    /// Who gives partitions to members, and how.
    pub assignor: String,
    /// Of a group with the newer protocol.
    pub epoch: Option<i32>,
    /// Who reads.
    pub members: Vec<Member>,
}

/// Partitions by topic.
type Partitions = BTreeMap<String, Vec<i32>>;

/// Somebody who reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Given by the coordinator or the client.
    pub id: String,
    /// The name that it keeps over restarts.
    pub instance_id: Option<String>,
    /// What the client calls itself.
    pub client_id: String,
    /// From where.
    pub host: String,
    /// What it reads.
    pub has: Partitions,
    /// What it is to read, if that is something else.
    pub will_have: Option<Partitions>,
}

impl Member {
    /// Whether it reads the partition.
    pub fn has(&self, place: &Place) -> bool {
        self.has.get(&*place.0).is_some_and(|partitions| partitions.contains(&place.1))
    }

    /// As the page gets it.
    pub fn json(&self) -> Value {
        json!({
            "id": self.id, "instance_id": self.instance_id, "client_id": self.client_id, "host": self.host,
            "has": self.has, "will_have": self.will_have,
        })
    }
}

/// What a group has committed for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Where it goes on.
    pub offset: i64,
    /// What it has written beside it.
    pub metadata: String,
}

impl Operator<'_> {
    /// The groups that a broker coordinates.
    pub async fn groups_of(&self, broker: BrokerId) -> Result<Vec<Coordinated<GroupType>>, Response> {
        let request = ListGroupsRequest::default();
        let listed = self.ask(broker, &request, 5, |response| {
            check(response.error_code, None)?;
            let listing = |group: &protocol::messages::list_groups::ListedGroup<'_>| Coordinated {
                id: group.group_id.to_string(),
                state: group.group_state.to_string(),
                coordinator: broker,
                details: GroupType {
                    kind: group.group_type.to_ascii_lowercase(),
                    protocol_type: group.protocol_type.to_string(),
                },
            };
            Ok::<_, Response>(response.groups.iter().map(listing).collect())
        });
        listed.await?
    }

    /// The broker that coordinates a group.
    pub async fn coordinator_of_group(&self, id: &str) -> Result<BrokerId, Response> {
        self.coordinator(GROUP, id).await
    }

    /// The broker that coordinates a transactional id.
    pub async fn coordinator_of_transaction(&self, id: &str) -> Result<BrokerId, Response> {
        self.coordinator(TRANSACTION, id).await
    }

    async fn coordinator(&self, key_type: i8, key: &str) -> Result<BrokerId, Response> {
        let request =
            FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() };
        let found = self.ask(self.some_broker().await?, &request, 4, |response| {
            let found = response
                .coordinators
                .first()
                .ok_or_else(|| refusal(ErrorCode::COORDINATOR_NOT_AVAILABLE.code(), None))?;
            check(found.error_code, found.error_message.as_deref())?;
            Ok::<_, Response>(BrokerId(found.node_id))
        });
        found.await?
    }

    /// A group with its members.
    pub async fn describe_group(&self, coordinator: BrokerId, id: &str) -> Result<Group, Response> {
        match self.describe_consumer_group(coordinator, id).await? {
            Some(group) => Ok(group),
            None => self.describe_classic_group(coordinator, id).await,
        }
    }

    /// None if it is no group of the newer protocol.
    async fn describe_consumer_group(
        &self,
        coordinator: BrokerId,
        id: &str,
    ) -> Result<Option<Group>, Response> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let described = self.ask(coordinator, &request, 1, |response| {
            let Some(group) = response.groups.first() else { return Ok(None) };
            if ErrorCode(group.error_code) == ErrorCode::GROUP_ID_NOT_FOUND {
                return Ok(None);
            }
            check(group.error_code, group.error_message.as_deref())?;
            let members = group.members.iter().map(|member| {
                let (has, will_have) =
                    (partitions(&member.assignment), partitions(&member.target_assignment));
                Member {
                    id: member.member_id.to_string(),
                    instance_id: member.instance_id.as_deref().map(str::to_owned),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.to_string(),
                    will_have: Some(will_have).filter(|target| *target != has),
                    has,
                }
            });
            Ok::<_, Response>(Some(Group {
                state: group.group_state.to_string(),
                kind: "consumer",
                assignor: group.assignor_name.to_string(),
                epoch: Some(group.group_epoch),
                members: members.collect(),
            }))
        });
        described.await?
    }

    async fn describe_classic_group(&self, coordinator: BrokerId, id: &str) -> Result<Group, Response> {
        let request = DescribeGroupsRequest { groups: vec![id.into()], ..Default::default() };
        let described = self.ask(coordinator, &request, 6, |response| {
            let missing = || refusal(ErrorCode::GROUP_ID_NOT_FOUND.code(), Some("There is no such group."));
            let group = response.groups.first().ok_or_else(missing)?;
            check(group.error_code, group.error_message.as_deref())?;
            let members = group.members.iter().map(|member| Member {
                id: member.member_id.to_string(),
                instance_id: member.group_instance_id.as_deref().map(str::to_owned),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                has: assigned(&member.member_assignment),
                will_have: None,
            });
            Ok::<_, Response>(Group {
                state: group.group_state.to_string(),
                kind: "classic",
                assignor: group.protocol_data.to_string(),
                epoch: None,
                members: members.collect(),
            })
        });
        described.await?
    }

    /// What groups have committed, by group and partition.
    pub async fn committed(
        &self,
        coordinator: BrokerId,
        ids: &[&str],
    ) -> Result<Vec<(String, BTreeMap<Place, Committed>)>, AskError> {
        let groups = ids.iter().map(|id| OffsetFetchRequestGroup {
            group_id: (*id).into(),
            topics: None,
            ..Default::default()
        });
        let request = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
        self.ask(coordinator, &request, 8, |response| {
            let groups = response.groups.iter().map(|group| {
                let committed = group.topics.iter().flat_map(|topic| {
                    let name: Arc<str> = Arc::from(&*topic.name);
                    let known = topic
                        .partitions
                        .iter()
                        .filter(|one| one.error_code == 0 && one.committed_offset >= 0);
                    known.map(move |one| {
                        let metadata = one.metadata.as_deref().unwrap_or_default().to_owned();
                        let place = (Arc::clone(&name), one.partition_index);
                        (place, Committed { offset: one.committed_offset, metadata })
                    })
                });
                (group.group_id.to_string(), committed.collect())
            });
            groups.collect()
        })
        .await
    }
}

fn partitions(assignment: &Assignment<'_>) -> Partitions {
    let topics = assignment.topic_partitions.iter();
    topics.map(|topic| (topic.topic_name.to_string(), topic.partitions.clone())).collect()
}

/// What a member of a classic group has: other clients than consumers write something else there.
fn assigned(assignment: &[u8]) -> Partitions {
    let Ok((_, read)) = decode_versioned::<ConsumerProtocolAssignment<'_>>(assignment) else {
        return Partitions::new();
    };
    read.assigned_partitions.iter().map(|topic| (topic.topic.to_string(), topic.partitions.clone())).collect()
}

//! Listing, describing and deleting groups.

use std::borrow::Cow;
use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::consumer_group_describe::Assignment;
use protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest,
};
use protocol::wire::{Decoder, Message};

use super::share::describe_share_group;
use super::streams::{self, describe_streams_group};
use crate::fan_out::{BrokerResult, fan_out};
use crate::{
    Client, ClientError, Connection, CoordinatorType, Partial, Stream, TopicPartition, Transport, check,
    nearest,
};

/// The state that older brokers report for an unknown group.
const DEAD: &str = "Dead";
/// The first version of ListGroups that filters by state (KIP-518).
const FIRST_VERSION_WITH_STATES: i16 = 4;
/// The first version of ListGroups that filters by type (KIP-848).
const FIRST_VERSION_WITH_TYPES: i16 = 5;

/// An entry in a list of groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    pub id: String,
    /// The protocol type, such as `consumer` or `connect`. May be empty.
    pub protocol_type: String,
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The group type, such as `classic` or `consumer`.
    pub kind: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
}

/// A group and its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    pub id: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The protocol type, such as `consumer`. Empty if the group has never had a member.
    pub protocol_type: String,
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The selected protocol of a classic group, or the server-side assignor of any other group.
    pub assignor: String,
    /// The group epoch and assignment epoch; `None` for a classic group.
    pub epochs: Option<(i32, i32)>,
    /// The coordinator's broker id.
    pub coordinator: i32,
    pub members: Vec<GroupMember>,
}

impl GroupDescription {
    /// The partitions that are assigned to members. In a share group they may repeat.
    pub fn assigned(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.members.iter().flat_map(|member| &member.assignment);
        topics
            .flat_map(|(topic, indexes)| indexes.iter().map(move |index| TopicPartition::new(topic, *index)))
    }

    /// The topics that members subscribe to, by name or through a pattern. They may repeat.
    pub fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self.members.iter().flat_map(|member| {
            let named = member.subscription.iter().filter(|name| !name.starts_with('/'));
            named.chain(member.assignment.keys()).chain(member.target.iter().flat_map(BTreeMap::keys))
        });
        topics.map(String::as_str)
    }

    /// The member to which `partition` is assigned. Partitions of a share group have no owner.
    pub fn owner(&self, partition: &TopicPartition) -> Option<&GroupMember> {
        self.assignees(partition).next().filter(|_| !self.is_share())
    }

    /// The members whose assignment includes `partition`.
    pub fn assignees<'a>(&'a self, partition: &TopicPartition) -> impl Iterator<Item = &'a GroupMember> {
        self.members.iter().filter(|member| {
            member
                .assignment
                .get(&partition.topic)
                .is_some_and(|indexes| indexes.contains(&partition.partition))
        })
    }
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    /// The client's host as the broker reports it, which may start with a slash.
    pub client_host: String,
    /// The member epoch; `None` in a classic group.
    pub epoch: Option<i32>,
    /// Subscribed topics, followed by the subscription pattern as `/regex/`.
    pub subscription: Vec<String>,
    /// The current assignment: sorted partition indexes by topic.
    pub assignment: BTreeMap<String, Vec<i32>>,
    /// The target assignment, in a consumer or streams group.
    pub target: Option<BTreeMap<String, Vec<i32>>>,
    /// The input partitions of its standby tasks, in a streams group.
    pub standby: BTreeMap<String, Vec<i32>>,
}

impl GroupMember {
    /// The client's host without Java's leading slash.
    pub fn host(&self) -> &str {
        self.client_host.trim_start_matches('/')
    }

    /// The target assignment, if it differs from the current one.
    pub fn pending_assignment(&self) -> Option<&BTreeMap<String, Vec<i32>>> {
        self.target.as_ref().filter(|target| **target != self.assignment)
    }
}

impl<T: Transport> Client<T> {
    /// All groups in one of `states` and of one of `kinds`, sorted by id. An empty filter matches everything.
    pub async fn list_groups(
        &self,
        states: &[String],
        kinds: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        let brokers: Vec<i32> = self.live_brokers().await?.into_keys().collect();
        self.list_groups_on(&brokers, states, kinds).await.complete()
    }

    /// Like [`Client::list_groups`], for the groups that `brokers` coordinate.
    pub async fn list_groups_on(
        &self,
        brokers: &[i32],
        states: &[String],
        kinds: &[String],
    ) -> Partial<Vec<GroupListing>> {
        let requests = brokers.iter().map(|&broker| {
            let attempt = async move || self.list_groups_at(broker, states, kinds).await;
            (broker, self.retry(attempt, ClientError::is_coordinator_error))
        });
        // Two brokers may list a group while its coordinator moves.
        fan_out(requests).await.map(|groups| {
            let by_id: BTreeMap<_, _> = groups.into_iter().map(|group| (group.id.clone(), group)).collect();
            by_id.into_values().collect()
        })
    }

    async fn list_groups_at(
        &self,
        broker: i32,
        states: &[String],
        kinds: &[String],
    ) -> BrokerResult<GroupListing> {
        let mut connection = self.broker(broker).await?;
        let version = connection.version::<ListGroupsRequest<'_>>().unwrap_or_default();
        let mut request = ListGroupsRequest::default();
        if version >= FIRST_VERSION_WITH_STATES {
            request.states_filter = states.iter().map(Cow::from).collect();
        }
        if version >= FIRST_VERSION_WITH_TYPES {
            request.types_filter = kinds.iter().map(Cow::from).collect();
        }
        let response = connection.call(&request).await?;
        check(|| format!("listing groups on broker {broker}"), response.error_code, None)?;
        let groups = response.groups.iter().map(|group| GroupListing {
            id: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
            kind: match version >= FIRST_VERSION_WITH_TYPES {
                true => group.group_type.to_ascii_lowercase(),
                false => "classic".to_owned(),
            },
            coordinator: broker,
        });
        // Older brokers do not filter.
        let matches = |filter: &[String], value: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
        };
        Ok(groups
            .filter(|group| matches(states, &group.state) && matches(kinds, &group.kind))
            .map(Ok)
            .collect())
    }

    /// Describes a group of any type.
    ///
    /// # Errors
    /// [`ClientError::NoSuchGroup`].
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        match self.find_group(group).await? {
            Some(description) => Ok(description),
            None => Err(self.no_such_group(group).await),
        }
    }

    /// Like [`Client::describe_group`], but `None` if the group does not exist.
    pub async fn find_group(&self, group: &str) -> Result<Option<GroupDescription>, ClientError> {
        let described = self.with_coordinator(CoordinatorType::Group, group, async |connection| {
            let mut found = describe_consumer_group(connection, group).await?;
            if found.is_none() {
                found = describe_classic_group(connection, group).await?;
            }
            if found.is_none() {
                found = describe_streams_group(connection, group).await?;
            }
            if found.is_none() {
                found = describe_share_group(connection, group).await?;
            }
            Ok(found)
        });
        let Some(mut description) = described.await? else { return Ok(None) };
        if description.kind == streams::KIND {
            self.retain_existing_partitions(&mut description.members).await?;
        }
        let coordinator = self.coordinator(CoordinatorType::Group, group).await?;
        Ok(Some(GroupDescription { coordinator, ..description }))
    }

    /// Deletes a group and its committed offsets.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
        let deleted = self.with_coordinator(CoordinatorType::Group, group, async |connection| {
            let response = connection.call(&request).await?;
            let code = response.results.first().map_or(0, |result| result.error_code);
            check(|| format!("deleting group '{group}'"), code, None)
        });
        self.explain_unknown_group(group, deleted.await).await
    }

    /// Replaces GROUP_ID_NOT_FOUND with [`ClientError::NoSuchGroup`].
    pub(super) async fn explain_unknown_group(
        &self,
        group: &str,
        result: Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        match result {
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
                Err(self.no_such_group(group).await)
            }
            result => result,
        }
    }

    async fn no_such_group(&self, name: &str) -> ClientError {
        let groups = match self.config().suggest_names {
            true => self.list_groups(&[], &[]).await.unwrap_or_default(),
            false => Vec::new(),
        };
        let nearest = nearest(name, groups.iter().map(|group| group.id.as_str()));
        ClientError::NoSuchGroup { name: name.to_owned(), nearest }
    }
}

/// Whether the coordinator may have `group` with this type. The console does not negotiate versions, and
/// relies on this to avoid requests that an older node lacks.
pub(super) async fn is_listed(
    connection: &mut Connection<impl Stream>,
    group: &str,
    kind: &str,
) -> Result<bool, ClientError> {
    let listed =
        connection.call(&ListGroupsRequest { types_filter: vec![kind.into()], ..Default::default() }).await?;
    // Listing fails if any `__consumer_offsets` partition on the node is unavailable, even one that does not
    // hold this group.
    Ok(listed.error_code != 0 || listed.groups.iter().any(|listed| listed.group_id == group))
}

/// `None` if the group has another type or does not exist, or if the broker does not support KIP-848.
async fn describe_consumer_group(
    connection: &mut Connection<impl Stream>,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    if connection.version::<ConsumerGroupDescribeRequest<'_>>().is_none() {
        return Ok(None);
    }
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let response = connection.call(&request).await?;
    let Some(found) = response.groups.first() else { return Ok(None) };
    if matches!(ErrorCode(found.error_code), ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION) {
        return Ok(None);
    }
    check(|| format!("describing group '{group}'"), found.error_code, found.error_message.as_deref())?;
    let members = found.members.iter().map(|member| {
        let topics = member.subscribed_topic_names.iter().map(|topic| topic.to_string());
        let regex = member.subscribed_topic_regex.iter().filter(|regex| !regex.is_empty());
        GroupMember {
            id: member.member_id.to_string(),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            subscription: topics.chain(regex.map(|regex| format!("/{regex}/"))).collect(),
            assignment: consumer_assignment(&member.assignment),
            target: Some(consumer_assignment(&member.target_assignment)),
            standby: BTreeMap::new(),
        }
    });
    Ok(Some(GroupDescription {
        id: group.to_owned(),
        kind: "consumer",
        protocol_type: "consumer".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        coordinator: -1,
        members: members.collect(),
    }))
}

fn consumer_assignment(assignment: &Assignment<'_>) -> BTreeMap<String, Vec<i32>> {
    sorted_assignment(
        assignment.topic_partitions.iter().map(|topic| (&*topic.topic_name, &topic.partitions[..])),
    )
}

async fn describe_classic_group(
    connection: &mut Connection<impl Stream>,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    let response = connection.call(&request).await?;
    let Some(found) = response.groups.first() else { return Ok(None) };
    if ErrorCode(found.error_code) == ErrorCode::GROUP_ID_NOT_FOUND {
        return Ok(None);
    }
    check(|| format!("describing group '{group}'"), found.error_code, found.error_message.as_deref())?;
    if found.group_state == DEAD {
        return Ok(None);
    }
    // Other protocol types, such as Kafka Connect's, have their own formats.
    let is_consumer = found.protocol_type == "consumer";
    let members = found.members.iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        epoch: None,
        subscription: if is_consumer { classic_subscription(&member.member_metadata) } else { Vec::new() },
        assignment: if is_consumer { classic_assignment(&member.member_assignment) } else { BTreeMap::new() },
        target: None,
        standby: BTreeMap::new(),
    });
    Ok(Some(GroupDescription {
        id: group.to_owned(),
        kind: "classic",
        protocol_type: found.protocol_type.to_string(),
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        epochs: None,
        coordinator: -1,
        members: members.collect(),
    }))
}

/// Decodes a version-prefixed message of the consumer protocol. Newer versions only append fields.
fn decode_consumer_protocol<'a, M: Message<'a>>(bytes: &'a [u8]) -> Option<M> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.int16().ok()?;
    M::decode(&mut decoder, version.min(*M::VERSIONS.end())).ok()
}

fn classic_subscription(bytes: &[u8]) -> Vec<String> {
    let subscription = decode_consumer_protocol::<ConsumerProtocolSubscription<'_>>(bytes);
    subscription.iter().flat_map(|subscription| &subscription.topics).map(|topic| topic.to_string()).collect()
}

/// Decodes the assignment of a classic member; empty if it is malformed.
pub(super) fn classic_assignment(bytes: &[u8]) -> BTreeMap<String, Vec<i32>> {
    let assignment = decode_consumer_protocol::<ConsumerProtocolAssignment<'_>>(bytes);
    let topics = assignment.iter().flat_map(|assignment| &assignment.assigned_partitions);
    sorted_assignment(topics.map(|topic| (&*topic.topic, &topic.partitions[..])))
}

pub(super) fn sorted_assignment<'a>(
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
) -> BTreeMap<String, Vec<i32>> {
    let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partitions) in topics {
        assignment.entry(topic.to_owned()).or_default().extend(partitions);
    }
    assignment.values_mut().for_each(|partitions| partitions.sort_unstable());
    assignment
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::messages::consumer_protocol::AssignedTopicPartition;
    use protocol::wire::Encoder;

    #[test]
    fn known_and_newer_assignment_versions_are_decoded_and_malformed_ones_are_empty() {
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![AssignedTopicPartition { topic: "t".into(), partitions: vec![2, 0] }],
            ..Default::default()
        };
        for version in [0i16, 3, 9] {
            let mut encoder = Encoder::new();
            encoder.int16(version);
            assignment.encode(&mut encoder, version.min(3)).expect("encodable");
            let read = classic_assignment(&encoder.finish_contiguous());
            assert_eq!(read, BTreeMap::from([("t".to_owned(), vec![0, 2])]), "version {version}");
        }
        assert!(classic_assignment(&[]).is_empty());
        assert!(classic_assignment(&[0, 0, 0xff, 0xff, 1]).is_empty());
    }
}

//! Describes a streams group (KIP-1071) like a consumer group: each task appears as the partitions that it
//! reads.

use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::StreamsGroupDescribeRequest;
use protocol::messages::streams_group_describe::{DescribedGroup, TaskIds};

use super::describe::{GroupDescription, GroupMember, is_listed, sorted_assignment};
use crate::{Client, ClientError, Connection, Stream, Transport, check};

pub(super) const KIND: &str = "streams";

/// `None` if there is no such streams group.
pub(super) async fn describe_streams_group(
    connection: &mut Connection<impl Stream>,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    if connection.version::<StreamsGroupDescribeRequest<'_>>().is_none() {
        return Ok(None);
    }
    let action = || format!("describing group '{group}'");
    if !is_listed(connection, group, KIND).await? {
        return Ok(None);
    }
    let response = connection
        .call(&StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() })
        .await?;
    let found =
        response.groups.first().filter(|found| ErrorCode(found.error_code) != ErrorCode::GROUP_ID_NOT_FOUND);
    let Some(found) = found else { return Ok(None) };
    check(action, found.error_code, found.error_message.as_deref())?;
    Ok(Some(description(found)))
}

fn description(group: &DescribedGroup<'_>) -> GroupDescription {
    let mut inputs: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for subtopology in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        inputs.insert(
            &subtopology.subtopology_id,
            subtopology.source_topics.iter().chain(repartitioned).map(|name| &**name).collect(),
        );
    }
    let partitions = |tasks: &[TaskIds<'_>]| {
        sorted_assignment(tasks.iter().flat_map(|tasks| {
            inputs
                .get(&*tasks.subtopology_id)
                .into_iter()
                .flatten()
                .map(|topic| (*topic, &tasks.partitions[..]))
        }))
    };
    let members = group.members.iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        subscription: inputs.values().flatten().map(|topic| topic.to_string()).collect(),
        assignment: partitions(&member.assignment.active_tasks),
        target: Some(partitions(&member.target_assignment.active_tasks)),
        standby: partitions(&member.assignment.standby_tasks),
    });
    GroupDescription {
        id: group.group_id.to_string(),
        kind: KIND,
        protocol_type: KIND.to_owned(),
        state: group.group_state.to_string(),
        assignor: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        coordinator: -1,
        members: members.collect(),
    }
}

impl<T: Transport> Client<T> {
    /// A subtopology has as many tasks as its largest input has partitions. This removes the partitions that
    /// the smaller inputs lack.
    pub(super) async fn retain_existing_partitions(
        &self,
        members: &mut [GroupMember],
    ) -> Result<(), ClientError> {
        let Some(first) = members.first() else { return Ok(()) };
        let topics =
            self.topics_named(&first.subscription.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        for member in members {
            for assignment in
                [&mut member.assignment, &mut member.standby].into_iter().chain(&mut member.target)
            {
                assignment.retain(|name, partitions| {
                    partitions.retain(|index| {
                        topics.get(name).is_some_and(|topic| topic.partition(*index).is_some())
                    });
                    !partitions.is_empty()
                });
            }
        }
        Ok(())
    }
}

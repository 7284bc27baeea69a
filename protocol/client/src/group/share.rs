//! Describes a share group (KIP-932).

use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::ShareGroupDescribeRequest;

use super::describe::{GroupDescription, GroupListing, GroupMember, is_listed, sorted_assignment};
use crate::{
    Client, ClientError, ConfigEntry, ConfigResource, Connection, ResourceKind, Stream, Transport, check,
};

const KIND: &str = "share";
const CONFIG_PREFIXES: [&str; 2] = ["share.", "errors.deadletterqueue."];

impl GroupListing {
    /// Whether it is a share group.
    pub fn is_share(&self) -> bool {
        self.kind == KIND
    }
}

impl GroupDescription {
    /// Whether it is a share group.
    pub fn is_share(&self) -> bool {
        self.kind == KIND
    }
}

/// The group configs that apply to a share group, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareConfigs(pub Vec<ConfigEntry>);

impl ShareConfigs {
    /// The dead-letter topic, if the group has one.
    pub fn dead_letter_topic(&self) -> Option<&str> {
        self.value("errors.deadletterqueue.topic.name").filter(|name| !name.is_empty())
    }

    /// Whether delivery is paused.
    pub fn is_paused(&self) -> bool {
        self.value("share.paused").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|entry| entry.name == name)?.value.as_deref().map(str::trim)
    }
}

impl<T: Transport> Client<T> {
    /// The configs of a share group, which need not exist.
    pub async fn share_configs(&self, group: &str) -> Result<ShareConfigs, ClientError> {
        let resource = ConfigResource { kind: ResourceKind::Group, name: group.to_owned() };
        let mut entries = self.describe_configs(&resource, false).await?;
        entries.retain(|entry| CONFIG_PREFIXES.iter().any(|prefix| entry.name.starts_with(prefix)));
        Ok(ShareConfigs(entries))
    }

    /// Whether a share group has this id.
    pub async fn is_share_group(&self, group: &str) -> Result<bool, ClientError> {
        // The empty group id can have committed offsets, but cannot be described.
        Ok(!group.is_empty() && self.find_group(group).await?.is_some_and(|found| found.is_share()))
    }
}

/// `None` if there is no such share group.
pub(super) async fn describe_share_group(
    connection: &mut Connection<impl Stream>,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    if connection.version::<ShareGroupDescribeRequest<'_>>().is_none()
        || !is_listed(connection, group, KIND).await?
    {
        return Ok(None);
    }
    let response = connection
        .call(&ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() })
        .await?;
    let found =
        response.groups.first().filter(|found| ErrorCode(found.error_code) != ErrorCode::GROUP_ID_NOT_FOUND);
    let Some(found) = found else { return Ok(None) };
    check(|| format!("describing group '{group}'"), found.error_code, found.error_message.as_deref())?;
    let members = found.members.iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: None,
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        subscription: member.subscribed_topic_names.iter().map(|topic| topic.to_string()).collect(),
        assignment: sorted_assignment(
            member
                .assignment
                .topic_partitions
                .iter()
                .map(|topic| (&*topic.topic_name, &topic.partitions[..])),
        ),
        target: None,
        standby: BTreeMap::new(),
    });
    Ok(Some(GroupDescription {
        id: group.to_owned(),
        kind: KIND,
        protocol_type: KIND.to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        coordinator: -1,
        members: members.collect(),
    }))
}

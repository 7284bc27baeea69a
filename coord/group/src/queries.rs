//! The ListGroups, DescribeGroups and DeleteGroups handlers.

use std::borrow::Cow;
use std::collections::BTreeSet;

use protocol::ErrorCode;
use protocol::messages::DeleteGroupsResponse;
use protocol::messages::delete_groups::DeletableGroupResult;
use protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use protocol::messages::list_groups::ListedGroup;

use super::api::{GroupReply, Output, RequestContext};
use super::classic::{ClassicGroup, ClassicGroupState};
use super::coordinator::GroupCoordinator;
use super::group::Group;
use super::offsets::offset_tombstone;

/// The first DescribeGroups version that returns GROUP_ID_NOT_FOUND (KIP-1043). Earlier versions only report
/// the state Dead.
const FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND: i16 = 6;

impl GroupCoordinator {
    /// Lists the groups that match the state and type filters. Filters are case-insensitive, and an empty one
    /// matches all groups.
    pub fn list_groups(&self, states: &[Cow<'_, str>], types: &[Cow<'_, str>]) -> Vec<ListedGroup<'static>> {
        let matches_filter = |names: &[Cow<'_, str>], name: &str| {
            names.is_empty() || names.iter().any(|candidate| candidate.eq_ignore_ascii_case(name))
        };
        let groups = self.groups.iter().filter(|(_, group)| {
            matches_filter(states, group.state_name()) && matches_filter(types, group.group_type().name())
        });
        groups
            .map(|(group_id, group)| ListedGroup {
                group_id: group_id.to_string().into(),
                protocol_type: group.protocol_type().to_owned().into(),
                group_state: group.state_name().into(),
                group_type: group.group_type().name().into(),
                ..ListedGroup::default()
            })
            .collect()
    }

    /// Handles DescribeGroups, which covers only classic groups. Returns one entry per group id.
    pub fn describe_groups(&self, api_version: i16, groups: &[Cow<'_, str>]) -> Vec<DescribedGroup<'static>> {
        groups.iter().map(|group_id| self.describe_group(api_version, group_id)).collect()
    }

    fn describe_group(&self, api_version: i16, group_id: &str) -> DescribedGroup<'static> {
        let message = match self.groups.get(group_id) {
            Some(Group::Classic(group)) => return describe(group),
            Some(_) => format!("Group {group_id} is not a classic group."),
            None => format!("Group {group_id} not found."),
        };
        let mut described = DescribedGroup {
            group_id: group_id.to_owned().into(),
            group_state: ClassicGroupState::Dead.name().into(),
            ..DescribedGroup::default()
        };
        if api_version >= FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND {
            described.error_code = ErrorCode::GROUP_ID_NOT_FOUND.code();
            described.error_message = Some(message.into());
        }
        described
    }

    /// Deletes empty groups and their offsets.
    pub fn delete_groups(&mut self, context: &RequestContext<'_>, groups: &[Cow<'_, str>]) -> Output {
        self.advance_clock(context.now);
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(groups.len());
        let mut seen = BTreeSet::new();
        for group_id in groups.iter().filter(|group_id| seen.insert(&***group_id)) {
            let code = match self.groups.get(&**group_id) {
                None => ErrorCode::GROUP_ID_NOT_FOUND,
                Some(group) if !group.is_empty() => ErrorCode::NON_EMPTY_GROUP,
                Some(_) => {
                    let offsets = self.partitions_with_offsets(group_id).into_iter();
                    records.extend(offsets.flat_map(|(topic, partitions)| {
                        partitions.into_iter().map(|partition| offset_tombstone(group_id, topic, partition))
                    }));
                    self.group_tombstones(group_id, &mut records);
                    ErrorCode::NONE
                }
            };
            results.push(DeletableGroupResult {
                group_id: group_id.to_string().into(),
                error_code: code.code(),
                ..DeletableGroupResult::default()
            });
        }
        let reply = DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() };
        Output {
            records,
            replies: vec![(context.token, GroupReply::DeleteGroups(reply))],
            ..Output::default()
        }
    }
}

fn describe(group: &ClassicGroup) -> DescribedGroup<'static> {
    // Metadata and assignments are returned only for a stable group, where both belong to the same
    // generation.
    let protocol = match group.state() {
        ClassicGroupState::Stable => group.protocol_name(),
        _ => None,
    };
    let members = group.members().map(|member| DescribedGroupMember {
        member_id: member.member_id.to_string().into(),
        group_instance_id: member.group_instance_id.as_deref().map(|instance| instance.to_owned().into()),
        client_id: member.client_id.to_string().into(),
        client_host: member.client_host.to_string().into(),
        member_metadata: protocol.map(|name| member.metadata(name).to_vec()).unwrap_or_default().into(),
        member_assignment: protocol.map(|_| member.assignment.to_vec()).unwrap_or_default().into(),
        ..DescribedGroupMember::default()
    });
    DescribedGroup {
        group_id: group.group_id().to_owned().into(),
        group_state: group.state().name().into(),
        protocol_type: group.protocol_type().unwrap_or_default().to_owned().into(),
        protocol_data: protocol.unwrap_or_default().to_owned().into(),
        members: members.collect(),
        ..DescribedGroup::default()
    }
}

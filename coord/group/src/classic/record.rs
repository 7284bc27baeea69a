//! Builds and replays the GroupMetadata record of a classic group.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use protocol::messages::group_log::{GroupMetadataKey, GroupMetadataValue, MemberMetadata};
use storage::clock::WallClockMs;

use super::member::{ClassicMember, ClassicProtocol};
use super::members::ClassicGroup;
use super::state::ClassicGroupState;
use crate::record::GroupRecord;

pub(crate) fn group_metadata_tombstone(group_id: &str) -> GroupRecord<'static> {
    GroupRecord::GroupMetadata(GroupMetadataKey { group: owned(group_id) }, None)
}

impl ClassicGroup {
    /// Builds the record of the current generation with the given assignments. `substitute` is written
    /// instead of the member with the same instance id.
    pub(super) fn metadata_record<'g>(
        &'g self,
        timestamp_ms: WallClockMs,
        substitute: Option<&'g ClassicMember>,
        assignment: impl Fn(&'g ClassicMember) -> Cow<'static, [u8]>,
    ) -> GroupRecord<'static> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let mut leader = self.leader_id.as_deref();
        let mut members = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            let effective = match substitute {
                Some(substitute) if substitute.group_instance_id == member.group_instance_id => {
                    if self.is_leader(&member.member_id) {
                        leader = Some(&substitute.member_id);
                    }
                    substitute
                }
                _ => member,
            };
            members.push(MemberMetadata {
                member_id: owned(&effective.member_id),
                group_instance_id: effective.group_instance_id.as_deref().map(owned),
                client_id: owned(&effective.client_id),
                client_host: owned(&effective.client_host),
                rebalance_timeout: effective.rebalance_timeout_ms,
                session_timeout: effective.session_timeout_ms,
                subscription: effective.metadata(protocol).to_vec().into(),
                assignment: assignment(effective),
                ..MemberMetadata::default()
            });
        }
        let value = GroupMetadataValue {
            protocol_type: owned(self.protocol_type.as_deref().unwrap_or_default()),
            generation: self.generation_id,
            protocol: self.protocol_name.as_deref().map(owned),
            leader: leader.map(owned),
            current_state_timestamp: timestamp_ms.0,
            members,
            ..GroupMetadataValue::default()
        };
        GroupRecord::GroupMetadata(GroupMetadataKey { group: owned(&self.group_id) }, Some(value))
    }

    /// Applies a record, and returns the ids of removed and added members. Remaining members keep the state
    /// that is not persisted: pending requests and unselected protocols.
    ///
    /// In PreparingRebalance the members are left unchanged, because the record describes the generation that
    /// the rebalance ends.
    pub(crate) fn replay(&mut self, value: &GroupMetadataValue<'_>) -> ReplayedMembers {
        self.is_persisted = true;
        self.replacement.take_if(|replacement| {
            !value.members.iter().any(|member| *member.member_id == *replacement.member_id)
        });
        if self.state == ClassicGroupState::PreparingRebalance {
            return ReplayedMembers::default();
        }
        let mut changed = ReplayedMembers::default();
        if let Some(replacement) = self.replacement.take() {
            let instance = replacement.group_instance_id.clone().expect("only static members are replaced");
            if let Some(old_id) = self.static_members.get(&instance).cloned() {
                changed.joined.push(replacement.member_id.clone());
                let old_member = self.replace_static_member(&old_id, *replacement);
                debug_assert!(old_member.awaiting_join.is_none() && old_member.awaiting_sync.is_none());
                changed.left.push(old_id);
            }
        }
        let recorded_ids: BTreeSet<&str> = value.members.iter().map(|member| &*member.member_id).collect();
        let current_ids = self.members.keys();
        let removed_ids: Vec<Rc<str>> =
            current_ids.filter(|member_id| !recorded_ids.contains(&***member_id)).cloned().collect();
        for member_id in removed_ids {
            self.remove(&member_id);
            changed.left.push(member_id);
        }
        self.generation_id = value.generation;
        // A record with members should always have a protocol. Fall back to an empty name.
        let protocol = value.protocol.as_deref().or((!value.members.is_empty()).then_some(""));
        self.protocol_name = protocol.map(Into::into);
        for member in &value.members {
            if self.members.contains_key(&*member.member_id) {
                self.replay_member(member);
            } else {
                let loaded = self.member_from_record(member);
                changed.joined.push(loaded.member_id.clone());
                self.add(loaded, &value.protocol_type);
            }
        }
        self.protocol_type = (!value.protocol_type.is_empty()).then(|| (&*value.protocol_type).into());
        self.leader_id = value.leader.as_deref().map(Into::into);
        self.previous_state = self.state;
        self.state =
            if self.members.is_empty() { ClassicGroupState::Empty } else { ClassicGroupState::Stable };
        self.state_timestamp_ms =
            (value.current_state_timestamp >= 0).then_some(WallClockMs(value.current_state_timestamp));
        self.update_subscribed_topics();
        changed
    }

    /// Updates an existing member from its record. It keeps its unselected protocols, unless the recorded
    /// subscription differs from its own.
    fn replay_member(&mut self, record: &MemberMetadata<'_>) {
        let protocol = self.protocol_name.clone().unwrap_or_else(|| "".into());
        self.update(&record.member_id, |member| {
            member.assignment = Bytes::copy_from_slice(&record.assignment);
            member.rebalance_timeout_ms = rebalance_timeout_ms(record);
            member.session_timeout_ms = record.session_timeout;
            if *member.client_id != *record.client_id || *member.client_host != *record.client_host {
                member.client_id = (&*record.client_id).into();
                member.client_host = (&*record.client_host).into();
            }
            let chosen = member.protocols.iter().find(|candidate| candidate.name == protocol);
            if chosen.is_none_or(|chosen| *chosen.metadata != *record.subscription) {
                let metadata = Bytes::copy_from_slice(&record.subscription);
                member.protocols = vec![ClassicProtocol { name: protocol, metadata }];
            }
        });
    }

    fn member_from_record(&self, member: &MemberMetadata<'_>) -> ClassicMember {
        // An old broker may have written the same instance id twice. The first occurrence wins.
        let group_instance_id: Option<Rc<str>> = member.group_instance_id.as_deref().map(Into::into);
        let group_instance_id =
            group_instance_id.filter(|instance| !self.static_members.contains_key(instance));
        ClassicMember {
            member_id: (&*member.member_id).into(),
            group_instance_id,
            client_id: (&*member.client_id).into(),
            client_host: (&*member.client_host).into(),
            rebalance_timeout_ms: rebalance_timeout_ms(member),
            session_timeout_ms: member.session_timeout,
            protocols: self
                .protocol_name
                .iter()
                .map(|name| ClassicProtocol {
                    name: name.clone(),
                    metadata: Bytes::copy_from_slice(&member.subscription),
                })
                .collect(),
            assignment: Bytes::copy_from_slice(&member.assignment),
            is_new: false,
            awaiting_join: None,
            awaiting_sync: None,
        }
    }
}

/// A member's rebalance timeout. The oldest record version has none, so the session timeout applies.
fn rebalance_timeout_ms(member: &MemberMetadata<'_>) -> i32 {
    if member.rebalance_timeout == -1 { member.session_timeout } else { member.rebalance_timeout }
}

/// The membership changes caused by a replayed record, used to cancel and start session timers.
#[derive(Debug, Default)]
pub(crate) struct ReplayedMembers {
    /// Members that are absent from the record.
    pub(crate) left: Vec<Rc<str>>,
    /// Members that the record has added.
    pub(crate) joined: Vec<Rc<str>>,
}

fn owned(text: &str) -> Cow<'static, str> {
    Cow::Owned(text.to_owned())
}

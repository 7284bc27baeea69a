//! `ClassicGroup`: membership, leader election, protocol selection and offset commit validation.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ErrorCode;
use storage::clock::WallClockMs;

use super::member::{ClassicMember, ClassicProtocol, Waiter};
use super::state::ClassicGroupState;
use crate::group::Group;
use crate::memory;

/// The `protocol_type` that consumers use.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The initial rebalance delay, during which a previously empty group waits for more members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InitialDelay {
    /// The length of the current delay.
    pub(super) delay_ms: i32,
    /// The part of the rebalance timeout that remains after the current delay.
    pub(super) remaining_ms: i32,
}

/// A group of the classic protocol, or one that only holds offsets (a simple group).
#[derive(Debug)]
pub struct ClassicGroup {
    pub(crate) group_id: Rc<str>,
    pub(super) state: ClassicGroupState,
    pub(super) previous_state: ClassicGroupState,
    /// When the group entered its state; `None` before its first transition, or if it was loaded from an old
    /// record without a timestamp.
    pub(super) state_timestamp_ms: Option<WallClockMs>,
    pub(super) generation_id: i32,
    /// The protocol type of the current or most recent members; `None` for a simple group.
    pub(super) protocol_type: Option<Rc<str>>,
    pub(super) protocol_name: Option<Rc<str>>,
    pub(super) leader_id: Option<Rc<str>>,
    pub(super) members: BTreeMap<Rc<str>, ClassicMember>,
    /// Member ids by group instance id.
    pub(super) static_members: BTreeMap<Rc<str>, Rc<str>>,
    /// Member ids that were issued (KIP-394) to clients that have not joined yet.
    pub(super) pending_join_members: BTreeSet<Rc<str>>,
    /// Members that have not sent SyncGroup in this generation.
    pub(super) pending_sync_members: BTreeSet<Rc<str>>,
    /// The number of members that support each protocol.
    supported_protocols: BTreeMap<Rc<str>, usize>,
    awaiting_join_count: usize,
    /// The estimated size of members and pending members.
    member_bytes: usize,
    /// The estimated size of `subscribed_topics`.
    subscription_bytes: usize,
    /// Set while the initial rebalance delay is in progress.
    pub(super) initial_delay: Option<InitialDelay>,
    /// Whether a member has joined since the initial delay started or was last extended.
    pub(super) new_member_added: bool,
    /// The union of all subscriptions; `None` if it is unknown or the members are not consumers.
    subscribed_topics: Option<BTreeSet<String>>,
    /// A static member that replaces the member with the same instance id once its record is replayed.
    pub(super) replacement: Option<Box<ClassicMember>>,
    /// The consumer or streams group that this group replaces, kept until its tombstones are replayed.
    pub(crate) replaces: Option<Group>,
    /// Whether the log holds a record of the group.
    pub(crate) is_persisted: bool,
}

impl ClassicGroup {
    /// The subscribed topics of the current generation; none if they are unknown.
    pub(crate) fn known_subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.subscribed_topics.iter().flatten().map(String::as_str)
    }

    /// Creates an empty group.
    pub fn new(group_id: Rc<str>) -> Self {
        ClassicGroup {
            group_id,
            state: ClassicGroupState::Empty,
            previous_state: ClassicGroupState::Dead,
            state_timestamp_ms: None,
            generation_id: 0,
            protocol_type: None,
            protocol_name: None,
            leader_id: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_join_members: BTreeSet::new(),
            pending_sync_members: BTreeSet::new(),
            supported_protocols: BTreeMap::new(),
            awaiting_join_count: 0,
            member_bytes: 0,
            subscription_bytes: 0,
            initial_delay: None,
            new_member_added: false,
            subscribed_topics: None,
            replacement: None,
            replaces: None,
            is_persisted: false,
        }
    }

    pub fn group_id(&self) -> &str {
        &self.group_id
    }

    pub fn state(&self) -> ClassicGroupState {
        self.state
    }

    pub fn generation_id(&self) -> i32 {
        self.generation_id
    }

    /// Returns `None` for a simple group.
    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// The protocol selected for the current generation.
    pub fn protocol_name(&self) -> Option<&str> {
        self.protocol_name.as_deref()
    }

    pub fn leader_id(&self) -> Option<&str> {
        self.leader_id.as_deref()
    }

    /// The members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &ClassicMember> {
        self.members.values()
    }

    pub fn member(&self, member_id: &str) -> Option<&ClassicMember> {
        self.members.get(member_id)
    }

    /// The member id that currently owns a group instance id.
    pub fn static_member_id(&self, group_instance_id: &str) -> Option<&Rc<str>> {
        self.static_members.get(group_instance_id)
    }

    /// Whether the state is Empty. Such a group may have pending members, and a group that loses its last
    /// member becomes Empty only when the join phase completes.
    pub fn is_empty(&self) -> bool {
        self.state == ClassicGroupState::Empty
    }

    /// Whether the group holds at most offsets: it has no members, pending members, protocol type or record.
    pub fn is_simple(&self) -> bool {
        self.is_empty()
            && self.protocol_type.is_none()
            && !self.is_persisted
            && self.pending_join_members.is_empty()
    }

    /// When the group entered its current state, if known.
    pub fn state_timestamp_ms(&self) -> Option<WallClockMs> {
        self.state_timestamp_ms
    }

    /// Whether any client has been issued a member id but has not joined yet (KIP-394).
    pub fn has_pending_members(&self) -> bool {
        !self.pending_join_members.is_empty()
    }

    /// Whether the subscriptions of all members are known.
    pub fn has_known_subscriptions(&self) -> bool {
        self.subscribed_topics.is_some()
    }

    /// Whether the protocol type is `consumer`. This is unrelated to the consumer group protocol of KIP-848.
    pub fn has_consumer_protocol_type(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader_id.as_deref() == Some(member_id)
    }

    /// The number of members that are waiting for a JoinGroup response.
    pub(super) fn awaiting_join_count(&self) -> usize {
        self.awaiting_join_count
    }

    /// Whether all members, including pending ones, have joined.
    pub(super) fn has_all_members_joined(&self) -> bool {
        self.members.len() == self.awaiting_join_count && self.pending_join_members.is_empty()
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }

    /// Changes the state. Panics if the transition is invalid.
    pub(super) fn transition_to(&mut self, state: ClassicGroupState, now: WallClockMs) {
        assert!(
            self.state.can_transition_to(state),
            "group {} cannot go from {} to {}",
            self.group_id,
            self.state.name(),
            state.name()
        );
        self.previous_state = self.state;
        self.state = state;
        self.state_timestamp_ms = Some(now);
    }

    /// The estimated size of the members, their subscriptions and the protocol type.
    pub(crate) fn member_bytes(&self) -> usize {
        self.member_bytes + self.subscription_bytes + self.protocol_type.as_deref().map_or(0, str::len)
    }

    /// Tracks a member id that was issued to a client that has not joined yet.
    pub(super) fn add_pending(&mut self, member_id: Rc<str>) {
        let bytes = memory::pending_member_bytes(&member_id);
        if self.pending_join_members.insert(member_id) {
            self.member_bytes += bytes;
        }
    }

    fn remove_pending(&mut self, member_id: &str) {
        if self.pending_join_members.remove(member_id) {
            self.member_bytes -= memory::pending_member_bytes(member_id);
        }
    }

    /// Recomputes the union of all subscriptions.
    pub(super) fn update_subscribed_topics(&mut self) {
        self.subscribed_topics = self.compute_subscribed_topics();
        self.subscription_bytes = memory::subscription_bytes(self.subscribed_topics.iter().flatten());
    }

    /// Adds a joining or replayed member.
    pub(super) fn add(&mut self, member: ClassicMember, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.into());
        }
        if self.leader_id.is_none() {
            self.leader_id = Some(member.member_id.clone());
        }
        if let Some(instance) = &member.group_instance_id {
            let previous = self.static_members.insert(instance.clone(), member.member_id.clone());
            assert!(previous.is_none(), "a group instance id of group {} is used twice", self.group_id);
        }
        self.remove_pending(&member.member_id);
        self.update_counters(&member, true);
        let previous = self.members.insert(member.member_id.clone(), member);
        assert!(previous.is_none(), "a member id of group {} is used twice", self.group_id);
    }

    /// Removes a member or pending member. The caller must respond to any of its requests that are still
    /// waiting.
    pub(super) fn remove(&mut self, member_id: &str) -> Option<ClassicMember> {
        self.remove_pending(member_id);
        self.pending_sync_members.remove(member_id);
        let member = self.members.remove(member_id)?;
        self.update_counters(&member, false);
        if let Some(instance) = &member.group_instance_id {
            self.static_members.remove(instance);
        }
        if self.is_leader(member_id) {
            self.leader_id = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Replaces the static member `old_id` with `member`, which inherits its instance id and, if it is the
    /// leader, its leadership. Returns the old member.
    pub(super) fn replace_static_member(&mut self, old_id: &str, mut member: ClassicMember) -> ClassicMember {
        let previous = self.members.remove(old_id).expect("the caller has looked the member up");
        self.update_counters(&previous, false);
        self.pending_sync_members.remove(old_id);
        if self.is_leader(old_id) {
            self.leader_id = Some(member.member_id.clone());
        }
        let instance = previous.group_instance_id.clone().expect("only static members are replaced");
        self.static_members.insert(instance.clone(), member.member_id.clone());
        member.group_instance_id = Some(instance);
        self.update_counters(&member, true);
        self.members.insert(member.member_id.clone(), member);
        previous
    }

    /// Applies `change` to a member and keeps the counters consistent.
    pub(super) fn update(&mut self, member_id: &str, change: impl FnOnce(&mut ClassicMember)) {
        let mut member = self.members.remove(member_id).expect("the caller has looked the member up");
        self.update_counters(&member, false);
        change(&mut member);
        self.update_counters(&member, true);
        self.members.insert(member.member_id.clone(), member);
    }

    /// Discards the pending static member replacement after its record could not be appended.
    pub(crate) fn cancel_replacement(&mut self) {
        self.replacement = None;
    }

    /// Takes the member's pending JoinGroup, if any.
    pub(super) fn take_awaiting_join(&mut self, member_id: &str) -> Option<Waiter> {
        let waiter = self.members.get_mut(member_id)?.awaiting_join.take();
        self.awaiting_join_count -= usize::from(waiter.is_some());
        waiter
    }

    fn update_counters(&mut self, member: &ClassicMember, add: bool) {
        self.member_bytes =
            if add { self.member_bytes + member.bytes() } else { self.member_bytes - member.bytes() };
        for protocol in &member.protocols {
            let count = self.supported_protocols.entry(protocol.name.clone()).or_default();
            *count = if add { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.supported_protocols.remove(&protocol.name);
            }
        }
        if member.awaiting_join.is_some() {
            self.awaiting_join_count =
                if add { self.awaiting_join_count + 1 } else { self.awaiting_join_count - 1 };
        }
    }

    /// Whether a member with these protocols is compatible with the current members.
    pub(super) fn supports_protocols(&self, protocol_type: &str, protocols: &[ClassicProtocol]) -> bool {
        if self.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.is_candidate(&protocol.name))
    }

    /// Whether every member supports the protocol.
    fn is_candidate(&self, protocol: &str) -> bool {
        self.supported_protocols.get(protocol).copied().unwrap_or(0) == self.members.len()
    }

    /// Selects the protocol that most members prefer among those that all support. Ties are broken by name.
    pub(super) fn select_protocol(&self) -> Option<Rc<str>> {
        Self::elect_protocol(self.members.values())
    }

    /// Like `select_protocol`, but as if `replacement` had already replaced `old_id`.
    pub(super) fn select_protocol_with(&self, replacement: &ClassicMember, old_id: &str) -> Option<Rc<str>> {
        let others = self.members.values().filter(|member| &*member.member_id != old_id);
        Self::elect_protocol(others.chain(std::iter::once(replacement)))
    }

    fn elect_protocol<'m>(members: impl Iterator<Item = &'m ClassicMember> + Clone) -> Option<Rc<str>> {
        let mut support: BTreeMap<&str, usize> = BTreeMap::new();
        let mut member_count = 0;
        for member in members.clone() {
            member_count += 1;
            for protocol in &member.protocols {
                *support.entry(&protocol.name).or_default() += 1;
            }
        }
        let mut votes: BTreeMap<&Rc<str>, usize> = BTreeMap::new();
        for member in members {
            let preferred =
                member.protocols.iter().find(|protocol| support[&*protocol.name] == member_count)?;
            *votes.entry(&preferred.name).or_default() += 1;
        }
        let max_votes = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == max_votes).map(|(name, _)| name.clone())
    }

    /// Elects a new leader if the current one has not rejoined. Returns false if no member has rejoined.
    pub(super) fn elect_joined_leader(&mut self) -> bool {
        let leader = self.leader_id.as_ref().and_then(|leader| self.members.get(leader));
        if leader.is_some_and(|leader| leader.awaiting_join.is_some()) {
            return true;
        }
        let joined = self.members.values().find(|member| member.awaiting_join.is_some());
        let Some(joined) = joined else { return false };
        self.leader_id = Some(joined.member_id.clone());
        true
    }

    /// Checks that the member exists and, if it is static, still owns its instance id.
    pub(super) fn validate_member(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance) = group_instance_id {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(current) if **current != *member_id => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }

    /// Checks that the member may commit offsets in this generation. A negative generation identifies a
    /// non-member, which may commit only while the group is empty.
    pub(crate) fn validate_offset_commit(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
        generation_id: i32,
    ) -> Result<(), ErrorCode> {
        if generation_id < 0 && self.is_empty() {
            return Ok(());
        }
        if generation_id < 0 && member_id.is_empty() && group_instance_id.is_none() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.validate_generation(member_id, group_instance_id, generation_id)?;
        if self.state == ClassicGroupState::CompletingRebalance {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    /// Checks that the member may commit offsets in a transaction in this generation. A producer may omit the
    /// consumer's identity, and always does before KIP-447.
    pub(crate) fn validate_txn_offset_commit(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
        generation_id: i32,
    ) -> Result<(), ErrorCode> {
        let is_anonymous = member_id.is_empty() && group_instance_id.is_none();
        if generation_id < 0 && (self.is_empty() || is_anonymous) {
            return Ok(());
        }
        self.validate_generation(member_id, group_instance_id, generation_id)
    }

    fn validate_generation(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
        generation_id: i32,
    ) -> Result<(), ErrorCode> {
        self.validate_member(member_id, group_instance_id)?;
        if generation_id == self.generation_id { Ok(()) } else { Err(ErrorCode::ILLEGAL_GENERATION) }
    }

    /// Checks that offsets may be deleted: the group must be empty or consist of consumers, whose
    /// subscriptions the caller then checks per topic.
    pub(crate) fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        if self.is_empty() || self.has_consumer_protocol_type() {
            Ok(())
        } else {
            Err(ErrorCode::NON_EMPTY_GROUP)
        }
    }

    /// Whether any member subscribes to the topic. Returns true for consumers whose subscriptions are
    /// unknown.
    pub(crate) fn is_subscribed_to_topic(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.has_consumer_protocol_type(),
        }
    }
}

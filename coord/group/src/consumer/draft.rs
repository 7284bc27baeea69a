//! The working copy of a consumer group during a decision.
//!
//! A decision is a sequence of dependent steps: a member joins, the group epoch is bumped, the target
//! assignment is computed, and the member is reconciled. The records of each step but reconciliation are
//! immediately replayed into a copy of the group, by the same code that replays them into the real group
//! after the append. A decision without records makes no copy.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use ahash::AHashMap;
use coord_base::config::group::GroupCoordinatorConfig;
use coord_base::pattern::{NamePattern, PatternError};
use coord_base::security::{AccessRights, Operation, ResourceType};
use protocol::ErrorCode;
use storage::clock::WallClockMs;

use super::assignor::{AssignableMember, AssignableTopic, Assignor, GroupSpec, Subscriptions};
use super::error::GroupError;
use super::group::{ConsumerGroup, ResolvedRegularExpression};
use super::member::{CurrentAssignment, LEAVE_GROUP_STATIC_MEMBER_EPOCH, Member, assigned_at};
use super::partitions::Partitions;
use super::reconcile::Reconciliation;
use super::records::GroupRecordBuilder;
use super::topics::TopicsView;
use crate::record::GroupRecord;

/// The minimum interval between regular expression refreshes triggered by topic creation.
const REGEX_REFRESH_MIN_INTERVAL_MS: i64 = 10_000;

/// The inputs of a decision other than the group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Environment<'a> {
    pub config: &'a GroupCoordinatorConfig,
    /// The cluster's topics.
    pub topics: &'a TopicsView,
    /// The version of the latest image that added topics.
    pub version_with_new_topics: i64,
    /// The timestamp for new records.
    pub now: WallClockMs,
    /// The requesting client's permissions; `None` if it is unrestricted.
    pub rights: Option<AccessRights<'a>>,
}

impl Environment<'_> {
    /// Whether the client is authorized to describe the topic.
    fn can_describe(&self, topic: &str) -> bool {
        self.rights.is_none_or(|rights| rights.allows(Operation::Describe, ResourceType::Topic, topic))
    }

    /// The assignors that members may choose, the default first.
    pub(crate) fn assignors(&self) -> impl Iterator<Item = Assignor> + '_ {
        self.config.group_consumer_assignors.iter().filter_map(|name| Assignor::from_name(name))
    }

    /// The assignor to use if no member has a preference.
    pub(crate) fn default_assignor(&self) -> Assignor {
        self.assignors().next().unwrap_or(Assignor::Uniform)
    }
}

/// The size of a group after a decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupSize {
    pub members: usize,
    pub member_bytes: usize,
}

/// A group and the records of the decision so far.
pub(super) struct Draft<'a> {
    pub env: &'a Environment<'a>,
    pub group_id: &'a str,
    pub builder: GroupRecordBuilder<'a>,
    group: Cow<'a, ConsumerGroup>,
    records: Vec<GroupRecord<'static>>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(env: &'a Environment<'a>, group_id: &'a str, group: Cow<'a, ConsumerGroup>) -> Self {
        Draft { env, group_id, builder: GroupRecordBuilder { group_id }, group, records: Vec::new() }
    }

    /// The group with the records so far applied, except that of `reconcile`.
    pub(crate) fn group(&self) -> &ConsumerGroup {
        &self.group
    }

    /// Adds a record and applies it.
    pub(crate) fn push(&mut self, record: GroupRecord<'static>) {
        self.group.to_mut().replay(&record);
        self.records.push(record);
    }

    /// The group's size if the decision adds or changes a member. Other decisions are never rejected for lack
    /// of memory.
    pub(crate) fn size_after_member_change(&self) -> Option<GroupSize> {
        let changes_member =
            |record: &GroupRecord<'_>| matches!(record, GroupRecord::ConsumerGroupMemberMetadata(_, Some(_)));
        self.records.iter().any(changes_member).then(|| GroupSize {
            members: self.group.members.len(),
            member_bytes: self.group.member_bytes(self.group_id),
        })
    }

    pub(crate) fn into_records(self) -> Vec<GroupRecord<'static>> {
        self.records
    }

    /// Records the member's metadata if it is new or has changed. Returns whether its subscribed topic names
    /// have changed.
    pub(crate) fn update_member(&mut self, member_id: &str, before: &Member, after: &Member) -> bool {
        if before.has_same_metadata(after) && self.group.members.contains_key(member_id) {
            return false;
        }
        self.push(self.builder.member(member_id, after));
        before.subscribed_topic_names != after.subscribed_topic_names
    }

    /// Replaces the static member `old_id` with `member`, under the id `new_id`.
    pub(crate) fn replace_member(&mut self, old_id: &str, new_id: &str, member: &Member) {
        let target = self.group.target(old_id);
        for record in self.builder.member_tombstones(old_id) {
            self.push(record);
        }
        self.push(self.builder.member(new_id, member));
        self.push(self.builder.target(new_id, &target));
        self.push(self.builder.current(new_id, &member.current));
    }

    /// Removes members and the regular expressions that only they used, and bumps the group epoch.
    pub(crate) fn remove_members(&mut self, member_ids: &[Rc<str>]) {
        for member_id in member_ids {
            for record in self.builder.member_tombstones(member_id) {
                self.push(record);
            }
        }
        self.drop_unused_regexes();
        self.push(self.builder.epoch(self.group.group_epoch + 1, self.metadata_hash()));
        if self.group.is_empty() {
            // An empty group receives no heartbeat that would update the assignment epoch.
            self.update_targets();
        }
    }

    /// Marks a static member as temporarily departed. It keeps its partitions for the next member with its
    /// instance id.
    pub(crate) fn leave_temporarily(&mut self, member_id: &str) {
        let Some(member) = self.group.members.get(member_id) else { return };
        let current = CurrentAssignment {
            member_epoch: LEAVE_GROUP_STATIC_MEMBER_EPOCH,
            pending_revocation: Partitions::default(),
            // The rejoining instance has a new member id and starts at epoch 0.
            assignment_epochs: assigned_at(&member.current.assigned, 0),
            ..member.current.clone()
        };
        self.push(self.builder.current(member_id, &current));
    }

    fn drop_unused_regexes(&mut self) {
        let unused: Vec<_> = self
            .group
            .resolved_regexes
            .keys()
            .filter(|regex| self.group.regex_subscriber_count(regex) == 0)
            .cloned()
            .collect();
        for regex in unused {
            self.push(self.builder.regex_tombstone(&regex));
        }
    }

    /// Resolves new regular expressions, or all of them if a refresh is due. Returns whether the subscribed
    /// topics may have changed. Must be called after `update_member`.
    ///
    /// As in Kafka's `TopicRegexResolver`, topics that the requesting client may not describe are excluded
    /// for all members.
    pub(crate) fn update_regexes(&mut self, before: &Member, after: &Member) -> Result<bool, GroupError> {
        let mut changed = before.subscribed_topic_regex != after.subscribed_topic_regex;
        if changed {
            self.drop_unused_regexes();
        }
        let is_unresolved = |regex: &Rc<str>| !self.group.resolved_regexes.contains_key(regex);
        let subscribed = self.group.subscribed_regexes();
        // A new expression is resolved without refreshing the others, so the oldest resolution determines
        // when a refresh is due.
        let oldest_ms = self.group.resolved_regexes.values().map(|resolved| resolved.timestamp_ms).min();
        let oldest_version = self.group.resolved_regexes.values().map(|resolved| resolved.version).min();
        // A timestamp in the future means that the clock was set back. The age is then unknown, so force a
        // refresh.
        let age_ms = oldest_ms.map_or(0, |oldest_ms| match self.env.now.0.saturating_sub(oldest_ms) {
            age_ms @ 0.. => age_ms,
            _ => i64::MAX,
        });
        let has_new_topics = oldest_version.is_some_and(|version| version < self.env.version_with_new_topics);
        let is_due = age_ms > i64::from(self.env.config.group_consumer_regex_refresh_interval_ms)
            || (has_new_topics && age_ms > REGEX_REFRESH_MIN_INTERVAL_MS);
        let to_resolve: Vec<_> =
            subscribed.into_iter().filter(|regex| is_due || is_unresolved(regex)).collect();
        for regex in to_resolve {
            let is_requested = after.subscribed_topic_regex.as_ref() == Some(&regex);
            let pattern = match NamePattern::compile(&regex) {
                Ok(pattern) => pattern,
                Err(reason) if is_requested => return Err(invalid_regex(&regex, &reason)),
                // The pattern was valid when it was stored, so another broker version must have accepted it.
                // Skip it.
                Err(_) => continue,
            };
            let mut topics = pattern.resolve(self.env.topics.iter().map(|(name, _)| name.as_ref()));
            topics.retain(|topic| self.env.can_describe(topic));
            let topics = Rc::new(topics);
            changed |=
                self.group.resolved_regexes.get(&regex).is_none_or(|resolved| resolved.topics != topics);
            let resolved = ResolvedRegularExpression {
                topics,
                version: self.env.topics.version(),
                timestamp_ms: self.env.now.0,
            };
            self.push(self.builder.regex(&regex, &resolved));
        }
        Ok(changed)
    }

    fn metadata_hash(&self) -> i64 {
        self.env.topics.metadata_hash(self.group.subscribed_topics())
    }

    /// Bumps the group epoch if the subscriptions or the metadata of the subscribed topics have changed.
    pub(crate) fn update_epoch(&mut self, subscriptions_changed: bool) {
        let metadata_hash = self.metadata_hash();
        if subscriptions_changed || metadata_hash != self.group.metadata_hash {
            self.push(self.builder.epoch(self.group.group_epoch + 1, metadata_hash));
        }
        if self.group.has_partition_metadata_record {
            self.push(self.builder.partition_metadata_tombstone());
        }
    }

    /// Computes a new target assignment if the group epoch is ahead of the assignment epoch.
    pub(crate) fn update_targets(&mut self) {
        if self.group.group_epoch <= self.group.assignment_epoch {
            return;
        }
        for (member_id, target) in self.compute_targets() {
            if self.group.targets.get(&member_id) != Some(&target) {
                self.push(self.builder.target(&member_id, &target));
            }
        }
        self.push(self.builder.assignment_epoch(self.group.group_epoch));
    }

    fn compute_targets(&self) -> Vec<(Rc<str>, Partitions)> {
        let group = &*self.group;
        // Most members share a subscription, so each distinct one is resolved only once.
        let mut subscriptions: AHashMap<_, Vec<_>> = AHashMap::new();
        for member in group.members.values() {
            let key = (&*member.subscribed_topic_names, member.subscribed_topic_regex.as_deref());
            subscriptions.entry(key).or_insert_with(|| self.topic_ids(member));
        }
        #[expect(clippy::disallowed_methods, reason = "collected into an ordered map")]
        let mut topics: BTreeMap<_, _> = subscriptions.values().flatten().copied().collect();
        topics.retain(|_, partition_count| *partition_count > 0);
        let topics: Vec<_> =
            topics.into_iter().map(|(id, partition_count)| AssignableTopic { id, partition_count }).collect();
        let empty = Partitions::default();
        let members = group.members.iter().map(|(member_id, member)| AssignableMember {
            member_id,
            instance_id: member.instance_id.as_deref(),
            target: group.targets.get(member_id).unwrap_or(&empty),
        });
        let positions = |member: &Member| -> Vec<usize> {
            let key = (&*member.subscribed_topic_names, member.subscribed_topic_regex.as_deref());
            let ids = subscriptions.get(&key).map(Vec::as_slice).unwrap_or_default();
            let mut positions: Vec<_> = ids
                .iter()
                .filter_map(|(id, _)| topics.binary_search_by_key(id, |topic| topic.id).ok())
                .collect();
            positions.sort_unstable();
            positions
        };
        let spec = GroupSpec {
            members: members.collect(),
            subscriptions: match subscriptions.len() {
                0 | 1 => Subscriptions::Homogeneous,
                _ => Subscriptions::Heterogeneous(group.members.values().map(positions).collect()),
            },
            topics: topics.clone(),
        };
        let assigned = self.preferred_assignor().assign(&spec);
        group.members.keys().cloned().zip(assigned).collect()
    }

    /// The ids and partition counts of the existing topics that the member subscribes to.
    fn topic_ids(&self, member: &Member) -> Vec<(uuid::Uuid, usize)> {
        let resolved =
            member.subscribed_topic_regex.as_ref().and_then(|regex| self.group.resolved_regexes.get(regex));
        let by_pattern = resolved.into_iter().flat_map(|resolved| resolved.topics.iter());
        let names = by_pattern.filter(|name| !member.subscribed_topic_names.contains(*name));
        let names = member.subscribed_topic_names.iter().chain(names);
        names
            .filter_map(|name| self.env.topics.topic(name))
            .map(|topic| (topic.id, topic.partition_count))
            .collect()
    }

    /// The assignor that most members prefer.
    pub(crate) fn preferred_assignor(&self) -> Assignor {
        preferred_assignor(self.env, &self.group)
    }

    /// Advances a member towards its target assignment, and returns its new current assignment.
    pub(crate) fn reconcile(
        &mut self,
        member_id: &str,
        owned: Option<&Partitions>,
        is_joining: bool,
    ) -> Result<CurrentAssignment, GroupError> {
        let member = self.group.members.get(member_id).expect("the requesting member exists");
        if member.current.is_reconciled_to(self.group.assignment_epoch) {
            return Ok(member.current.clone());
        }
        let reconciliation = Reconciliation {
            current: &member.current,
            target_epoch: self.group.assignment_epoch,
            target: &self.group.target(member_id),
            owned,
            is_joining,
            belongs_to_another: |partition| {
                self.group.owner(partition).is_some_and(|owner| owner.as_ref() != member_id)
            },
        };
        let next = reconciliation.next().map_err(|_| {
            let message = "The consumer group member is in a unknown state. The member must abandon all its partitions and rejoin.";
            GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message)
        })?;
        if next != member.current {
            // No later step reads the current assignment, so the record need not be replayed into the draft.
            // That may avoid copying the group.
            self.records.push(self.builder.current(member_id, &next));
        }
        Ok(next)
    }
}

/// The assignor that most members prefer. Ties are broken by the order in `group.consumer.assignors`.
pub(super) fn preferred_assignor(env: &Environment<'_>, group: &ConsumerGroup) -> Assignor {
    let votes = |assignor: Assignor| {
        let preferences = group.members.values().filter_map(|member| member.server_assignor.as_deref());
        preferences.filter(|name| *name == assignor.name()).count()
    };
    let mut best = (0, env.default_assignor());
    for assignor in env.assignors() {
        let votes = votes(assignor);
        if votes > best.0 {
            best = (votes, assignor);
        }
    }
    best.1
}

fn invalid_regex(regex: &str, reason: &PatternError) -> GroupError {
    let message = format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.");
    GroupError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message)
}

//! Validates and processes ConsumerGroupHeartbeat requests.

use std::borrow::Cow;
use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::consumer_group_heartbeat::{AssignedTopicPartitions, Assignment};
use protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::assignor::Assignor;
use super::draft::{Draft, Environment, GroupSize};
use super::error::GroupError;
use super::group::ConsumerGroup;
use super::member::{
    CurrentAssignment, JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH,
    Member,
};
use super::partitions::Partitions;
use crate::record::GroupRecord;

/// The maximum length of a member id or instance id, limited by the record formats of `__consumer_offsets`.
const MAX_ID_BYTES: usize = i16::MAX as usize;

/// Performs the checks that do not depend on the group's state.
pub(super) fn validate(
    env: &Environment<'_>,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<(), GroupError> {
    let member_id_needed =
        version >= 1 || request.member_epoch > 0 || request.member_epoch == LEAVE_GROUP_MEMBER_EPOCH;
    let is_empty = |text: &Option<Cow<'_, str>>| text.as_ref().is_some_and(|text| text.is_empty());
    let is_too_long = |text: &str| text.len() > MAX_ID_BYTES;
    if member_id_needed && request.member_id.is_empty() {
        return Err(GroupError::invalid_request("MemberId can't be empty."));
    }
    if request.group_id.is_empty() {
        return Err(GroupError::invalid_request("GroupId can't be empty."));
    }
    if is_empty(&request.instance_id) {
        return Err(GroupError::invalid_request("InstanceId can't be empty."));
    }
    if is_empty(&request.rack_id) {
        return Err(GroupError::invalid_request("RackId can't be empty."));
    }
    if is_too_long(&request.member_id) || request.instance_id.as_deref().is_some_and(is_too_long) {
        return Err(GroupError::invalid_request(format!(
            "MemberId and InstanceId can't be longer than {MAX_ID_BYTES} bytes."
        )));
    }
    match request.member_epoch {
        JOIN_GROUP_MEMBER_EPOCH => {
            if request.rebalance_timeout_ms == -1 {
                return Err(GroupError::invalid_request(
                    "RebalanceTimeoutMs must be provided in first request.",
                ));
            }
            if request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty()) {
                return Err(GroupError::invalid_request("TopicPartitions must be empty when (re-)joining."));
            }
            if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
                let message =
                    "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.";
                return Err(GroupError::invalid_request(message));
            }
        }
        LEAVE_GROUP_STATIC_MEMBER_EPOCH if request.instance_id.is_none() => {
            return Err(GroupError::invalid_request("InstanceId can't be null."));
        }
        epoch if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH => {
            let message = format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.");
            return Err(GroupError::invalid_request(message));
        }
        _ => {}
    }
    if let Some(requested) = &request.server_assignor
        && env.assignors().all(|assignor| assignor.name() != requested.as_ref())
    {
        let supported: Vec<_> = env.assignors().map(Assignor::name).collect();
        let message = format!(
            "ServerAssignor {requested} is not supported. Supported assignors: {}.",
            supported.join(", ")
        );
        return Err(GroupError::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message));
    }
    Ok(())
}

/// Rejects a new member if the group is full.
pub(super) fn check_capacity(
    env: &Environment<'_>,
    group: &ConsumerGroup,
    member_id: &str,
) -> Result<(), GroupError> {
    let max_size = env.config.group_consumer_max_size;
    if group.members.len() >= usize::try_from(max_size).unwrap_or(0) && !group.members.contains_key(member_id)
    {
        let message = format!("The consumer group has reached its maximum capacity of {max_size} members.");
        return Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
    }
    Ok(())
}

/// Fences a request with the wrong member epoch, unless it is a join. The previous epoch is accepted if the
/// member owns only assigned partitions, because the response with the new epoch may have been lost.
fn check_epoch(member: &Member, epoch: i32, owned: Option<&Partitions>) -> Result<(), GroupError> {
    let current = &member.current;
    let missed_response = || {
        epoch == current.previous_member_epoch
            && owned.is_some_and(|owned| owned.is_subset(&current.assigned))
    };
    let relation = match epoch.cmp(&current.member_epoch) {
        _ if epoch == JOIN_GROUP_MEMBER_EPOCH => return Ok(()),
        std::cmp::Ordering::Equal => return Ok(()),
        std::cmp::Ordering::Greater => "greater",
        std::cmp::Ordering::Less if missed_response() => return Ok(()),
        std::cmp::Ordering::Less => "smaller",
    };
    let message = format!(
        "The consumer group member has a {relation} member epoch ({epoch}) than the one known by the group coordinator ({}). \
         The member must abandon all its partitions and rejoin.",
        current.member_epoch
    );
    Err(GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// The result of an accepted heartbeat.
pub(super) struct HeartbeatResult {
    /// The records to append.
    pub records: Vec<GroupRecord<'static>>,
    /// The group's size, if the member is new or has changed.
    pub size: Option<GroupSize>,
    /// The member's epoch and assignment after the heartbeat.
    pub current: CurrentAssignment,
    /// The member's assigned partitions before the heartbeat.
    pub assigned_before: Partitions,
    /// Whether reconciliation changed the member's current assignment.
    pub current_assignment_changed: bool,
    /// Whether a new target assignment was computed.
    pub has_new_target: bool,
    /// The time until the next target assignment may be computed, if it has been postponed.
    pub assignment_delay_ms: Option<i32>,
    pub rebalance_timeout_ms: i32,
}

/// Processes a heartbeat. `member_id` is the request's, or a generated one if the request has none.
/// `check_topics` is set if topics may have changed since the group's last check. `assignment_delay_ms` is
/// the remainder of the assignment interval.
pub(super) fn decide(
    mut draft: Draft<'_>,
    member_id: &str,
    client: (&str, &str),
    request: &ConsumerGroupHeartbeatRequest<'_>,
    check_topics: bool,
    assignment_delay_ms: Option<i32>,
) -> Result<HeartbeatResult, GroupError> {
    let owned = owned_partitions(request);
    let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
    check_capacity(draft.env, draft.group(), member_id)?;
    let before = match &request.instance_id {
        None => dynamic_member(&draft, member_id, request.member_epoch, owned.as_ref(), is_joining)?,
        Some(instance_id) => static_member(
            &mut draft,
            member_id,
            instance_id,
            request.member_epoch,
            owned.as_ref(),
            is_joining,
        )?,
    };
    let after = updated_member(&before, client, request);
    let previous_assignor =
        (before.server_assignor != after.server_assignor).then(|| draft.preferred_assignor());
    let names_changed = draft.update_member(member_id, &before, &after);
    let assignor_changed = previous_assignor.is_some_and(|previous| previous != draft.preferred_assignor());
    let regexes_changed = draft.update_regexes(&before, &after)?;
    let subscriptions_changed =
        names_changed || regexes_changed || assignor_changed || draft.group().group_epoch == 0;
    if subscriptions_changed || check_topics {
        draft.update_epoch(subscriptions_changed);
    }
    let needs_assignment = draft.group().group_epoch > draft.group().assignment_epoch;
    // A member must not keep partitions of topics from which it has unsubscribed.
    let unsubscribes = (names_changed
        && !before.subscribed_topic_names.is_subset(&after.subscribed_topic_names))
        || (before.subscribed_topic_regex.is_some()
            && before.subscribed_topic_regex != after.subscribed_topic_regex);
    let assignment_delay_ms = assignment_delay_ms
        .filter(|_| needs_assignment && !unsubscribes && draft.group().assignment_epoch > 0);
    if assignment_delay_ms.is_none() {
        draft.update_targets();
    }
    let current = draft.reconcile(member_id, owned.as_ref(), is_joining)?;
    Ok(HeartbeatResult {
        size: draft.size_after_member_change(),
        records: draft.into_records(),
        current_assignment_changed: current != after.current,
        has_new_target: needs_assignment && assignment_delay_ms.is_none(),
        assignment_delay_ms,
        current,
        assigned_before: before.current.assigned,
        rebalance_timeout_ms: after.rebalance_timeout_ms,
    })
}

/// The owned partitions that the request reports, if present.
fn owned_partitions(request: &ConsumerGroupHeartbeatRequest<'_>) -> Option<Partitions> {
    let topics = request.topic_partitions.as_ref()?;
    Some(Partitions::from_topics(topics.iter().map(|topic| (topic.topic_id, topic.partitions.as_slice()))))
}

fn dynamic_member(
    draft: &Draft<'_>,
    member_id: &str,
    epoch: i32,
    owned: Option<&Partitions>,
    is_joining: bool,
) -> Result<Member, GroupError> {
    match draft.group().members.get(member_id) {
        Some(member) => check_epoch(member, epoch, owned).map(|()| member.clone()),
        None if is_joining => Ok(new_member()),
        None => Err(GroupError::unknown_member(draft.group_id, member_id)),
    }
}

/// The initial state of a joining member.
pub(super) fn new_member() -> Member {
    Member { rebalance_timeout_ms: -1, ..Member::default() }
}

fn static_member(
    draft: &mut Draft<'_>,
    member_id: &str,
    instance_id: &str,
    epoch: i32,
    owned: Option<&Partitions>,
    is_joining: bool,
) -> Result<Member, GroupError> {
    let existing = draft.group().static_member(instance_id).map(|(id, member)| (id.clone(), member.clone()));
    match existing {
        None if is_joining => Ok(draft.group().members.get(member_id).cloned().unwrap_or_else(new_member)),
        None => Err(GroupError::unknown_instance(instance_id)),
        // A fenced member rejoins with its old id.
        Some((existing_id, member))
            if is_joining
                && *existing_id == *member_id
                && member.current.member_epoch != LEAVE_GROUP_STATIC_MEMBER_EPOCH =>
        {
            Ok(member)
        }
        Some((existing_id, member)) if is_joining => {
            let released = member.current.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH;
            if !member.uses_classic_protocol() && !released {
                let message = format!(
                    "Static member {member_id} with instance id {instance_id} cannot join the group because the instance id is \
                     owned by {existing_id} member."
                );
                return Err(GroupError::new(ErrorCode::UNRELEASED_INSTANCE_ID, message));
            }
            Ok(replace_static_member(draft, &existing_id, member_id, member))
        }
        Some((existing_id, _)) if existing_id.as_ref() != member_id => {
            Err(GroupError::fenced_instance(member_id, instance_id, &existing_id))
        }
        Some((_, member)) => check_epoch(&member, epoch, owned).map(|()| member),
    }
}

/// Transfers a static member's state to the new member id that claims its instance id.
pub(super) fn replace_static_member(
    draft: &mut Draft<'_>,
    existing_id: &Rc<str>,
    member_id: &str,
    mut member: Member,
) -> Member {
    member.current.member_epoch = 0;
    member.current.previous_member_epoch = 0;
    draft.replace_member(existing_id, member_id, &member);
    member
}

/// Returns the member updated from the request. Omitted fields keep their values.
fn updated_member(
    before: &Member,
    (client_id, client_host): (&str, &str),
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Member {
    let mut member = before.clone();
    let text = |text: &Cow<'_, str>| Rc::<str>::from(text.as_ref());
    if let Some(instance_id) = &request.instance_id {
        member.instance_id = Some(text(instance_id));
    }
    if let Some(rack_id) = &request.rack_id {
        member.rack_id = Some(text(rack_id));
    }
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(assignor) = &request.server_assignor {
        member.server_assignor = Some(text(assignor));
    }
    if let Some(names) = &request.subscribed_topic_names {
        member.subscribed_topic_names = Rc::new(names.iter().map(|name| name.to_string()).collect());
    }
    if let Some(regex) = &request.subscribed_topic_regex {
        member.subscribed_topic_regex = Some(text(regex)).filter(|regex| !regex.is_empty());
    }
    if &*member.client_id != client_id {
        member.client_id = client_id.into();
    }
    if &*member.client_host != client_host {
        member.client_host = client_host.into();
    }
    member.classic = None;
    member
}

/// Builds the heartbeat response. It includes the assignment if that has changed or the request was a full
/// one, which members send when they join and after errors.
pub(super) fn response(
    member_id: &str,
    request: &ConsumerGroupHeartbeatRequest<'_>,
    heartbeat: &HeartbeatResult,
    heartbeat_interval_ms: i32,
) -> ConsumerGroupHeartbeatResponse<'static> {
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let is_full_request =
        request.rebalance_timeout_ms != -1 && has_subscription && request.topic_partitions.is_some();
    let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
    let assigned = &heartbeat.current.assigned;
    let assignment = (is_joining || is_full_request || *assigned != heartbeat.assigned_before).then(|| {
        let topics = assigned.by_topic().into_iter();
        let topic = |(topic_id, partitions)| AssignedTopicPartitions {
            topic_id,
            partitions,
            ..AssignedTopicPartitions::default()
        };
        Assignment { topic_partitions: topics.map(topic).collect(), ..Assignment::default() }
    });
    ConsumerGroupHeartbeatResponse {
        member_id: Some(member_id.to_owned().into()),
        member_epoch: heartbeat.current.member_epoch,
        heartbeat_interval_ms: heartbeat.assignment_delay_ms.unwrap_or(i32::MAX).min(heartbeat_interval_ms),
        assignment,
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

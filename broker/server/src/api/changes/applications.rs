//! Admin tools reset offsets, remove members, fence producers and delete records with the requests that
//! applications send all the time. These are audited by their effect. A client id alone cannot prevent a record.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use broker_runtime::RecentMap;
use coord::group::GroupCoordinator;
use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use coord::transaction::{TransactionCoordinator, TransactionState};
use protocol::{ApiKey, DecodeError, ErrorCode, messages};
use serde_json::{Value, json};

use super::groups::{GROUP, limited};
use super::{Described, Description, Finding, ResponseReader, describer, members};
use crate::api::call::Call;
use crate::api::coordinate::{inspect, java_address};
use crate::audit::{Change, clip};

/// For further resources, every request counts as the first.
const RESOURCES_PER_CONNECTION_MAX: usize = 256;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// When a request is recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Never,
    /// Never, but it shows which principal a group member has.
    Membership,
    /// If it moves an offset backward.
    IfRewinding,
    /// If a [`Finding`] is disruptive.
    IfDisruptive,
    Always,
}

/// Decodes only the first fields of frequent requests.
#[inline]
pub(super) fn scope(call: &Call) -> Scope {
    match call.key {
        ApiKey::OffsetCommit => match group_of_non_member(call) {
            Some(group) if !has_succeeded_before(call, &group) || is_from_admin_tool(call) => Scope::Always,
            Some(_) => Scope::IfRewinding,
            None => Scope::Never,
        },
        ApiKey::TxnOffsetCommit if txn_commit_generation(call).is_none_or(|id| id < 0) => Scope::IfRewinding,
        ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat | ApiKey::StreamsGroupHeartbeat => {
            match heartbeat_member(call) {
                Ok((_, _, ..0)) => Scope::IfDisruptive,
                _ => Scope::Membership,
            }
        }
        ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat => Scope::Membership,
        ApiKey::LeaveGroup | ApiKey::InitProducerId if !is_from_admin_tool(call) => Scope::IfDisruptive,
        ApiKey::DeleteRecords if is_repeated_purge(call) => Scope::Never,
        key if describer(key).is_some() => Scope::Always,
        _ => Scope::Never,
    }
}

/// Java's default client ids for applications contain the group id or the transactional id.
fn is_from_admin_tool(call: &Call) -> bool {
    let client_id = call.client_id();
    !(client_id.starts_with("consumer-") || client_id.starts_with("producer-"))
        && (client_id.contains("admin") || client_id == "brokerctl" || client_id == "console")
}

/// The group of an OffsetCommit request that is not from a member.
fn group_of_non_member(call: &Call) -> Option<Cow<'_, str>> {
    let mut body = call.decoder();
    let group = body.string(call.key.is_flexible(call.version)).ok()?;
    (call.version == 0 || body.int32().ok()? < 0).then_some(group)
}

/// Version 3 added the generation. It follows the transactional id, the group and the producer.
fn txn_commit_generation(call: &Call) -> Option<i32> {
    let mut body = (call.version >= 3).then(|| call.decoder())?;
    body.string(true).and(body.string(true)).and(body.int64()).and(body.int16()).and(body.int32()).ok()
}

/// The first fields of the heartbeats of KIP-848 and its successors: the group, the member id, and the member
/// epoch, which is negative if the member leaves.
pub(super) fn heartbeat_member(call: &Call) -> Result<(Cow<'_, str>, Cow<'_, str>, i32), DecodeError> {
    let mut body = call.decoder();
    Ok((body.string(true)?, body.string(true)?, body.int32()?))
}

fn resource_hash(call: &Call, resource: &str) -> u64 {
    HASHER.hash_one((call.key.name(), resource))
}

/// Whether a request of this type has succeeded on the connection for the group or topic. True without a
/// connection, where no request counts as the first.
fn has_succeeded_before(call: &Call, resource: &str) -> bool {
    let connection = call.connection.as_ref();
    connection.is_none_or(|open| open.audited_resources.borrow().contains(&resource_hash(call, resource)))
}

/// Remembers the resources for [`has_succeeded_before`] if the request succeeds.
pub(super) fn remember_on_success<'a>(
    call: &Call,
    resources: impl Iterator<Item = &'a str>,
    description: Option<Description>,
) -> Option<Description> {
    let Some(connection) = call.connection.clone() else { return description };
    let hashes: Vec<_> =
        resources.take(RESOURCES_PER_CONNECTION_MAX).map(|resource| resource_hash(call, resource)).collect();
    let remember = move || {
        let mut known = connection.audited_resources.borrow_mut();
        for hash in hashes {
            if known.len() < RESOURCES_PER_CONNECTION_MAX && !known.contains(&hash) {
                known.push(hash);
            }
        }
    };
    Some(Description { on_success: Some(Box::new(remember)), ..description? })
}

/// Kafka Streams deletes the consumed records of its repartition topics every 30 s.
fn is_repeated_purge(call: &Call) -> bool {
    let Ok(request) = call.decode::<messages::DeleteRecordsRequest<'_>>() else { return false };
    let is_purge = call.connection.is_some()
        && call.client_id().ends_with("-admin")
        && request.topics.iter().all(|topic| {
            topic.name.ends_with("-repartition")
                && topic.partitions.iter().all(|row| row.offset >= 0)
                && !topic.partitions.is_empty()
                && call.is_authorized(Operation::Delete, ResourceType::Topic, &topic.name)
        });
    is_purge && request.topics.iter().all(|topic| has_succeeded_before(call, &topic.name))
}

pub(super) fn remove_members(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::LeaveGroupRequest<'_> = call.decode()?;
    let members = request.members.iter().map(|row| (&*row.member_id, row.group_instance_id.as_deref()));
    let read = reader!(LeaveGroupResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = response.members.iter().map(|row| row.error_code).collect();
    });
    let mut members = limited(members)?;
    members.push((&request.member_id, None));
    describe_removal(call, &request.group_id, members, read)
}

pub(super) fn leave_by_heartbeat(call: &Call, _: &MetadataImage) -> Described {
    let Ok((group, member_id, _)) = heartbeat_member(call) else { return Ok(None) };
    let read: ResponseReader = match call.key {
        ApiKey::ShareGroupHeartbeat => whole!(ShareGroupHeartbeatResponse),
        ApiKey::StreamsGroupHeartbeat => whole!(StreamsGroupHeartbeatResponse),
        _ => whole!(ConsumerGroupHeartbeatResponse),
    };
    describe_removal(call, &group, vec![(&member_id, None)], read)
}

/// A removal is disruptive if it names a member with another principal, host or client id, or only an
/// instance id. `members` has member ids and instance ids.
fn describe_removal(
    call: &Call,
    group: &str,
    members: Vec<(&str, Option<&str>)>,
    read: ResponseReader,
) -> Described {
    let names = members.iter().map(|(id, instance)| instance.unwrap_or(id)).filter(|name| !name.is_empty());
    let old = json!({ "members": names.map(clip).collect::<Value>() });
    let changes = vec![Change::new(GROUP, group, &old, &Value::Null)];
    let is_by_instance = members.iter().any(|(id, instance)| id.is_empty() && instance.is_some());
    let ids: Vec<(String, bool)> = members
        .iter()
        .map(|(id, _)| ((*id).to_owned(), members::has_principal_of(call, group, id)))
        .collect();
    let (host, client_id) = (java_address(call.client_address()), call.client_id().into_owned());
    let probe = inspect(call, group, move |coordinator: &GroupCoordinator, group| {
        let group = coordinator.group(group);
        let is_another = |(id, has_principal): &(String, bool)| {
            let client = group.and_then(|group| group.member_client(id));
            client.is_some_and(|client| !has_principal || client != (&host, &client_id))
        };
        Finding { old, is_disruptive: is_by_instance || ids.iter().any(is_another) }
    });
    Ok(Some(Description { changes, read, probes: vec![probe], on_success: None, requested: None }))
}

/// For the hash of each recent transactional id, a hash of the client that last initialized it on this node.
fn producers() -> MutexGuard<'static, RecentMap<u64, u64>> {
    static PRODUCERS: LazyLock<Mutex<RecentMap<u64, u64>>> = LazyLock::new(Mutex::default);
    PRODUCERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An initialization is disruptive if it aborts the transaction of an earlier producer, or takes the id from a
/// client with another principal, address or client id. An unknown client counts as another.
pub(super) fn fence_producer(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::InitProducerIdRequest<'_> = call.decode()?;
    let Some(id) = request.transactional_id.as_deref() else { return Ok(None) };
    let read = reader!(InitProducerIdResponse, |response, results| {
        // With this error, the coordinator may have begun to abort the open transaction.
        results.is_running = response.error_code == ErrorCode::CONCURRENT_TRANSACTIONS.0;
        results.whole = Some(response.error_code);
        results.new = (response.error_code == 0).then(
            || json!({ "producer_id": response.producer_id, "producer_epoch": response.producer_epoch }),
        );
    });
    let client = (call.session.principal.as_str(), call.client_address(), call.client_id());
    let (key, client) = (HASHER.hash_one(id), HASHER.hash_one(client));
    let (is_same_client, is_new_producer) = (producers().get(&key) == Some(&client), request.producer_id < 0);
    let probe = inspect(call, id, move |coordinator: &TransactionCoordinator, id| {
        let Some(stored) = coordinator.transaction(id) else { return Finding::old(Value::Null) };
        Finding {
            old: json!({
                "producer_id": stored.producer.id,
                "producer_epoch": stored.producer.epoch,
                "state": stored.state.name(),
            }),
            is_disruptive: !is_same_client || is_new_producer && stored.state == TransactionState::Ongoing,
        }
    });
    Ok(Some(Description {
        changes: vec![Change::new("transactional-id", id, &Value::Null, &Value::Null)],
        read,
        probes: vec![probe],
        on_success: Some(Box::new(move || *producers().get_or_default(&key) = client)),
        requested: None,
    }))
}

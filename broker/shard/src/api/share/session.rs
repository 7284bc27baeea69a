//! Session and acknowledgement handling shared by ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use broker_engine::node::share_sessions::{FINAL_EPOCH, LockHolder, Session, SessionKey};
use broker_engine::share::acknowledge;
use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use coord::config::group::GroupOverrides;
use coord::security::Operation;
use coord::share::Acknowledgements;
use futures::future::select;
use protocol::ErrorCode;
use storage::TopicIdPartition;
use uuid::Uuid;

use super::access;
use crate::api::call::Call;
use crate::shard::Shard;

/// The maximum number of partitions per request, equal to the cluster's partition limit per broker.
const PARTITIONS_MAX: usize = 100_000;
/// The maximum length of a member id, which fits a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;
/// The maximum number of acknowledgement runs (consecutive offsets with the same type) per request. A run can
/// take as little as one byte on the wire, but takes 24 in memory.
const RUNS_MAX: usize = 1 << 18;

/// Authorizes and validates a request with `partitions` partitions, and returns its session key.
pub(super) fn key(
    call: &Call,
    group_id: Option<&str>,
    member_id: Option<&str>,
    partitions: usize,
) -> Result<SessionKey, ErrorCode> {
    let group_id = group_id.ok_or(ErrorCode::INVALID_REQUEST)?;
    access::check_group(call, Operation::Read, group_id)?;
    let member_id =
        member_id.filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()) && partitions <= PARTITIONS_MAX);
    Ok((group_id.to_owned(), member_id.ok_or(ErrorCode::INVALID_REQUEST)?.to_owned()))
}

/// Opens a session that ends with the request's connection at the latest.
pub(super) fn open(
    call: &Call,
    key: SessionKey,
    partitions: &[TopicIdPartition],
) -> Result<Session, ErrorCode> {
    let closed = call.connection.as_ref().ok_or(ErrorCode::INVALID_REQUEST)?.closed();
    let (session, ended) = call.shard.broker.share_sessions.open(&key, partitions)?;
    let (shard, mut watched) = (Rc::clone(&call.shard), session.clone());
    watched.partitions = Arc::default();
    broker_runtime::spawn(async move {
        select(pin!(closed), ended).await;
        // A delivery that is interrupted by broker shutdown does not count as a failed attempt.
        if shard.broker.share_sessions.on_disconnected(&key, &watched) && !*shard.is_draining.borrow() {
            release_all(&shard, &watched.holder);
        }
    });
    Ok(session)
}

fn release_all(shard: &Shard, holder: &Arc<LockHolder>) {
    for owner in (0..shard.shard_count()).map(ShardId) {
        let holder = Arc::clone(holder);
        shard.mesh.send(owner, move |shard| acknowledge::release_all(&**shard, &holder));
    }
}

/// Applies each partition's acknowledgements (`None` if they are invalid), and then releases the records of a
/// closing session. The future yields each partition's error.
pub(super) fn acknowledge(
    call: &Call,
    session: &Session,
    epoch: i32,
    acks: &mut dyn Iterator<Item = (TopicIdPartition, Option<Acknowledgements>)>,
) -> impl Future<Output = Vec<(TopicIdPartition, Option<ErrorCode>)>> + use<> {
    let (mut unique, mut runs) = (BTreeMap::new(), 0);
    for (id, acks) in acks {
        runs += acks.as_ref().map_or(0, Acknowledgements::run_count);
        unique
            .entry(id)
            .and_modify(|duplicate| *duplicate = None)
            .or_insert(acks.filter(|_| runs <= RUNS_MAX));
    }
    let outcomes = join_all(unique.into_iter().map(|(id, acks)| {
        let sent = acks.ok_or(ErrorCode::INVALID_REQUEST).and_then(|acks| {
            let (owner, holder) =
                (access::find_leader_partition(call, id)?.owner, Arc::clone(&session.holder));
            call.record_affinity(owner);
            Ok(call.shard.mesh.call(owner, move |shard| acknowledge::apply(shard, &holder, id, &acks)))
        });
        async move {
            match sent {
                Ok(durable) => (id, durable.await.err()),
                Err(code) => (id, Some(code)),
            }
        }
    }));
    if epoch == FINAL_EPOCH {
        release_all(&call.shard, &session.holder);
    }
    outcomes
}

pub(super) fn lock_duration_ms(shard: &Shard, group_id: Option<&str>) -> i32 {
    let overrides = GroupOverrides::from_configs(shard.image().group_configs(group_id.unwrap_or_default()));
    overrides.bounded_value("share.record.lock.duration.ms", shard.groups.config())
}

/// Groups sorted rows by topic.
pub fn by_topic<T>(rows: impl IntoIterator<Item = (TopicIdPartition, T)>) -> Vec<(Uuid, Vec<T>)> {
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for (id, row) in rows {
        match topics.last_mut().filter(|(topic_id, _)| *topic_id == id.topic_id) {
            Some((_, rows)) => rows.push(row),
            None => topics.push((id.topic_id, vec![row])),
        }
    }
    topics
}

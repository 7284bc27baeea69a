//! The principals of group members, which coordinators do not store. Unlike a client id, a client cannot
//! choose its principal, so this tells a member that leaves from a client that imitates it.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use broker_runtime::RecentMap;
use coord::security::{Operation, Principal, ResourceType};
use protocol::{ApiKey, DecodeError};

use super::applications::heartbeat_member;
use crate::api::call::Call;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// For the hash of each recent group and member id, a hash of the first principal that used it on this node.
fn principals() -> MutexGuard<'static, RecentMap<u64, Option<u64>>> {
    static PRINCIPALS: LazyLock<Mutex<RecentMap<u64, Option<u64>>>> = LazyLock::new(Mutex::default);
    PRINCIPALS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The group and the member id of a JoinGroup, a SyncGroup or a heartbeat.
fn member(call: &Call) -> Result<(Cow<'_, str>, Cow<'_, str>), DecodeError> {
    // The timeouts or the generation precede the member id.
    let integers = match call.key {
        ApiKey::JoinGroup if call.version >= 1 => 2,
        ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat => 1,
        _ => return heartbeat_member(call).map(|(group, member_id, _)| (group, member_id)),
    };
    let (mut body, is_flexible) = (call.decoder(), call.key.is_flexible(call.version));
    let group = body.string(is_flexible)?;
    (0..integers).try_for_each(|_| body.int32().map(drop))?;
    Ok((group, body.string(is_flexible)?))
}

/// Binds the request's member id to the client's principal, unless it is bound already.
pub(super) fn remember_principal(call: &Call) {
    let Ok((group, member_id)) = member(call) else { return };
    let key = HASHER.hash_one((&*group, &*member_id));
    let is_bound = principals().get(&key).is_some();
    if is_bound
        || call.with_authorizer(|authorizer| {
            authorizer.allows_unaudited(Operation::Read, ResourceType::Group, &group)
        })
    {
        let principal = || HASHER.hash_one(call.session.principal.as_str());
        principals().get_or_default(&key).get_or_insert_with(principal);
    }
}

/// Whether the member has the client's principal. A member that this node has not seen counts as anonymous.
pub(super) fn has_principal_of(call: &Call, group: &str, member_id: &str) -> bool {
    let principal = call.session.principal.as_str();
    let bound = principals().get(&HASHER.hash_one((group, member_id))).copied().flatten();
    match bound {
        Some(hash) => hash == HASHER.hash_one(principal),
        None => principal == Principal::anonymous().as_str(),
    }
}

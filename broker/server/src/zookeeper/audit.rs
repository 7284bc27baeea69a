//! Audits the administrative changes of ZooKeeper clients, on the node that hosts the tree.

use coord::security::Principal;
use coord::znode::{Requester, ZnodeChange};
use protocol::zookeeper::ErrorCode;
use serde_json::{Value, json};

use crate::audit::{Actor, Change, Outcome, Pending, ZOOKEEPER_LISTENER, clip, is_node};
use crate::security::Session;

/// The session for a client's admin requests. It is privileged, because the tree has authorized them. The
/// console records its znode changes itself, with its user's name, so it gets the node's session.
pub(super) fn session(requester: &Requester) -> Session {
    if requester.address.port() == 0 {
        return Session::for_node();
    }
    Session {
        principal: requester
            .user
            .as_ref()
            .map_or_else(Principal::anonymous, |user| Principal::user(&clip(user))),
        ..Session::for_operator(requester.address.ip(), ZOOKEEPER_LISTENER.into())
    }
}

/// The outcome of a znode operation.
pub fn outcome(result: Result<(), ErrorCode>) -> Outcome {
    match result {
        Ok(()) => Outcome::Success,
        Err(code @ ErrorCode::NO_AUTH) => Outcome::Denied(code.name().to_owned()),
        Err(code) => Outcome::Failed(code.name().to_owned()),
    }
}

pub(crate) fn record(change: &ZnodeChange) {
    let session = session(&change.requester);
    if is_node(&session) {
        return;
    }
    let (operation, old, new) = match &change.acls {
        Some([old, new]) => ("SetZnodeAcl", json!(old), json!(new)),
        None => ("SetZnode", Value::Null, Value::Null),
    };
    let changes = vec![Change::new("znode", &change.path, &old, &new)];
    Pending::new(Actor::new(&session, ""), operation, changes).finish(&outcome(change.result));
}

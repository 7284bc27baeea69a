//! Audits the administrative changes of ZooKeeper clients, on the node that hosts the tree.

use coord::security::Principal;
use coord::znode::{Requester, ZnodeChange};
use futures::future::LocalBoxFuture;
use protocol::zookeeper::ErrorCode;
use serde_json::{Value, json};

use crate::audit::{self, Actor, Change, Limit, Outcome, Pending, ZOOKEEPER_LISTENER, clip};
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

/// Records a rejected change. For an accepted one, returns the future that records it after its commit.
pub(crate) fn begin(change: &ZnodeChange) -> Option<LocalBoxFuture<'static, ()>> {
    let session = session(&change.requester);
    if session.is_node() {
        return None;
    }
    let (operation, old, new) = match &change.acls {
        Some([old, new]) => ("SetZnodeAcl", json!(old), json!(new)),
        None => ("SetZnode", Value::Null, Value::Null),
    };
    let changes = vec![Change::new("znode", &change.path, &old, &new)];
    let mut pending = Pending::new(Actor::new(&session, ""), operation, changes);
    if change.result.is_err() {
        pending.finish(&outcome(change.result));
        return None;
    }
    // Any client may change the ACLs of its own znodes.
    pending.limit = Some(Limit::Application);
    Some(Box::pin(async move {
        pending.finish(&Outcome::Success);
        audit::wait_until_committed().await;
    }))
}

//! What the tree reports to the audit log: ACL changes, and rejected writes to Kafka's metadata. Accepted
//! writes to the metadata are audited as the admin requests that they become.

use std::net::SocketAddr;

use protocol::zookeeper::{Acl, ErrorCode};

use super::coordinator::ZnodeCoordinator;
use super::watches::ConnectionId;

/// The client that requests a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// The port is 0 for a session of the console.
    pub address: SocketAddr,
    /// The first authenticated user, if any.
    pub user: Option<String>,
}

/// An administrative change that the tree has decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZnodeChange {
    pub requester: Requester,
    pub path: String,
    /// The old and the requested ACL, without digests. `None` for a write to Kafka's metadata.
    pub acls: Option<[Vec<String>; 2]>,
    /// If it is `Ok`, the change has been appended, but not yet committed.
    pub result: Result<(), ErrorCode>,
    /// The zxid of the decision.
    pub(super) zxid: i64,
}

/// The id of a `digest` identity ends with the hash of its password.
fn without_digest<'a>(scheme: &str, id: &'a str) -> &'a str {
    match scheme {
        "world" | "ip" | "sasl" | "x509" => id,
        _ => id.split(':').next().unwrap_or_default(),
    }
}

/// The entries as `scheme:id:permissions`.
pub(super) fn describe_acl(acl: &[Acl<'_>]) -> Vec<String> {
    let describe = |entry: &Acl<'_>| {
        let granted = "rwcda".chars().enumerate().filter(|(bit, _)| entry.permissions >> bit & 1 == 1);
        let permissions: String = granted.map(|(_, letter)| letter).collect();
        format!("{}:{}:{permissions}", entry.scheme, without_digest(&entry.scheme, &entry.id))
    };
    acl.iter().map(describe).collect()
}

impl ZnodeCoordinator {
    pub(super) fn requester(&self, connection: ConnectionId) -> Requester {
        let client = &self.clients[&connection];
        // Any client can add a digest identity with any name, so it is named with its scheme.
        let users = || client.identities.as_slice().iter().filter(|identity| identity.scheme != "ip");
        let user = match users().find(|identity| identity.scheme != "digest") {
            Some(identity) => Some(identity.id.clone()),
            None => {
                users().next().map(|identity| format!("digest:{}", without_digest("digest", &identity.id)))
            }
        };
        Requester { address: client.address, user }
    }

    /// Marks the change of the current decision as failed, because its records were not appended.
    pub(super) fn fail_current_change(&mut self) {
        let last_zxid = self.last_zxid();
        if let Some(change) = self.changes.last_mut().filter(|change| change.zxid > last_zxid) {
            change.result = change.result.and(Err(ErrorCode::RUNTIME_INCONSISTENCY));
        }
    }

    /// Takes the changes for the audit log.
    pub fn take_changes(&mut self) -> Vec<ZnodeChange> {
        std::mem::take(&mut self.changes)
    }
}

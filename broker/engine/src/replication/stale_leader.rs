//! Detects stale leaders, whose appends can no longer be committed and which may already have been replaced.
//!
//! A leader is stale in two cases:
//!
//! - Another replica reports a later leader epoch.
//! - No active controller is reachable, and at least one ISR member is unreachable too. The broker may have
//!   been fenced, and could not commit even if no other leader was elected.
//!
//! Clients then get NOT_LEADER_OR_FOLLOWER and look for the new leader. Committed records remain readable. If
//! only the controllers are unavailable, leaders that reach their followers keep working.
//!
//! Apache Kafka's brokers keep leading in both cases, and their clients wait until their requests time out.

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::replica::Role;
use coord::types::BrokerId;
use storage::disk::Disk;
use storage::{LeaderEpoch, MonotonicMs};

use super::Replicas;
use super::host::Host;
use super::hosted_replica::HostedReplica;
use super::replicas::notify_role_changed;

/// Sets the brokers that are unreachable. The set must be empty while an active controller is reachable.
pub(crate) fn set_unreachable<H: Host>(host: &Rc<H>, brokers: BTreeSet<BrokerId>) {
    let replicas = host.replicas();
    if *replicas.unreachable.borrow() == brokers {
        return;
    }
    replicas.unreachable.replace(brokers);
    for hosted in replicas.all() {
        update_staleness(host, &hosted);
    }
}

/// Handles a peer's report of a leader epoch that the local metadata has not reached yet.
pub(super) fn on_later_epoch<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>, epoch: LeaderEpoch) {
    hosted.highest_seen_epoch.set(hosted.highest_seen_epoch.get().max(epoch));
    update_staleness(host, hosted);
}

pub(super) fn is_stale_leader<D: Disk>(replicas: &Replicas<D>, hosted: &HostedReplica<D>) -> bool {
    let replica = hosted.replica.borrow();
    if !matches!(replica.role(), Role::Leader { .. }) {
        return false;
    }
    let unreachable = replicas.unreachable.borrow();
    let mut in_sync = replica.followers(MonotonicMs::default()).filter(|status| status.is_in_sync);
    hosted.highest_seen_epoch.get() > replica.leader_epoch()
        || in_sync.any(|status| unreachable.contains(&status.id))
}

fn update_staleness<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>) {
    let is_stale_leader = is_stale_leader(host.replicas(), hosted);
    if hosted.is_stale_leader.replace(is_stale_leader) != is_stale_leader {
        notify_role_changed(host, hosted);
    }
}

//! Leaders whose process seems to have exited, until the controller has fenced them.
//!
//! A client requests metadata as soon as its connection to a leader is reset. Unless the response names
//! the new leader, the client backs off, librdkafka for up to a second. A response with a lost leader's
//! partitions therefore waits briefly for the fencing. After that, it reports no leader, which clients retry
//! sooner than an unreachable one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::links::DialHost;
use broker_runtime as runtime;
use broker_runtime::clock::monotonic_ms;
use broker_transport::cluster::LinkError;
use coord::types::BrokerId;
use storage::MonotonicMs;

use super::Shard;

/// The interval between probes, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time that a leader is treated as lost. If it has not been fenced by then, it may be
/// unreachable only from this broker.
const LOST_DURATION_MAX: Duration = Duration::from_secs(2);
/// For how long after the loss of a leader Metadata responses wait for its fencing.
const FENCING_WAIT_MS: i64 = 500;
const FENCING_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// One shard's list of lost leaders, with the time of the loss. A broker appears once for each running probe.
#[derive(Debug, Default)]
pub(crate) struct LostLeaders(RefCell<Vec<(BrokerId, MonotonicMs)>>);

impl LostLeaders {
    pub(crate) fn contains(&self, broker: BrokerId) -> bool {
        self.0.borrow().iter().any(|(lost, _)| *lost == broker)
    }

    /// Whether a leader that was lost a moment ago `is_awaited`.
    fn expects_fencing(&self, is_awaited: impl Fn(BrokerId) -> bool, now_ms: MonotonicMs) -> bool {
        self.0
            .borrow()
            .iter()
            .any(|(lost, since_ms)| now_ms - *since_ms < FENCING_WAIT_MS && is_awaited(*lost))
    }

    fn update(&self, broker: BrokerId, is_lost: bool) {
        let mut brokers = self.0.borrow_mut();
        if is_lost {
            brokers.push((broker, monotonic_ms()));
        } else if let Some(index) = brokers.iter().position(|(other, _)| *other == broker) {
            brokers.swap_remove(index);
        }
    }
}

/// Waits until each leader that was just lost and `is_involved` is fenced, for at most `FENCING_WAIT_MS`.
pub async fn wait_for_fencing(shard: &Shard, is_involved: &dyn Fn(BrokerId) -> bool) {
    let (lost, start_ms) = (&shard.replication.lost_leaders, monotonic_ms());
    let mut now_ms = start_ms;
    while now_ms - start_ms < FENCING_WAIT_MS
        && lost.expects_fencing(|id| shard.image().is_active(id) && is_involved(id), now_ms)
    {
        runtime::sleep(FENCING_CHECK_INTERVAL).await;
        now_ms = monotonic_ms();
    }
}

/// Called when `leader` has closed a replication link. All shards treat it as lost while it refuses
/// connections, for at most `LOST_DURATION_MAX`.
pub(crate) async fn probe(shard: &Rc<Shard>, leader: BrokerId) {
    let should_probe = || !shard.is_closing.get() && shard.image().is_active(leader);
    if !should_probe() || shard.replication.lost_leaders.contains(leader) {
        return;
    }
    // Broadcast before the first probe, because clients are already requesting metadata.
    broadcast(shard, leader, true);
    let probing = async {
        while should_probe() && has_exited(shard, leader).await {
            runtime::sleep(PROBE_INTERVAL).await;
        }
    };
    runtime::timeout(LOST_DURATION_MAX, probing).await;
    broadcast(shard, leader, false);
}

/// Whether the node refuses or resets connections; an exiting process resets them first. A timeout is
/// inconclusive.
async fn has_exited(shard: &Rc<Shard>, node: BrokerId) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    match runtime::timeout(PROBE_INTERVAL, shard.fetch_peer_info(node)).await {
        Some(Err(LinkError::Io(error))) => {
            matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
        }
        Some(Err(LinkError::Closed)) => true,
        _ => false,
    }
}

fn broadcast(shard: &Shard, leader: BrokerId, is_lost: bool) {
    shard.replication.lost_leaders.update(leader, is_lost);
    for other in shard.mesh.shards().filter(|other| *other != shard.id) {
        shard
            .mesh
            .send(other, move |target: &Rc<Shard>| target.replication.lost_leaders.update(leader, is_lost));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_is_expected_only_for_an_unfenced_leader_that_was_just_lost() {
        let lost = LostLeaders(RefCell::new(vec![(BrokerId(1), MonotonicMs(0))]));
        assert!(lost.expects_fencing(|_| true, MonotonicMs(FENCING_WAIT_MS - 1)));
        assert!(!lost.expects_fencing(|_| true, MonotonicMs(FENCING_WAIT_MS)));
        assert!(!lost.expects_fencing(|id| id != BrokerId(1), MonotonicMs(0)));
        lost.update(BrokerId(1), false);
        assert!(!lost.expects_fencing(|_| true, MonotonicMs(0)));
    }
}

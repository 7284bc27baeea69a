//! Leaders whose process seems to have exited, until the controller has fenced them.
//!
//! A client requests metadata as soon as its connection to a leader is reset. If the response still names
//! that leader, librdkafka waits up to a second before the next request, and another second if that response
//! drops the broker too. A partition without a leader makes it retry with its short backoff.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::links::DialHost;
use broker_runtime as runtime;
use broker_transport::cluster::LinkError;
use coord::types::BrokerId;

use super::Shard;

/// The interval between probes, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time that a leader is treated as lost. If it has not been fenced by then, it may be
/// unreachable only from this broker.
const LOST_DURATION_MAX: Duration = Duration::from_secs(2);

/// One shard's list of lost leaders. A broker appears once for each running probe.
#[derive(Debug, Default)]
pub(crate) struct LostLeaders(RefCell<Vec<BrokerId>>);

impl LostLeaders {
    pub(crate) fn contains(&self, broker: BrokerId) -> bool {
        self.0.borrow().contains(&broker)
    }

    fn update(&self, broker: BrokerId, is_lost: bool) {
        let mut brokers = self.0.borrow_mut();
        if is_lost {
            brokers.push(broker);
        } else if let Some(index) = brokers.iter().position(|other| *other == broker) {
            brokers.swap_remove(index);
        }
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

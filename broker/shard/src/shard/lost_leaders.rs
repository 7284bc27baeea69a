//! Leaders whose process seems to have exited, until the controller has fenced them.
//!
//! A client asks for metadata as soon as its connection to a leader is reset. If the response still names that leader, librdkafka asks again only after up to
//! a second, and needs another one if the next response drops the broker too. A partition without a leader makes it retry with its short backoff.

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
/// A leader that is not fenced within this time may be unreachable only from this broker.
const SUSPICION_MAX: Duration = Duration::from_secs(2);

/// A shard's copy. Holds a broker once for each probe that is running.
#[derive(Debug, Default)]
pub(crate) struct LostLeaders(RefCell<Vec<BrokerId>>);

impl LostLeaders {
    pub fn contains(&self, broker: BrokerId) -> bool {
        self.0.borrow().contains(&broker)
    }

    fn update(&self, broker: BrokerId, is_lost: bool) {
        let mut brokers = self.0.borrow_mut();
        if is_lost {
            brokers.push(broker);
        } else if let Some(place) = brokers.iter().position(|other| *other == broker) {
            brokers.swap_remove(place);
        }
    }
}

/// `leader` has ended a replication link. All shards count the leader as lost for as long as it refuses connections.
pub(crate) async fn probe(shard: &Rc<Shard>, leader: BrokerId) {
    let is_open_question = || !shard.is_closing.get() && shard.image().is_active(leader);
    if !is_open_question() || shard.replication.lost_leaders.contains(leader) {
        return;
    }
    // Before the first probe: the clients are already asking.
    announce(shard, leader, true);
    let probing = async {
        while is_open_question() && is_gone(shard, leader).await {
            runtime::sleep(PROBE_INTERVAL).await;
        }
    };
    runtime::timeout(SUSPICION_MAX, probing).await;
    announce(shard, leader, false);
}

/// An exiting process resets connections before it refuses them. A timeout says nothing about the process.
async fn is_gone(shard: &Rc<Shard>, node: BrokerId) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    match runtime::timeout(PROBE_INTERVAL, shard.greet(node)).await {
        Some(Err(LinkError::Io(error))) => {
            matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
        }
        Some(Err(LinkError::Closed)) => true,
        _ => false,
    }
}

fn announce(shard: &Shard, leader: BrokerId, is_lost: bool) {
    shard.replication.lost_leaders.update(leader, is_lost);
    for other in shard.mesh.shards().filter(|other| *other != shard.id) {
        shard
            .mesh
            .tell(other, move |there: &Rc<Shard>| there.replication.lost_leaders.update(leader, is_lost));
    }
}

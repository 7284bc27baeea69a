//! Locates the tree: it is hosted by the leader of `__znodes`, on the shard that owns that log. The first
//! client creates the topic.

use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_engine::data::host::AppendHost;
use broker_engine::znodes::leader::PARTITION;
use broker_runtime as runtime;
use broker_runtime::placement::ShardId;
use coord::types::BrokerId;
use storage::{PartitionId, TopicIdPartition};

use crate::api::coordinators::coordinator_topic;
use crate::shard::Shard;

const LOGGER: &str = "broker::znodes::locate";

/// How often to check for a tree that has no leader yet.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TreeLocation {
    /// A shard of this node.
    Local(ShardId),
    /// Another node.
    Remote(BrokerId),
}

/// The tree's location according to this shard's image. `None` if the topic does not exist or has no leader.
pub(crate) fn current(shard: &Shard) -> Option<TreeLocation> {
    let topic = shard.znodes.coordinators.topic()?;
    let id = TopicIdPartition::new(topic.id, PartitionId(PARTITION));
    let leader = shard.image().partition(id)?.leader;
    if leader == shard.broker_id() {
        return Some(TreeLocation::Local(AppendHost::owner_of(shard, &id)));
    }
    leader.is_some().then_some(TreeLocation::Remote(leader))
}

/// Waits until the tree has a leader, creating its topic if necessary. Returns `None` on timeout or shutdown.
pub(crate) async fn find(shard: &Rc<Shard>, timeout: Duration) -> Option<TreeLocation> {
    let started = Instant::now();
    loop {
        match current(shard) {
            Some(location) => return Some(location),
            None => {
                if let Err(code) = coordinator_topic::ensure_znodes_topic(shard).await {
                    broker_log::debug!(?code, "cannot create the topic for the znode tree yet");
                }
            }
        }
        if started.elapsed() > timeout || *shard.is_draining.borrow() {
            return None;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

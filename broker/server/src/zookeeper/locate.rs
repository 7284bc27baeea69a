//! Locates the tree: it is hosted by the leader of `__znodes`, on the shard that owns that log. The first
//! client creates the topic.

use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_engine::data::host::AppendHost;
use broker_engine::znodes::home::PARTITION;
use broker_runtime as runtime;
use broker_runtime::placement::ShardId;
use coord::types::BrokerId;
use storage::{PartitionId, TopicIdPartition};

use crate::api::coordinators::coordinator_topic;
use crate::shard::Shard;

const LOGGER: &str = "broker::znodes::locate";

/// How often to check for a tree that has no leader yet.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A shard of this node.
    Here(ShardId),
    /// Another node.
    There(BrokerId),
}

/// The tree's location according to this shard's image. `None` if the topic does not exist or has no leader.
pub fn place(shard: &Shard) -> Option<Place> {
    let topic = shard.znodes.coordinators.topic()?;
    let id = TopicIdPartition::new(topic.id, PartitionId(PARTITION));
    let leader = shard.image().topic_by_id(topic.id)?.partition(id.partition)?.leader;
    if leader == shard.broker_id() {
        return Some(Place::Here(AppendHost::owner_of(shard, &id)));
    }
    leader.is_some().then_some(Place::There(leader))
}

/// Waits until the tree has a leader, creating its topic if necessary. Returns `None` on timeout or shutdown.
pub async fn find(shard: &Rc<Shard>, patience: Duration) -> Option<Place> {
    let began = Instant::now();
    loop {
        match place(shard) {
            Some(place) => return Some(place),
            None => {
                if let Err(code) = coordinator_topic::ensure_znodes_topic(shard).await {
                    broker_log::debug!(?code, "cannot create the topic for the znode tree yet");
                }
            }
        }
        if began.elapsed() > patience || *shard.is_draining.borrow() {
            return None;
        }
        runtime::sleep(PAUSE).await;
    }
}

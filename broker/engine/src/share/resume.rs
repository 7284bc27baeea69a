//! Makes leaders load the share partitions that have pending dead letters.
//!
//! A new leader does not know which groups consume its partitions. Until the next fetch, it would neither
//! write their dead letters nor report a blocked queue, so the groups' coordinators notify it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coord::config::group::share::DEAD_LETTER_TOPIC;
use storage::TopicIdPartition;

use super::{ShareHost, peers};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs on every shard, until shutdown.
pub async fn run<H: ShareHost>(host: Rc<H>) {
    while !host.is_closing() {
        for (group, id) in pending(&*host) {
            // The next round retries.
            let _ = peers::resume(&host, group, id).await;
        }
        host.share_partitions().expire_deferrals(host.now_ms());
        host.sleep(INTERVAL).await;
    }
}

/// The share partitions with pending dead letters, of the groups that this shard coordinates.
fn pending(host: &impl ShareHost) -> Vec<(Arc<str>, TopicIdPartition)> {
    let (image, mut pending) = (host.image(), Vec::new());
    for partition in host.groups().coordinators.partitions() {
        partition.inspect(|coordinator| {
            let states = coordinator.share_states();
            for group in
                states.groups().filter(|group| image.group_configs(group).contains_key(DEAD_LETTER_TOPIC))
            {
                let due = states.for_group(group).filter(|(_, state)| state.records.has_dead_letters());
                pending.extend(due.map(|(id, _)| (group.into(), id)));
            }
        });
    }
    pending
}

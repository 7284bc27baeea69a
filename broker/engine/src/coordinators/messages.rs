//! Outgoing messages of coordinators. Like replies, they wait until the coordinator's appends so far are
//! committed, but without a timeout, because no client would retry them.

use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::Coordinator;
use coord::planted::PlantedBug;
use coord::types::LeaderEpoch;
use futures::FutureExt;

use super::host::CoordinatorHost;
use super::hosted::Partition;
use crate::data::leader_log::AckError;

/// How often a pending send checks that this broker still hosts the coordinator.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies a coordinator instance by its partition and leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoordinatorId {
    pub partition: i32,
    pub epoch: LeaderEpoch,
}

impl CoordinatorId {
    /// The partition, if this broker still hosts the coordinator.
    pub fn partition<H: CoordinatorHost<C>, C: Coordinator>(self, host: &H) -> Option<Rc<Partition<H, C>>> {
        let partition = host.coordinators().partition(self.partition).ok()?;
        (partition.leader_epoch == self.epoch).then_some(partition)
    }
}

/// Delivers the messages once the coordinator's appends are committed.
pub(super) fn send_when_committed<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    messages: Vec<C::Message>,
) {
    let sender = CoordinatorId { partition: partition.index, epoch: partition.leader_epoch };
    let is_early = host.replicas().planted().has(PlantedBug::MarkerBeforePrepare);
    let appended = partition.last_appended().filter(|_| !is_early);
    let shard = Rc::clone(host);
    let task = async move {
        while let Some(appended) = appended.clone() {
            match appended.acknowledged(&shard, LEADER_CHECK_INTERVAL).await {
                Ok(()) => break,
                Err(AckError::TimedOut | AckError::NotEnoughReplicas)
                    if sender.partition::<_, C>(&*shard).is_some() => {}
                // If the records survive, the next leader resends the messages.
                Err(_) => return,
            }
        }
        shard.coordinators().wait_until_resumed().await;
        shard.deliver(sender, messages);
    };
    host.spawn(task.boxed_local());
}

//! What coordinators tell others without being asked. It leaves when everything that the coordinator has appended so far is safe, as answers do, but it waits for that as
//! long as it takes: nobody would ask for it again.

use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::Coordinator;
use coord::planted::PlantedBug;
use coord::types::LeaderEpoch;
use futures::FutureExt;

use super::host::CoordinatorHost;
use super::hosted::Partition;
use crate::data::led_log::NotAcknowledged;

/// After so long it is looked whether this broker still has the coordinator.
const LOOK: Duration = Duration::from_secs(5);

/// A coordinator: its partition, and the epoch in which this broker leads that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

impl Sender {
    /// The partition, if this broker still has the coordinator.
    pub fn partition<H: CoordinatorHost<C>, C: Coordinator>(self, host: &H) -> Option<Rc<Partition<H, C>>> {
        let partition = host.coordinators().partition(self.partition).ok()?;
        (partition.leader_epoch == self.epoch).then_some(partition)
    }
}

/// Delivers the messages when what the coordinator has appended is safe.
pub(super) fn send_when_safe<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    messages: Vec<C::Message>,
) {
    let sender = Sender { partition: partition.index, epoch: partition.leader_epoch };
    let is_early = host.replicas().planted().has(PlantedBug::MarkerBeforePrepare);
    let appended = partition.last_appended().filter(|_| !is_early);
    let shard = Rc::clone(host);
    let sending = async move {
        while let Some(appended) = appended.clone() {
            match appended.acknowledged(&shard, LOOK).await {
                Ok(()) => break,
                Err(NotAcknowledged::Late | NotAcknowledged::NotEnoughReplicas)
                    if sender.partition::<_, C>(&*shard).is_some() => {}
                // Whoever leads next says it again, if it is true.
                Err(_) => return,
            }
        }
        shard.coordinators().resumed().await;
        shard.deliver(sender, messages);
    };
    host.spawn(sending.boxed_local());
}

//! The repair of damaged replicas. `storage` finds damage and rewrites segments; this module connects that to
//! the cluster.
//!
//! - `report`: reports damaged replicas to the active controller, so that it elects intact ones;
//! - `peers`: reads records from the other replicas, and serves such reads;
//! - `restore`: the task that repairs a shard's logs;
//! - `loss`: accepts the loss of records that no replica has, at an operator's request;
//! - `balance`, `sizes`: replaces the replicas of dead brokers and rebalances the others, if that is enabled.
//!
//! Repairs need format version 2. Before that, damage is only detected.

mod balance;
mod loss;
mod peers;
mod report;
mod restore;
mod sizes;

use std::rc::Rc;

use crate::controller::{CONTROLLER_SHARD, ControllerHost};

pub use loss::{LossRequest, accept_loss};

/// Reports the damage found while opening the logs, and starts the shard's repair tasks. Must precede the
/// broker's first heartbeat, because a replica that has lost its tail may be an eligible leader until it is
/// reported.
pub async fn start<H: ControllerHost>(shard: &Rc<H>) {
    if !shard.controller_config().is_standalone() {
        peers::serve(shard);
        if let Err(error) = mark_stale_logs(&**shard).await {
            shard.fail(format!("cannot prepare restored partitions for repair: {error}"));
            return std::future::pending().await;
        }
        report::at_startup(shard).await;
        if let Some(settings) =
            shard.controller_config().auto_rebalance.filter(|_| shard.shard_id() == CONTROLLER_SHARD)
        {
            shard.spawn(Box::pin(balance::run(Rc::clone(shard), settings)));
        }
    }
    shard.spawn(Box::pin(report::run(Rc::clone(shard))));
    shard.spawn(Box::pin(restore::run(Rc::clone(shard))));
}

/// Marks all online logs as stale if the data directory is new or was restored from a backup.
async fn mark_stale_logs(shard: &impl ControllerHost) -> Result<(), Box<dyn std::error::Error>> {
    if shard.read_identity()?.is_some_and(|identity| identity.has_stale_logs) {
        let logs = shard.store().partitions().into_iter().filter_map(|id| shard.store().partition(&id));
        for log in logs.filter(|log| log.offline_reason().is_none()) {
            shard.store().mark_stale(&log).await?;
        }
    }
    Ok(())
}

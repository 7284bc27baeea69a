//! The former log of a replica that copies a compacted partition again (see `coord::replica`,
//! `readded_replica`). `storage` keeps it as a `Stash`.
//!
//! The former log is kept until the new copy reaches its end offset, and is restored if an unclean election
//! makes the replica leader before then. It is only a fallback, so replication continues if it cannot be
//! saved, loaded or deleted. A restore that has begun to replace the log fails like any other truncation.

use std::rc::Rc;

use coord::replica::{Append, PartitionState};
use storage::disk::Disk;
use storage::partition::Stash;
use storage::{Offset, PartitionLog, StorageError};

use super::follower::{is_current, retry_while_blocked};
use super::host::Host;
use super::hosted_replica::HostedReplica;

const LOGGER: &str = "broker::replication::storing";

/// Saves the log before it is replaced by a copy of the leader's. `leader_start` is the first offset that
/// consumers can read from the leader.
pub(super) async fn save<D: Disk>(hosted: &HostedReplica<D>, leader_start: Offset) {
    broker_log::info!(partition = %hosted.id, "copying a compacted partition again for its reassignment");
    let result = async {
        hosted.log.advance_log_start(leader_start)?;
        hosted.log.create_stash(hosted.leader_epoch()).await
    };
    if let Err(error) = result.await {
        broker_log::warn!(partition = %hosted.id, %error, "cannot keep the former log during the copy");
    }
}

/// Deletes the former log once the copy has reached its end offset, or disk space is low.
pub(super) async fn discard_if_obsolete<H: Host>(host: &H, hosted: &HostedReplica<H::Disk>) {
    let Some(former) = hosted.log.stash() else { return };
    let is_space_low = matches!(host.store().writable(), Err(StorageError::LowSpace { .. }));
    if hosted.log.offsets().durable_end_offset >= former.end || is_space_low {
        discard(&hosted.log).await;
    }
}

/// Deletes the former log before the copy, which will end at `copy_end`, can join the ISR of an uncleanly
/// elected leader. This replica could then be elected cleanly, which [`reconcile`] cannot distinguish from
/// the unclean election.
pub(super) async fn discard_if_catching_up<D: Disk>(
    hosted: &HostedReplica<D>,
    copy_end: Offset,
    append: &Append,
) {
    let was_unclean = |former: Stash| hosted.last_unclean_epoch.get() > former.leader_epoch;
    if copy_end >= append.high_watermark && hosted.log.stash().is_some_and(was_unclean) {
        discard(&hosted.log).await;
    }
}

/// Restores or deletes the former log as `state` requires. Runs before the state is applied to the replica,
/// so a restore interrupted by a crash is repeated before the replica leads.
pub(super) async fn reconcile<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    state: &PartitionState,
) {
    hosted.last_unclean_epoch.set(state.last_unclean_epoch);
    let Some(former) = hosted.log.stash().filter(|_| is_current(host, hosted)) else { return };
    let broker_id = hosted.replica.borrow().config().broker_id;
    let was_unclean = state.last_unclean_epoch > former.leader_epoch;
    // Records with a later epoch come from a later leader, or from an older release that led the partition
    // here and ignored the former log.
    let has_new_records = hosted.log.latest_leader_epoch() > Some(former.leader_epoch);
    if was_unclean
        && state.leader == broker_id
        && !has_new_records
        && former.end > hosted.log.offsets().log_end_offset
    {
        broker_log::warn!(partition = %hosted.id, "restoring the former log after an unclean election");
        // Records of the copy must no longer be acknowledged.
        hosted.reset();
        let restored =
            retry_while_blocked(host, hosted, async || host.store().restore_stash(&hosted.id).await).await;
        hosted.reset();
        if let Err(error) = restored {
            return broker_log::error!(partition = %hosted.id, %error, "cannot restore the former log");
        }
    }
    // While there is no leader, the former log may still be needed.
    if state.is_in_isr_or_elr(broker_id) && (!was_unclean || state.leader.is_some()) {
        discard(&hosted.log).await;
    }
}

async fn discard<D: Disk>(log: &PartitionLog<D>) {
    if let Err(error) = log.discard_stash().await {
        broker_log::debug!(partition = %log.id(), %error, "cannot delete the former log");
    }
}

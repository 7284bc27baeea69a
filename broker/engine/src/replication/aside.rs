//! The former log of a replica that copies a compacted partition again (see `coord::replica`, `readded`).
//!
//! It is kept until the new copy is as long, and restored if an unclean election makes the replica leader before then. It is only a
//! fallback, so an error with it never stops replication.

use std::rc::Rc;

use coord::replica::PartitionState;
use storage::ReadError;
use storage::disk::Disk;

use super::host::Host;
use super::hosted::Hosted;
use super::storing::{append_one, retry_while_full, whole_batches};
use super::witness::Seen;

const LOGGER: &str = "broker::replication::storing";

/// The log is about to be dropped.
pub(super) async fn keep<D: Disk>(hosted: &Hosted<D>) {
    broker_log::info!(partition = %hosted.id, "copying a compacted partition again for its reassignment");
    if let Err(error) = hosted.log.set_aside(hosted.leader_epoch()).await {
        broker_log::warn!(partition = %hosted.id, %error, "cannot keep the former log during the copy");
    }
}

/// Deletes the former log once the copy has overtaken it, or needs its disk space.
pub(super) async fn discard_if_obsolete<H: Host>(host: &H, hosted: &Hosted<H::Disk>) {
    let Some(aside) = hosted.log.aside() else { return };
    if hosted.log.offsets().durable_end_offset >= aside.end || host.store().writable().is_err() {
        discard(hosted).await;
    }
}

/// Restores or deletes the former log if `state` calls for it. Runs before the replica takes the state, so a restore that a crash
/// interrupts is repeated before the replica leads.
///
/// # Errors
/// The log cannot be written.
pub(super) async fn review<H: Host>(
    host: &Rc<H>,
    hosted: &Hosted<H::Disk>,
    state: &PartitionState,
) -> Result<(), ReadError> {
    let Some(aside) = hosted.log.aside() else { return Ok(()) };
    let me = hosted.replica.borrow().config().me;
    let is_obsolete = match state.last_unclean_epoch > aside.leader_epoch {
        true if state.leader == me && aside.end > hosted.log.offsets().log_end_offset => {
            // Nothing of the copy may be acknowledged any more.
            hosted.reset();
            restore(host, hosted).await?;
            hosted.reset();
            true
        }
        true => state.leader.is_some(),
        false => state.is_eligible(me),
    };
    if is_obsolete {
        discard(hosted).await;
    }
    Ok(())
}

/// Replaces the log with the former one, as far as that can be read. Appending rebuilds the state of producers and transactions.
async fn restore<H: Host>(host: &Rc<H>, hosted: &Hosted<H::Disk>) -> Result<(), ReadError> {
    let unreadable = |error: &dyn std::fmt::Display| {
        broker_log::error!(partition = %hosted.id, %error, "cannot read the former log; the rest of it is lost");
    };
    let reader = hosted.log.read_aside().await.inspect_err(|error| unreadable(error));
    let Ok(Some(mut reader)) = reader else { return Ok(()) };
    broker_log::warn!(partition = %hosted.id, "restoring the former log after an unclean election");
    let (log_start, first) = (hosted.log.offsets().log_start_offset, reader.next_offset());
    retry_while_full(host, hosted, async || host.store().restart_at(&hosted.id, first).await).await?;
    host.witness(hosted, Seen::Cut { restart_at: Some(first), truncate_to: None });
    while let Ok(Some(bytes)) = reader.next().await.inspect_err(|error| unreadable(error)) {
        let Some((_, batches)) = whole_batches(&bytes) else {
            unreadable(&"corrupt record batch");
            break;
        };
        host.store().wait_for_room().await;
        for batch in &batches {
            append_one(host, hosted, batch).await?;
            host.witness(hosted, Seen::Stored(batch.bytes()));
        }
    }
    host.store().all_durable().await?;
    if let Err(error) = hosted.log.advance_log_start(log_start) {
        broker_log::debug!(partition = %hosted.id, %error, "cannot advance the log start offset");
    }
    Ok(())
}

async fn discard<D: Disk>(hosted: &Hosted<D>) {
    if let Err(error) = hosted.log.discard_aside().await {
        broker_log::debug!(partition = %hosted.id, %error, "cannot delete the former log");
    }
}

//! Transaction markers in a coordinator's partition. They are appended as in any log, and replayed into the
//! coordinator immediately.

use std::rc::Rc;

use coord::coordinator::Coordinator;
use protocol::ErrorCode;
use protocol::records::{BatchView, EndTxnMarker, ValidatedBatch};
use storage::AppendContext;

use super::host::CoordinatorHost;
use crate::data::leader_log::Appended;

/// Appends and replays a marker. Fails with a retriable error while the coordinator is loading.
pub fn append<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: i32,
    batch: &[u8],
    validated: &ValidatedBatch,
    context: AppendContext,
) -> Result<Appended<H::Disk>, ErrorCode> {
    let partition =
        host.coordinators().partition(partition).map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let mut state = partition.state.borrow_mut();
    let coordinator = state.active().map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let context = AppendContext { leader_epoch: partition.leader_epoch, ..context };
    let appended =
        partition.log.append(host, batch, validated, context, true).map_err(|error| error.code())?;
    // A duplicate returns the position of the original marker, but responses must still wait for later
    // appends.
    if !appended.outcome.duplicate {
        partition.last_appended.replace(Some(appended.clone()));
        replay(&BatchView::parse(batch).expect("the batch was validated"), coordinator);
    }
    Ok(appended)
}

/// Replays a control batch into the coordinator.
pub fn replay<C: Coordinator>(batch: &BatchView<'_>, coordinator: &mut C) {
    if let Some(marker) = EndTxnMarker::read(batch) {
        coordinator.replay_marker(batch.producer_id(), marker.committed);
    }
}

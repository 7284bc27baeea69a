//! Transactions that have written to a coordinator's partition end there, as they do in any log: with a marker, which the coordinator hears of at once.

use std::rc::Rc;

use coord::coordinator::Coordinator;
use protocol::ErrorCode;
use protocol::records::{BatchView, EndTxnMarker, ValidatedBatch};
use storage::AppendContext;

use super::host::CoordinatorHost;
use crate::data::led_log::Appended;

/// Appends a marker, and replays it. Whoever asks for it is to come again while the coordinator is being loaded.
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
    // A marker that comes again names the first one. Answers still wait for what was appended since.
    if !appended.outcome.duplicate {
        partition.last_appended.replace(Some(appended.clone()));
        replay(&BatchView::parse(batch).expect("it was validated"), coordinator);
    }
    Ok(appended)
}

/// Has the coordinator hear of a control batch.
pub fn replay<C: Coordinator>(batch: &BatchView<'_>, coordinator: &mut C) {
    if let Some(marker) = EndTxnMarker::read(batch) {
        coordinator.replay_marker(batch.producer_id(), marker.committed);
    }
}

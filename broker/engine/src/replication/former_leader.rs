//! Determines the outcome of an append that was uncommitted when its leader lost leadership.
//!
//! librdkafka takes NOT_LEADER_OR_FOLLOWER to mean that the batch was not appended. If its transaction is then
//! aborted, it reuses the sequence numbers, which is fatal if the new leader has the batch. After a planned
//! leader change, the former leader follows the new one and learns the outcome within milliseconds.

use std::rc::Rc;
use std::time::Duration;

use storage::{LeaderEpoch, MonotonicMs, Offset};

use super::{Host, HostedReplica};

/// How long a response may wait for the outcome.
pub(crate) const OUTCOME_TIMEOUT_MS: i64 = 500;
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until the record before `end`, which has the leader epoch `epoch`, is committed or lost. Returns
/// false unless it is known to be committed by `deadline_ms`.
pub(crate) async fn is_committed<H: Host>(
    host: &H,
    hosted: &Rc<HostedReplica<H::Disk>>,
    (epoch, end): (LeaderEpoch, Offset),
    deadline_ms: MonotonicMs,
) -> bool {
    while host.replicas().get(&hosted.id).is_some_and(|current| Rc::ptr_eq(&current, hosted)) {
        if hosted.pending_truncation().is_none() {
            let offsets = hosted.log.offsets();
            // An offset and an epoch identify a record.
            if offsets.log_end_offset < end || hosted.log.epoch_of_record(Offset(end.0 - 1)) != Some(epoch) {
                return false;
            }
            if offsets.high_watermark >= end {
                return true;
            }
            // Records that the new leader lacks are truncated only when it appends.
            if hosted.replica.borrow().start_of_stale_tail().is_some_and(|start| start < end) {
                return false;
            }
        }
        if host.now_ms() >= deadline_ms {
            break;
        }
        host.sleep(CHECK_INTERVAL).await;
    }
    false
}

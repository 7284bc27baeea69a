//! Replicates the log start offset: the shell around `coord::replica`'s `log_start`.
//!
//! Releases before format version 2 reject the followers' reports, so until then the offset is sent but not
//! confirmed.

use std::rc::Rc;

use coord::replica::{Append, Role};
use storage::data_dir::FormatVersion;
use storage::{Offset, TopicIdPartition};

use super::host::Host;
use super::hosted::{CommitOutcome, Hosted};
use super::replicas::{input, send_replies};

/// Whether followers confirm the log start offset.
pub(super) fn is_confirmed(host: &impl Host) -> bool {
    host.store().format_version() >= FormatVersion::V2
}

/// Replicates a log start offset that DeleteRecords has advanced to `start`. Completes when no clean election
/// can bring the records back.
pub fn records_deleted<H: Host>(
    host: &Rc<H>,
    id: &TopicIdPartition,
    start: Offset,
) -> impl Future<Output = CommitOutcome> + use<H> {
    let is_replicated = host.store().partition(id).is_none_or(|log| log.is_replicated());
    let hosted = host.replicas().get(id);
    let unwaited =
        if is_replicated && hosted.is_none() { CommitOutcome::NotLeader } else { CommitOutcome::Committed };
    let deleted = hosted.and_then(|hosted| {
        input(host, &hosted, |replica, _, effects| replica.announce_log_start(effects));
        require(host, &hosted);
        is_confirmed(&**host).then(|| hosted.deleted_below(start))
    });
    async move {
        match deleted {
            Some(deleted) => deleted.await,
            None => unwaited,
        }
    }
}

/// Requires followers to confirm the leader's log start offset. Called when the offset may have changed or
/// become known, or the replica may have become leader.
pub(super) fn require<H: Host>(host: &Rc<H>, hosted: &Rc<Hosted<H::Disk>>) {
    if is_confirmed(&**host) && matches!(hosted.replica.borrow().role(), Role::Leader { .. }) {
        let start = hosted.log.local_start_offset();
        // Until a tiered log has its manifest, everything below the local start may be deleted.
        let deleted_end = hosted.log.exact_log_start_offset().unwrap_or(start);
        input(host, hosted, |replica, _, effects| replica.require_log_start(start, deleted_end, effects));
    }
}

/// Reports a follower's log start offset once it is durable. Called after storing `append`.
pub(super) fn report<H: Host>(host: &Rc<H>, hosted: &Rc<Hosted<H::Disk>>, append: &Append) {
    let (start, Append { leader_epoch, round, .. }) = (hosted.log.local_start_offset(), *append);
    if start == Offset::ZERO
        || !is_confirmed(&**host)
        || !hosted.replica.borrow().owes_log_start(round, start)
    {
        return;
    }
    let (durable, later, hosted) = (host.store().all_durable(), Rc::clone(host), Rc::clone(hosted));
    host.spawn(Box::pin(async move {
        if durable.await.is_ok() {
            input(&later, &hosted, |replica, _, effects| {
                replica.log_start_synced(leader_epoch, round, start, effects)
            });
            send_replies(&later);
        }
    }));
}

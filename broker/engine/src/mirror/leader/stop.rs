//! Ends the copied transactions of a partition whose mirror is stopping, and reports its fork offset.

use std::rc::Rc;

use coord::metadata::MetadataImage;
use coord::metadata::mirror::{Divergence, Fork, LeaderEvent, PartitionState, Phase, Problem, Switch};
use coord::mirror::ProducerIdMap;
use coord::planted::PlantedBug;
use storage::disk::Disk;
use storage::{LeaderEpoch, Offset, PartitionLog};

use super::append::{append_marker, fill};
use super::partition::Partition;
use super::reports;
use crate::mirror::MirrorHost;

/// Runs until the metadata shows that the partition has stopped.
pub(super) async fn run<H: MirrorHost>(host: Rc<H>, partition: Rc<Partition>) {
    let tick = host.mirrors().tick;
    let (mut fork, mut backoff) = (None, tick / 32);
    loop {
        let outcome = attempt(&host, &partition, &mut fork).await;
        if outcome.is_ok() {
            backoff = backoff.max(tick / 2);
        }
        partition.problem.replace(outcome.err());
        host.sleep(backoff).await;
        backoff = (backoff * 2).min(tick);
    }
}

async fn attempt<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    fork: &mut Option<Fork>,
) -> Result<(), Problem> {
    // A copy follows deletions with a delay. If a leader change overtakes this one, the records stay.
    if let Some(start) = final_log_start(&**host, partition) {
        partition.delete_records(host, start).await?;
    }
    if !host.store().has_capacity() && !partition.log(&**host)?.log().producers_without_marker().is_empty() {
        host.store().wait_for_capacity().await;
    }
    let Some(fork) = end_transactions(host, partition, fork)? else { return Ok(()) };
    // This includes the records of earlier leaders: the fork offset must not exceed what every later one has.
    let log = partition.log(&**host)?;
    let offsets = log.log().offsets();
    if let Some(tail) = log.uncommitted_tail() {
        tail.acknowledged(host, host.mirrors().tick * 2)
            .await
            .map_err(|error| partition.append_problem(error))?;
    } else if offsets.high_watermark < offsets.log_end_offset {
        host.store().all_durable().await.map_err(|error| partition.append_problem(error))?;
    }
    reports::send(&**host, partition, LeaderEvent::Stopped(fork));
    Ok(())
}

/// The log start offset in a promotion's final cut, if the copy should follow it.
fn final_log_start(host: &impl MirrorHost, partition: &Partition) -> Option<Offset> {
    let image = host.image();
    let (mirror, state) = partition.state(&image)?;
    let cut = mirror.cut.as_ref().filter(|_| mirror.status.phase == Phase::Stopping(Switch::Promote))?;
    let start = cut.end(partition.source_id)?.log_start;
    (state.state == PartitionState::Copying && start > state.kept_below).then_some(start)
}

/// Appends the missing markers. `fork` keeps the progress of earlier attempts. Returns `None` if the partition
/// is no longer stopping.
fn end_transactions<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    fork: &mut Option<Fork>,
) -> Result<Option<Fork>, Problem> {
    let image = host.image();
    let Some((mirror, state)) = partition.state(&image) else { return Ok(None) };
    let (Phase::Stopping(switch), PartitionState::Copying | PartitionState::Diverged(_)) =
        (mirror.status.phase, &state.state)
    else {
        return Ok(None);
    };
    let log = partition.log(&**host)?;
    let is_diverged = matches!(state.state, PartitionState::Diverged(Divergence::Records(_)));
    let fork = fork.get_or_insert(Fork {
        offset: log.log().offsets().log_end_offset,
        log_start: Some(log.log().offsets().log_start_offset),
        source_end: partition.source_end.get().filter(|_| state.state == PartitionState::Copying),
        aborted_transactions: 0,
        is_diverged,
    });
    let cut = mirror.cut.as_ref().filter(|_| switch == Switch::ConsistentFailover);
    let committing =
        cut.filter(|cut| cut.end(partition.source_id).is_some()).map_or(&[][..], |cut| &cut.committing);
    let ids = ProducerIdMap(mirror.status.producer_id_key);
    let planted = log.log().config().planted;
    if planted.has(PlantedBug::CopiedTransactionsLeftOpen) {
        return Ok(Some(*fork));
    }
    for producer in log.log().producers_without_marker() {
        let is_committed = committing.contains(&ids.translate(producer.producer_id))
            && !planted.has(PlantedBug::CommittingTransactionsAborted);
        append_marker(host, partition, &log, &producer, is_committed)
            .map_err(|error| partition.append_problem(error))?;
        fork.aborted_transactions += u32::from(!is_committed);
    }
    // A replica may hold later copies from an earlier leader, with transactions that nobody would end. A batch
    // of this epoch replaces them. A promotion has copied all that there is.
    if switch != Switch::Promote && followers_may_have_tail(&image, log.log(), partition.leader_epoch) {
        let end = log.log().offsets().log_end_offset;
        fill(host, partition, &log, &[], end.next()).map_err(|error| partition.append_problem(error))?;
    }
    Ok(Some(*fork))
}

/// Whether a follower may have records of an earlier epoch beyond the leader's log end. It keeps them until the
/// leader of `epoch` appends, and would commit them if it were elected.
pub(in crate::mirror) fn followers_may_have_tail<D: Disk>(
    image: &MetadataImage,
    log: &PartitionLog<D>,
    epoch: LeaderEpoch,
) -> bool {
    let is_sealed = log.latest_leader_epoch() >= Some(epoch) || epoch.0 == 0;
    !is_sealed && image.partition(log.id()).is_some_and(|state| state.replicas.len() > 1)
}

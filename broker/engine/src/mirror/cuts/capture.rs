//! The steps of a cut on one shard. Each returns `None` if the round has ended.

use std::cell::RefMut;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::join_all;
use coord::mirror::{LogPosition, StepReport};
use coord::names::is_internal;
use coord::planted::PlantedBug;
use futures::channel::oneshot;
use storage::config::WriteAccess;
use storage::disk::Disk;
use storage::{LeaderEpoch, Offset, PartitionLog, ProducerId};

use crate::data::leader_log::Appended;
use crate::mirror::MirrorHost;
use crate::remote::backup::cuts::{established_leadership, pause_transactions, run_after};

const COMMIT_TIMEOUT_TICKS: u32 = 4;

/// One attempt to take a cut.
struct Round<D: Disk> {
    token: u64,
    /// The guard that ends the pause when dropped.
    pause: Option<oneshot::Sender<()>>,
    captured: StepReport,
    /// The coordinators' appends that the captured state depends on.
    appends: Vec<Appended<D>>,
}

fn round<H: MirrorHost>(host: &H, token: u64) -> Option<RefMut<'_, Round<H::Disk>>> {
    RefMut::filter_map(host.mirrors().cuts.round.borrow_mut(), |round| {
        round.as_mut()?.downcast_mut::<Round<H::Disk>>().filter(|round| round.token == token)
    })
    .ok()
}

fn end<H: MirrorHost>(host: &H, token: u64) -> Option<Box<Round<H::Disk>>> {
    drop(round(host, token)?);
    host.mirrors().cuts.round.take()?.downcast().ok()
}

/// The report of a coordinator's log.
pub(in crate::mirror) fn coordinator_position(leader_epoch: LeaderEpoch) -> LogPosition {
    LogPosition { leader_epoch, offset: Offset::ZERO, is_final: false }
}

/// The logs that this shard leads, except those whose high watermark may be behind an earlier leader's.
fn led_logs<H: MirrorHost>(host: &H) -> impl Iterator<Item = (PartitionLog<H::Disk>, LeaderEpoch)> {
    let logs = host.store().logs().into_iter();
    logs.filter_map(|log| established_leadership(host, &log).map(|leadership| (log, leadership.epoch)))
}

pub(in crate::mirror) fn prepare<H: MirrorHost>(host: &H, token: u64) -> StepReport {
    let round = Round::<H::Disk> { token, pause: None, captured: StepReport::default(), appends: Vec::new() };
    host.mirrors().cuts.round.replace(Some(Box::new(round)));
    let starts = led_logs(host).map(|(log, leader_epoch)| {
        (log.id(), LogPosition { leader_epoch, offset: log.offsets().log_start_offset, is_final: false })
    });
    StepReport { logs: starts.collect(), ..StepReport::default() }
}

pub(in crate::mirror) fn pause<H: MirrorHost>(
    host: &Rc<H>,
    token: u64,
    timeout_ms: u32,
) -> Option<StepReport> {
    let mut round = round(&**host, token)?;
    let (guard, paused) = pause_transactions(&**host);
    round.pause = Some(guard);
    let coordinators = host.transactions().coordinators.partitions();
    round.appends.extend(coordinators.iter().filter_map(|partition| partition.last_appended()));
    round.captured.logs.extend(paused.logs.iter().map(|log| (log.id, coordinator_position(log.epoch))));
    run_after(host, Duration::from_millis(timeout_ms.into()), move |host| drop(end(host, token)));
    Some(StepReport { committing: paused.committing, ..StepReport::default() })
}

pub(in crate::mirror) fn cut_groups<H: MirrorHost>(
    host: &H,
    token: u64,
    committing: &[ProducerId],
) -> Option<StepReport> {
    let (mut round, image) = (round(host, token)?, host.image());
    let committing = committing.iter().map(|id| id.0).collect();
    for partition in host.groups().coordinators.partitions() {
        if let Some(groups) = partition.inspect(|coordinator| coordinator.export_offsets(&image, &committing))
        {
            let id = partition.log.log().id();
            round.captured.logs.insert(id, coordinator_position(partition.leader_epoch));
            round.captured.groups.insert(id, groups);
            round.appends.extend(partition.last_appended());
        }
    }
    Some(StepReport::default())
}

pub(in crate::mirror) fn cut_data<H: MirrorHost>(host: &H, token: u64) -> Option<StepReport> {
    let mut round = round(host, token)?;
    let ends = led_logs(host).filter(|(log, _)| !is_internal(log.topic())).map(|(log, leader_epoch)| {
        let offsets = log.offsets();
        let is_final = log.config().access == WriteAccess::Fenced
            && offsets.last_stable_offset == offsets.log_end_offset
            || log.config().planted.has(PlantedBug::PromotedBeforeFinalCut);
        (log.id(), LogPosition { leader_epoch, offset: offsets.high_watermark, is_final })
    });
    round.captured.logs.append(&mut ends.collect());
    Some(StepReport::default())
}

/// Ends the pause, and then waits until the captured state is committed, so that no leader change undoes it.
pub(in crate::mirror) async fn resume<H: MirrorHost>(host: &Rc<H>, token: u64) -> Option<StepReport> {
    let Round { pause, captured, appends, .. } = *end(&**host, token)?;
    drop(pause?);
    let timeout = COMMIT_TIMEOUT_TICKS * host.mirrors().tick;
    let commits = join_all(appends.into_iter().map(|appended| appended.acknowledged(host, timeout))).await;
    Some(commits.into_iter().find_map(Result::err).map_or(captured, StepReport::failed))
}

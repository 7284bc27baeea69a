//! Takes this cluster's cuts, for another cluster's mirror. The steps are those of a restore point, but need no
//! bucket; `capture` executes them on each shard.
//!
//! 1. The log start offsets are read. Applications delete only records that they have committed, so no group
//!    of the cut needs an earlier record.
//! 2. Transaction coordinators hold back responses and markers, and report who is committing.
//! 3. Group offsets are captured, and then high watermarks. Offsets are therefore never ahead of the records,
//!    and a committing transaction has all of its records.
//! 4. The coordinators resume, and the current metadata proves that no leader has changed.

pub(super) mod capture;

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::join_all;
use coord::metadata::mirror::{Cut, CutEnd};
use coord::metadata::{MetadataImage, TopicImage};
use coord::mirror::{Step, StepReport};
use coord::names::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, is_internal};
use futures::FutureExt;
use protocol::ErrorCode;
use storage::{MonotonicMs, TopicIdPartition};

use super::MirrorHost;
use super::steps::{broadcast, send};
use crate::controller::CONTROLLER_SHARD;
use crate::controller::commands::sync_metadata;
use crate::remote::backup::steps::active_brokers;

/// The limit of a pause. It doubles after each failure, up to `PAUSE_DOUBLINGS_MAX` times.
const PAUSE_TIMEOUT_MS: u32 = 100;
const PAUSE_DOUBLINGS_MAX: u32 = 4;
const ATTEMPTS: usize = 3;
/// Transactions run at least this many times as long as they were paused, whatever the number of callers.
const RUN_TO_PAUSE_RATIO: u32 = 4;
const METADATA_TIMEOUT_TICKS: u32 = 5;

type Outcome = Result<Cut, (ErrorCode, String)>;

/// One shard's state for cuts.
#[derive(Default)]
pub struct State {
    /// The shard's `capture::Round`, whose type depends on the disk.
    round: RefCell<Option<Box<dyn Any>>>,
    /// On the controller's shard: held while a cut is taken.
    schedule: tokio::sync::Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    /// The latest result, with the time at which it was begun.
    latest: Option<(MonotonicMs, Outcome)>,
    /// The earliest start of the next attempt.
    next_attempt_ms: MonotonicMs,
    pause_doublings: u32,
}

/// Returns a cut of all topics and groups that was begun after this call. Waiting callers share one.
pub async fn take<H: MirrorHost>(host: &Rc<H>) -> Outcome {
    host.call(CONTROLLER_SHARD, move |host| take_or_reuse(Rc::clone(host)).boxed_local()).await
}

async fn take_or_reuse<H: MirrorHost>(host: Rc<H>) -> Outcome {
    if !host.metadata().is_active() {
        return Err((ErrorCode::NOT_CONTROLLER, "This node is not the active controller.".to_owned()));
    }
    let arrival_ms = host.now_ms();
    let mut schedule = host.mirrors().cuts.schedule.lock().await;
    if let Some((begun_ms, outcome)) = &schedule.latest
        && *begun_ms > arrival_ms
    {
        return outcome.clone();
    }
    let (begun_ms, mut attempts) = (host.now_ms(), 1);
    let mut result = attempt(&host, &mut schedule).await;
    while result.as_ref().is_err_and(|failure| failure.is_transient) && attempts < ATTEMPTS {
        (result, attempts) = (attempt(&host, &mut schedule).await, attempts + 1);
    }
    let outcome = result.map_err(|failure| {
        (ErrorCode::COORDINATOR_NOT_AVAILABLE, format!("Cannot take a cut: {}.", failure.cause))
    });
    schedule.latest = Some((begun_ms, outcome.clone()));
    outcome
}

struct Failure {
    cause: String,
    /// Whether another attempt may succeed at once.
    is_transient: bool,
}

async fn attempt<H: MirrorHost>(host: &Rc<H>, schedule: &mut Schedule) -> Result<Cut, Failure> {
    let tick = host.mirrors().tick;
    if let Ok(delay_ms @ 1..) = u64::try_from(schedule.next_attempt_ms - host.now_ms()) {
        host.sleep(Duration::from_millis(delay_ms)).await;
    }
    schedule.next_attempt_ms = host.now_ms() + millis(tick / 20);
    let lasting = |cause| Failure { cause, is_transient: false };
    let transient = |cause| Failure { cause, is_transient: true };
    if host.image().restoring().is_some() {
        return Err(lasting("the cluster is being restored".to_owned()));
    }
    // `Prepare` also opens the links, which would take too long during the pause.
    let (token, brokers) = (host.random_bits(), active_brokers(&**host));
    let prepared = join_all(brokers.iter().map(|node| send(host, *node, token, &Step::Prepare))).await;
    let responded = brokers.into_iter().zip(&prepared).filter(|(_, report)| report.error.is_none());
    let nodes: Vec<_> = responded.map(|(node, _)| node).collect();
    let starts = prepared.into_iter().fold(StepReport::default(), StepReport::merge);
    check_coordinators(&host.image(), &starts).map_err(lasting)?;

    let (paused_ms, limit_ms) = (host.now_ms(), PAUSE_TIMEOUT_MS << schedule.pause_doublings);
    let next_attempt_ms = |pause_ms: i64| paused_ms + pause_ms * i64::from(RUN_TO_PAUSE_RATIO + 1);
    // This applies if the caller drops the attempt.
    let earliest_ms = std::mem::replace(&mut schedule.next_attempt_ms, next_attempt_ms(limit_ms.into()));
    let mut report = broadcast(host, &nodes, token, Step::Pause(limit_ms)).await;
    report.committing.sort();
    for step in [Step::CutGroups(report.committing.clone()), Step::CutData] {
        if report.error.is_none() {
            report = report.merge(broadcast(host, &nodes, token, step).await);
        }
    }
    let (time_ms, pause_ms) = (host.wall_clock_ms().0, (host.now_ms() - paused_ms).min(limit_ms.into()));
    report = report.merge(broadcast(host, &nodes, token, Step::Resume).await);
    schedule.next_attempt_ms = earliest_ms.max(next_attempt_ms(pause_ms));
    if let Some(error) = report.error {
        schedule.pause_doublings = PAUSE_DOUBLINGS_MAX.min(schedule.pause_doublings + 1);
        return Err(transient(error));
    } else if 4 * pause_ms < i64::from(limit_ms) {
        schedule.pause_doublings = schedule.pause_doublings.saturating_sub(1);
    }

    sync_metadata(host, METADATA_TIMEOUT_TICKS * tick).await.map_err(|error| lasting(error.to_string()))?;
    let image = host.image();
    check_coordinators(&image, &report).map_err(transient)?;
    let end = |id| match starts.current(&image, id).zip(report.current(&image, id)) {
        Some((start, end)) => CutEnd {
            offset: end.offset,
            leader_epoch: end.leader_epoch,
            is_final: end.is_final,
            log_start: start.offset,
        },
        None => CutEnd::UNKNOWN,
    };
    let topics = image.topics().filter(|topic| !is_internal(&topic.name));
    let ends = topics.map(|topic| (topic.id, partition_ids(topic).map(end).collect())).collect();
    let groups = report.groups.into_values().flatten().collect();
    Ok(Cut { time_ms, ends, committing: report.committing, groups, ..Cut::default() })
}

/// Fails unless the current leaders of all group and transaction coordinators are in the report.
fn check_coordinators(image: &MetadataImage, report: &StepReport) -> Result<(), String> {
    for topic in [GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC].iter().filter_map(|name| image.topic(name)) {
        if let Some(id) = partition_ids(topic).find(|id| report.current(image, *id).is_none()) {
            let cause = report.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
            return Err(format!("{}-{} is unavailable{cause}", topic.name, id.partition));
        }
    }
    Ok(())
}

pub(super) fn partition_ids(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> {
    topic.indexed_partitions().map(|(index, _)| TopicIdPartition::new(topic.id, index))
}

fn millis(duration: Duration) -> i64 {
    duration.as_millis() as i64
}

//! The background tasks of a share partition. They load its state, then run its timers and persist its
//! changes until it is closed.

use std::rc::Rc;
use std::time::Duration;

use coord::config::group::share::OffsetReset;
use coord::group::share::ranges::Ranges;
use coord::group::share::state::{ShareState, StateRequest};
use coord::planted::PlantedBug;
use coord::share::SharePartition;
use futures::FutureExt;
use protocol::ErrorCode;
use storage::{LeaderEpoch, ReadError};

use super::hosted_partition::HostedSharePartition;
use super::{ShareHost, dead_letters, peers};

const LOGGER: &str = "broker::share";
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How often an idle share partition checks its leadership and configs.
const CHECK_INTERVAL_MS: i64 = 1_000;
/// How often a share partition checks that its state was not reset or deleted.
const VALIDATION_INTERVAL_MS: i64 = 60_000;

pub(super) async fn run<H: ShareHost>(host: Rc<H>, hosted: Rc<HostedSharePartition<H::Disk>>) {
    let state = loop {
        let loaded = Box::pin(load(&host, &hosted)).await;
        let has_dead_letters = loaded.as_ref().is_ok_and(|state| state.records.has_dead_letters());
        if !hosted.refresh(&*host) || !(hosted.has_holders() || has_dead_letters) {
            return hosted.close(&*host);
        }
        // The Java client throws on coordinator errors, so fetches keep waiting instead of returning them.
        hosted.load_error.set(match loaded {
            Err(ErrorCode::FENCED_LEADER_EPOCH) => Some(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Err(code @ (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::KAFKA_STORAGE_ERROR)) => {
                Some(code)
            }
            _ => None,
        });
        match loaded {
            Ok(state) => break state,
            // Not reported as a failure, because any client can name a group that does not exist.
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::FENCED_LEADER_EPOCH) => {}
            Err(code) => report_failure(&*host, &hosted, code),
        }
        if hosted.load_error.get().is_some() {
            hosted.wake_all();
            host.sleep(RETRY_BACKOFF).await;
            return hosted.close(&*host);
        }
        host.sleep(RETRY_BACKOFF).await;
    };
    let mut core = SharePartition::new(&state.records, hosted.config(&*host), host.now_ms());
    if host.replicas().planted().has(PlantedBug::ShareUnackedTreatedAsComplete) {
        core.skip(0..state.records.end());
    }
    hosted.core.replace(Some(core));
    hosted.token.set(state.token);
    host.spawn(Box::pin(write_changes(Rc::clone(&host), Rc::clone(&hosted))));
    host.spawn(Box::pin(dead_letters::run(Rc::clone(&host), Rc::clone(&hosted))));
    host.spawn(Box::pin(run_timers(Rc::clone(&host), hosted)));
}

fn report_failure<H: ShareHost>(host: &H, hosted: &HostedSharePartition<H::Disk>, code: ErrorCode) {
    host.share_partitions().state_failures.increment();
    let (group, topic, partition) = (&*hosted.group, &**hosted.log.topic(), hosted.log.id().partition.0);
    broker_log::warn!(
        group,
        topic,
        partition,
        reason = code.message(),
        "cannot load or store a share partition; retrying"
    );
}

/// Loads the state from the coordinator. This also stores a new share partition's start offset, so a failover
/// cannot resolve `latest` again and skip records.
async fn load<H: ShareHost>(
    host: &Rc<H>,
    hosted: &HostedSharePartition<H::Disk>,
) -> Result<ShareState, ErrorCode> {
    let (log, config) = (&hosted.log, hosted.config(&**host));
    log.check_readable().map_err(|error| match error {
        ReadError::Loading => ErrorCode::LEADER_NOT_AVAILABLE,
        _ => ErrorCode::KAFKA_STORAGE_ERROR,
    })?;
    let end = hosted.readable_end(&config);
    let start = match config.offset_reset {
        OffsetReset::Earliest => log.exact_log_start_offset().map_err(|_| ErrorCode::LEADER_NOT_AVAILABLE)?.0,
        OffsetReset::Latest => end,
        OffsetReset::ByDuration(age_ms) => {
            let found = log.offset_for_timestamp(host.wall_clock_ms().0.saturating_sub(age_ms).max(0)).await;
            found.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?.map_or(end, |found| found.offset.0.min(end))
        }
    };
    let mut checked_epoch = hosted.leader_epoch.0;
    while hosted.refresh(&**host) {
        let found = log.end_offset_for_epoch(LeaderEpoch(checked_epoch), Some(hosted.leader_epoch));
        let epoch_end = found.map_or(log.offsets().log_end_offset, |(_, end)| end).0;
        let initial =
            ShareState { token: 0, leader_epoch: hosted.leader_epoch.0, records: Ranges::new(start) };
        let state = peers::send_to_coordinator(
            host,
            &hosted.group,
            log.id(),
            StateRequest::Load { initial, checked_epoch, epoch_end },
        )
        .await?;
        if state.token != 0 {
            return Ok(state);
        }
        checked_epoch = state.leader_epoch;
    }
    Err(ErrorCode::FENCED_LEADER_EPOCH)
}

/// Persists state changes with one write in flight. Each write contains all changes since the last successful
/// one began.
async fn write_changes<H: ShareHost>(host: Rc<H>, hosted: Rc<HostedSharePartition<H::Disk>>) {
    while !hosted.is_closed.get() {
        let pending = hosted.core.borrow_mut().as_mut().and_then(SharePartition::begin_write);
        let Some(changes) = pending else {
            hosted.write_signal.wait().await;
            continue;
        };
        let request = StateRequest::Write(ShareState {
            token: hosted.token.get(),
            leader_epoch: hosted.leader_epoch.0,
            records: changes.clone(),
        });
        let outcome = peers::send_to_coordinator(&host, &hosted.group, hosted.log.id(), request).await;
        hosted.is_write_failing.set(outcome.is_err());
        match outcome {
            Ok(_) => {
                hosted.update(&*host, SharePartition::write_succeeded);
                hosted.write_completed.notify_all();
            }
            Err(ErrorCode::FENCED_STATE_EPOCH) => hosted.close(&*host),
            Err(code) => {
                report_failure(&*host, &hosted, code);
                hosted.update(&*host, |core| core.write_failed(&changes));
                host.sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

/// Runs the share partition's timers, and wakes fetches when the log grows. Memory permitting, a share
/// partition without sessions stays loaded for its retry backoffs and dead letters.
async fn run_timers<H: ShareHost>(host: Rc<H>, hosted: Rc<HostedSharePartition<H::Disk>>) {
    let mut validated_at = host.now_ms();
    while hosted.refresh(&*host) {
        let now = host.now_ms();
        hosted.log.subscribe(&hosted.timer_signal);
        hosted.timer_at.set(now + CHECK_INTERVAL_MS);
        hosted.last_read_was_empty.set(false);
        let is_unused = hosted.update(&*host, |core| {
            if now - validated_at >= VALIDATION_INTERVAL_MS {
                validated_at = now;
                core.force_write();
            }
            !hosted.has_holders()
                && core.last_write() == core.durable_write()
                && (core.in_flight() == 0 || host.share_partitions().is_full())
        });
        if is_unused == Some(true) {
            if hosted.inspect(|core| core.dead_letters().next().is_some()) == Some(true) {
                host.share_partitions().defer(&hosted.group, hosted.log.id(), hosted.log.topic(), now);
            }
            return hosted.close(&*host);
        }
        // Clear the signal that the update above has raised.
        hosted.timer_signal.wait().now_or_never();
        let wait_ms = (hosted.timer_at.get() - now).max(1) as u64;
        host.timeout(Duration::from_millis(wait_ms), hosted.timer_signal.wait()).await;
    }
}

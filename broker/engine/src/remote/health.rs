//! The health check for tiered storage and backups.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coord::metadata::MetadataImage;
use storage::MonotonicMs;
use storage::data_dir::FormatVersion;
use storage::remote::RemoteError;

use super::state::partition_name;
use super::{RemoteHost, RemoteState};
use crate::replication::Host;

/// How long a failure keeps the broker unhealthy. Also the grace period before an overdue restore point is
/// reported. Longer than the backoff after a failed upload, verification or deletion.
const FAILURE_TICKS: i64 = 60;
/// The number of intervals without a complete restore point that makes the broker unhealthy.
const MISSED_POINTS_MAX: i64 = 5;
/// The maximum interval between two listings of the restore points.
const LISTING_TICKS: i64 = 60;
/// The listing interval while a point is overdue.
const OVERDUE_LISTING_TICKS: i64 = 5;

/// The tiered storage health of one shard.
#[derive(Default)]
pub(super) struct Health {
    pub last_failure: RefCell<Option<(MonotonicMs, String)>>,
    /// Shard 0 only: the timestamp of the newest complete restore point, and when it was first observed.
    pub newest_point: Cell<Option<(Option<i64>, MonotonicMs)>>,
    /// Shard 0 only: set if a restore point is overdue, or `remote_tier_all_topics` cannot take effect yet.
    backup_error: RefCell<Option<String>>,
}

/// Returns the current tiered storage error of this shard, if any.
pub fn tiering_error(host: &impl RemoteHost) -> Option<String> {
    let image = host.image();
    if image.restoring().is_some() {
        return Some("the cluster is being restored".to_owned());
    }
    if host.remote().bucket().is_err()
        && let Some(topic) = image.topics().find(|topic| topic.is_tiered())
    {
        return Some(format!("topic {} is tiered, but remote_url is not set", topic.name));
    }
    host.remote().current_error(host.now_ms())
}

impl<H: Host> RemoteState<H> {
    /// The checks of [`tiering_error`] that need no metadata.
    pub(super) fn current_error(&self, now_ms: MonotonicMs) -> Option<String> {
        if let Some(Err(error)) = &*self.probe_result.borrow() {
            return Some(error.to_string());
        }
        let damage = self.writers.borrow().values().find_map(|writer| {
            let damage = writer.damage_state.damage.borrow();
            let Some(first) = damage.first() else { return writer.damage_state.failure.borrow().clone() };
            let name = partition_name(&writer.log);
            let remedy = match first.cause {
                RemoteError::Lost(..) => "see 'brokerctl log rebuild', or else 'brokerctl log repair'",
                _ => "put the object back, or see 'brokerctl log repair'",
            };
            Some(format!(
                "offsets {} to {} of {name} cannot be read: {}; {remedy}",
                first.offsets.start,
                first.offsets.end.0 - 1,
                first.cause
            ))
        });
        let is_recent = |at_ms| now_ms - at_ms < FAILURE_TICKS * self.settings.tick_ms;
        let last = self.health.last_failure.borrow().clone().filter(|(at_ms, _)| is_recent(*at_ms));
        damage.or(last.map(|(_, text)| text)).or(self.health.backup_error.borrow().clone())
    }
}

/// Polls the bucket for restore points. Does not rely on the controller, which may be unable to write or to
/// respond.
pub(super) async fn watch_restore_points<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    while !host.is_closing() {
        let mut ticks = OVERDUE_LISTING_TICKS;
        if settings.tiers_all_topics && host.image().format_version() < FormatVersion::V2 {
            let text = "remote_tier_all_topics has no effect until 'brokerctl cluster finalize' has run";
            remote.health.backup_error.replace(Some(text.to_owned()));
        } else if settings.point_interval_ms == 0 || !expects_points(&host.image()) {
            remote.health.backup_error.take();
        } else if refresh_newest_point(&*host).await {
            ticks = (settings.point_interval_ms / settings.tick_ms / 2).clamp(1, LISTING_TICKS);
        }
        host.sleep(settings.ticks(ticks)).await;
    }
}

fn expects_points(image: &MetadataImage) -> bool {
    image.restoring().is_none() && (image.backup().is_some() || image.topics().any(|topic| topic.is_tiered()))
}

/// Updates the time of the newest complete point. Returns whether that point is recent.
async fn refresh_newest_point(host: &impl RemoteHost) -> bool {
    let (health, settings) = (&host.remote().health, &host.remote().settings);
    let known_ms = health.newest_point.get().and_then(|(time_ms, _)| time_ms);
    let newest_ms = match host.image().backup().cloned() {
        Some(backup) => {
            let listed = async { host.remote().backup_store(backup.id)?.points().await }.await;
            listed.map_or(known_ms, |points| {
                points.for_owner(backup.owner).at(i64::MAX, false).map(|id| id.time_ms)
            })
        }
        None => None,
    };
    let now_ms = host.now_ms();
    let (_, since_ms) = health.newest_point.get().filter(|_| known_ms == newest_ms).unwrap_or((None, now_ms));
    health.newest_point.set(Some((newest_ms, since_ms)));
    // A restart must not make an old point look new.
    let age_ms =
        newest_ms.map(|time_ms| host.wall_clock_ms().0.saturating_sub(time_ms).max(now_ms - since_ms));
    let is_recent = age_ms.is_some_and(|age_ms| age_ms / MISSED_POINTS_MAX <= settings.point_interval_ms);
    let is_overdue = !is_recent && now_ms - since_ms >= FAILURE_TICKS * settings.tick_ms;
    health.backup_error.replace(is_overdue.then(|| {
        let age = age_ms.map(|age_ms| format!(" for {} s", age_ms / 1_000)).unwrap_or_default();
        format!("no complete restore point{age}; see the active controller's log")
    }));
    is_recent
}

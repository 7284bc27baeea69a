//! Schedules the background work for a shard's tiered logs. The scheduler stays idle on a shard that has
//! no bucket and has never had tiered logs.

use std::rc::{Rc, Weak};

use futures::future::LocalBoxFuture;
use storage::remote::{Bucket, DownloadHost, Downloads, RemoteError};
use storage::{MonotonicMs, PartitionLog, TopicIdPartition};

use super::follower::Followers;
use super::state::{TieringError, acquire_quota, partition_name};
use super::writer::ManifestWriter;
use super::{
    RemoteHost, backup, collector, eviction, health, probe, reassigned, recovery, retention, scrub, upload,
};
use crate::invariants::invariant;

/// The number of consecutive failures that go unreported, because they are expected during a failover or
/// startup. Bucket errors and divergence are always reported.
const TOLERATED_FAILURES: u32 = 10;
/// How long such failures go unreported, whatever their number. A change to any tiered log of the shard
/// triggers a retry, so there can be many in one tick.
const TOLERATED_TICKS: i64 = 10;

/// Starts tiered storage. The shard's logs must be open, with their leadership applied.
pub fn start<H: RemoteHost>(host: &Rc<H>, bucket: Option<Rc<dyn Bucket>>) {
    if let Some(bucket) = bucket {
        let remote = host.remote();
        let memory_bytes =
            remote.settings.memory_bytes.saturating_sub(remote.upload_memory.total_bytes() as usize);
        let downloads = Rc::new(Downloads::new(
            Rc::clone(&bucket),
            Box::new(Downloader(Rc::downgrade(host))),
            memory_bytes,
        ));
        host.store().set_downloads(Rc::clone(&downloads));
        assert!(remote.connection.set((bucket, downloads)).is_ok(), "tiered storage is started once");
        remote.is_used.set(true);
        host.spawn(Box::pin(probe::run(Rc::clone(host))));
        host.spawn(Box::pin(collector::run(Rc::clone(host))));
        host.spawn(Box::pin(scrub::run_checks(Rc::clone(host))));
        host.spawn(Box::pin(scrub::run_passes(Rc::clone(host))));
        if host.shard_id() == crate::controller::CONTROLLER_SHARD {
            host.spawn(Box::pin(backup::scheduler::run(Rc::clone(host))));
            host.spawn(Box::pin(backup::lease::run(Rc::clone(host))));
            host.spawn(Box::pin(backup::verify::scrub_packs(Rc::clone(host))));
            host.spawn(Box::pin(health::watch_restore_points(Rc::clone(host))));
        }
    }
    host.spawn(Box::pin(reassigned::run(Rc::clone(host))));
    host.spawn(Box::pin(run(Rc::clone(host))));
}

async fn run<H: RemoteHost>(host: Rc<H>) {
    let remote = host.remote();
    let (mut followers, mut ticked_ms) = (Followers::default(), host.now_ms());
    while !host.is_closing() {
        let (logs, now_ms) = (host.store().tiered_logs(), host.now_ms());
        followers.tick(&host, logs.iter().filter(|log| ManifestWriter::for_log(&*host, log).is_none()));
        remote.writers.borrow_mut().retain(|id, writer| {
            writer.check_leadership().is_ok()
                && host.store().partition(id).is_some_and(|log| log.is_same(&writer.log))
        });
        let due: Vec<_> =
            remote.writers.borrow().values().filter(|writer| is_due(&*host, writer)).cloned().collect();
        for writer in due {
            writer.resume_at_ms.set(MonotonicMs::NEVER);
            host.spawn(Box::pin(run_leader_task(Rc::clone(&host), writer)));
        }
        if now_ms - ticked_ms >= remote.settings.tick_ms {
            ticked_ms = now_ms;
            remote.downloads().into_iter().for_each(Downloads::tick);
            recovery::tick(&*host);
        }
        if remote.bucket().is_err() {
            let is_needed = logs.iter().any(|log| log.config().tiering.is_some());
            remote.probe_result.replace(is_needed.then_some(Err(RemoteError::NoBucket)));
        }
        remote.is_used.set(remote.is_used.get() || !logs.is_empty());
        drop(logs);
        // Coalesce bursts of changes.
        host.sleep(remote.settings.ticks(1) / 20).await;
        let changed = host.store().tiered_logs_changed();
        if remote.is_used.get() {
            host.timeout(remote.settings.ticks(1), changed).await;
        } else {
            changed.await
        }
    }
}

fn is_due<H: RemoteHost>(host: &H, writer: &ManifestWriter<H::Disk>) -> bool {
    let now_ms = host.now_ms();
    now_ms >= writer.resume_at_ms.get()
        && match writer.log.manifest() {
            _ if writer.log.config().tiering.is_none() => !writer.is_removed.get(),
            None => true,
            Some(manifest) => {
                !writer.is_open.get()
                    || manifest.end < writer.log.local_start_offset()
                    || writer.log.due_eviction().is_some()
                    || eviction::end_of_tiered_damage(host, writer).is_some()
                    || eviction::is_reassignment_check_due(host, writer)
                    || now_ms >= writer.next_retention_ms.get()
                    || upload::due_end(host, writer).is_some()
            }
        }
}

async fn run_leader_task<H: RemoteHost>(host: Rc<H>, writer: Rc<ManifestWriter<H::Disk>>) {
    let (remote, result) = (host.remote(), maintain_log(&host, &writer).await);
    let failures = if result.is_ok() { 0 } else { writer.failures.get().saturating_add(1) };
    if writer.failures.replace(failures) == 0 {
        writer.failing_since_ms.set(host.now_ms());
    }
    let backoff_ticks = if failures > TOLERATED_FAILURES && !matches!(result, Err(TieringError::Catalog(_))) {
        10
    } else {
        0
    };
    invariant!(always, writer.resume_at_ms.get() == MonotonicMs::NEVER, "a writer has one task at a time");
    writer.resume_at_ms.set(host.now_ms() + backoff_ticks * remote.settings.tick_ms);
    let Err(failure) = result else { return };
    if matches!(failure, TieringError::Bucket(_)) {
        remote.probe_signal.wake();
    }
    let failing_ticks = (host.now_ms() - writer.failing_since_ms.get()) / remote.settings.tick_ms;
    if should_report(&failure, failures, failing_ticks) {
        remote.record_failure(host.now_ms(), &partition_name(&writer.log), &failure);
    }
}

fn should_report(failure: &TieringError, failures: u32, failing_ticks: i64) -> bool {
    matches!(failure, TieringError::Bucket(_) | TieringError::Diverged(_))
        || failures > TOLERATED_FAILURES && failing_ticks >= TOLERATED_TICKS
}

async fn maintain_log<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(), TieringError> {
    while writer.log.config().tiering.is_some() {
        if writer.log.manifest().is_some_and(|manifest| manifest.end < writer.log.local_start_offset()) {
            // Reopening the manifest searches the bucket for the records in the gap.
            writer.invalidate().await;
        }
        writer.opened(host).await?;
        eviction::evict_damaged(host, writer).await?;
        eviction::evict(host, &writer.log).await;
        eviction::verify_for_reassignment(host, writer).await;
        if host.now_ms() >= writer.next_retention_ms.get() {
            writer.next_retention_ms.set(
                host.now_ms()
                    + host.remote().settings.retention_interval_ms.max(host.remote().settings.tick_ms),
            );
            retention::expire(host, writer).await?;
        }
        let Some((end, manifest)) =
            upload::due_end(&**host, writer).zip(writer.log.manifest()).filter(|_| !host.is_closing())
        else {
            return Ok(());
        };
        upload::upload(host, writer, &manifest, end).await?;
    }
    writer.remove(host).await
}

/// The host of the shard's downloads. The reference is weak because the shard owns them.
struct Downloader<H>(Weak<H>);

impl<H: RemoteHost> Downloader<H> {
    fn host(&self) -> Rc<H> {
        self.0.upgrade().expect("only the shard's tasks download")
    }
}

impl<H: RemoteHost> DownloadHost for Downloader<H> {
    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        let host = self.host();
        self.host().spawn(Box::pin(async move {
            storage::wake::yield_now().await;
            task.await;
            drop(host);
        }));
    }

    fn admit(&self, bytes: usize) -> LocalBoxFuture<'static, ()> {
        let host = self.host();
        host.remote().downloaded_bytes.add(bytes as u64);
        Box::pin(async move { acquire_quota(&*host, &host.remote().settings.fetch_quota, bytes).await })
    }

    fn wake(&self, id: TopicIdPartition) {
        self.host().store().partition(&id).iter().for_each(PartitionLog::wake_readers);
    }

    fn on_failure(&self, id: TopicIdPartition, error: &RemoteError) {
        let host = self.host();
        if let Some(log) = host.store().partition(&id) {
            host.remote().record_failure(host.now_ms(), &partition_name(&log), error);
            scrub::on_read_error(&*host, id, error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_retries_during_a_short_catalog_outage_is_not_reported() {
        let unavailable = TieringError::Catalog(protocol::ErrorCode::COORDINATOR_NOT_AVAILABLE);
        assert!(!should_report(&unavailable, 40, 2));
        assert!(should_report(&unavailable, 11, 10));
        assert!(should_report(&TieringError::Bucket(RemoteError::NoBucket), 1, 0));
    }
}

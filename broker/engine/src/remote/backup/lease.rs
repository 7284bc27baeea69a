//! Renews the cluster's [lease](storage::remote::BackupStore::leases) while this node is the active
//! controller. Without a renewal the cluster writes no restore point and deletes nothing.

use std::rc::Rc;

use coord::metadata::decide::Decision;
use coord::metadata::{Backup, MetadataRecord};
use coord::planted::PlantedBug;
use storage::remote::{RemoteError, RestorePoints};

use super::takeover;
use crate::controller::commands::submit;
use crate::invariants::invariant;
use crate::remote::state::TieringError;
use crate::remote::{RemoteHost, collector, probe};

/// The number of low bits of a lease epoch that are random, so that two copies of a cluster diverge. The high
/// bits count the renewals.
const RANDOM_BITS: u32 = 24;
/// The extra ticks, beyond two lease intervals, that a node waits after startup before its first renewal if
/// the backup has been used before. Its disks may be a copy of a cluster that is still running.
const MARGIN_TICKS: i64 = 10;
/// The number of consecutive failures that are not reported, because a failover or a single bad request can
/// cause them. Does not apply to a loss of ownership.
const TOLERATED_FAILURES: u32 = 4;

fn next_epoch(epoch: u64, random: u64) -> u64 {
    (epoch | ((1 << RANDOM_BITS) - 1)).saturating_add(1) | random >> (u64::BITS - RANDOM_BITS)
}

/// Whether the highest `published` epoch comes from a renewal that a cluster at the `known` epoch has not
/// seen. `published` may be lower than `known`: a disk snapshot can contain an uncommitted renewal that the
/// original cluster has replaced.
pub(in crate::remote) fn is_divergent_epoch(published: u64, known: u64) -> bool {
    published != known && published >> RANDOM_BITS >= known >> RANDOM_BITS
}

pub(super) fn term(host: &impl RemoteHost) -> Option<u64> {
    host.metadata().controller.get()?.term()
}

/// Whether this controller has renewed the lease in its current term.
pub(super) fn is_held(host: &impl RemoteHost, backup: &Backup) -> bool {
    term(host).is_some_and(|term| host.remote().backup.held_lease.get() == Some((term, backup.owner)))
}

pub(in crate::remote) async fn run<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    // If this node was started from copied disks, let the original cluster renew first.
    let defer_until_ms = host.now_ms() + 2 * settings.lease_interval_ms() + MARGIN_TICKS * settings.tick_ms;
    let (mut due_ms, mut failures) = (host.now_ms(), 0);
    while !host.is_closing() {
        host.sleep(settings.ticks(1)).await;
        let backup = host.image().backup().filter(|backup| backup.restoring.is_none()).cloned();
        let Some((backup, term)) = backup.zip(term(&*host)).filter(|_| host.metadata().is_active()) else {
            continue;
        };
        if is_held(&*host, &backup) && host.now_ms() < due_ms {
            continue;
        }
        let start_ms = host.now_ms();
        match Box::pin(renew(&host, &backup, start_ms < defer_until_ms)).await {
            Ok(true) => {
                remote.backup.held_lease.set(Some((term, backup.owner)));
                (due_ms, failures) = (start_ms + (settings.lease_interval_ms() - settings.tick_ms / 2), 0);
            }
            Ok(false) => host.sleep(settings.ticks(MARGIN_TICKS / 4)).await,
            Err(error @ TieringError::Bucket(RemoteError::Outdated(_) | RemoteError::Superseded(_))) => {
                remote.backup.held_lease.set(None);
                remote.probe_signal.wake();
                if probe::check_shared_bucket(&*host, &[]).is_ok() {
                    remote.record_failure(host.now_ms(), "renewing the lease", &error);
                }
                host.sleep(settings.ticks(MARGIN_TICKS)).await;
            }
            Err(error) if failures >= TOLERATED_FAILURES => {
                remote.record_failure(host.now_ms(), "renewing the lease", &error)
            }
            Err(_) => failures += 1,
        }
    }
}

/// Returns the cluster's lease epochs, and the restore points of all owners of the backup. Fails unless the
/// cluster is the current owner.
pub(super) async fn check<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
) -> Result<(Vec<u64>, RestorePoints), TieringError> {
    let backup_store = host.remote().backup_store(backup.id)?;
    let points = backup_store.points().await?;
    let leases = probe::check_current_owner(host).await?;
    // Release 0.3.0 writes no leases, so also check whether the newest restore point is ahead of this
    // cluster's metadata.
    if let Some(newest) = points.for_owner(backup.owner).kept.last().copied()
        && !host.replicas().planted().has(PlantedBug::ClusterCopyIgnoresLeases)
    {
        let is_ahead = move |image: &coord::metadata::MetadataImage| {
            image.backup().is_some_and(|known| {
                newest.sequence > known.lease_epoch.saturating_add(image.next_offset() as u64)
            })
        };
        // Confirm by committing a no-op record, which a controller that has been replaced cannot do.
        let confirm =
            move |image: &_| Decision { records: vec![MetadataRecord::NoOp], reply: is_ahead(image) };
        if is_ahead(&host.image()) && submit(host, move |image, _| Ok(confirm(image))).await? {
            return Err(RemoteError::Outdated(backup_store.point_name(&newest)).into());
        }
    }
    Ok((leases, points))
}

/// Renews the lease. Returns `false` without renewing if `should_defer` is set and another copy of the
/// cluster may hold the lease.
async fn renew<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
    should_defer: bool,
) -> Result<bool, TieringError> {
    let (backup_store, was_held) = (host.remote().backup_store(backup.id)?, is_held(&**host, backup));
    let (leases, points) = check(host, backup).await?;
    let was_used = !leases.is_empty() || !points.for_owner(backup.owner).kept.is_empty();
    if should_defer
        && was_used
        && host.remote().backup.held_lease.get().is_none_or(|(_, owner)| owner != backup.owner)
    {
        return Ok(false);
    }
    if !was_held && backup_store.cluster_info(backup.owner).await?.is_none() {
        takeover::write_cluster_info(&**host, backup_store, backup.owner, false).await?;
    }
    // Retry an unpublished epoch instead of raising it. Otherwise a copy of the cluster could overtake the
    // original undetected.
    let is_published = backup.lease_epoch == 0 || leases.last() >= Some(&backup.lease_epoch);
    let old = backup.clone();
    let epoch = if is_published { next_epoch(old.lease_epoch, host.random_bits()) } else { old.lease_epoch };
    invariant!(epoch >= old.lease_epoch, "a renewal never lowers the lease epoch");
    if leases.last().is_some_and(|highest| is_divergent_epoch(*highest, backup.lease_epoch)) {
        return Err(TieringError::Outdated);
    }
    let is_committed = submit(host, move |image, _| {
        let record = (image.backup() == Some(&old))
            .then_some(MetadataRecord::Backup(Backup { lease_epoch: epoch, ..old }));
        Ok(Decision { reply: record.is_some(), records: record.into_iter().collect() })
    });
    if !is_committed.await? {
        return Err(TieringError::Outdated);
    }
    backup_store.put_lease(backup.owner, epoch).await?;
    // Keep the previous lease, because a listing may miss both an object that is added and one that is
    // deleted concurrently.
    let obsolete = leases.iter().rev().skip(1).map(|old| backup_store.lease_name(backup.owner, *old));
    collector::delete_uncounted(&**host, obsolete.collect()).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_epoch_diverges_unless_it_is_the_known_one_or_has_fewer_renewals() {
        let first = next_epoch(0, u64::MAX);
        let (low, high) = (next_epoch(first, 0), next_epoch(first, u64::MAX));
        assert!(first < low && low < high);
        assert!(!is_divergent_epoch(first, first) && !is_divergent_epoch(first, low));
        assert!(is_divergent_epoch(low, first));
        assert!(is_divergent_epoch(low, high) && is_divergent_epoch(high, low));
    }
}

//! Checks that the bucket works, that the cluster is its [current
//! owner](storage::remote::BackupStore::leases), and that all nodes use the same bucket. For the last check,
//! each node writes `nodes/<cluster id>/<node id>`.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::metadata::Backup;
use coord::planted::PlantedBug;
use coord::types::BrokerId;
use storage::remote::RemoteError;

use super::RemoteHost;
use super::state::TieringError;
use crate::controller::commands::sync_metadata;
use crate::share::peers::run_detached;

const LOGGER: &str = "broker::remote";

const INTERVAL_TICKS: i64 = 60;
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run<H: RemoteHost>(host: Rc<H>) {
    let remote = host.remote();
    while !host.is_closing() {
        let was_working = matches!(*remote.probe_result.borrow(), Some(Ok(_)));
        let result = probe(&host, !was_working).await;
        remote.probe_result.replace(Some(result.clone()));
        match result {
            Ok(_) => {
                host.timeout(remote.settings.ticks(INTERVAL_TICKS), remote.probe_signal.wait()).await;
            }
            Err(error @ (RemoteError::Outdated(_) | RemoteError::Superseded(_))) => {
                broker_log::error!(%error, "the cluster does not own its objects");
                host.timeout(remote.settings.ticks(INTERVAL_TICKS / 10), remote.probe_signal.wait()).await;
            }
            Err(error) => broker_log::error!(%error, "the bucket of tiered storage is unavailable"),
        }
        host.sleep(remote.settings.ticks(1)).await;
    }
}

async fn probe<H: RemoteHost>(
    host: &Rc<H>,
    tests_permissions: bool,
) -> Result<BTreeSet<BrokerId>, RemoteError> {
    let (bucket, broker_id, content) =
        (host.remote().bucket()?, host.broker_id(), Bytes::from_static(b"1\n"));
    let directory = format!("nodes/{}", protocol::uuid_text(host.image().cluster_id()));
    // List first, because some stores create a misspelled bucket on the first write.
    let mut brokers: BTreeSet<_> =
        bucket.list(&directory).await?.iter().filter_map(|name| name.parse().ok().map(BrokerId)).collect();
    check_current_owner(host).await?;
    if tests_permissions {
        let name = format!("{directory}/probe-{broker_id}-{}", host.shard_id());
        bucket.put(&name, content.clone()).await?;
        bucket.read(&name, 0, vec![content.len()]).await?;
        bucket.delete(&[name]).await?;
    }
    if brokers.insert(broker_id) {
        bucket.put(&format!("{directory}/{broker_id}"), content).await?;
    }
    Ok(brokers)
}

/// Fails unless the last probe succeeded and found that all of `brokers` use this bucket.
pub(super) fn check_shared_bucket(host: &impl RemoteHost, brokers: &[BrokerId]) -> Result<(), TieringError> {
    host.remote().bucket()?;
    let known = host.remote().probe_result.borrow().clone().ok_or(TieringError::NotProbed)??;
    let Some(absent) = brokers.iter().find(|broker| !known.contains(broker)) else { return Ok(()) };
    host.remote().probe_signal.wake();
    Err(TieringError::NotShared(*absent))
}

/// See [`BackupStore::check_owner`](storage::remote::BackupStore::check_owner).
pub(super) async fn check_owner(host: &impl RemoteHost, backup: &Backup) -> Result<(), RemoteError> {
    match host.remote().backup_store(backup.id)?.check_owner(backup.owner).await {
        Err(RemoteError::Superseded(_)) if host.replicas().planted().has(PlantedBug::OldOwnerDeletes) => {
            Ok(())
        }
        checked => checked,
    }
}

/// Fails if the bucket is the wrong one or is not mounted, in which case every object looks lost.
pub(super) async fn check_bucket_identity(host: &impl RemoteHost) -> Result<(), RemoteError> {
    let Some(backup) = host.image().backup().cloned() else { return Ok(()) };
    match check_owner(host, &backup).await {
        Err(RemoteError::Superseded(_)) => Ok(()),
        checked => checked,
    }
}

/// Fails if another cluster has taken over the backup, or if the bucket has a lease that this cluster's
/// metadata lacks, which means that its disks are an outdated copy. Returns the lease epochs.
pub(super) async fn check_current_owner<H: RemoteHost>(host: &Rc<H>) -> Result<Vec<u64>, RemoteError> {
    let Some(backup) = host.image().backup().cloned() else { return Ok(Vec::new()) };
    let backup_store = host.remote().backup_store(backup.id)?;
    let mut leases = backup_store.leases(backup.owner).await?;
    if host.replicas().planted().has(PlantedBug::ClusterCopyIgnoresLeases) {
        leases.retain(|epoch| *epoch <= backup.lease_epoch);
        leases.push(backup.lease_epoch);
    }
    check_owner(&**host, &backup).await?;
    let unknown_lease = || {
        let current = host.image().backup().filter(|current| current.owner == backup.owner)?.lease_epoch;
        leases.last().copied().filter(|highest| super::backup::lease::is_divergent_epoch(*highest, current))
    };
    // This shard's metadata may merely be lagging, so catch up with the controller and check again.
    if unknown_lease().is_some() {
        let shard = Rc::clone(host);
        let synced =
            run_detached(&**host, Box::pin(async move { sync_metadata(&shard, SYNC_TIMEOUT).await.ok() }))
                .await;
        if let Some(name) = unknown_lease().map(|epoch| backup_store.lease_name(backup.owner, epoch)) {
            let cause = "this broker does not know it, and the controller does not respond".to_owned();
            return Err(match synced {
                Some(()) => RemoteError::Outdated(name),
                None => RemoteError::Request { action: "confirm", name, cause },
            });
        }
    }
    Ok(leases)
}

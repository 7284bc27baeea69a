//! Checks that the bucket works, that restore points arrive, and that the nodes share it: each writes `nodes/<cluster id>/<node id>`.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coord::metadata::Backup;
use coord::planted::PlantedBug;
use coord::types::BrokerId;
use storage::remote::{Archive, RemoteError};

use super::RemoteHost;
use super::state::Failure;

const LOGGER: &str = "broker::remote";

const INTERVAL_TICKS: i64 = 60;

pub(super) async fn run<H: RemoteHost>(host: Rc<H>) {
    let remote = host.remote();
    while !host.is_closing() {
        let was_working = matches!(*remote.probed.borrow(), Some(Ok(_)));
        let probed = probe(&*host, !was_working).await;
        remote.probed.replace(Some(probed.clone()));
        match probed {
            Ok(_) => {
                host.timeout(remote.settings.ticks(INTERVAL_TICKS), remote.probe_wanted.wait()).await;
            }
            Err(error) => broker_log::error!(%error, "the bucket of tiered storage is unavailable"),
        }
        host.sleep(remote.settings.ticks(1)).await;
    }
}

async fn probe(host: &impl RemoteHost, tests_permissions: bool) -> Result<BTreeSet<BrokerId>, RemoteError> {
    let (bucket, me, content) = (host.remote().bucket()?, host.broker_id(), Bytes::from_static(b"1\n"));
    let directory = format!("nodes/{}", protocol::uuid_text(host.image().cluster_id()));
    // First, because some stores create a misspelled bucket when it is written to.
    let mut brokers: BTreeSet<_> =
        bucket.list(&directory).await?.iter().filter_map(|name| name.parse().ok().map(BrokerId)).collect();
    let backup = host.image().backup().cloned();
    if let Some(backup) = backup {
        check_owner(host, &backup).await?;
    }
    if tests_permissions {
        let name = format!("{directory}/probe-{me}-{}", host.shard_id());
        bucket.put(&name, content.clone()).await?;
        bucket.read(&name, 0, vec![content.len()]).await?;
        bucket.delete(&[name]).await?;
    }
    if brokers.insert(me) {
        bucket.put(&format!("{directory}/{me}"), content).await?;
    }
    Ok(brokers)
}

/// Whether the bucket works, and these brokers use the same one.
pub(super) fn check_shared(host: &impl RemoteHost, brokers: &[BrokerId]) -> Result<(), Failure> {
    host.remote().bucket()?;
    let known = host.remote().probed.borrow().clone().ok_or(Failure::Outdated)??;
    let Some(absent) = brokers.iter().find(|broker| !known.contains(broker)) else { return Ok(()) };
    host.remote().probe_wanted.wake();
    Err(Failure::NotShared(*absent))
}

/// See [`Archive::check_owner`].
pub(super) async fn check_owner(host: &impl RemoteHost, backup: &Backup) -> Result<(), RemoteError> {
    match (Archive { bucket: host.remote().bucket()?, id: backup.id }).check_owner(backup.owner).await {
        Err(RemoteError::Superseded(_)) if host.replicas().planted().has(PlantedBug::OldOwnerDeletes) => {
            Ok(())
        }
        checked => checked,
    }
}

/// Notes the newest complete restore point that the bucket shows.
pub(super) async fn watch_points<H: RemoteHost>(host: Rc<H>) {
    let (remote, interval_ms) = (host.remote(), host.remote().settings.point_interval_ms);
    while let Some(bucket) = remote.bucket().ok().filter(|_| interval_ms > 0 && !host.is_closing()) {
        let backup = host.image().backup().filter(|backup| backup.restoring.is_none()).cloned();
        if let Some(Backup { id, .. }) = backup
            && let Ok(points) = (Archive { bucket, id }).points().await
        {
            let newest_ms = points.at(i64::MAX, false).map(|point| point.time_ms);
            if remote.newest_point.get().is_none_or(|(known_ms, _)| known_ms != newest_ms) {
                remote.newest_point.set(Some((newest_ms, host.now_ms())));
            }
        }
        host.sleep(
            remote.settings.ticks((interval_ms / remote.settings.tick_ms / 2).clamp(1, INTERVAL_TICKS)),
        )
        .await;
    }
}

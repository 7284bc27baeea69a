//! Reports the chunks of topics that the cluster does not know. They may be an only copy, so deleting them is left to the operator.

use std::collections::BTreeSet;

use storage::remote::{Point, RemoteError, backups, family_of};

use crate::remote::RemoteHost;

const LOGGER: &str = "broker::remote";
/// Directories in one report.
const REPORTED_MAX: usize = 20;

/// Runs after `point` was written.
pub(super) async fn report_if_due(host: &impl RemoteHost, point: &Point) -> Result<(), RemoteError> {
    let (remote, bucket) = (host.remote(), host.remote().bucket()?);
    if remote
        .backup
        .searched_ms
        .get()
        .is_some_and(|at_ms| host.now_ms() - at_ms < remote.settings.sweep_interval_ms)
    {
        return Ok(());
    }
    remote.backup.searched_ms.set(Some(host.now_ms()));
    // The topics of another cluster would all look unknown.
    if backups(bucket).await?.len() > 1 {
        return Ok(());
    }
    let (stored, mut unknown) = (bucket.list_directories("chunks").await?, Vec::new());
    let discarded = point.discarded.iter().map(|old| old.id.topic_id);
    let known: BTreeSet<_> =
        host.image().topics().map(|topic| topic.id).chain(discarded).map(family_of).collect();
    for name in stored
        .iter()
        .filter(|name| u64::from_str_radix(name, 16).is_ok_and(|family| !known.contains(&family)))
    {
        let directory = format!("chunks/{name}");
        if unknown.len() < REPORTED_MAX && !bucket.list(&directory).await?.is_empty() {
            unknown.push(directory);
        }
    }
    if !unknown.is_empty() {
        broker_log::warn!(
            directories = unknown.join(" "),
            "the bucket has chunks of unknown topics, which are never deleted"
        );
    }
    Ok(())
}

//! The cluster's format version: checked on all nodes before it is raised, and recorded in each data
//! directory afterward.

use std::collections::BTreeSet;
use std::rc::Rc;

use broker_runtime::join_all;
use coord::CoordError;
use coord::metadata::MetadataRecord;
use coord::metadata::decide::FORMAT_VERSION;
use storage::data_dir::FormatVersion;

use super::ControllerError;
use super::host::ControllerHost;

/// Fails unless all voters and brokers are up, and every node that is up supports `version`. Runs on shard 0
/// of the active controller.
pub(super) async fn check_nodes<H: ControllerHost>(
    shard: &Rc<H>,
    version: FormatVersion,
) -> Result<(), ControllerError> {
    let members = shard.metadata().quorum().ok_or(ControllerError::NotActive)?.members();
    let brokers: Vec<_> = shard.image().brokers().map(|broker| broker.id).collect();
    let required: BTreeSet<_> = members.voters.into_iter().chain(brokers).collect();
    let mut nodes: BTreeSet<_> = required.iter().copied().chain(members.learners).collect();
    nodes.remove(&shard.broker_id());
    let checks = nodes.into_iter().map(async |node| match shard.fetch_peer_info(node).await {
        Ok(peer_info) if peer_info.format_version >= version => None,
        Ok(_) => Some(format!("Node {node} runs an older release: upgrade it first.")),
        // An unreachable retired controller must not block the upgrade, because it can be unregistered only
        // after the upgrade.
        Err(_) if !required.contains(&node) => None,
        Err(error) => {
            Some(format!("Node {node} is unreachable ({error}): start it, or remove it from the cluster."))
        }
    });
    let problems: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if problems.is_empty() {
        return Ok(());
    }
    let text =
        format!("Invalid update version {version} for feature {FORMAT_VERSION}. {}", problems.join(" "));
    Err(CoordError::InvalidUpdateVersion(text).into())
}

/// Records in the data directory any format version that committed `records` finalize, before a shard acts on
/// it.
pub(super) fn on_records_committed(
    shard: &impl ControllerHost,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    records.iter().try_for_each(|record| match record {
        MetadataRecord::FeatureLevel { feature, level } if feature == FORMAT_VERSION => {
            raise(shard, FormatVersion::from_level(*level))
        }
        _ => Ok(()),
    })
}

/// Records `version` in the data directory, unless it is already recorded.
pub(super) fn raise(shard: &impl ControllerHost, version: FormatVersion) -> Result<(), ControllerError> {
    if version > FormatVersion::NEWEST {
        return Err(ControllerError::Failed(format!(
            "the cluster has format version {version}, but this broker supports up to {}: use a newer broker version",
            FormatVersion::NEWEST
        )));
    }
    shard.raise_format_version(version).map_err(|error| {
        ControllerError::Failed(format!(
            "cannot record format version {version} in the data directory: {error}"
        ))
    })
}

//! Decides whether a starting node bootstraps a metadata quorum or joins one, and checks the configured
//! voters against its log.

use std::rc::Rc;

use coord::types::BrokerId;
use storage::store::has_partitions;
use uuid::Uuid;

use super::host::ControllerHost;
use super::{journal, rejoin};
use crate::node::Error;

const LOGGER: &str = "broker::controller::start";

/// The cluster that a node without a metadata log joins; `None` if it may bootstrap one, or is not a voter. A
/// node that has partitions never bootstraps.
pub(super) async fn find_cluster<H: ControllerHost>(
    shard: &Rc<H>,
    disk: &H::Disk,
    voters: &[BrokerId],
) -> Result<Option<Uuid>, Error> {
    let data_dir = &shard.controller_config().data_dir;
    let has_data = has_partitions(disk, data_dir).await.map_err(|error| Error::Other(error.to_string()))?;
    if has_data && !has_other_voters(&**shard) {
        return Err(Error::Other(format!(
            "the data directory {} has partitions, but no metadata log ({}); restore the file, or start with an empty data directory",
            data_dir.display(),
            journal::FILE
        )));
    }
    let config = shard.controller_config();
    if config.voters == [shard.broker_id()]
        && !config.is_in_local_cluster
        && let Some(peer) = shard.wait_for_inbound_peer().await
    {
        return Err(Error::Other(format!(
            "the data directory {} is empty, but node {peer} knows this node as a member of an existing cluster; to rejoin \
             it, list its current voters in controller_quorum_voters, or see 'brokerctl quorum recover' if the others are \
             not a majority; to bootstrap a new cluster, stop its nodes first",
            data_dir.display()
        )));
    }
    let mut existing = rejoin::existing_cluster(shard, voters).await;
    if existing.is_none() && has_data && !voters.is_empty() {
        broker_log::warn!(
            "the data directory has partitions, but no metadata log; waiting for a voter of their cluster"
        );
        while existing.is_none() {
            shard.sleep(shard.controller_config().election_timeout).await;
            existing = rejoin::existing_cluster(shard, voters).await;
        }
    }
    Ok(existing)
}

/// Whether the metadata can be fetched from other nodes.
pub(super) fn has_other_voters(shard: &impl ControllerHost) -> bool {
    shard.controller_config().voters.iter().any(|voter| *voter != shard.broker_id())
}

/// The voters with which this node would bootstrap a quorum, sorted so that all of them write the same log.
/// Only this node if no voters are configured, and empty if they are configured without it.
pub(super) fn initial_voters<H: ControllerHost>(shard: &Rc<H>) -> Vec<BrokerId> {
    let voters = &shard.controller_config().voters;
    if voters.is_empty() {
        return vec![shard.broker_id()];
    }
    if !voters.contains(&shard.broker_id()) {
        return Vec::new();
    }
    let mut ids = voters.clone();
    ids.sort_unstable();
    ids
}

/// Checks the configured voters against those in the metadata log. The log defines the membership; the
/// configuration only supplies addresses.
pub(super) async fn check_members<H: ControllerHost>(
    shard: &Rc<H>,
    mut voters: Vec<BrokerId>,
) -> Result<(), Error> {
    let me = shard.broker_id();
    voters.sort_unstable();
    let configured = initial_voters(shard);
    let names = |ids: &[BrokerId]| ids.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(", ");
    if voters.is_empty() || configured.is_empty() || voters == configured {
        return Ok(());
    }
    // An automatically formed local cluster starts with one voter and adds the others itself.
    if configured == [me] && !shard.controller_config().is_in_local_cluster {
        return Err(Error::Other(format!(
            "the data directory {} belongs to a metadata quorum of node {}, but controller_quorum_voters lists {}: a \
             quorum formed without this node's metadata would be a different cluster; start with the voters of the \
             data directory, or see 'brokerctl quorum recover' if they are lost",
            shard.controller_config().data_dir.display(),
            names(&voters),
            names(&configured)
        )));
    }
    // The node was standalone, and the other voters are expected to join it.
    if voters == [me]
        && let Some(other) = rejoin::foreign_voter(shard, &configured).await
    {
        return Err(Error::Other(format!(
            "this node is the only voter of its cluster, and node {other} of controller_quorum_voters belongs to another \
             cluster; clusters cannot be merged: start the other voters after this node, with empty data directories"
        )));
    }
    broker_log::warn!(
        voters = names(&voters),
        configured = names(&configured),
        "controller_quorum_voters differs from the voters in the metadata log, which take precedence"
    );
    Ok(())
}

//! Reads and writes `meta.properties` at startup: which node and cluster a data directory belongs to.

use std::io::ErrorKind;
use std::rc::Rc;

use broker_config::identity::Identity;
use coord::metadata::DecideContext;
use coord::recovery::recoveries_before;
use storage::store::{next_strays_number, strays_directory};

use super::bootstrap::has_other_voters;
use super::host::ControllerHost;
use crate::metadata::assignment;
use crate::node::Error;

const LOGGER: &str = "broker::controller::start";

pub(super) fn read_identity<H: ControllerHost>(shard: &Rc<H>) -> Result<Option<Identity>, Error> {
    let node_id = shard.broker_id().0;
    let data_dir = &shard.controller_config().data_dir;
    let stored = match shard.read_identity() {
        // The directory gets a new id, so the cluster treats it as new, and its replicas catch up.
        Err(error) if error.kind() == ErrorKind::InvalidData && has_other_voters(&**shard) => {
            broker_log::warn!(%error, "replacing a damaged meta.properties");
            None
        }
        read => read.map_err(|source| Error::DataDir { path: data_dir.clone(), source })?,
    };
    match stored {
        Some(stored) if stored.node_id != node_id => Err(Error::Other(format!(
            "the data directory {} belongs to node {} (meta.properties), but node_id is {}; start with node_id = {}, \
             or use a separate data directory for this node",
            data_dir.display(),
            stored.node_id,
            node_id,
            stored.node_id
        ))),
        stored => Ok(stored),
    }
}

/// Returns the identity with a directory id, generating one if needed. The id is durable before this node
/// votes or acknowledges anything.
pub(super) fn ensure_directory_id<H: ControllerHost>(
    shard: &Rc<H>,
    stored: Option<Identity>,
) -> Result<Identity, Error> {
    let node_id = shard.broker_id().0;
    let stored = stored.unwrap_or(Identity { node_id, has_stale_logs: true, ..Identity::default() });
    if !stored.directory_id.is_nil() {
        return Ok(stored);
    }
    let directory_id = DecideContext { random: &mut || shard.random_bits() }.new_id();
    let stored = Identity { directory_id, ..stored };
    write_identity(shard, &stored)?;
    Ok(stored)
}

fn write_identity<H: ControllerHost>(shard: &Rc<H>, identity: &Identity) -> Result<(), Error> {
    let data_dir = &shard.controller_config().data_dir;
    shard.write_identity(identity).map_err(|source| Error::DataDir { path: data_dir.clone(), source })
}

/// Fails if voters are configured without a cluster secret and `found` differs from the configured cluster
/// id, because only that id keeps a new node out of the wrong cluster. Otherwise a mismatch is tolerated: an
/// earlier release may have ignored the configured id.
pub(super) fn check_cluster_to_join<H: ControllerHost>(
    shard: &Rc<H>,
    found: uuid::Uuid,
) -> Result<(), Error> {
    let config = shard.controller_config();
    let Some(configured) =
        config.cluster_id.filter(|id| *id != found && !config.has_secret && !config.voters.is_empty())
    else {
        return Ok(());
    };
    let [configured, found] = [configured, found].map(protocol::uuid_text);
    Err(Error::Other(format!(
        "the cluster id is set to {configured}, but the controllers belong to cluster {found}"
    )))
}

/// Binds the data directory to the image's cluster. Fails if it belongs to another one.
pub(super) fn bind_to_cluster<H: ControllerHost>(shard: &Rc<H>, stored: Identity) -> Result<(), Error> {
    let (data_dir, image) = (&shard.controller_config().data_dir, shard.image());
    let cluster_id = protocol::uuid_text(image.cluster_id());
    match &stored.cluster_id {
        Some(stored) if *stored == cluster_id => {}
        Some(stored) => {
            return Err(Error::Other(format!(
                "the data directory {} belongs to cluster {stored} (meta.properties), but its metadata log belongs to \
                 cluster {cluster_id}: one of the files was copied from another cluster",
                data_dir.display(),
            )));
        }
        None => {
            check_cluster_to_join(shard, image.cluster_id())?;
            let cluster_id = Some(cluster_id.clone());
            write_identity(shard, &Identity { cluster_id, ..stored })?;
        }
    }
    shard.set_cluster_id(image.cluster_id());
    broker_log::info!(
        cluster_id,
        topics = image.topic_count(),
        partitions = image.partition_count(),
        "metadata loaded"
    );
    Ok(())
}

/// Quarantines unassigned partitions if the node cannot compare its history with the quorum's, and so cannot
/// trust reassignments. That applies to its first start in a cluster, and after a quorum recovery, the loss
/// of the metadata log, or a restore of only the primary directory.
pub(super) async fn quarantine_strays<H: ControllerHost>(
    shard: &Rc<H>,
    disk: &H::Disk,
    mut stored: Identity,
    has_lost_log: bool,
) -> Result<Identity, Error> {
    let recoveries = recoveries_before(shard.metadata().applied.index());
    let failed =
        |position| move |error| Error::storage(position, "cannot set aside stray partitions", &error);
    let lacks_history = has_lost_log
        || stored.cluster_id.is_none()
        || stored.recoveries != recoveries
        || shard.is_primary_outdated();
    if stored.strays_dir_number == 0 && lacks_history {
        for (position, data_dir) in shard.data_dirs().into_iter().enumerate() {
            stored.strays_dir_number = stored
                .strays_dir_number
                .max(next_strays_number(disk, data_dir).await.map_err(failed(position))?);
        }
        stored.recoveries = recoveries;
        write_identity(shard, &stored)?;
    }
    for (position, data_dir) in shard.data_dirs().into_iter().enumerate() {
        let Some(target) = strays_directory(data_dir, stored.strays_dir_number) else { break };
        let is_assigned = |state: &_| shard.directory_of(state) == Some(position);
        assignment::quarantine_strays(disk, data_dir, &shard.image(), is_assigned, &target)
            .await
            .map_err(failed(position))?;
    }
    Ok(stored)
}

//! Detects the loss of contact with the active controller, and then probes which other brokers are reachable.
//! Runs on shard 0.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::join_all;
use broker_transport::cluster::Purpose;
use coord::health::ExclusionReason;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;

use super::config::millis;
use super::host::ControllerHost;
use crate::replication::ReplicaLink;
use crate::replication::stale_leader;

const LOGGER: &str = "broker::controller::contact";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a broker has to accept a link before it counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Tells all shards which brokers are unreachable while heartbeats have gone unanswered for at least a
/// session timeout. By then, the active controller may have fenced this broker. Runs until shutdown.
pub(super) async fn monitor<H: ControllerHost>(shard: Rc<H>) {
    let session_ms = millis(shard.controller_config().session_timeout);
    let mut reported = BTreeSet::new();
    while !shard.is_closing() {
        let has_contact = shard.now_ms() - shard.metadata().membership.last_contact_ms() < session_ms;
        let unreachable = if has_contact { BTreeSet::new() } else { find_unreachable(&shard).await };
        if unreachable != reported {
            broadcast_unreachable(&shard, &unreachable).await;
            reported = unreachable;
        }
        shard.sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the reason why this node is excluded from its cluster, or `None` if it is a working member.
pub fn exclusion<H: ControllerHost>(shard: &Rc<H>) -> Option<ExclusionReason> {
    let (config, metadata, image) = (shard.controller_config(), shard.metadata(), shard.image());
    if config.is_standalone() {
        return None;
    }
    if metadata.quorum().is_some_and(|quorum| quorum.has_diverged()) {
        return Some(ExclusionReason::Diverged);
    }
    if image.node(shard.broker_id()).is_some_and(|node| node.directory != metadata.directory_id.get()) {
        return Some(ExclusionReason::DirectoryMismatch);
    }
    if !config.is_broker {
        let has_leader = metadata.quorum().is_some_and(|quorum| quorum.leadership().leader.is_some());
        return (!has_leader).then_some(ExclusionReason::Isolated);
    }
    let is_session_expired =
        shard.now_ms() - metadata.membership.last_contact_ms() >= millis(config.session_timeout);
    let is_isolated = shard.replicas().is_isolated_from(other_brokers(shard, &image));
    is_session_expired.then_some(if is_isolated {
        ExclusionReason::Isolated
    } else {
        ExclusionReason::NoController
    })
}

async fn broadcast_unreachable<H: ControllerHost>(shard: &Rc<H>, unreachable: &BTreeSet<BrokerId>) {
    match unreachable.is_empty() {
        true => broker_log::info!("the active controller or all other brokers are reachable again"),
        false => broker_log::warn!(
            brokers = ?unreachable.iter().map(|id| id.0).collect::<Vec<_>>(),
            "cannot reach the active controller or these brokers: rejecting client requests for partitions led by this broker that have one of them in the ISR"
        ),
    }
    let reported = unreachable.clone();
    let update = move |shard: &Rc<H>| {
        stale_leader::set_unreachable(shard, reported.clone());
        std::future::ready(())
    };
    shard.mesh().call_all(update).await;
}

/// The other brokers that are unfenced in `image`.
pub fn other_brokers<'i, H: ControllerHost>(
    shard: &Rc<H>,
    image: &'i MetadataImage,
) -> impl Iterator<Item = BrokerId> + use<'i, H> {
    let me = shard.broker_id();
    image.brokers().filter(move |broker| !broker.fenced && broker.id != me).map(|broker| broker.id)
}

/// Dials all other unfenced brokers, and returns those that do not respond.
async fn find_unreachable<H: ControllerHost>(shard: &Rc<H>) -> BTreeSet<BrokerId> {
    let image = shard.image();
    let probes = other_brokers(shard, &image).map(|id| async move {
        match shard.timeout(PROBE_TIMEOUT, shard.dial(id, Purpose::Control)).await {
            Some(Ok(link)) => {
                link.close();
                None
            }
            _ => Some(id),
        }
    });
    let probes: Vec<_> = probes.collect();
    drop(image);
    join_all(probes).await.into_iter().flatten().collect()
}

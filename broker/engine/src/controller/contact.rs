//! Whether this broker still hears an active controller; and if it does not, which other brokers it reaches. Runs on shard 0.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use broker_transport::cluster::Purpose;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use futures::future::join_all;

use super::host::ControllerHost;
use crate::links::dial;
use crate::replication::stale_leader;

const LOGGER: &str = "broker::controller::contact";

/// How often it is looked whether the active controller is heard.
const INTERVAL: Duration = Duration::from_millis(250);
/// Who does not answer for so long is not reached.
const PROBE: Duration = Duration::from_millis(500);

/// Tells all shards which brokers are not reached while no active controller has answered for a whole session, by the end of which it has fenced this broker if it
/// is there; until the broker stops.
pub(super) async fn watch<H: ControllerHost>(shard: Rc<H>) {
    let session = Duration::from_millis(shard.config().broker_session_timeout_ms.into());
    let mut told = BTreeSet::new();
    while !shard.is_closing() {
        let is_heard = shard.metadata().membership.unheard_for() < session;
        let unreachable = if is_heard { BTreeSet::new() } else { unreachable(&shard).await };
        if unreachable != told {
            tell(&shard, &unreachable).await;
            told = unreachable;
        }
        runtime::sleep(INTERVAL).await;
    }
}

async fn tell<H: ControllerHost>(shard: &Rc<H>, unreachable: &BTreeSet<BrokerId>) {
    match unreachable.is_empty() {
        true => broker_log::info!("an active controller, or every other broker, is reached again"),
        false => broker_log::warn!(
            brokers = ?unreachable.iter().map(|id| id.0).collect::<Vec<_>>(),
            "neither an active controller nor these brokers are reached: this broker is a stale leader of what it leads with one of them in sync, and sends clients away"
        ),
    }
    let told = unreachable.clone();
    let tell = move |shard: &Rc<H>| {
        stale_leader::set_unreachable(shard, told.clone());
        std::future::ready(())
    };
    shard.mesh().call_all(tell).await;
}

/// The other brokers that are not fenced, as far as is known.
pub fn others<'i, H: ControllerHost>(
    shard: &Rc<H>,
    image: &'i MetadataImage,
) -> impl Iterator<Item = BrokerId> + use<'i, H> {
    let me = shard.broker_id();
    image.brokers().filter(move |broker| !broker.fenced && broker.id != me).map(|broker| broker.id)
}

/// Those of them that do not answer.
async fn unreachable<H: ControllerHost>(shard: &Rc<H>) -> BTreeSet<BrokerId> {
    let image = shard.image();
    let probes = others(shard, &image).map(|id| async move {
        match runtime::timeout(PROBE, dial(shard, id, Purpose::Control)).await {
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

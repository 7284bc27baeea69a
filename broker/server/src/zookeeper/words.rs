//! ZooKeeper's four-letter words. Those about the tree, its connections or their statistics are forwarded to
//! the tree's leader, if it is reachable; the rest are handled locally.

use std::rc::Rc;

use broker_config::settings::zookeeper::znode_settings;
use broker_engine::controller::{CONTROLLER_SHARD, connectivity};
use broker_engine::znodes::connection::ZnodeConnection;
use broker_engine::znodes::leader::ConnectionEvent;
use broker_runtime::limits;
use coord::health::PartitionProblems;
use coord::names::ZNODES_TOPIC;
use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{ConnectionId, Delivery, ZnodeCoordinator};
use protocol::zookeeper::Word;
use time::OffsetDateTime;

use super::connection::Upstream;
use super::location::{self, TreeLocation};
use super::relay;
use crate::shard::Shard;

/// The reported version: ZooKeeper 3.9.0, with the broker's version as a suffix. Clients parse both it and
/// the build time.
fn version() -> String {
    let built = std::env::current_exe().and_then(std::fs::metadata).and_then(|program| program.modified());
    let built = OffsetDateTime::from(built.unwrap_or(std::time::UNIX_EPOCH));
    format!(
        "3.9.0-{}, built on {:02}/{:02}/{} {:02}:{:02} GMT",
        env!("CARGO_PKG_VERSION"),
        u8::from(built.month()),
        built.day(),
        built.year(),
        built.hour(),
        built.minute(),
    )
}

/// Collects the server information that four-letter words report.
pub(crate) fn server_info(shard: &Shard, target: TargetServer) -> ServerInfo {
    let config = shard.config();
    let settings = znode_settings(config);
    let port = shard.broker.zookeeper_address.get().map_or(0, |address| address.port());
    let data_dir = config.data_dir.display().to_string();
    let topic = shard.znodes.coordinators.topic();
    let sizes = shard.store.get().map(|store| store.sizes().into_iter());
    let tree_logs =
        sizes.into_iter().flatten().filter(|(id, _)| Some(id.topic_id) == topic.map(|topic| topic.id));
    let image = shard.image();
    let live_brokers = || image.brokers().filter(|broker| !broker.fenced);
    let state = topic.and_then(|topic| image.topic_by_id(topic.id)?.partitions.first());
    let is_lagging =
        |id| state.is_some_and(|state| state.replicas.contains(&id) && !state.in_sync_replicas.contains(&id));
    ServerInfo {
        version: version(),
        target,
        servers: (
            image.brokers().len(),
            live_brokers().count(),
            live_brokers().filter(|broker| !is_lagging(broker.id)).count(),
        ),
        settings: vec![
            ("clientPort", port.to_string()),
            ("dataDir", data_dir.clone()),
            ("dataLogDir", data_dir),
            ("tickTime", settings.tick_ms.to_string()),
            ("maxClientCnxns", config.zookeeper_max_connections_per_address.to_string()),
            ("minSessionTimeout", settings.negotiated_timeout_ms(0).to_string()),
            ("maxSessionTimeout", settings.negotiated_timeout_ms(i32::MAX).to_string()),
            ("serverId", config.node_id.to_string()),
        ],
        environment: vec![
            ("zookeeper.version", version()),
            ("host.name", broker_config::host_name()),
            ("os.name", std::env::consts::OS.to_owned()),
            ("os.arch", std::env::consts::ARCH.to_owned()),
        ],
        disk_bytes: tree_logs.map(|(_, bytes)| bytes).sum(),
    }
}

/// False while the node is not a working member of its cluster, or `__znodes` exists but has no leader or is
/// under its minimum ISR.
async fn is_serving(shard: &Rc<Shard>) -> bool {
    let exclusion =
        shard.mesh.call(CONTROLLER_SHARD, |shard| std::future::ready(connectivity::exclusion(shard)));
    exclusion.await.is_none()
        && (shard.znodes.coordinators.topic().is_none() || location::current(shard).is_some())
        && shard.image().topic(ZNODES_TOPIC).is_none_or(|topic| {
            PartitionProblems::for_topic(
                topic,
                &shard.live_config().topic_defaults,
                shard.image().format_version(),
            )
            .under_min_isr
                == 0
        })
}

/// Responds to a four-letter word, and closes the connection.
pub(crate) async fn handle(shard: &Rc<Shard>, id: ConnectionId, connection: &ZnodeConnection, word: Word) {
    if !shard.config().zookeeper_words.0.contains(&word) {
        let text = format!("{} is not executed because it is not in the whitelist.\n", word.text());
        return connection.enqueue(Delivery { bytes: text.into_bytes(), responses: 0, should_close: true });
    }
    if !matches!(word, Word::Ruok | Word::Envi | Word::Gtmk | Word::Stmk) && !is_serving(shard).await {
        let text = if word == Word::Isro {
            "null"
        } else {
            "This ZooKeeper instance is not currently serving requests\n"
        };
        return connection.enqueue(Delivery { bytes: text.into(), responses: 0, should_close: true });
    }
    let tree_location = location::current(shard);
    // The tree has no leader until the first client creates it, but monitoring tools always expect one.
    let first_broker = shard.image().brokers().find(|broker| !broker.fenced).map(|broker| broker.id);
    let mode = match tree_location {
        _ if shard.broker.cluster.is_none() => "standalone",
        Some(TreeLocation::Local(_)) => "leader",
        None if first_broker == Some(shard.broker_id()) => "leader",
        _ => "follower",
    };
    let uptime_ms = u64::try_from(shard.broker.started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let target = TargetServer { server: None, mode, descriptors: limits::open_files(), uptime_ms };
    let is_local = matches!(
        word,
        Word::Ruok | Word::Isro | Word::Conf | Word::Envi | Word::Gtmk | Word::Stmk | Word::Hash
    );
    let upstream = match tree_location.filter(|_| !is_local) {
        Some(TreeLocation::Local(owner)) => Some(Upstream::Shard(owner)),
        Some(TreeLocation::Remote(node)) => relay::connect(shard, node).await.map(Upstream::Node),
        None => None,
    };
    match upstream {
        Some(upstream) => upstream.send(shard, id, ConnectionEvent::FourLetterWord(word, target)),
        None => {
            let text =
                ZnodeCoordinator::new(Rc::default(), [0; 32]).handle_word(word, &server_info(shard, target));
            connection.enqueue(Delivery { bytes: text.into_bytes(), responses: 0, should_close: true });
        }
    }
}

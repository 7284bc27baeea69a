//! The shard as the host of the znode tree. Nothing is relayed: a broker that does not lead the tree closes
//! the client's connection.

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, LoadReport};
use broker_engine::znodes::leader::{self, ConnectionEvent};
use broker_engine::znodes::{ZnodeHost, Znodes};
use coord::coordinator::Now;
use coord::planted::Planted;
use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{
    AdminRequest, ConnectionId, Delivery, Output, Requester, ZnodeChange, ZnodeCoordinator, ZnodeRecord,
    ZnodeSettings,
};

use super::host::Shard;
use crate::message::{Address, Response, ZnodeTraffic};
use crate::settings;

/// The number of low bits of a connection id that hold the client's connection number. The high bits hold the
/// client's index.
const NUMBER_BITS: u32 = 32;

pub(super) fn znode_settings(planted: Planted) -> ZnodeSettings {
    ZnodeSettings {
        tick_ms: settings::ZOOKEEPER_TICK_MS,
        exposes_kafka_metadata: false,
        planted,
        ..ZnodeSettings::default()
    }
}

impl Shard {
    /// Passes the traffic of a ZooKeeper client to the tree.
    pub(crate) fn on_znode_traffic(self: &Rc<Self>, client: usize, number: u64, traffic: ZnodeTraffic) {
        let connection = ConnectionId((client as u64) << NUMBER_BITS | number);
        let deliver = |incoming| leader::handle_event(self, connection, incoming);
        match traffic {
            ZnodeTraffic::First(frames) => {
                deliver(ConnectionEvent::Connected(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), None));
                deliver(ConnectionEvent::Frames(frames));
            }
            ZnodeTraffic::More(frames) => deliver(ConnectionEvent::Frames(frames)),
            ZnodeTraffic::Closed => deliver(ConnectionEvent::Disconnected),
        }
    }
}

impl ZnodeHost for Shard {
    fn znodes(&self) -> &Znodes<Shard> {
        &self.znodes
    }

    fn deliver_to_client(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery) {
        let client = Address::Client((connection.0 >> NUMBER_BITS) as usize);
        self.respond(client, connection.0 & ((1 << NUMBER_BITS) - 1), Response::Znodes(delivery));
    }

    fn server_info(&self, _: TargetServer) -> ServerInfo {
        unreachable!("no client sends a four-letter word")
    }

    fn audit_znode_change(&self, _: &ZnodeChange) -> Option<futures::future::LocalBoxFuture<'static, ()>> {
        None
    }

    fn submit_cluster_command(self: &Rc<Self>, _: ConnectionId, _: Requester, _: AdminRequest) {
        unreachable!("topics are not exposed as znodes")
    }
}

impl CoordinatorHost<ZnodeCoordinator> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, ZnodeCoordinator> {
        &self.znodes.coordinators
    }

    fn new_coordinator(&self) -> ZnodeCoordinator {
        self.znodes.new_coordinator([self.random.borrow_mut().bits() as u8; 32])
    }

    fn refresh_metadata(&self, tree: &mut ZnodeCoordinator, _: Now) -> Output {
        leader::prepare_decision(self, tree, self.broker_id.0)
    }

    fn after_decision(
        self: &Rc<Self>,
        partition: &Partition<Shard, ZnodeCoordinator>,
        tree: &mut ZnodeCoordinator,
    ) {
        leader::on_decision_applied(self, partition, tree);
        tree.check();
    }

    fn count_appended(&self, _: &[ZnodeRecord]) {}

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, ZnodeCoordinator>>], _: &LoadReport) {
        self.report_loaded(partitions, "znode trees loaded");
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    async fn yield_now(&self) {
        self.yield_briefly().await;
    }
}
